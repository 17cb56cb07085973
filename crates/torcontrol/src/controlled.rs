//! [`Controlled`], the trait through which control-port commands act on the running process. The
//! crate `node` implements it. No method returns the key of an existing service, and none changes a
//! service from the configuration file.

use std::net::SocketAddr;
use std::path::PathBuf;

use rustbalance_vault::client_keys::ClientKey;
use rustbalance_vault::{MasterKey, OnionAddress};
use tokio::sync::broadcast;

use crate::event::ControlEvent;
use crate::network::NetworkState;

/// The process behind a control port. The text of an error is sent to the controller, so it must
/// hold no secret.
pub trait Controlled: Send + Sync {
    /// Why a command was not carried out.
    type Error: std::error::Error + Send;

    /// Whether the process is in single onion mode.
    fn is_single_onion(&self) -> bool;

    /// The host names that may be the target of a port, in lower case.
    fn host_names(&self) -> &[String];

    /// Whether the services are *frozen*: they cannot be changed for now, because another process
    /// is taking them over. Commands that would change them wait.
    fn is_frozen(&self) -> bool;

    /// Add a service and start serving it.
    fn add(
        &self,
        request: OnionRequest,
    ) -> impl Future<Output = Result<AddedOnion, AddOnionError>> + Send;

    /// The services that were added at run time, through the control port or otherwise; the oldest
    /// first.
    fn added(&self) -> Vec<ListedOnion>;

    /// Remove a service that [`Controlled::added`] lists. Its open streams run to their end.
    fn remove(&self, address: OnionAddress)
    -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Close the client circuit with this number, and return whether it was open. A backend learns
    /// the number from the PROXY protocol header of a stream.
    fn close_circuit(&self, number: u32) -> impl Future<Output = Result<bool, Self::Error>> + Send;

    /// Whether the process has a configuration file to read again.
    fn can_reload(&self) -> bool;

    /// Read and apply the configuration file.
    fn reload(&self) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// The bootstrap progress, and whether the network is reachable.
    fn network(&self) -> NetworkState;

    /// The SOCKS port of a separate tor daemon, if the operator has configured one.
    fn socks_address(&self) -> Option<SocketAddr>;

    /// Subscribe to all events.
    fn events(&self) -> broadcast::Receiver<ControlEvent>;
}

/// The arguments of `ADD_ONION`.
#[derive(Debug, Default)]
pub struct OnionRequest {
    /// The service's master key; `None` asks for a new one.
    pub key: Option<MasterKey>,
    /// Virtual ports with a backend each; a port may appear several times. Never empty.
    pub ports: Vec<(u16, OnionTarget)>,
    /// The authorized clients; empty for a public service.
    pub clients: Vec<ClientKey>,
    /// Whether the service outlives the controller's connection.
    pub is_detached: bool,
    /// The limit of open streams on one circuit; 0 if the command sets none.
    pub streams_max: u16,
    /// Whether a stream beyond `streams_max` closes the circuit.
    pub closes_circuit: bool,
    /// Whether the service has proof of work; `None` if the command does not say.
    pub has_pow: Option<bool>,
    /// How many requests a second are taken from the proof-of-work queue; 0 is no limit.
    pub pow_queue_rate: Option<u32>,
    /// How many requests may be taken from that queue in a burst.
    pub pow_queue_burst: Option<u32>,
}

/// The backend of a virtual port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OnionTarget {
    /// A TCP address.
    Tcp(SocketAddr),
    /// A name from [`Controlled::host_names`], and a port.
    Name(String, u16),
    /// A unix socket; the path may be relative.
    Unix(PathBuf),
}

/// A service that [`Controlled::add`] has started.
#[derive(Debug)]
pub struct AddedOnion {
    /// Its address.
    pub address: OnionAddress,
    /// The newly generated master key, if the request had none.
    pub new_key: Option<MasterKey>,
}

/// A service that was added at run time.
#[derive(Clone, Copy, Debug)]
pub struct ListedOnion {
    /// Its address.
    pub address: OnionAddress,
    /// `false` for a service that ends with a controller's connection.
    pub is_detached: bool,
}

/// Why [`Controlled::add`] has added nothing.
#[derive(Debug)]
pub enum AddOnionError {
    /// The process serves this address already.
    Collision,
    /// The process cannot serve such a service, for this reason.
    Invalid(String),
    /// The process cannot add a service now, for this reason.
    Refused(String),
}
