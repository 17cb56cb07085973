//! `rustbalance backend`: lists the backends (the servers behind the onion service) of the running
//! process, and stops or resumes sending new streams to one of them.

use std::process::ExitCode;

use rustbalance_admin::status::FullStatus;
use rustbalance_admin::status::questions::{effect_text, services_of};
use rustbalance_admin::{BackendCommand, BackendRequest, client};
use serde_json::Value;

use crate::args::{BackendArgs, BackendCommandArgs, BackendSubcommand};
use crate::output::{json, show, table};
use crate::status::backends;

/// Runs `rustbalance backend`.
pub fn run(args: &BackendArgs) -> ExitCode {
    match &args.command {
        BackendSubcommand::List { json: as_json, target } => {
            show(target, client::status, |status| {
                if *as_json { json(&backends_json(status)?) } else { Ok(format_backends(status)) }
            })
        }
        BackendSubcommand::Drain(args) => send_command(args, BackendCommand::Drain),
        BackendSubcommand::Maintenance(args) => send_command(args, BackendCommand::Maintenance),
        BackendSubcommand::Ready(args) => send_command(args, BackendCommand::Ready),
    }
}

/// Returns each service's name and its backends, with the fields of the status document.
fn backends_json(status: &FullStatus) -> serde_json::Result<Vec<Value>> {
    let document = serde_json::to_value(status)?;
    let services = document["services"].as_array().into_iter().flatten();
    let entry = |service: &Value| {
        let name = &service["name"];
        serde_json::json!({ "service": name, "backends": service["backends"] })
    };
    Ok(services.map(entry).collect())
}

fn format_backends(status: &FullStatus) -> String {
    let tables = services_of(&status.process, &status.extension).map(|(service, extension)| {
        format!("{}\n{}", service.name, table(&backends(service, extension)))
    });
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
    let state = effect_text(command);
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
