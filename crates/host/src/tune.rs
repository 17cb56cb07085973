//! Shows what a machine lacks for an onion service, changes it, checks it, and
//! puts it back.
//!
//! ```text
//!   tuning/*.toml --profile--> settings --attribute--> files of the kernel --plan--> lines
//!                                                                                   |
//!              originals (on disk) <---noted before the first write--- change: apply, rollback
//! ```
//!
//! `doctor` reads the same plan. Only `change` writes to the kernel.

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

use rustbalance_config::Config;

use self::machine::Machine;
use self::plan::{PlanLine, TuneStep, plan};
use self::profile::Profile;

/// The command that mends what a plan finds.
pub const MEND: &str = "sudo rustbalance tune apply";

/// What `apply` would change on this machine, for `doctor`: each setting once, with its values.
pub fn wanting(config: Option<&Config>) -> Vec<String> {
    let machine = Machine::at(Path::new("/"), config);
    let mut lines = plan(&Profile::built_in(), &machine, false);
    lines.retain(|line| line.step == TuneStep::Change);
    lines.dedup_by(|one, before| one.name == before.name);
    let text = |line: &PlanLine| {
        let now = line.now.as_deref().unwrap_or("?");
        format!("{} = {now}, wanted {}", line.name, line.wanted)
    };
    lines.iter().map(text).collect()
}

/// The number that the profile wants of a setting, for `doctor`.
///
/// # Panics
/// Where there is no such number: a test of `doctor` asks for each.
pub fn wanted(name: &str) -> u64 {
    Profile::built_in().number(name).expect("tuning/*.toml has a number for it")
}
