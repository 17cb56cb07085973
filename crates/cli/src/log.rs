//! `rustbalance log`: shows or changes the level of the running service's log.

use std::process::ExitCode;

use rustbalance_admin::client;

use crate::args::LogArgs;
use crate::output::show;

/// Runs `rustbalance log`.
pub fn run(args: &LogArgs) -> ExitCode {
    show(
        &args.target,
        |socket| client::log_level(socket, args.level.as_deref()),
        |level| format!("{level}\n"),
    )
}
