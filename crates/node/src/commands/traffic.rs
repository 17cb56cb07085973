//! The commands about backends, the admission and circuits. Each also reaches the old process of an
//! upgrade.

use rustbalance_admin::traffic::{AdmissionRequest, ServiceAdmission};
use rustbalance_admin::{
    AdminError, AdminErrorKind, BackendRequest, CircuitId, Revocation, Verdict, VerdictRequest,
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

    /// Sets a verdict in every process that may have the circuit. Returns the circuit's id as the
    /// list has it, if any process has set the verdict. After an error, a verdict that this process
    /// has set stays in force.
    pub(super) async fn set_verdict(
        &self,
        request: VerdictRequest,
    ) -> Result<Option<CircuitId>, AdminError> {
        let VerdictRequest { circuit, verdict, lifetime } = request;
        let Components { registry, listeners, .. } = &self.process.components;
        let listed = circuits::resolve_id(registry, circuit);
        let is_set = circuits::command_verdict(registry, listeners, request);
        let seconds = lifetime.as_secs();
        let command = Revocation::Verdict { circuit: circuit.to_string(), verdict, seconds };
        let is_forwarded = self.forward_for_circuit(circuit, is_set, command).await;
        if is_set || matches!(is_forwarded, Ok(true)) {
            match verdict {
                Verdict::Banned => tracing::info!("a circuit is banned for {seconds} s"),
                Verdict::Preferred => tracing::info!("a circuit is preferred for {seconds} s"),
                Verdict::Normal => tracing::info!("a circuit is no longer banned or preferred"),
            }
        }
        Ok((is_forwarded? || is_set).then_some(listed))
    }

    /// Closes a circuit in the process that has it. Returns the circuit's id as the list has it, if
    /// any process had the circuit.
    pub(super) async fn close_circuit(
        &self,
        circuit: CircuitId,
    ) -> Result<Option<CircuitId>, AdminError> {
        let Components { registry, listeners, .. } = &self.process.components;
        let listed = circuits::resolve_id(registry, circuit);
        let is_closed = circuits::close(registry, listeners, circuit).await;
        let command = Revocation::Close { circuit: circuit.to_string() };
        let is_forwarded = self.forward_for_circuit(circuit, is_closed, command).await?;
        Ok((is_forwarded || is_closed).then_some(listed))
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

    /// Sends a command to the old process, if that may have `circuit`; returns whether it has.
    async fn forward_for_circuit(
        &self,
        circuit: CircuitId,
        is_here: bool,
        command: Revocation,
    ) -> Result<bool, AdminError> {
        // Only a listener's circuit, such as one of C tor, may have streams in both processes.
        let may_be_there = !is_here || circuit.instance >= limits::LISTEN_INSTANCE_FIRST;
        let Some(old) = self.running_old_process().filter(|_| may_be_there) else {
            return Ok(false);
        };
        old.send(command).await.map_err(|error| {
            let text = format!("{error}; it may have this circuit until it ends");
            AdminError::new(AdminErrorKind::Busy, text)
        })
    }
}
