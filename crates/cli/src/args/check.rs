//! The arguments and help text of `rustbalance check`.

use std::path::PathBuf;

use clap::Args;

/// The description at the top of `check --help`.
pub(super) const LONG: &str = "Check a configuration and the keys it names; start and write \
    nothing.\n\n\
    Exits with 0, or with 78 and one line on stderr for each mistake: file, line, key, reason and \
    what to do. Connects once to each backend on loopback or a unix socket, and warns if that \
    fails.";

/// Arguments of `check`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance check\n  \
        rustbalance check --config rustbalance.toml\n  \
        rustbalance check --config rustbalance.toml --explain > effective.toml\n  \
        rustbalance check --onionbalance config.yaml")]
pub(crate) struct CheckArgs {
    /// The configuration file; by default the package's
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,

    /// The config.yaml of OnionBalance or GoBalance, as `run --onionbalance` takes it
    #[arg(long, value_name = "CONFIG.yaml")]
    pub onionbalance: Option<PathBuf>,

    /// Print the effective configuration, defaults filled in, as TOML
    #[arg(long)]
    pub explain: bool,

    /// The directory for keys, sockets and Tor's state, as `run --state-dir` takes it
    #[arg(long, value_name = "DIR")]
    pub state_dir: Option<PathBuf>,
}
