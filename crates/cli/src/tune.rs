//! `rustbalance tune`: reads the arguments, has [`rustbalance_host::tune`] do the work, and prints
//! the result.

mod show;

use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;

use rustbalance_config::{ConfigError, FullConfig};
use rustbalance_host::tune::change;
use rustbalance_host::tune::machine::Machine;
use rustbalance_host::tune::originals::{Originals, OriginalsError};
use rustbalance_host::tune::plan::{PlanLine, TuneStep, plan};
use rustbalance_host::tune::profile::Profile;

use crate::args::{EXIT_CONFIG, EXIT_FAILED, TuneArgs, TuneSubcommand};

/// Where the service unit looks for the configuration.
const CONFIGURATION: &str = "etc/rustbalance/rustbalance.toml";

/// Run the command.
pub fn run(args: &TuneArgs) -> ExitCode {
    let command = args.command.unwrap_or(TuneSubcommand::Plan);
    let loaded = profile(args).and_then(|profile| Ok((profile, machine(args, command)?)));
    let (profile, machine) = match loaded {
        Ok(loaded) => loaded,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(EXIT_CONFIG);
        }
    };
    for warning in machine.warnings.iter().filter(|_| command != TuneSubcommand::Rollback) {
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
    // A closed standard output is not an error.
    let _ = std::io::stdout().lock().write_all(text.as_bytes());
    let is_wrong = |line: &PlanLine| match command {
        TuneSubcommand::Plan | TuneSubcommand::Apply => false,
        TuneSubcommand::Verify => line.step == TuneStep::Change,
        TuneSubcommand::Rollback => line.step == TuneStep::Left,
    };
    if lines.iter().any(is_wrong) { ExitCode::from(EXIT_FAILED) } else { ExitCode::SUCCESS }
}

fn profile(args: &TuneArgs) -> Result<Profile, ConfigError> {
    args.profile.as_deref().map_or_else(|| Ok(Profile::built_in()), Profile::load)
}

/// Describes the machine whose files are under `--root`. `rollback` reads no configuration, so an
/// invalid configuration cannot prevent it.
fn machine(args: &TuneArgs, command: TuneSubcommand) -> Result<Machine, ConfigError> {
    let installed = args.root.join(CONFIGURATION);
    let file = args.config.clone().or_else(|| installed.exists().then_some(installed));
    let file = file.filter(|_| command != TuneSubcommand::Rollback);
    let config = file.as_deref().map(FullConfig::load).transpose()?;
    Ok(Machine::at(&args.root, config.as_deref()))
}

/// Runs the subcommand. Returns a line of the report for each kernel attribute.
fn lines(
    args: &TuneArgs,
    command: TuneSubcommand,
    profile: &Profile,
    machine: &Machine,
) -> Result<Vec<PlanLine>, OriginalsError> {
    match command {
        TuneSubcommand::Plan | TuneSubcommand::Verify => {
            let mut lines = plan(profile, machine, args.nic);
            let originals = read_originals(machine, &args.root)?;
            let refused = |line: &&mut PlanLine| {
                line.step == TuneStep::Change
                    && originals.as_ref().is_some_and(|saved| saved.was_refused(&line.attribute))
            };
            for line in lines.iter_mut().filter(refused) {
                line.step = TuneStep::Skipped;
                line.note = "the kernel refused the value at the last `apply`".to_owned();
            }
            Ok(lines)
        }
        TuneSubcommand::Apply => {
            let mut originals = Originals::take(machine, &args.root)?;
            let mut lines = plan(profile, machine, args.nic);
            change::apply(&mut lines, machine, &mut originals)?;
            Ok(lines)
        }
        TuneSubcommand::Rollback => {
            let mut originals = Originals::take(machine, &args.root)?;
            change::rollback(profile, machine, &mut originals, args.force)
        }
    }
}

/// Reads the kernel's original values, which the first `apply` has saved, without taking the lock.
/// Returns `None` if the file is unreadable, and fails only if a later version has written it.
fn read_originals(machine: &Machine, root: &Path) -> Result<Option<Originals>, OriginalsError> {
    match Originals::inspect(machine, root) {
        Err(error @ OriginalsError::Later { .. }) => Err(error),
        found => Ok(found.ok()),
    }
}
