//! The arguments and help text of `rustbalance admin`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// Arguments of `admin`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance admin token --url        open this in a browser\n  \
        curl -H \"Authorization: Bearer $(rustbalance admin token)\" \\\n       \
        http://127.0.0.1:9180/api/v1/status\n  \
        rustbalance admin token --metrics    for Prometheus\n\n\
        The dashboard is off unless the configuration has `listen` under [admin].")]
pub struct AdminArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: AdminSubcommand,
}

/// The subcommands of `admin`.
#[derive(Clone, Debug, Subcommand)]
pub enum AdminSubcommand {
    /// Print the token that opens the dashboard and the API
    Token(TokenArgs),
}

/// Which token, and how.
#[derive(Clone, Debug, Args)]
pub struct TokenArgs {
    /// Print a URL that logs a browser in
    #[arg(long, conflicts_with = "metrics")]
    pub url: bool,

    /// Print the URL for Tor Browser, where the dashboard is an onion service
    #[arg(long, conflicts_with_all = ["metrics", "url"])]
    pub onion: bool,

    /// Print the token that opens only /metrics
    #[arg(long)]
    pub metrics: bool,

    /// The configuration file of the running service
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,

    /// The config.yaml of OnionBalance or GoBalance of the running service, alone or with --config
    #[arg(long, value_name = "CONFIG.yaml")]
    pub onionbalance: Option<PathBuf>,

    /// The state directory of the running service, if it was started with this option
    #[arg(long, value_name = "DIR")]
    pub state_dir: Option<PathBuf>,
}
