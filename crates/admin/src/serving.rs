//! The admin socket: requests from other processes of this machine, and the answers.
//!
//! A unix socket in the state directory, mode 0600: a user who may read the master key may connect.
//! It serves the API of [`http`], which the commands call through [`client`]. Some requests begin
//! with a line of JSON instead: those with which a new process takes over from this one
//! ([`upgrade`], [`revocations`]), and those with a secret (`{"command":"unlock"}`,
//! [`services`]), since the buffers of an HTTP server keep what went through them.
//! The length of a request, its time and the number of connections are
//! bounded. The server runs on the control core, and knows the rest of the process only as a
//! [`StatusSource`].

pub mod client;
pub mod compat;
mod deprecated_lines;
pub mod http;
pub mod metrics;
pub mod onionbalance;
mod requests;
pub mod revocations;
mod server;
pub mod services;
pub mod upgrade;

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use rustbalance_onion::service::clients::ClientsUpdate;

pub use self::requests::{BackendRequest, VaultAnswer, VaultCommand, VaultRefused, VerdictRequest};
pub use self::server::{AdminError, PathState, check, serve};
use crate::status::{self, PublishedDescriptor, PublishedStatus, VerifiedStatus};
use crate::{
    CircuitId, ClientsAnswer, ClientsCommand, ClientsRefused, ClusterAnswer, ClusterCommand,
    ClusterRefused, ClusterVaultAnswer, ClusterVaultCommand, LevelRefused, SwapAnswer, SwapRefused,
    SwapRequest, TurboCommand, TurboRefused,
};

const NOT_A_NODE: &str = "this process is not a cluster node";

/// The running process, as the admin socket, the API, the dashboard and the metrics see it.
pub trait StatusSource: Send + Sync + 'static {
    /// The status of everything.
    fn status(&self) -> status::ProcessStatus;

    /// The status with its later fields; by default these are empty.
    fn full_status(&self) -> status::FullStatus {
        self.status().into()
    }

    /// The component that can hand the service over; by default none.
    fn succession(&self) -> Option<&dyn upgrade::Succession> {
        None
    }

    /// The services that are added at run time; by default none can be.
    #[doc(hidden)]
    fn added_services(&self) -> Option<&dyn services::ServiceCommands> {
        None
    }

    /// The old process of an upgrade, while it runs; by default none.
    #[doc(hidden)]
    fn old_process(&self) -> Option<Arc<revocations::OldProcess>> {
        None
    }

    /// Shut out the clients that the new process of an upgrade has shut out; returns whether the
    /// address is served. By default it is not.
    #[doc(hidden)]
    fn follow_clients(&self, onion: &str, update: &ClientsUpdate) -> bool {
        let _ = (onion, update);
        false
    }

    /// Change the number of in-process instances; returns the new target without waiting for it. By
    /// default it cannot change.
    ///
    /// # Errors
    /// [`TurboRefused`]; nothing has changed then.
    fn order_turbo(&self, command: TurboCommand) -> Result<status::TurboStatus, TurboRefused> {
        let _ = command;
        Err(TurboRefused::Fixed)
    }

    /// Replace a published instance with a standby, at all requested services or at none; does not
    /// wait for new descriptors. By default there is no instance.
    ///
    /// # Errors
    /// [`SwapRefused`]; nothing has changed then.
    fn swap(&self, request: &SwapRequest) -> Result<SwapAnswer, SwapRefused> {
        let _ = request;
        Err(SwapRefused::Unknown)
    }

    /// Lock, open or remove keys that are sealed. By default there are none.
    fn order_vault(
        &self,
        command: VaultCommand,
    ) -> BoxFuture<'static, Result<VaultAnswer, VaultRefused>> {
        let _ = command;
        ready(Err(VaultRefused("no key is sealed".to_owned()))).boxed()
    }

    /// Create, join or leave a cluster. By default there is none.
    fn order_cluster(
        &self,
        command: ClusterCommand,
    ) -> BoxFuture<'static, Result<ClusterAnswer, ClusterRefused>> {
        let _ = command;
        ready(Err(ClusterRefused(NOT_A_NODE.to_owned()))).boxed()
    }

    /// Lock or wipe the keys of all nodes, or approve a node's request. By default there are none.
    fn command_cluster_vault(
        &self,
        command: ClusterVaultCommand,
    ) -> BoxFuture<'static, Result<ClusterVaultAnswer, ClusterRefused>> {
        let _ = command;
        ready(Err(ClusterRefused(NOT_A_NODE.to_owned()))).boxed()
    }

    /// List, add or remove authorized clients. By default no service has any.
    fn command_clients(
        &self,
        command: ClientsCommand,
    ) -> BoxFuture<'static, Result<ClientsAnswer, ClientsRefused>> {
        let _ = command;
        ready(Err(ClientsRefused("no service has client authorization".to_owned()))).boxed()
    }

    /// The newest events whose number is above `after`, the oldest first. By default none.
    fn events(&self, after: u64) -> Vec<status::EventStatus> {
        let _ = after;
        Vec::new()
    }

    /// The log's filter directives; `None` where the program has given no log book, as by default.
    fn log_level(&self) -> Option<String> {
        None
    }

    /// Set the log's filter directives until the configuration is read again, or the process ends.
    /// By default there is no log to change.
    ///
    /// # Errors
    /// [`LevelRefused`]; nothing has changed then.
    fn set_log_level(&self, directives: &str) -> Result<(), LevelRefused> {
        let _ = directives;
        Err(LevelRefused::NoLogBook)
    }

    /// Apply a command to backends; returns how many matched. By default none does.
    fn order_backend(&self, request: &BackendRequest) -> usize {
        let _ = request;
        0
    }

    /// Set a verdict on a client's circuit; returns at how many services. By default at none.
    fn set_verdict(&self, request: &VerdictRequest) -> usize {
        let _ = request;
        0
    }

    /// Close a client's circuit by its id; returns whether it was open. By default it is not.
    fn close_circuit(&self, circuit: CircuitId) -> BoxFuture<'static, bool> {
        let _ = circuit;
        ready(false).boxed()
    }

    /// The published descriptors of each service. By default without their HSDirs.
    fn descriptors(&self) -> Vec<PublishedStatus> {
        let descriptor = |descriptor| PublishedDescriptor {
            descriptor,
            documents: Vec::new(),
            hsdirs: Vec::new(),
        };
        let service = |one: status::ServiceStatus| PublishedStatus {
            service: one.name,
            onion: one.onion,
            descriptors: one.descriptors.into_iter().map(descriptor).collect(),
        };
        self.status().services.into_iter().map(service).collect()
    }

    /// Ask the HSDirs of each service, or of the service with this name, which descriptors they
    /// hold. By default no service is asked for.
    fn verify(&self, service: Option<String>) -> BoxFuture<'static, Vec<VerifiedStatus>> {
        let _ = service;
        ready(Vec::new()).boxed()
    }
}

#[cfg(test)]
mod tests;
