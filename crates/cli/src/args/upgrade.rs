//! The arguments and help text of `rustbalance upgrade`.

use clap::{Args, value_parser};

use super::target::Target;
use crate::limits::HANDOVER_SECONDS_MAX;

/// The description at the top of `upgrade --help`.
pub(super) const LONG: &str = "Replace the running process with the installed program, without a \
    gap.\n\n\
    The running process starts the program that is now at its path, as at SIGUSR2. The command \
    shows the progress, and exits with 0 when the new process has taken over; the old process \
    drains afterwards. If the new process fails, the old process continues, and the command prints \
    the reason and exits with 1. Interrupting the command does not stop the upgrade.";

/// Arguments of `upgrade`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance upgrade\n  \
        rustbalance upgrade --config /etc/rustbalance/shop.toml")]
pub(crate) struct UpgradeArgs {
    #[command(flatten)]
    pub(crate) target: Target,

    /// The process id of the running service, such as systemd's MainPID
    #[arg(
        long,
        value_parser = value_parser!(i32).range(1..),
        conflicts_with_all = ["config", "onionbalance", "socket"]
    )]
    pub(crate) pid: Option<i32>,

    /// Stop waiting after this time, and exit with 1; the upgrade continues
    #[arg(long, value_name = "SECONDS", default_value_t = HANDOVER_SECONDS_MAX)]
    pub(crate) timeout: u64,
}
