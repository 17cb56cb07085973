//! The arguments and help text of `rustbalance log`.

use clap::Args;

use super::target::Target;

/// Arguments of `log`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance log                              show the level\n  \
        rustbalance log debug                        everything\n  \
        rustbalance log info,rustbalance=debug       only RustBalance's own lines\n  \
        rustbalance log info,rustbalance_tor=debug   only those of one crate\n\n\
        The level applies until the next reload (SIGHUP) or restart; then [log] level applies \
        again. At debug the log names onion addresses, relays and clients: do not leave it there. \
        Wrong directives change nothing, and the exit code is 1.")]
pub struct LogArgs {
    /// off, error, warn, info or debug; TARGET=LEVEL for parts of the program, with commas between
    #[arg(value_name = "LEVEL")]
    pub level: Option<String>,

    /// Which running service is meant.
    #[command(flatten)]
    pub target: Target,
}
