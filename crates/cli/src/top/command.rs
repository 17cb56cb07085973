//! The commands that the keys of `rustbalance top` send to the service.

use std::path::Path;

use rustbalance_admin::client::{self, AskError};
use rustbalance_admin::traffic::{BAN_TIME, CircuitAction};
use rustbalance_admin::{BackendCommand, BackendRequest, CircuitId, Verdict, VerdictRequest};
use rustbalance_status::FullStatus;
use rustbalance_status::view::last_backend_warning;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum TopCommand {
    Backend(BackendRequest),
    Circuit(CircuitId, CircuitAction),
}

impl TopCommand {
    /// Returns the question that the user confirms.
    pub(super) fn prompt(&self, status: Option<&FullStatus>) -> String {
        let question = match self {
            TopCommand::Backend(request) => backend_question(request, status),
            TopCommand::Circuit(circuit, action) => action.question(*circuit),
        };
        format!("{question} y: yes, any other key: no")
    }

    /// Sends the command to the admin socket, and describes its effect.
    pub(super) fn send(self, socket: &Path) -> Result<String, AskError> {
        match self {
            TopCommand::Backend(request) => {
                request.send(socket)?;
                Ok(format!("{} {}", request.address, request.order.effect()))
            }
            TopCommand::Circuit(circuit, action @ CircuitAction::Ban) => {
                let ban = VerdictRequest { circuit, verdict: Verdict::Banned, lifetime: BAN_TIME };
                ban.send(socket).map(|listed| action.effect(listed))
            }
            TopCommand::Circuit(circuit, action @ CircuitAction::Close) => {
                client::close_circuit(socket, circuit).map(|listed| action.effect(listed))
            }
        }
    }
}

fn backend_question(request: &BackendRequest, status: Option<&FullStatus>) -> String {
    let BackendRequest { address, service, port, order } = request;
    let warning = status
        .filter(|_| *order != BackendCommand::Ready)
        .and_then(|status| last_backend_warning(status, address, service.as_deref(), *port))
        .map(|warning| format!(" {warning}"))
        .unwrap_or_default();
    let port = port.map(|port| format!(", port {port}")).unwrap_or_default();
    let service = service.as_deref().unwrap_or("every service");
    let (action, effect) = match order {
        BackendCommand::Drain => ("Drain", "It gets no new stream; open ones go on."),
        BackendCommand::Maintenance => {
            ("Maintenance of", "It gets no new stream and is not checked.")
        }
        BackendCommand::Ready => ("Put back", "It gets streams when it is up."),
    };
    format!("{action} {address} ({service}{port})? {effect}{warning}")
}
