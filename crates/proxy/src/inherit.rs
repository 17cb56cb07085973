//! Gives a backend the state that it has in the old process of an upgrade. The source is that
//! process's status.

use rustbalance_status::{BackendState, BackendStatus};

use crate::ServiceProxy;
use crate::check_record::CheckVerdict;
use crate::endpoint::CheckRule;
use crate::port::PortBackend;
use crate::status::BackendCommand;

impl ServiceProxy {
    /// Takes over the operator's command to a backend, and the verdict of its checks. The addresses
    /// of a host name are not in the status, and are checked anew.
    pub fn inherit_backend(&self, old: &BackendStatus) {
        let ports = self.ports();
        let Some(port) = ports.iter().find(|port| port.serves(old.virtual_port)) else { return };
        let is_named = |entry: &&PortBackend| entry.backend.address.to_string() == old.address;
        let Some(entry) = port.backends.iter().find(is_named) else { return };
        let command = match old.state {
            BackendState::Draining => BackendCommand::Drain,
            BackendState::Maintenance => BackendCommand::Maintenance,
            _ => BackendCommand::Ready,
        };
        self.command_backend(entry, command);
        let Some(result) = old.check.as_deref() else { return };
        let verdict = match old.state {
            BackendState::Up => CheckVerdict::Passing,
            BackendState::Down if old.last_resort => CheckVerdict::Slow,
            BackendState::Down if result.starts_with("status ") => CheckVerdict::Failing,
            // A stream finds any other fault by itself, and goes to another backend.
            _ => return,
        };
        if entry.check_rule != CheckRule::None && !entry.backend.is_host_name() {
            entry.backend.update_checks(|checks| checks.inherit(verdict, result));
        }
    }
}
