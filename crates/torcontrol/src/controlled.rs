//! What the control port needs of the process. No method returns the key of a service that exists,
//! and none changes a configured service.

use std::net::SocketAddr;
use std::path::PathBuf;

use rustbalance_vault::client_keys::ClientKey;
use rustbalance_vault::{MasterKey, OnionAddress};
use tokio::sync::broadcast;

use crate::event::UploadEvent;

/// The process behind a control port. An error's text is for the controller, and holds no secret.
pub trait Controlled: Send + Sync {
    /// Why a command was not carried out.
    type Error: std::error::Error + Send;

    /// Whether the process is in single onion mode.
    fn is_single_onion(&self) -> bool;

    /// Begin to serve a service.
    fn add(
        &self,
        request: OnionRequest,
    ) -> impl Future<Output = Result<AddedOnion, AddOnionError>> + Send;

    /// The services that were added at run time, in any way; the oldest first.
    fn added(&self) -> Vec<ListedOnion>;

    /// End a service of [`Controlled::added`].
    fn remove(&self, address: OnionAddress)
    -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Close the circuit with the number of a PROXY line; returns whether it was open.
    fn close_circuit(&self, number: u32) -> impl Future<Output = Result<bool, Self::Error>> + Send;

    /// Whether the process has a configuration file to read again.
    fn can_reload(&self) -> bool;

    /// Read and apply the configuration file.
    fn reload(&self) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// The uploads of all services' descriptors, from now on.
    fn uploads(&self) -> broadcast::Receiver<UploadEvent>;
}

/// The arguments of `ADD_ONION`.
#[derive(Debug, Default)]
pub struct OnionRequest {
    /// The key; `None` asks for a new one.
    pub key: Option<MasterKey>,
    /// Virtual ports with a backend each; a port may come several times. Never empty.
    pub ports: Vec<(u16, OnionTarget)>,
    /// The authorized clients; empty for a public service.
    pub clients: Vec<ClientKey>,
    /// Whether the service outlives the connection.
    pub is_detached: bool,
    /// Open streams of one circuit; 0 where none was asked for.
    pub streams_max: u16,
    /// Whether a stream beyond `streams_max` closes the circuit.
    pub closes_circuit: bool,
    /// Whether the service has proof of work.
    pub has_pow: bool,
    /// Requests a second that leave the queue of proof of work; 0 is no limit.
    pub pow_queue_rate: Option<u32>,
    /// Requests that may leave that queue at once.
    pub pow_queue_burst: Option<u32>,
}

/// Where a virtual port leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OnionTarget {
    /// A TCP address.
    Tcp(SocketAddr),
    /// A unix socket; the path may be relative.
    Unix(PathBuf),
}

/// A service that [`Controlled::add`] has begun.
#[derive(Debug)]
pub struct AddedOnion {
    /// Its address.
    pub address: OnionAddress,
    /// Its key, if the request had none.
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
