//! `rustbalance tune`: what may be written.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// `tune --help` begins with this.
pub(super) const LONG: &str = "Tune this machine for an onion service: show what would change, \
    change it, check it, put it back.\n\nWithout a command it shows the plan, and changes nothing.";

/// Arguments of `tune`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance tune                    what holds, what is wanted, what set it, and why\n  \
        sudo rustbalance tune apply         change it; the originals are on disk before\n  \
        rustbalance tune verify             exit code 1 where something has changed since\n  \
        sudo rustbalance tune rollback      put the originals back\n\n\
        `apply` raises values and never lowers them where that is meant so. It skips what this \
        machine does not have, and keeps what a file of yours in sysctl.d says. Nothing outlives \
        a restart of the machine: docs/tuning.md has a unit that applies it again.\n\n\
        The originals lie in /var/lib/rustbalance.tune, or in $STATE_DIRECTORY if only root can \
        change that.")]
pub struct TuneArgs {
    /// What to do; `plan` by default
    #[command(subcommand)]
    pub command: Option<TuneCommand>,

    /// Where the files of the machine are: for images and for tests
    #[arg(long, global = true, value_name = "DIR", default_value = "/")]
    pub root: PathBuf,

    /// Take the settings of this directory's *.toml in place of the built-in ones
    #[arg(long, global = true, value_name = "DIR")]
    pub profile: Option<PathBuf>,

    /// The configuration, whose [turbo] says which CPUs are ours [default: the service's, if it is
    /// there]
    #[arg(long, global = true, value_name = "FILE")]
    pub config: Option<PathBuf>,

    /// Also what may drop the link of a network card for seconds
    #[arg(long, global = true)]
    pub nic: bool,

    /// Print a JSON list, an object for each line
    #[arg(long, global = true)]
    pub json: bool,

    /// With rollback: restore also values that were changed after `apply`
    #[arg(long, global = true)]
    pub force: bool,
}

/// What to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Subcommand)]
pub enum TuneCommand {
    /// Show what `apply` would change, and change nothing
    Plan,
    /// Change it
    Apply,
    /// Check that everything is as wanted; exit code 1 and a list where it is not
    Verify,
    /// Put the originals back; exit code 1 where a value was changed after `apply`
    Rollback,
}
