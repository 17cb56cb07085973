//! The work behind `rustbalance tune`: compares the kernel's settings with those that an onion
//! service needs, changes them, and can restore them.
//!
//! | module | job |
//! |---|---|
//! | [`profile`] | reads the wanted settings, the *profile*, from `tuning/*.toml` |
//! | [`machine`] | describes the machine's CPUs and network cards |
//! | `attribute` | finds the kernel files and parameters that hold a setting on this machine |
//! | [`plan`](mod@plan) | compares their current values with the wanted values |
//! | [`change`] | applies a plan, or rolls it back; no other module writes to the kernel |
//! | [`originals`] | saves the original values on disk before the first write, for a rollback |
//!
//! `rustbalance doctor` reports from the same plan, through the functions in this file.

mod attribute;
pub mod change;
mod drop_ins;
#[cfg(feature = "fault-injection")]
mod fault;
pub mod machine;
pub mod originals;
pub mod plan;
pub mod profile;
mod sysctl_d;
#[cfg(test)]
mod tests;
mod unit_cpus;
mod value;

use std::path::Path;

use rustbalance_types::workload::Workload;

use self::machine::Machine;
use self::plan::{PlanLine, TuneStep, plan};
use self::profile::Profile;

/// The command that applies the changes of a plan. Messages to the operator quote it.
pub const APPLY_COMMAND: &str = "sudo rustbalance tune apply";

/// Describes each setting that `tune apply` would change on this machine, with its current and its
/// wanted value.
pub fn pending_changes(workload: Option<&Workload>) -> Vec<String> {
    let machine = Machine::at(Path::new("/"), workload);
    // `false` leaves out the changes that may take a network card's link down.
    let mut lines = plan(&Profile::built_in(), &machine, false);
    lines.retain(|line| line.step == TuneStep::Change);
    lines.dedup_by(|line, previous| line.name == previous.name);
    let text = |line: &PlanLine| {
        let now = line.now.as_deref().unwrap_or("?");
        format!("{} = {now}, wanted {}", line.name, line.wanted)
    };
    lines.iter().map(text).collect()
}

/// Returns the number that the built-in profile wants for the setting `name`.
///
/// # Panics
/// If the profile has no number for `name`. A test covers each name that `doctor` passes.
pub(crate) fn wanted_number(name: &str) -> u64 {
    Profile::built_in().number(name).expect("tuning/*.toml has a number for it")
}
