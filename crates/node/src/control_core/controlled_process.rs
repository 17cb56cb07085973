//! Carries out the control port's commands, such as `ADD_ONION`, in this process. The server in the
//! crate `torcontrol` parses each command, and calls the trait [`Controlled`].

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::command::ChangeKind;
use crate::keys::vault::on_own_thread;
use rustbalance_torcontrol::{
    AddOnionError, AddedOnion, ControlEvent, Controlled, ListedOnion, NetworkState, OnionRequest,
};
use rustbalance_types::circuit_number;
use rustbalance_vault::OnionAddress;
use tokio::sync::broadcast;

use super::add_onion::new_service;
use crate::added::ServiceError;
use crate::admin_handler::AdminHandler;
use crate::lifecycle::context::ProcessContext;
use crate::reload_queue::{ReloadQueue, request_reload};
use crate::wiring::Components;

/// Why a command of the control port was not carried out.
#[derive(Debug, thiserror::Error)]
pub(super) enum ControlCommandError {
    #[error(transparent)]
    Service(#[from] ServiceError),
    #[error(transparent)]
    Thread(#[from] io::Error),
    /// In an upgrade, a request to the old process has failed.
    #[error("{0}")]
    OldProcess(String),
    #[error("the configuration was not applied; the log says why")]
    NotApplied,
}

/// The parts of this process on which the control port's commands act.
pub(super) struct ControlledProcess {
    pub(super) process: Arc<ProcessContext>,
    pub(super) admin_handler: Arc<AdminHandler>,
    pub(super) reloads: ReloadQueue,
}

/// Returns the state of the network, as the control core's Tor stack sees it.
pub(super) fn network_state(components: &Components) -> NetworkState {
    let bootstrap_percent = components.bootstrap.percent();
    let has_guard = components.stacks.get(0).is_some_and(|stack| stack.guard_fault().is_none());
    NetworkState { bootstrap_percent, is_live: bootstrap_percent == 100 && has_guard }
}

impl Controlled for ControlledProcess {
    type Error = ControlCommandError;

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
        let refused = |error: &dyn std::error::Error| AddOnionError::Refused(error.to_string());
        let service = new_service(request, &self.process.config.control.defaults);
        let added_services = Arc::clone(&self.process.components.added);
        let result = on_own_thread(move || added_services.add(service)).await;
        match result.map_err(|error| refused(&error))? {
            Ok(mut service) => {
                let address = service.onion().parse().expect("a service has an onion address");
                Ok(AddedOnion { address, new_key: service.take_key() })
            }
            Err(ServiceError::AddressTaken) => Err(AddOnionError::Collision),
            Err(ServiceError::Invalid(problems)) => {
                Err(AddOnionError::Invalid(problems.join(". ")))
            }
            Err(error) => Err(refused(&error)),
        }
    }

    /// Lists the services that were added at run time.
    fn added(&self) -> Vec<ListedOnion> {
        self.process.components.added.addresses()
    }

    async fn remove(&self, address: OnionAddress) -> Result<(), ControlCommandError> {
        let added_services = Arc::clone(&self.process.components.added);
        Ok(on_own_thread(move || added_services.remove_after_streams(&address.to_string()))
            .await??)
    }

    async fn close_circuit(&self, number: u32) -> Result<bool, ControlCommandError> {
        let circuit = circuit_number::id(number);
        // During an upgrade the circuit may belong to the old process.
        let closed = self.admin_handler.close_in_either_process(circuit).await;
        closed.map_err(ControlCommandError::OldProcess)
    }

    fn can_reload(&self) -> bool {
        self.reloads.is_some()
    }

    async fn reload(&self) -> Result<(), ControlCommandError> {
        let answer = request_reload(self.reloads.clone()).await.ok_or(ServiceError::Ending)?;
        if answer.problems.is_empty() { Ok(()) } else { Err(ControlCommandError::NotApplied) }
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
