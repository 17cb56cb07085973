//! The arguments and help text of `rustbalance reload`.

use std::path::PathBuf;

use clap::Args;

use super::target::Target;

/// The description at the top of `reload --help`.
pub(super) const LONG: &str = "Apply a changed configuration to the running service.\n\n\
    The process reads its file again, as at SIGHUP. The command prints what was applied, and what \
    needs a restart. If the file is wrong, the service stays as it is, and the command prints each \
    mistake and exits with 78.";

/// Arguments of `reload`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance reload\n  \
        rustbalance reload --config /etc/rustbalance/shop.toml")]
pub(crate) struct ReloadArgs {
    #[command(flatten)]
    pub(crate) target: Target,

    /// The state directory, if the process was started with --state-dir
    #[arg(long, value_name = "DIR", conflicts_with = "socket")]
    pub(crate) state_dir: Option<PathBuf>,
}
