//! The arguments and help text of `rustbalance backend`.

use clap::{Args, Subcommand};
use rustbalance_config::address::parse_backend_argument;
use rustbalance_proxy::config::BackendAddress;

use super::target::Target;

/// Arguments of `backend`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance backend list\n  \
        rustbalance backend drain 127.0.0.1:8080       no new streams; open ones go on\n  \
        rustbalance backend maintenance unix:/run/app.sock   no health checks either\n  \
        rustbalance backend ready 127.0.0.1:8080       as before\n\n\
        A backend keeps this state until the next command or the end of the process, also over a \
        reload.")]
pub struct BackendArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: BackendSubcommand,
}

/// The subcommands of `backend`.
#[derive(Clone, Debug, Subcommand)]
pub enum BackendSubcommand {
    /// Show every backend: state, connections, failures, the last health check
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Send no new streams to a backend; open streams continue
    Drain(BackendCommandArgs),
    /// Send no new streams to a backend, and stop its health checks
    Maintenance(BackendCommandArgs),
    /// Send streams to a backend again
    Ready(BackendCommandArgs),
}

/// Which backend is meant.
#[derive(Clone, Debug, Args)]
pub struct BackendCommandArgs {
    /// The backend's address, as `rustbalance backend list` shows it
    #[arg(value_name = "ADDRESS")]
    pub address: String,

    /// Only for this service
    #[arg(long, value_name = "NAME")]
    pub service: Option<String>,

    /// Only for this virtual port
    #[arg(long, value_name = "PORT")]
    pub port: Option<u16>,

    /// Which running service is meant.
    #[command(flatten)]
    pub target: Target,
}

/// Parses the value of `--backend` in `run` and `ctor generate`. The error lists the valid forms.
pub(super) fn parse_backend_address(text: &str) -> Result<BackendAddress, String> {
    parse_backend_argument(text).map_err(|error| error.to_string())
}
