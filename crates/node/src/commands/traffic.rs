//! The commands about backends, the admission and circuits. Each also reaches the old process of an
//! upgrade.

use rustbalance_admin::traffic::{AdmissionRequest, ServiceAdmission};
use rustbalance_admin::{
    AdminError, AdminErrorKind, BackendRequest, CircuitId, Revocation, VerdictRequest,
};

use super::CommandRunner;
use crate::limits;
use crate::traffic::{admission, backends, circuits};
use crate::wiring::Components;

impl CommandRunner {
    /// Gives a command to the backends of both processes; returns their number in this process.
    pub(super) async fn backend(&self, request: BackendRequest) -> Result<usize, AdminError> {
        self.process.lifecycle.check_in_charge()?;
        let count = backends::command(&self.process.components.registry, &request);
        if count == 0 {
            let text = format!("there is no such backend as {}", request.address);
            return Err(AdminError::new(AdminErrorKind::NotFound, text));
        }
        self.forward(Revocation::Backend(request)).await;
        Ok(count)
    }

    /// Tightens or resets the admission in both processes.
    pub(super) async fn admission(
        &self,
        request: AdmissionRequest,
    ) -> Result<Vec<ServiceAdmission>, AdminError> {
        self.process.lifecycle.check_in_charge()?;
        let Components { registry, change_lock, .. } = &self.process.components;
        let services = admission::command(registry, change_lock, &request)?;
        self.forward(Revocation::Admission(request)).await;
        Ok(services)
    }

    /// Sets a verdict in every process that may have the circuit; returns whether any has set it.
    /// After an error, a verdict that this process has set stays in force.
    pub(super) async fn set_verdict(&self, request: VerdictRequest) -> Result<bool, AdminError> {
        let VerdictRequest { circuit, verdict, lifetime } = request;
        let Components { registry, listeners, .. } = &self.process.components;
        let is_set = circuits::set_verdict(registry, listeners, circuit, verdict, lifetime) > 0;
        // Only a listener's circuit, such as one of C tor, may have streams in both processes.
        if is_set && circuit.instance < limits::LISTEN_INSTANCE_FIRST {
            return Ok(true);
        }
        let circuit = circuit.to_string();
        let command = Revocation::Verdict { circuit, verdict, seconds: lifetime.as_secs() };
        Ok(self.forward_for_circuit(command).await? || is_set)
    }

    /// Closes a circuit in the process that has it; returns whether any process had it.
    pub(super) async fn close_circuit(&self, circuit: CircuitId) -> Result<bool, AdminError> {
        let Components { registry, listeners, .. } = &self.process.components;
        if circuits::close(registry, listeners, circuit).await {
            return Ok(true);
        }
        self.forward_for_circuit(Revocation::Close { circuit: circuit.to_string() }).await
    }

    /// Sends a command to the old process, if there is one. A failure is only logged, because the
    /// command is in force for the clients of this process.
    async fn forward(&self, command: Revocation) {
        if let Some(old) = self.running_old_process()
            && let Err(error) = old.send(command).await
        {
            tracing::warn!("{error}; the command does not apply to its last clients");
        }
    }

    /// Sends a command to the old process, if there is one; returns whether that has the circuit.
    async fn forward_for_circuit(&self, command: Revocation) -> Result<bool, AdminError> {
        let Some(old) = self.running_old_process() else { return Ok(false) };
        old.send(command).await.map_err(|error| {
            let text = format!("{error}; it may have this circuit until it ends");
            AdminError::new(AdminErrorKind::Busy, text)
        })
    }
}
