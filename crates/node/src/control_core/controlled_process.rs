//! Carries out the control port's commands, such as `ADD_ONION`, in this process. The server in the
//! crate `torcontrol` parses each command, and calls the trait [`Controlled`].

use std::net::SocketAddr;
use std::sync::Arc;

use crate::run_command::ChangeKind;
use rustbalance_admin::{AdminCommand, AdminError, AdminErrorKind, Administered};
use rustbalance_torcontrol::{
    AddOnionError, AddedOnion, ControlEvent, Controlled, ListedOnion, NetworkState, OnionRequest,
};
use rustbalance_types::circuit_number;
use rustbalance_vault::OnionAddress;
use tokio::sync::broadcast;

use super::add_onion::new_service;
use crate::commands::{CommandRunner, blocking};
use crate::lifecycle::context::ProcessContext;
use crate::wiring::Components;

/// The parts of this process on which the control port's commands act.
pub(super) struct ControlledProcess {
    pub(super) process: Arc<ProcessContext>,
    pub(super) commands: Arc<CommandRunner>,
}

/// Returns the state of the network, as the control core's Tor stack sees it.
pub(super) fn network_state(components: &Components) -> NetworkState {
    let bootstrap_percent = components.bootstrap.percent();
    let has_guard = components.stacks.get(0).is_some_and(|stack| stack.guard_fault().is_none());
    NetworkState { bootstrap_percent, is_live: bootstrap_percent == 100 && has_guard }
}

impl Controlled for ControlledProcess {
    type Error = AdminError;

    fn is_single_onion(&self) -> bool {
        self.process.components.registry.common().is_single_onion
    }

    fn is_frozen(&self) -> bool {
        !self.process.components.change_lock.allows(ChangeKind::Removal)
    }

    fn host_names(&self) -> &[String] {
        &self.process.config.control.host_names
    }

    async fn add(&self, request: OnionRequest) -> Result<AddedOnion, AddOnionError> {
        let service = new_service(request, &self.process.config.control.defaults);
        let added = blocking(&self.process.components.added, |added| added.add(service)).await;
        let mut service = added.map_err(|error| match error.kind {
            AdminErrorKind::AddressTaken => AddOnionError::Collision,
            AdminErrorKind::Invalid => AddOnionError::Invalid(error.problems.join(". ")),
            _ => AddOnionError::Refused(error.to_string()),
        })?;
        let address = service.onion().parse().expect("a service has an onion address");
        Ok(AddedOnion { address, new_key: service.take_key() })
    }

    /// Lists the services that were added at run time.
    fn added(&self) -> Vec<ListedOnion> {
        self.process.components.added.addresses()
    }

    async fn remove(&self, address: OnionAddress) -> Result<(), AdminError> {
        let added = &self.process.components.added;
        blocking(added, move |added| added.remove_after_streams(&address.to_string())).await
    }

    async fn close_circuit(&self, number: u32) -> Result<bool, AdminError> {
        let process: &dyn Administered = &*self.commands;
        Ok(process.ask(AdminCommand::CloseCircuit, circuit_number::id(number)).await?.is_some())
    }

    fn can_reload(&self) -> bool {
        self.commands.can_reload()
    }

    async fn reload(&self) -> Result<(), AdminError> {
        let process: &dyn Administered = &*self.commands;
        if process.ask(AdminCommand::Reload, ()).await?.problems.is_empty() {
            return Ok(());
        }
        let text = "the configuration was not applied; the log says why";
        Err(AdminError::new(AdminErrorKind::Config, text))
    }

    fn network(&self) -> NetworkState {
        network_state(&self.process.components)
    }

    fn socks_address(&self) -> Option<SocketAddr> {
        self.process.config.control.socks_address
    }

    fn events(&self) -> broadcast::Receiver<ControlEvent> {
        self.process.components.control_events.subscribe()
    }
}
