//! `rustbalance tune`: plans, applies, verifies or rolls back kernel settings such as sysctls. The
//! wanted values come from a profile. [`rustbalance_host::tune`] does the work; this file reads the
//! arguments and prints the result.

mod show;

use std::process::ExitCode;

use rustbalance_config::{ConfigError, FullConfig, workload};
use rustbalance_host::tune::change;
use rustbalance_host::tune::machine::Machine;
use rustbalance_host::tune::originals::{
    Directories, Originals, OriginalsError, systemd_state_directory,
};
use rustbalance_host::tune::plan::{PlanLine, TuneStep, plan};
use rustbalance_host::tune::profile::Profile;
use rustbalance_vault::file::is_protected;

use crate::args::{EXIT_CONFIG, EXIT_FAILED, TuneArgs, TuneSubcommand};
use crate::output::{fail, print_stdout};

/// The configuration file that the systemd unit uses, relative to `--root`.
const INSTALLED_CONFIG: &str = "etc/rustbalance/rustbalance.toml";

/// Runs `rustbalance tune`.
pub fn run(args: &TuneArgs) -> ExitCode {
    let command = args.command.unwrap_or(TuneSubcommand::Plan);
    let loaded =
        load_profile(args).and_then(|profile| Ok((profile, describe_machine(args, command)?)));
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
    let lines = match run_subcommand(args, command, &profile, &machine) {
        Ok(lines) => lines,
        Err(error) => return fail(EXIT_FAILED, error),
    };
    let text = if args.json { show::json(&lines) } else { show::human(command, &lines) };
    print_stdout(&text);
    let is_failure = |line: &PlanLine| match command {
        TuneSubcommand::Plan | TuneSubcommand::Apply => false,
        TuneSubcommand::Verify => line.step == TuneStep::Change,
        // `Left`: the setting was changed again after `apply`, so it was not restored.
        TuneSubcommand::Rollback => line.step == TuneStep::Left,
    };
    if lines.iter().any(is_failure) { ExitCode::from(EXIT_FAILED) } else { ExitCode::SUCCESS }
}

fn load_profile(args: &TuneArgs) -> Result<Profile, ConfigError> {
    args.profile.as_deref().map_or_else(|| Ok(Profile::built_in()), Profile::load)
}

/// Describes the machine whose files are under `--root`. `rollback` reads no configuration, so an
/// invalid configuration cannot prevent it.
fn describe_machine(args: &TuneArgs, command: TuneSubcommand) -> Result<Machine, ConfigError> {
    let installed = args.root.join(INSTALLED_CONFIG);
    let file = args.config.clone().or_else(|| installed.exists().then_some(installed));
    let file = file.filter(|_| command != TuneSubcommand::Rollback);
    let config = file.as_deref().map(FullConfig::load).transpose()?;
    let workload = config.as_ref().map(workload);
    Ok(Machine::at(&args.root, workload.as_ref()))
}

/// Runs the subcommand. Returns a line of the report for each kernel setting.
fn run_subcommand(
    args: &TuneArgs,
    command: TuneSubcommand,
    profile: &Profile,
    machine: &Machine,
) -> Result<Vec<PlanLine>, OriginalsError> {
    let directories = Directories::find(&args.root, systemd_state_directory(), is_protected);
    match command {
        TuneSubcommand::Plan | TuneSubcommand::Verify => {
            let mut lines = plan(profile, machine, args.nic);
            let originals = read_originals(machine, &directories)?;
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
            let mut originals = Originals::lock_and_read(machine, &directories)?;
            let mut lines = plan(profile, machine, args.nic);
            change::apply(&mut lines, machine, &mut originals)?;
            Ok(lines)
        }
        TuneSubcommand::Rollback => {
            let mut originals = Originals::lock_and_read(machine, &directories)?;
            change::rollback(profile, machine, &mut originals, args.force)
        }
    }
}

/// Reads the file in which the first `apply` has saved the kernel's original values. Unlike
/// `Originals::lock_and_read`, does not lock out another `tune`. Returns `None` if the file is
/// unreadable, and fails only if a later version of RustBalance has written it.
fn read_originals(
    machine: &Machine,
    directories: &Directories,
) -> Result<Option<Originals>, OriginalsError> {
    match Originals::inspect(machine, directories) {
        Err(error @ OriginalsError::NewerVersion { .. }) => Err(error),
        found => Ok(found.ok()),
    }
}
