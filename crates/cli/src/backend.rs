//! `rustbalance backend`: lists the backends of the running process, and stops or resumes sending
//! new streams to one of them.

use std::path::Path;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use rustbalance_admin::{BackendCommand, BackendRequest, client};
use rustbalance_status::FullStatus;
use serde_json::Value;

use crate::args::Target;
use crate::output::{json, show};
use crate::status::backend_table;

/// Arguments of `backend`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance backend list\n  \
        rustbalance backend drain 127.0.0.1:8080       no new streams; open ones go on\n  \
        rustbalance backend maintenance unix:/run/app.sock   no health checks either\n  \
        rustbalance backend ready 127.0.0.1:8080       as before\n\n\
        A backend keeps this state until the next command or the end of the process, also over a \
        reload.")]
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
    Drain(BackendCommandArgs),
    /// Send no new streams to a backend, and stop its health checks
    Maintenance(BackendCommandArgs),
    /// Send streams to a backend again
    Ready(BackendCommandArgs),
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
        BackendSubcommand::Drain(args) => send_command(args, BackendCommand::Drain),
        BackendSubcommand::Maintenance(args) => send_command(args, BackendCommand::Maintenance),
        BackendSubcommand::Ready(args) => send_command(args, BackendCommand::Ready),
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

/// Sends `command` to the running process, and prints the backend's new state.
fn send_command(args: &BackendCommandArgs, command: BackendCommand) -> ExitCode {
    let request = BackendRequest {
        address: args.address.clone(),
        service: args.service.clone(),
        port: args.port,
        order: command,
    };
    let state = command.effect();
    let ask = |socket: &Path| request.send(socket);
    show(&args.target, ask, |ports_changed| match ports_changed {
        1 => format!("{} {state}\n", args.address),
        _ => format!("{} {state}, at {ports_changed} ports\n", args.address),
    })
}
