//! `rustbalance log`: shows or changes the level of the running service's log.

use std::process::ExitCode;

use clap::Args;
use rustbalance_admin::client;

use crate::args::Target;
use crate::output::show;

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
pub(crate) struct LogArgs {
    /// off, error, warn, info or debug; TARGET=LEVEL for parts of the program, with commas between
    #[arg(value_name = "LEVEL")]
    pub(crate) level: Option<String>,

    /// Which running service is meant.
    #[command(flatten)]
    pub(crate) target: Target,
}

/// Runs `rustbalance log`.
pub(crate) fn run(args: &LogArgs) -> ExitCode {
    show(
        &args.target,
        |socket| client::log_level(socket, args.level.as_deref()),
        |level| format!("{level}\n"),
    )
}
