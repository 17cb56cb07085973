//! Applies a configuration's stacks and bandwidth to this machine, whose CPUs decide the number of
//! instances. `check`, `doctor` and the start call this module.

use rustbalance_config::{FullConfig, capacity};
use rustbalance_runtime::pinning::available_cores;
use rustbalance_types::capacity::CapacityPlan;

use crate::preflight::with_auto_counted;

/// Returns how the configured instances use guards and vanguards.
pub fn configured_plan(config: &FullConfig) -> CapacityPlan {
    let instances = with_auto_counted(config).turbo.instance_count(available_cores().len());
    capacity::plan(config, instances)
}

/// Returns the warnings that depend on this machine.
pub fn machine_warnings(config: &FullConfig) -> Vec<String> {
    let cpus = available_cores().len();
    capacity::machine_warnings(&with_auto_counted(config), &config.extension, cpus)
}

/// Returns the number of Tor stacks of a process that starts with these `instances`, which
/// `rustbalance turbo` may have chosen. That choice never adds to the stacks that `bandwidth_mbit`
/// takes, so the process has no more guards than `check` has named.
pub(crate) fn stack_count(config: &FullConfig, instances: u16) -> u16 {
    let stacks = config.turbo.stack_count(instances);
    if config.extension.has_derived_stacks() {
        stacks.min(configured_plan(config).stacks)
    } else {
        stacks
    }
}
