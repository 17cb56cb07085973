//! The arguments and help text of `rustbalance probe`.

use std::path::PathBuf;

use clap::Args;
use rustbalance_onion::probe::{ProbeAddress, ProbePath};

use super::target::Target;
use crate::limits;

/// The description at the top of `probe --help`.
pub(super) const LONG: &str = "Visit an onion service as a client does, and print each step with \
    its time and the cause of a failure: each HSDir, each introduction point, the rendezvous, the \
    first byte.\n\n\
    On another machine the probe connects to Tor by itself, and keeps its guards for the next run. \
    With the --config or --socket of a running process, that process makes the visit over its own \
    links. On a service's machine the probe opens links of its own only if you ask for that.";

/// Arguments of `probe`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance probe ADDRESS.onion\n  \
        rustbalance probe ADDRESS.onion:8080 --path /health --json\n  \
        rustbalance probe ADDRESS.onion --config rustbalance.toml\n\n\
        Exit codes: 0 served, 1 not served, 64 wrong command line, 78 wrong configuration.")]
pub(crate) struct ProbeArgs {
    /// The service; the port is 80 unless given
    #[arg(value_name = "ADDRESS.onion[:PORT]")]
    pub(crate) address: ProbeAddress,

    /// The path of the HTTP request; any answer counts as served
    #[arg(long, value_name = "PATH", default_value = "/")]
    pub(crate) path: ProbePath,

    /// Send no request: an open stream counts as served
    #[arg(long, conflicts_with = "path")]
    pub(crate) connect_only: bool,

    /// The .auth_private file of a client that a private service has authorized
    #[arg(long, value_name = "FILE")]
    pub(crate) client_key: Option<PathBuf>,

    /// The time limit of the whole probe
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = limits::CLIENT_PROBE_SECONDS_DEFAULT,
        value_parser = clap::value_parser!(u64).range(1..=limits::CLIENT_PROBE_SECONDS_MAX)
    )]
    pub(crate) timeout: u64,

    /// Print a JSON object instead of a table
    #[arg(long)]
    pub(crate) json: bool,

    /// Connect to Tor with the probe's own guards, even on a service's machine
    #[arg(long, conflicts_with = "socket")]
    pub(crate) standalone: bool,

    /// With --standalone: keep the guards below this directory
    #[arg(long, value_name = "DIR", requires = "standalone")]
    pub(crate) state_dir: Option<PathBuf>,

    /// Which running process is meant.
    #[command(flatten)]
    pub(crate) process: Target,
}
