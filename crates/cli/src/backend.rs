//! `rustbalance backend`: lists the backends (the servers behind the onion service) of the running
//! process, and stops or resumes sending new streams to one of them.

use std::process::ExitCode;

use rustbalance_admin::status::ServiceStatus;
use rustbalance_admin::{BackendCommand, BackendRequest, client};

use crate::args::{BackendArgs, BackendCommandArgs, BackendSubcommand};
use crate::status::{backends, json, show, table};

/// Runs `rustbalance backend`.
pub fn run(args: &BackendArgs) -> ExitCode {
    match &args.command {
        BackendSubcommand::List { json: as_json, target } => {
            show(target, client::status, |status| match as_json {
                true => json(&status.services.iter().map(backends_json).collect::<Vec<_>>()),
                false => Ok(format_backends(&status.services)),
            })
        }
        BackendSubcommand::Drain(args) => send_command(args, BackendCommand::Drain),
        BackendSubcommand::Maintenance(args) => send_command(args, BackendCommand::Maintenance),
        BackendSubcommand::Ready(args) => send_command(args, BackendCommand::Ready),
    }
}

fn backends_json(service: &ServiceStatus) -> serde_json::Value {
    serde_json::json!({ "service": service.name, "backends": service.backends })
}

fn format_backends(services: &[ServiceStatus]) -> String {
    let format_service =
        |service: &ServiceStatus| format!("{}\n{}", service.name, table(&backends(service)));
    services.iter().map(format_service).collect::<Vec<_>>().join("\n")
}

/// Sends `command` to the running process, and prints the backend's new state.
fn send_command(args: &BackendCommandArgs, command: BackendCommand) -> ExitCode {
    let request = BackendRequest {
        address: args.address.clone(),
        service: args.service.clone(),
        port: args.port,
        order: command,
    };
    let state = match command {
        BackendCommand::Ready => "gets streams",
        BackendCommand::Drain => "gets no new stream",
        BackendCommand::Maintenance => "gets no new stream and is not checked",
    };
    show(
        &args.target,
        |socket| client::order_backend(socket, &request),
        |ports_changed| {
            Ok(match ports_changed {
                1 => format!("{} {state}\n", args.address),
                _ => format!("{} {state}, at {ports_changed} ports\n", args.address),
            })
        },
    )
}
