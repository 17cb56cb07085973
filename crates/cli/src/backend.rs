//! `rustbalance backend`: lists the backends of the running process, and stops or resumes sending
//! new streams to one of them.

use std::path::Path;
use std::process::ExitCode;

use rustbalance_admin::status::FullStatus;
use rustbalance_admin::{BackendCommand, BackendRequest, client};
use serde_json::Value;

use crate::args::{BackendArgs, BackendCommandArgs, BackendSubcommand};
use crate::output::{json, show};
use crate::status::backend_table;

/// Runs `rustbalance backend`.
pub fn run(args: &BackendArgs) -> ExitCode {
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
