//! The arguments and help text of `rustbalance turbo`.
//!
//! This command changes the number of instances at run time.

use clap::{Args, Subcommand};

use super::target::Target;
use crate::limits;

/// Arguments of `turbo`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance turbo status\n  \
        rustbalance turbo set 4         four instances serve the same onion address\n  \
        rustbalance turbo off           one instance, on one core\n  \
        rustbalance turbo on            as many as were chosen last\n  \
        rustbalance turbo reset         as the configuration says\n\n\
        With Turbo, several Tor instances carry one onion address, each on a core of its own. No \
        client is cut off by a change: new instances have introduction points before the \
        descriptor names them, and an instance that leaves goes on with its open streams. The \
        choice survives a restart and an upgrade. It holds until `turbo reset`, or until [turbo] \
        in the configuration changes and is read again.\n\n\
        on, off, set and reset wait at most 60 s until the wanted number of instances serve, and \
        print progress on standard error. Exit code 0 on success, else 1 with the reason.")]
pub struct TurboArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: TurboSubcommand,
}

/// The subcommands of `turbo`.
#[derive(Clone, Debug, Subcommand)]
pub enum TurboSubcommand {
    /// Turn Turbo on: as many instances as were chosen last
    On(TurboChange),
    /// Turn Turbo off: one instance serves
    Off(TurboChange),
    /// Turn Turbo on with this number of instances
    Set {
        /// The number of instances; beyond the number of cores, instances share cores
        #[arg(
            value_name = "N",
            value_parser = clap::value_parser!(u16).range(1..=i64::from(limits::INSTANCES_MAX))
        )]
        instances: u16,

        /// How to answer.
        #[command(flatten)]
        change: TurboChange,
    },
    /// Return to the number of instances in the configuration file
    Reset(TurboChange),
    /// Show the wanted and the running instances, and where the wanted number was set
    Status {
        /// Print JSON
        #[arg(long)]
        json: bool,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
}

/// How a change is answered.
#[derive(Clone, Debug, Args)]
pub struct TurboChange {
    /// Do not wait for the change to complete
    #[arg(long)]
    pub no_wait: bool,

    /// Print JSON, as `turbo status --json` does
    #[arg(long)]
    pub json: bool,

    /// Which running service is meant.
    #[command(flatten)]
    pub target: Target,
}
