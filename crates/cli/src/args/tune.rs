//! The arguments and help text of `rustbalance tune`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// The description at the top of `tune --help`.
pub(super) const LONG: &str = "Tune this machine for an onion service: show what would change, \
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
pub struct TuneArgs {
    /// What to do; `plan` by default
    #[command(subcommand)]
    pub command: Option<TuneSubcommand>,

    /// The root directory of the machine, for images and tests
    #[arg(long, global = true, value_name = "DIR", default_value = "/")]
    pub root: PathBuf,

    /// Take the settings of this directory's *.toml in place of the built-in ones
    #[arg(long, global = true, value_name = "DIR")]
    pub profile: Option<PathBuf>,

    /// The configuration, whose [turbo] says which CPUs RustBalance uses [default:
    /// /etc/rustbalance/rustbalance.toml]
    #[arg(long, global = true, value_name = "FILE")]
    pub config: Option<PathBuf>,

    /// Also change settings that may drop a network card's link for some seconds
    #[arg(long, global = true)]
    pub nic: bool,

    /// Print a JSON list, an object for each line
    #[arg(long, global = true)]
    pub json: bool,

    /// With rollback: restore also values that were changed after `apply`
    #[arg(long, global = true)]
    pub force: bool,
}

/// The subcommands of `tune`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Subcommand)]
pub enum TuneSubcommand {
    /// Show what `apply` would change, and change nothing
    Plan,
    /// Apply the plan
    Apply,
    /// Check that everything is as wanted; exit code 1 and a list where it is not
    Verify,
    /// Put the originals back; exit code 1 where a value was changed after `apply`
    Rollback,
}
