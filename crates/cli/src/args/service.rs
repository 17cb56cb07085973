//! The arguments and help text of `rustbalance service`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use rustbalance_config::address::parse_backend_argument;
use rustbalance_proxy::config::BackendAddress;

use super::target::Target;

/// Arguments of `service`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance service add mirror --port 80=127.0.0.1:8080 --wait\n  \
        rustbalance service add --key - --port 80=unix:/run/app.sock < mirror.txt\n  \
        rustbalance service remove mirror\n  \
        rustbalance service list\n\n\
        An added service survives a reload and an upgrade, and ends at a restart. The process \
        writes its key to no disk.")]
pub(crate) struct ServiceArgs {
    #[command(subcommand)]
    pub(crate) command: ServiceSubcommand,
}

/// The subcommands of `service`.
#[derive(Debug, Subcommand)]
pub(crate) enum ServiceSubcommand {
    /// Add a service and print its address; without --key, also print its new key, once
    Add(AddServiceArgs),
    /// Remove an added service; its open streams go on for drain_s
    Remove {
        /// The service's name or address
        #[arg(value_name = "SERVICE")]
        service: String,

        /// Which running process is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Show the added services
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,

        /// Which running process is meant.
        #[command(flatten)]
        target: Target,
    },
}

/// The arguments of `service add`.
#[derive(Debug, Args)]
pub(crate) struct AddServiceArgs {
    /// A name for the log and the status; by default the process chooses one
    #[arg(value_name = "NAME")]
    pub(crate) name: Option<String>,

    /// A virtual port and a backend for it; repeat it for more of either
    #[arg(long, value_name = "PORT=BACKEND", required = true, value_parser = parse_port)]
    pub(crate) port: Vec<(u16, BackendAddress)>,

    /// A file with the master key, in any form that `key import` reads; - for standard input
    #[arg(long, value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,

    /// Make the service private, and authorize this public key, as in a file NAME.auth
    #[arg(long, value_name = "PUBKEY")]
    pub(crate) client: Vec<String>,

    /// Ask clients for proof of work under a flood
    #[arg(long)]
    pub(crate) pow: bool,

    /// Wait until clients can reach the service
    #[arg(long)]
    pub(crate) wait: bool,

    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,

    /// Which running process is meant.
    #[command(flatten)]
    pub(crate) target: Target,
}

/// Parses `PORT=BACKEND` into a virtual port and the address of its backend.
fn parse_port(text: &str) -> Result<(u16, BackendAddress), String> {
    let syntax_error = || "write a port from 1 to 65535, = and a backend, as in 80=127.0.0.1:8080";
    let (port, backend) = text.split_once('=').ok_or_else(syntax_error)?;
    let port = port.parse().ok().filter(|port| *port != 0).ok_or_else(syntax_error)?;
    Ok((port, parse_backend_argument(backend).map_err(|error| error.to_string())?))
}
