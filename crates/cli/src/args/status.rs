//! The arguments and help text of `rustbalance status`.

use clap::Args;

use super::target::Target;

/// Arguments of `status`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance status\n  \
        rustbalance status --config rustbalance.toml --json\n  \
        rustbalance status --ready                 for health probes: 0 once clients can come\n  \
        rustbalance status --onionbalance config.yaml --config base.toml\n\n\
        Without --config and --socket, the socket is admin.sock in the default state directory.")]
pub struct StatusArgs {
    /// Print JSON
    #[arg(long)]
    pub json: bool,

    /// Exit with 1 unless a new client can reach every service, and print only the services that
    /// are not ready
    #[arg(long, conflicts_with = "json")]
    pub ready: bool,

    /// Which running service is meant.
    #[command(flatten)]
    pub target: Target,
}
