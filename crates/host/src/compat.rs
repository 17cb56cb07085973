//! Released functions that the program no longer calls. Only `src/compat/` uses them.

use std::path::Path;

use rustbalance_config::Config;

use crate::cpus::{self, Plan};
use crate::sizing;
use crate::topology::Topology;

/// [`cpus::plan`] for a process that may use these CPUs, without a quota.
pub fn plan_on(cpus: &[usize], instances: Option<usize>, explicit: Option<&[usize]>) -> Plan {
    cpus::plan_for_topology(&Topology::read(Path::new("/"), cpus), None, instances, explicit)
}

/// [`sizing::plan`] for a process that may use these CPUs, without a quota.
pub fn plan_configuration_on(config: &Config, cpus: &[usize]) -> Plan {
    sizing::plan_for_topology(config, &Topology::read(Path::new("/"), cpus), None)
}
