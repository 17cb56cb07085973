//! Applies a configuration's stacks and bandwidth to this machine, whose CPUs decide the number of
//! instances. `check`, `doctor` and the start call this module.

use rustbalance_config::{FullConfig, InstanceCount, capacity, workload};
use rustbalance_host::sizing::configured_data_cores;
use rustbalance_runtime::pinning::available_cores;
use rustbalance_types::capacity::CapacityPlan;

/// Returns how the configured instances use guards and vanguards.
pub fn configured_plan(config: &FullConfig) -> CapacityPlan {
    capacity::plan(&config.turbo, configured_instances(config))
}

/// Returns the warnings that depend on this machine.
pub fn warnings(config: &FullConfig) -> Vec<String> {
    capacity::machine_warnings(config, configured_instances(config), available_cores().len())
}

/// Returns the number of Tor stacks of a process that starts with these `instances`, which
/// `rustbalance turbo` may have chosen. That choice never adds to the stacks that `bandwidth_mbit`
/// takes, so the process has no more guards than `check` has named.
pub(crate) fn stack_count(config: &FullConfig, instances: u16) -> u16 {
    let stacks = config.turbo.stack_count(instances);
    if config.turbo.has_derived_stacks {
        stacks.min(configured_plan(config).stacks)
    } else {
        stacks
    }
}

/// Returns the configured number of instances, with `"auto"` counted for this machine.
fn configured_instances(config: &FullConfig) -> u16 {
    if config.turbo.enabled && config.turbo.instances == InstanceCount::Auto {
        return configured_data_cores(&workload(config));
    }
    config.turbo.instance_count(available_cores().len())
}
