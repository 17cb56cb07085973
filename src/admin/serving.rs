//! The admin socket: requests from other processes of this machine, and the answers.
//!
//! A unix socket in the state directory, mode 0600: a user who may read the master key may ask. The
//! API of [`http`] is spoken there, and the commands speak it with [`client`]. What HTTP cannot do
//! begins with a line of JSON instead: `{"command":"handover"}`, with which a new process takes
//! over from this one ([`succession`]), and `{"command":"unlock"}`, which a passphrase follows,
//! since the buffers of an HTTP server keep what went through them. The length of a request, its
//! time and the number of connections are bounded. Runs on the control core; asks its
//! [`StatusSource`] and knows no other area.

pub mod client;
mod deprecated_lines;
pub mod http;
pub mod metrics;
pub mod onionbalance;
mod server;
pub mod succession;

pub(crate) use self::server::serve_through_upgrades;
pub use self::server::{AdminError, PathState, check, serve};

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::status::{PublishedDescriptor, PublishedStatus, VerifiedStatus};
use super::{
    BackendOrder, CircuitId, ClusterAnswer, ClusterOrder, ClusterRefused, LevelRefused, SecretText,
    SwapAnswer, SwapRefused, SwapRequest, TurboOrder, TurboRefused, Verdict, status,
};

pub use crate::compat::admin::serving::*;

/// An order to backends, and which backends it is for.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, utoipa::ToSchema)]
pub struct BackendRequest {
    /// Its address, as status shows it.
    pub address: String,
    /// The service; `None`: every one.
    #[serde(default)]
    pub service: Option<String>,
    /// The virtual port; `None`: every one.
    #[serde(default)]
    #[schema(maximum = 65535)]
    pub port: Option<u16>,
    /// The order.
    pub order: BackendOrder,
}

/// A verdict on a client's circuit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerdictRequest {
    /// Which circuit.
    pub circuit: CircuitId,
    /// The verdict.
    pub verdict: Verdict,
    /// For how long.
    pub lifetime: std::time::Duration,
}

/// An order about keys that are sealed.
#[derive(Debug, serde::Serialize, serde::Deserialize, utoipa::ToSchema)]
#[serde(tag = "order", rename_all = "lowercase", deny_unknown_fields)]
pub enum VaultOrder {
    /// Wipe them from memory.
    Lock {
        /// Also what is left of them for time periods that are published now.
        #[serde(default)]
        all: bool,
    },
    /// Open them.
    Unlock {
        /// With this; else as the configuration says. It never goes through HTTP.
        #[serde(skip)]
        passphrase: Option<SecretText>,
    },
    /// Lock them, and remove their files.
    Wipe,
}

/// What came of such an order.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, utoipa::ToSchema,
)]
pub struct VaultAnswer {
    /// The services that it has changed.
    pub services: Vec<String>,
    /// Files that are gone.
    #[serde(default)]
    #[schema(value_type = Vec<String>)]
    pub files: Vec<std::path::PathBuf>,
    /// Nothing was opened, because only a passphrase opens it.
    #[serde(default)]
    pub wants_passphrase: bool,
}

/// Why the keys are as they were.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct VaultRefused(pub String);

/// What the socket's answers are made from.
pub trait StatusSource: Send + Sync + 'static {
    /// The status of everything.
    fn status(&self) -> status::ProcessStatus;

    /// The component that can hand the service over; by default none.
    fn succession(&self) -> Option<&dyn succession::Succession> {
        None
    }

    /// Change the number of in-process instances; returns as soon as the order is taken, with what
    /// is wanted from now on. By default it cannot change.
    ///
    /// # Errors
    /// [`TurboRefused`]; nothing has changed then.
    fn order_turbo(&self, order: TurboOrder) -> Result<status::TurboStatus, TurboRefused> {
        let _ = order;
        Err(TurboRefused::Fixed)
    }

    /// Have a standby take the place of an instance in the descriptors, at all services that are
    /// meant or at none; returns as soon as the order is taken. By default there is no instance.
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
        order: VaultOrder,
    ) -> BoxFuture<'static, Result<VaultAnswer, VaultRefused>> {
        let _ = order;
        futures::future::ready(Err(VaultRefused("no key is sealed".to_owned()))).boxed()
    }

    /// Found a cluster, enter or leave one. By default there is none.
    fn order_cluster(
        &self,
        order: ClusterOrder,
    ) -> BoxFuture<'static, Result<ClusterAnswer, ClusterRefused>> {
        let _ = order;
        futures::future::ready(Err(ClusterRefused("this process is no node".to_owned()))).boxed()
    }

    /// Lock or wipe the keys of all nodes, or approve a node's request. By default there are none.
    fn order_cluster_vault(
        &self,
        order: super::ClusterVaultOrder,
    ) -> BoxFuture<'static, Result<super::ClusterVaultAnswer, ClusterRefused>> {
        let _ = order;
        futures::future::ready(Err(ClusterRefused("this process is no node".to_owned()))).boxed()
    }

    /// List, add or remove authorized clients. By default no service has any.
    fn order_clients(
        &self,
        order: super::ClientsOrder,
    ) -> BoxFuture<'static, Result<super::ClientsAnswer, super::ClientsRefused>> {
        let _ = order;
        futures::future::ready(Err(super::ClientsRefused("no service is private".into()))).boxed()
    }

    /// The newest events whose number is above `after`, the oldest first. By default none.
    fn events(&self, after: u64) -> Vec<status::EventStatus> {
        let _ = after;
        Vec::new()
    }

    /// The directives that choose the log's lines now; `None` where the program has given no log
    /// book. By default none.
    fn log_level(&self) -> Option<String> {
        None
    }

    /// Let other directives hold until the configuration is read again, or the process ends. By
    /// default there is no log to change.
    ///
    /// # Errors
    /// [`LevelRefused`]; nothing has changed then.
    fn set_log_level(&self, directives: &str) -> Result<(), LevelRefused> {
        let _ = directives;
        Err(LevelRefused::NoLogBook)
    }

    /// Give backends the order of a request; returns how many it named. By default none.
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
        futures::future::ready(false).boxed()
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
        futures::future::ready(Vec::new()).boxed()
    }
}

#[cfg(test)]
mod tests;
