//! `rustbalance tune`: plans, applies, verifies or rolls back kernel settings such as sysctls. The
//! wanted values come from a profile. [`rustbalance_host::tune`] does the work; this file reads the
//! arguments and prints the result.

mod show;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use rustbalance_config::{ConfigError, FullConfig, workload};
use rustbalance_host::tune::change;
use rustbalance_host::tune::machine::Machine;
use rustbalance_host::tune::originals::{
    Directories, Originals, OriginalsError, systemd_state_directory,
};
use rustbalance_host::tune::plan::{PlanLine, TuneStep, plan};
use rustbalance_host::tune::profile::Profile;
use rustbalance_vault::file::is_protected;

use crate::args::{EXIT_CONFIG, EXIT_FAILED};
use crate::output::{fail, print_stdout};

/// The description at the top of `tune --help`.
pub(crate) const LONG: &str = "Tune this machine for an onion service: show what would change, \
    change it, check it, put it back.\n\nWithout a command it shows the plan, and changes nothing.";

/// Arguments of `tune`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance tune                    current and wanted values, with reasons\n  \
        rustbalance tune apply              as root: save the original values, then change them\n  \
        rustbalance tune verify             exit code 1 where something has changed since\n  \
        rustbalance tune rollback           as root: put the originals back\n\n\
        `apply` never lowers a value that the profile only raises. It skips what this \
        machine does not have, and keeps what a file of yours in sysctl.d says. No change survives \
        a reboot: docs/tasks/tuning.md has a unit that applies it again.\n\n\
        The original values are saved in /var/lib/rustbalance.tune, or in $STATE_DIRECTORY if only \
        root can change that.")]
pub(crate) struct TuneArgs {
    /// What to do; `plan` by default
    #[command(subcommand)]
    pub(crate) command: Option<TuneSubcommand>,

    /// The root directory of the machine, for images and tests
    #[arg(long, global = true, value_name = "DIR", default_value = "/")]
    pub(crate) root: PathBuf,

    /// Take the settings of this directory's *.toml in place of the built-in ones
    #[arg(long, global = true, value_name = "DIR")]
    pub(crate) profile: Option<PathBuf>,

    /// The configuration, whose [turbo] says which CPUs RustBalance uses [default:
    /// /etc/rustbalance/rustbalance.toml]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,

    /// Also change settings that may drop a network card's link for some seconds
    #[arg(long, global = true)]
    pub(crate) nic: bool,

    /// Print a JSON list, an object for each line
    #[arg(long, global = true)]
    pub(crate) json: bool,

    /// With rollback: restore also values that were changed after `apply`
    #[arg(long, global = true)]
    pub(crate) force: bool,
}

/// The subcommands of `tune`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Subcommand)]
pub(crate) enum TuneSubcommand {
    /// Show what `apply` would change, and change nothing
    Plan,
    /// Apply the plan
    Apply,
    /// Check that everything is as wanted; exit code 1 and a list where it is not
    Verify,
    /// Put the originals back; exit code 1 where a value was changed after `apply`
    Rollback,
}

/// The configuration file that the systemd unit uses, relative to `--root`.
const INSTALLED_CONFIG: &str = "etc/rustbalance/rustbalance.toml";

/// Runs `rustbalance tune`.
pub(crate) fn run(args: &TuneArgs) -> ExitCode {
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
