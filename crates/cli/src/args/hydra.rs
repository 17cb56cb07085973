//! The arguments and help text of `rustbalance hydra`.

use clap::{Args, Subcommand};

use super::target::Target;

/// Arguments of `hydra`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance hydra status\n  \
        rustbalance hydra swap 2                  a standby takes the place of instance 2\n  \
        rustbalance hydra swap 2 --service main   at this service alone\n\n\
        Some instances can stand by ([hydra] standby): they have introduction points that no \
        descriptor names. When another instance is flooded with introductions, a standby takes \
        its place: new clients do not find the flooded points any more, and these close. No \
        open stream is cut. With [hydra] mode = \"auto\" that happens by itself.\n\n\
        swap waits until the HSDirs have the new descriptors. Exit code 0 on success, 1 with \
        the reason when nothing was replaced, 64 where there is no such instance or service.")]
pub struct HydraArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: HydraSubcommand,
}

/// The subcommands of `hydra`.
#[derive(Clone, Debug, Subcommand)]
pub enum HydraSubcommand {
    /// Show which instances stand by, which are flooded, and which were replaced
    Status {
        /// Print JSON: for each service what the status document has below `hydra`
        #[arg(long)]
        json: bool,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Replace a published instance with a standby
    Swap(SwapArgs),
}

/// Arguments of `hydra swap`.
#[derive(Clone, Debug, Args)]
pub struct SwapArgs {
    /// The instance's number, as `rustbalance status` shows it
    #[arg(value_name = "INSTANCE")]
    pub instance: u16,

    /// Only for this service
    #[arg(long, value_name = "NAME")]
    pub service: Option<String>,

    /// Which running service is meant.
    #[command(flatten)]
    pub target: Target,
}
