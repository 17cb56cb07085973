//! Carries out the control port's commands, such as `ADD_ONION`, in this process. The server in the
//! crate `torcontrol` parses each command, and calls the trait [`Controlled`].

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use rustbalance_components::keys::vault::on_own_thread;
use rustbalance_config::builder::{PortBuilder, ServiceBuilder};
use rustbalance_config::tor_pow::queue_rate_and_burst;
use rustbalance_proxy::config::BackendAddress;
use rustbalance_torcontrol::{
    AddOnionError, AddedOnion, ControlEvent, Controlled, ListedOnion, NetworkState, OnionRequest,
    OnionTarget,
};
use rustbalance_types::circuit_number;
use rustbalance_vault::OnionAddress;
use tokio::sync::{broadcast, oneshot};

use crate::added::{NewService, ServiceError};
use crate::admin_handler::AdminHandler;
use crate::components::Components;
use crate::control_port::ReloadQueue;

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
    pub(super) components: Components,
    pub(super) admin_handler: Arc<AdminHandler>,
    pub(super) reloads: ReloadQueue,
    /// The value of `[control] socks_address`.
    pub(super) socks_address: Option<SocketAddr>,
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
        self.components.registry.common().is_single_onion
    }

    fn is_upgrading(&self) -> bool {
        self.components.added.is_upgrading()
    }

    async fn add(&self, request: OnionRequest) -> Result<AddedOnion, AddOnionError> {
        let refused = |error: &dyn std::error::Error| AddOnionError::Refused(error.to_string());
        let service = new_service(request);
        let added_services = Arc::clone(&self.components.added);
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
        let listed = |(address, is_bound): (OnionAddress, bool)| ListedOnion {
            address,
            is_detached: !is_bound,
        };
        self.components.added.addresses().into_iter().map(listed).collect()
    }

    async fn remove(&self, address: OnionAddress) -> Result<(), ControlCommandError> {
        let added_services = Arc::clone(&self.components.added);
        Ok(on_own_thread(move || added_services.remove_after_streams(&address.to_string()))
            .await??)
    }

    async fn close_circuit(&self, number: u32) -> Result<bool, ControlCommandError> {
        let circuit = circuit_number::id(number);
        // During an upgrade the circuit may belong to the old process.
        let closed = self.admin_handler.close_in_either_process(&self.components, circuit).await;
        closed.map_err(ControlCommandError::OldProcess)
    }

    fn can_reload(&self) -> bool {
        self.reloads.is_some()
    }

    async fn reload(&self) -> Result<(), ControlCommandError> {
        let (request, answer) = oneshot::channel();
        if let Some(reloads) = &self.reloads {
            // If the program no longer receives requests, the request is dropped, which ends the
            // wait below.
            let _ = reloads.send(request).await;
        }
        match answer.await {
            Ok(true) => Ok(()),
            Ok(false) => Err(ControlCommandError::NotApplied),
            Err(_) => Err(ServiceError::Ending.into()),
        }
    }

    fn network(&self) -> NetworkState {
        network_state(&self.components)
    }

    fn socks_address(&self) -> Option<SocketAddr> {
        self.socks_address
    }

    fn events(&self) -> broadcast::Receiver<ControlEvent> {
        self.components.control_port.events.subscribe()
    }
}

/// Build the service for `ADD_ONION`. The arguments are translated as `import torrc` translates the
/// corresponding tor options.
fn new_service(request: OnionRequest) -> NewService {
    let mut service = ports(&request).fold(ServiceBuilder::new(""), ServiceBuilder::port);
    if request.streams_max > 0 {
        service = service.set("streams_per_circuit_max", i64::from(request.streams_max));
        if request.closes_circuit {
            service = service.set("over_limit", "close");
        }
    }
    if request.has_pow {
        service = service.set("pow", pow_table(&request));
    }
    let mut table = service.into_table();
    // Without a name in the table, the service gets a generated name when it is added.
    table.remove("name");
    let mut service = NewService::from_table(table);
    if let Some(key) = request.key {
        service = service.key(key);
    }
    if !request.is_detached {
        service = service.ends_with_process();
    }
    let clients = BTreeSet::from_iter(request.clients);
    clients.into_iter().fold(service, |service, client| service.client(client.0))
}

/// Returns each virtual port, with all of its targets as backends.
fn ports(request: &OnionRequest) -> impl Iterator<Item = PortBuilder> {
    let mut ports = BTreeMap::<u16, BTreeSet<String>>::new();
    for (port, target) in &request.ports {
        let backend = match target {
            OnionTarget::Tcp(address) => BackendAddress::Tcp(*address),
            // The prefix `./` keeps a path that begins with @ from naming an abstract socket.
            OnionTarget::Unix(path) => BackendAddress::Unix(Path::new(".").join(path)),
        };
        ports.entry(*port).or_default().insert(backend.to_string());
    }
    let port = |(port, backends): (u16, BTreeSet<String>)| {
        backends.into_iter().fold(PortBuilder::new(port), PortBuilder::backend)
    };
    ports.into_iter().map(port)
}

/// Returns the `[service.pow]` table for the request.
fn pow_table(request: &OnionRequest) -> toml::Table {
    let (rate, burst) = queue_rate_and_burst(request.pow_queue_rate, request.pow_queue_burst);
    toml::Table::from_iter([
        ("enabled".to_owned(), true.into()),
        ("queue_rate".to_owned(), rate.into()),
        ("queue_burst".to_owned(), burst.into()),
    ])
}

#[cfg(test)]
mod tests {
    use rustbalance_torcontrol::{OnionRequest, OnionTarget};
    use rustbalance_vault::client_keys::ClientKey;

    use super::new_service;
    use crate::added::NewService;

    #[test]
    fn the_arguments_of_add_onion_become_the_keys_of_a_service() {
        let tcp = OnionTarget::Tcp(([127, 0, 0, 1], 81).into());
        let request = OnionRequest {
            ports: vec![(80, tcp.clone()), (80, OnionTarget::Unix("@a".into())), (80, tcp)],
            clients: vec![ClientKey([9; 32]); 2],
            streams_max: 3,
            closes_circuit: true,
            has_pow: true,
            pow_queue_rate: Some(10),
            pow_queue_burst: Some(5),
            ..OnionRequest::default()
        };
        let table = "streams_per_circuit_max = 3\nover_limit = 'close'\n\
                     pow = { enabled = true, queue_rate = 10, queue_burst = 10 }\n\
                     port = [{ virtual = 80, backends = ['127.0.0.1:81', 'unix:./@a'] }]";
        let expected = NewService::from_table(table.parse().expect("the text is TOML"));
        let expected = expected.client([9; 32]).ends_with_process();
        assert_eq!(format!("{:?}", new_service(request)), format!("{expected:?}"));
    }
}
