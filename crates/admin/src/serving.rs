//! The admin socket, on which other processes of this machine send requests. This file defines
//! [`StatusSource`], the trait through which all admin interfaces reach the running process.
//!
//! The admin socket is a unix socket in the state directory. Its mode is 0600, so only a user who
//! may read the master key can connect. It serves the API of [`http`], which the `rustbalance`
//! subcommands call through [`client`]. These requests begin with a line of JSON instead of HTTP:
//!
//! - The requests that a new process sends to the old one in an upgrade ([`upgrade`],
//!   [`revocations`]).
//! - Requests that carry a secret (`{"command":"unlock"}`, [`seal`], [`services`], [`probe`]). An
//!   HTTP server would leave copies of the secret in its buffers.
//! - `{"command":"status"}`, for scripts without an HTTP client.
//!
//! A request's length and duration and the number of connections are bounded. The server runs on
//! the control core.

pub mod client;
mod drain_command;
pub mod http;
pub mod metrics;
pub mod onionbalance;
pub mod probe;
pub mod reload;
mod requests;
pub mod revocations;
pub mod seal;
mod server;
pub mod services;
pub mod upgrade;

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use rustbalance_types::probe_report::ProbeReport;
use rustbalance_types::secret::SecretBytes;

pub use self::requests::{BackendRequest, VaultAnswer, VaultCommand, VaultRefused, VerdictRequest};
pub use self::server::{AdminError, PathState, check, serve};
use crate::status::{self, PublishedDescriptor, PublishedStatus, VerifiedStatus};
use crate::traffic::{AdmissionRequest, BusyCircuit, ServiceAdmission, TrafficRefused};
use crate::{
    CircuitId, ClientsAnswer, ClientsCommand, ClientsRefused, ClusterAnswer, ClusterCommand,
    ClusterRefused, ClusterVaultAnswer, ClusterVaultCommand, LevelRefused, SwapAnswer, SwapRefused,
    SwapRequest, TurboCommand, TurboRefused,
};

const NOT_A_NODE: &str = "this process is not a cluster node";

