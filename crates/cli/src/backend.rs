//! `rustbalance backend`: lists the backends of the running process, and stops or resumes sending
//! new streams to one of them.

mod wait;

use std::path::Path;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};
use rustbalance_admin::{BackendCommand, BackendRequest, client};
use rustbalance_status::FullStatus;
use serde_json::Value;

use crate::args::Target;
use crate::output::{finish, json, print_stdout, show, with_socket};
use crate::status::backend_table;

/// Arguments of `backend`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance backend list\n  \
        rustbalance backend drain 127.0.0.1:8080       no new streams; open ones go on\n  \
        rustbalance backend drain --wait 127.0.0.1:8080   and wait for their end\n  \
        rustbalance backend maintenance unix:/run/app.sock   no health checks either\n  \
        rustbalance backend ready 127.0.0.1:8080       as before\n\n\
        A backend keeps this state until the next command, also over a restart.")]
pub(crate) struct BackendArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub(crate) command: BackendSubcommand,
}

/// The subcommands of `backend`.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum BackendSubcommand {
    /// Show every backend: state, connections, failures, the last health check
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Send no new streams to a backend; open streams continue
    Drain {
        /// Wait until the backend has no open stream
        #[arg(long)]
        wait: bool,

        /// Which backend is meant.
        #[command(flatten)]
        backend: BackendCommandArgs,
    },
    /// Send no new streams to a backend, and stop its health checks
    Maintenance(BackendCommandArgs),
    /// Send streams to a backend again
    Ready {
        /// Wait until the backend is up. One that was drained or in maintenance is checked anew
        #[arg(long)]
        wait: bool,

        /// Which backend is meant.
        #[command(flatten)]
        backend: BackendCommandArgs,
    },
}

/// Which backend is meant.
#[derive(Clone, Debug, Args)]
pub(crate) struct BackendCommandArgs {
    /// The backend's address, as `rustbalance backend list` shows it
    #[arg(value_name = "ADDRESS")]
    pub(crate) address: String,

    /// Only for this service
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,

    /// Only for this virtual port
    #[arg(long, value_name = "PORT")]
    pub(crate) port: Option<u16>,

    /// Which running service is meant.
    #[command(flatten)]
    pub(crate) target: Target,
}

/// Runs `rustbalance backend`.
pub(crate) fn run(args: &BackendArgs) -> ExitCode {
    match &args.command {
        BackendSubcommand::List { json: as_json, target } => {
            show(target, client::status, |status| {
                if *as_json { json(&backends_json(status)) } else { format_backends(status) }
            })
        }
        BackendSubcommand::Drain { wait, backend } => send(backend, BackendCommand::Drain, *wait),
        BackendSubcommand::Maintenance(backend) => {
            send(backend, BackendCommand::Maintenance, false)
        }
        BackendSubcommand::Ready { wait, backend } => send(backend, BackendCommand::Ready, *wait),
    }
}

/// Returns each service's name and its backends, with the fields of the status document.
fn backends_json(status: &FullStatus) -> Vec<Value> {
    let document = serde_json::json!(status);
    let services = document["services"].as_array().into_iter().flatten();
    let entry = |service: &Value| {
        let name = &service["name"];
        serde_json::json!({ "service": name, "backends": service["backends"] })
    };
    services.map(entry).collect()
}

fn format_backends(status: &FullStatus) -> String {
    let tables = status
        .services
        .iter()
        .map(|service| format!("{}\n{}", service.name, backend_table(service)));
    tables.collect::<Vec<_>>().join("\n")
}

/// Sends `command` to the running process.
fn send(args: &BackendCommandArgs, command: BackendCommand, waits: bool) -> ExitCode {
    let request = BackendRequest {
        address: args.address.clone(),
        service: args.service.clone(),
        port: args.port,
        order: command,
    };
    with_socket(&args.target, |socket| finish(carry_out(socket, &request, waits)))
}

/// Sends `request`, and prints the backend's new state. With `waits`, returns after its effect.
fn carry_out(socket: &Path, request: &BackendRequest, waits: bool) -> Result<()> {
    let BackendRequest { address, order, .. } = request;
    let is_ready = *order == BackendCommand::Ready;
    if waits && is_ready {
        wait::forget_checks(socket, request)?;
    }
    print_stdout(&match request.send(socket)? {
        1 => format!("{address} {}\n", order.effect()),
        ports_changed => format!("{address} {}, at {ports_changed} ports\n", order.effect()),
    });
    if waits {
        wait::until_done(socket, request)?;
        print_stdout(&format!("{address} {}\n", if is_ready { "is up" } else { "has no stream" }));
    }
    Ok(())
}
