//! `rustbalance tune`: shows what a machine lacks for an onion service, changes it, checks it, and
//! puts it back.
//!
//! ```text
//!   tuning/*.toml --profile--> settings --attribute--> files of the kernel --plan--> lines
//!                                                                                   |
//!              originals (on disk) <---noted before the first write--- change: apply, rollback
//! ```
//!
//! `doctor` looks at the same plan. Only `change` writes to the kernel.

mod attribute;
mod change;
mod drop_ins;
#[cfg(feature = "fault-injection")]
mod fault;
mod machine;
mod originals;
mod plan;
mod profile;
mod show;
mod sysctl_d;
#[cfg(test)]
mod tests;
mod unit_cpus;
mod value;

use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;

use self::machine::Machine;
use self::originals::{Originals, OriginalsError};
use self::plan::{PlanLine, TuneStep, plan};
use self::profile::Profile;
use super::args::{EXIT_CONFIG, EXIT_FAILED, TuneArgs, TuneCommand};
use crate::config::{Config, ConfigError};

/// Where the service unit looks for the configuration.
const CONFIGURATION: &str = "etc/rustbalance/rustbalance.toml";

/// The command that mends what a plan finds.
pub(super) const MEND: &str = "sudo rustbalance tune apply";

/// Run the command.
pub fn run(args: &TuneArgs) -> ExitCode {
    let command = args.command.unwrap_or(TuneCommand::Plan);
    let loaded = profile(args).and_then(|profile| Ok((profile, machine(args, command)?)));
    let (profile, machine) = match loaded {
        Ok(loaded) => loaded,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(EXIT_CONFIG);
        }
    };
    for warning in machine.warnings.iter().filter(|_| command != TuneCommand::Rollback) {
        eprintln!("rustbalance: warning: {warning}");
    }
    let lines = match lines(args, command, &profile, &machine) {
        Ok(lines) => lines,
        Err(error) => {
            eprintln!("rustbalance: {error}");
            return ExitCode::from(EXIT_FAILED);
        }
    };
    let text = if args.json { show::json(&lines) } else { show::human(command, &lines) };
    // A reader that has gone wants no more.
    let _ = std::io::stdout().lock().write_all(text.as_bytes());
    let is_wrong = |line: &PlanLine| match command {
        TuneCommand::Plan | TuneCommand::Apply => false,
        TuneCommand::Verify => line.step == TuneStep::Change,
        TuneCommand::Rollback => line.step == TuneStep::Left,
    };
    if lines.iter().any(is_wrong) { ExitCode::from(EXIT_FAILED) } else { ExitCode::SUCCESS }
}

/// The settings that are meant.
fn profile(args: &TuneArgs) -> Result<Profile, ConfigError> {
    args.profile.as_deref().map_or_else(|| Ok(Profile::built_in()), Profile::load)
}

/// The machine that is meant. To roll back, no configuration is needed, so a wrong one does no
/// harm.
fn machine(args: &TuneArgs, command: TuneCommand) -> Result<Machine, ConfigError> {
    let installed = args.root.join(CONFIGURATION);
    let file = args.config.clone().or_else(|| installed.exists().then_some(installed));
    let file = file.filter(|_| command != TuneCommand::Rollback);
    let config = file.as_deref().map(Config::load).transpose()?;
    Ok(Machine::at(&args.root, config.as_ref()))
}

/// Do what is asked; a line for each attribute.
fn lines(
    args: &TuneArgs,
    command: TuneCommand,
    profile: &Profile,
    machine: &Machine,
) -> Result<Vec<PlanLine>, OriginalsError> {
    match command {
        TuneCommand::Plan | TuneCommand::Verify => {
            let mut lines = plan(profile, machine, args.nic);
            let originals = looked_at(machine, &args.root)?;
            let refused = |line: &&mut PlanLine| {
                line.step == TuneStep::Change
                    && originals.as_ref().is_some_and(|all| all.was_refused(&line.attribute))
            };
            for line in lines.iter_mut().filter(refused) {
                line.step = TuneStep::Skipped;
                line.note = "the kernel did not take it at the last `apply`".to_owned();
            }
            Ok(lines)
        }
        TuneCommand::Apply => {
            let mut originals = Originals::take(machine, &args.root)?;
            let mut lines = plan(profile, machine, args.nic);
            change::apply(&mut lines, machine, &mut originals)?;
            Ok(lines)
        }
        TuneCommand::Rollback => {
            let mut originals = Originals::take(machine, &args.root)?;
            change::rollback(profile, machine, &mut originals, args.force)
        }
    }
}

/// The originals, for a look; a user who may not read them sees the plan without.
fn looked_at(machine: &Machine, root: &Path) -> Result<Option<Originals>, OriginalsError> {
    match Originals::look(machine, root) {
        Err(error @ OriginalsError::Later { .. }) => Err(error),
        found => Ok(found.ok()),
    }
}

/// What `apply` would change on this machine, for `doctor`: each setting once, with its values.
pub(super) fn wanting(config: Option<&Config>) -> Vec<String> {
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
pub(super) fn wanted(name: &str) -> u64 {
    Profile::built_in().number(name).expect("tuning/*.toml has a number for it")
}