/// The running process, as the admin socket, the API, the dashboard and the metrics see it. A
/// method named `order_*` or `command_*` applies an operator's command.
#[expect(unused_variables, reason = "the default methods ignore their arguments")]
pub trait StatusSource: Send + Sync + 'static {
    /// Returns the status of the whole process.
    fn status(&self) -> status::FullStatus;

    /// Returns the component that hands the services over in an upgrade; by default `None`.
    fn succession(&self) -> Option<&dyn upgrade::Succession> {
        None
    }

    /// Returns the component that adds and removes services at run time; by default `None`.
    #[doc(hidden)]
    fn added_services(&self) -> Option<&dyn services::ServiceCommands> {
        None
    }

    /// Returns the connection to the old process of an upgrade while that process runs; by default
    /// `None`.
    #[doc(hidden)]
    fn old_process(&self) -> Option<Arc<revocations::OldProcess>> {
        None
    }

    /// Called in the old process of an upgrade, after the new process has removed authorized
    /// clients of the service with the address `onion`. Revokes each client of that service that is
    /// not in `update`. Returns whether this process serves `onion`, by default `false`; `None` if
    /// `update` is malformed.
    #[doc(hidden)]
    fn follow_clients(&self, onion: &str, update: serde_json::Value) -> Option<bool> {
        Some(false)
    }

    /// Change the number of in-process instances. Returns the status with the new target number,
    /// without waiting until that number is reached. By default the command is refused.
    ///
    /// # Errors
    /// [`TurboRefused`]; nothing has changed then.
    fn order_turbo(&self, command: TurboCommand) -> Result<status::TurboStatus, TurboRefused> {
        Err(TurboRefused::Fixed)
    }

    /// Replace a published instance with a standby: an instance whose introduction points are not
    /// published yet. The replacement happens in all requested services or in none. Does not wait
    /// for new descriptors. By default the request is refused.
    ///
    /// # Errors
    /// [`SwapRefused`]; nothing has changed then.
    fn swap(&self, request: &SwapRequest) -> Result<SwapAnswer, SwapRefused> {
        Err(SwapRefused::Unknown)
    }

    /// Lock, unlock or remove sealed (encrypted) keys. By default the command is refused.
    fn order_vault(
        &self,
        command: VaultCommand,
    ) -> BoxFuture<'static, Result<VaultAnswer, VaultRefused>> {
        ready(Err(VaultRefused("no key is sealed".to_owned()))).boxed()
    }

    /// Read the configuration again. Returns `None`, as by default, if the process cannot do that.
    #[doc(hidden)]
    fn reload_configuration(&self) -> BoxFuture<'static, Option<crate::ReloadAnswer>> {
        ready(None).boxed()
    }

    /// Seal the plain key files. By default the command is refused.
    #[doc(hidden)]
    fn seal_keys(
        &self,
        passphrase: Option<crate::SecretText>,
    ) -> BoxFuture<'static, Result<seal::SealAnswer, VaultRefused>> {
        ready(Err(VaultRefused("this process has no key files".to_owned()))).boxed()
    }

    /// Create, join or leave a cluster. By default the command is refused.
    fn order_cluster(
        &self,
        command: ClusterCommand,
    ) -> BoxFuture<'static, Result<ClusterAnswer, ClusterRefused>> {
        ready(Err(ClusterRefused(NOT_A_NODE.to_owned()))).boxed()
    }

    /// Lock or wipe the keys of all nodes, or approve a node's request for keys. By default the
    /// command is refused.
    fn command_cluster_vault(
        &self,
        command: ClusterVaultCommand,
    ) -> BoxFuture<'static, Result<ClusterVaultAnswer, ClusterRefused>> {
        ready(Err(ClusterRefused(NOT_A_NODE.to_owned()))).boxed()
    }

    /// List, add or remove authorized clients. By default the command is refused.
    fn command_clients(
        &self,
        command: ClientsCommand,
    ) -> BoxFuture<'static, Result<ClientsAnswer, ClientsRefused>> {
        ready(Err(ClientsRefused("no service has client authorization".to_owned()))).boxed()
    }

    /// Returns the recent log events whose sequence number is above `after`, oldest first. By
    /// default there are none.
    fn events(&self, after: u64) -> Vec<status::EventStatus> {
        Vec::new()
    }

    /// Returns the log's filter directives, or `None` (the default) if the program has not provided
    /// a log whose filter can be changed.
    fn log_level(&self) -> Option<String> {
        None
    }

    /// Set the log's filter directives until the configuration is read again, or the process ends.
    /// By default the request is refused.
    ///
    /// # Errors
    /// [`LevelRefused`]; nothing has changed then.
    fn set_log_level(&self, directives: &str) -> Result<(), LevelRefused> {
        Err(LevelRefused::NoLogBook)
    }

    /// Take backends out of service, or put them back. Returns the number of backends that match
    /// the request; by default 0.
    fn order_backend(&self, request: &BackendRequest) -> usize {
        0
    }

    /// Set the verdict on a client's circuit: normal, preferred or banned. Returns the number of
    /// services that stored the verdict; by default 0.
    fn set_verdict(&self, request: &VerdictRequest) -> usize {
        0
    }

    /// Close a client's circuit by its id; returns whether it was open, by default `false`.
    fn close_circuit(&self, circuit: CircuitId) -> BoxFuture<'static, bool> {
        ready(false).boxed()
    }

    /// Returns at most `count` circuits: those with the most streams and the most bytes.
    #[doc(hidden)]
    fn busiest_circuits(&self, count: usize) -> Vec<BusyCircuit> {
        Vec::new()
    }

    /// Tightens or resets the admission of new clients. By default the request is refused.
    #[doc(hidden)]
    fn command_admission(
        &self,
        request: &AdmissionRequest,
    ) -> Result<Vec<ServiceAdmission>, TrafficRefused> {
        Err(TrafficRefused::NoPow)
    }

    /// Whether this process has released the state directory to the new process of an upgrade.
    #[doc(hidden)]
    fn has_released_state(&self) -> bool {
        false
    }

    /// Returns the published descriptors of each service. By default they are taken from the
    /// status, and so lack the state of the upload to each HSDir.
    fn descriptors(&self) -> Vec<PublishedStatus> {
        let descriptor = |descriptor| PublishedDescriptor {
            descriptor,
            documents: Vec::new(),
            hsdirs: Vec::new(),
        };
        let published = |service: status::ServiceStatus| PublishedStatus {
            service: service.name,
            onion: service.onion,
            descriptors: service.descriptors.into_iter().map(descriptor).collect(),
        };
        self.status().services.into_iter().map(published).collect()
    }

    /// Ask the HSDirs of the service named `service` which descriptors they hold; `None` means all
    /// services. By default the result is empty.
    fn verify(&self, service: Option<String>) -> BoxFuture<'static, Vec<VerifiedStatus>> {
        ready(Vec::new()).boxed()
    }

    /// Visit an onion service as a client, over this process's links. `client_key` is the secret
    /// key of an authorized client. The implementation parses `target`, and refuses a malformed
    /// one. By default the request is refused.
    #[doc(hidden)]
    fn probe_service(
        &self,
        target: serde_json::Value,
        client_key: Option<SecretBytes<32>>,
    ) -> BoxFuture<'static, Result<ProbeReport, probe::ProbeRefused>> {
        ready(Err(probe::ProbeRefused("this process makes no probes".to_owned()))).boxed()
    }
}

#[cfg(test)]
mod tests;
