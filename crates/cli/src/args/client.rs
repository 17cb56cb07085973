//! The arguments and help text of `rustbalance client`.

use clap::{Args, Subcommand};

use super::target::Target;

/// Arguments of `client`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance client add alice > alice.auth_private    makes a key for the client\n  \
        rustbalance client add bob descriptor:x25519:N2NU...\n  \
        rustbalance client remove alice\n  \
        rustbalance client list\n\n\
        The service needs `directory` in [service.clients]. In a cluster a change reaches all \
        nodes.")]
pub(crate) struct ClientArgs {
    #[command(subcommand)]
    pub(crate) command: ClientSubcommand,
}

/// Which service is meant.
#[derive(Debug, Args)]
pub(crate) struct ClientTarget {
    /// The service, where several have authorized clients
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,

    /// Which running process is meant.
    #[command(flatten)]
    pub(crate) process: Target,
}

/// The subcommands of `client`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClientSubcommand {
    /// Authorize a client; without a key, make one and print its private line once
    Add {
        /// A name for the client
        #[arg(value_name = "NAME")]
        name: String,

        /// The client's public key, as in a file NAME.auth
        #[arg(value_name = "PUBKEY")]
        key: Option<String>,

        /// Which service is meant.
        #[command(flatten)]
        target: ClientTarget,
    },
    /// Shut a client out within 20 seconds; the other clients have to reconnect once
    Remove {
        /// The client's name
        #[arg(value_name = "NAME")]
        name: String,

        /// Close the open circuits of all clients, which cannot be told apart (the default)
        #[arg(long)]
        disconnect: bool,

        /// Keep all open circuits, also the removed client's, for up to 24 hours
        #[arg(long, conflicts_with = "disconnect")]
        keep_circuits: bool,

        /// Which service is meant.
        #[command(flatten)]
        target: ClientTarget,
    },
    /// Show the authorized clients
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,

        /// Which service is meant.
        #[command(flatten)]
        target: ClientTarget,
    },
}
