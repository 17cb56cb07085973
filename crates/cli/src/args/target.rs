//! The options with which a subcommand finds the admin socket of a running RustBalance process. The
//! user names either the socket, or the configuration files that the process was started with.

use std::path::PathBuf;

use clap::Args;

/// Which running service is meant.
#[derive(Clone, Debug, Args)]
pub(crate) struct Target {
    /// The configuration file of the running service
    #[arg(long, value_name = "FILE", conflicts_with = "socket")]
    pub config: Option<PathBuf>,

    /// The config.yaml of OnionBalance or GoBalance of the running service, alone or with --config
    #[arg(long, value_name = "CONFIG.yaml", conflicts_with = "socket")]
    pub onionbalance: Option<PathBuf>,

    /// The admin socket of the running service
    #[arg(long, value_name = "PATH")]
    pub socket: Option<PathBuf>,
}
