//! The functions of `app::sizing` in their released shape, which takes a whole [`Config`].

use std::path::Path;

use rustbalance_config::Config;
use rustbalance_host::cpus::Plan;
use rustbalance_host::sizing;
use rustbalance_host::topology::Topology;

/// Returns the number of instances that the operator has set with `rustbalance turbo`, if any.
pub fn chosen_instances(config: &Config) -> Option<u16> {
    sizing::chosen_instances(&config.workload())
}

/// Plans which CPU each thread is pinned to.
pub fn plan(config: &Config) -> Plan {
    sizing::plan(&config.workload())
}

/// Like [`plan`], but for the given `cpus` and without a cgroup CPU quota.
pub fn plan_on(config: &Config, cpus: &[usize]) -> Plan {
    sizing::plan_for_topology(&config.workload(), &Topology::read(Path::new("/"), cpus), None)
}
