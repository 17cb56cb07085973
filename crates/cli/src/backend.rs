//! `rustbalance backend`: show the backends of the running service, take one out, put it back.

use std::process::ExitCode;

use rustbalance_admin::status::ServiceStatus;
use rustbalance_admin::{BackendCommand, BackendRequest, client};

use crate::args::{BackendArgs, BackendCommandArgs, BackendSubcommand};
use crate::status::{backends, json, show, table};

/// Run the command.
pub fn run(args: &BackendArgs) -> ExitCode {
    match &args.command {
        BackendSubcommand::List { json: as_json, target } => {
            show(target, client::status, |status| match as_json {
                true => json(&status.services.iter().map(as_value).collect::<Vec<_>>()),
                false => Ok(human(&status.services)),
            })
        }
        BackendSubcommand::Drain(args) => send(args, BackendCommand::Drain),
        BackendSubcommand::Maintenance(args) => send(args, BackendCommand::Maintenance),
        BackendSubcommand::Ready(args) => send(args, BackendCommand::Ready),
    }
}

fn as_value(service: &ServiceStatus) -> serde_json::Value {
    serde_json::json!({ "service": service.name, "backends": service.backends })
}

fn human(services: &[ServiceStatus]) -> String {
    let one = |service: &ServiceStatus| format!("{}\n{}", service.name, table(&backends(service)));
    services.iter().map(one).collect::<Vec<_>>().join("\n")
}

fn send(args: &BackendCommandArgs, command: BackendCommand) -> ExitCode {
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
        |changed| {
            Ok(match changed {
                1 => format!("{} {state}\n", args.address),
                _ => format!("{} {state}, at {changed} ports\n", args.address),
            })
        },
    )
}
