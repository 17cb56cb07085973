//! The commands to a running process, and [`Administered`], the trait through which they reach it.
//!
//! ```text
//!   API, socket lines, dashboard --+
//!   control port ------------------+-- AdminCommand --> Administered::run, in the crate `node`
//!   `Running` ---------------------+<-- its answer, or an AdminError
//! ```
//!
//! A field or JSON key named `order` holds the operator's command.

mod clients;
mod cluster;
mod error;
mod forwarded;
mod services;
mod totals;
mod vault;

use futures::future::BoxFuture;
use rustbalance_status::hsdirs::{PublishedStatus, VerifiedStatus};
use rustbalance_status::{EventStatus, FullStatus, TurboStatus};
use rustbalance_types::probe_report::ProbeReport;
use rustbalance_types::secret::SecretBytes;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

pub use self::clients::{AuthorizedClient, ClientsAnswer, ClientsCommand};
pub use self::cluster::{
    ClusterAnswer, ClusterCommand, ClusterGrant, ClusterVaultAnswer, ClusterVaultCommand,
};
pub use self::error::{AdminError, AdminErrorKind};
pub use self::forwarded::{DrainCommand, Revocation};
pub use self::services::{AddRequest, InheritedService, ListedService};
pub use self::totals::{ProcessTotals, SeriesCounts, SeriesKind};
pub use self::vault::{SealAnswer, VaultAnswer, VaultCommand};
use crate::traffic::{AdmissionRequest, BusyCircuit, ServiceAdmission};
use crate::{BackendCommand, CircuitId, SecretText, Verdict};

/// The running process: what the dashboard shows of it, and the one way to command it.
pub trait Administered: Send + Sync + 'static {
    /// Returns the status of the whole process.
    fn status(&self) -> FullStatus;

    /// Returns what the charts count.
    fn totals(&self) -> ProcessTotals;

    /// Returns the published descriptors of each service.
    fn descriptors(&self) -> Vec<PublishedStatus>;

    /// Returns the recent log events whose sequence number is above `after`, oldest first.
    fn events(&self, after: u64) -> Vec<EventStatus>;

    /// Carries out `command`, and sends its answer. The future runs on the control core.
    fn run(&self, command: AdminCommand) -> BoxFuture<'_, ()>;
}

impl dyn Administered {
    /// Runs a variant of [`AdminCommand`], as in `ask(AdminCommand::Swap, request)`.
    ///
    /// # Errors
    /// The command's error.
    pub async fn ask<A, T>(
        &self,
        command: fn(A, Responder<T>) -> AdminCommand,
        argument: A,
    ) -> Result<T, AdminError> {
        let (sender, answer) = oneshot::channel();
        self.run(command(argument, Responder(sender))).await;
        answer.await.map_err(|_| AdminError::new(AdminErrorKind::Other, "there is no answer"))?
    }
}

/// Takes the answer to a command.
pub struct Responder<T>(oneshot::Sender<Result<T, AdminError>>);

impl<T> Responder<T> {
    /// Sends the answer. The caller may have stopped waiting for it.
    pub fn send(self, answer: Result<T, AdminError>) {
        drop(self.0.send(answer));
    }
}

/// A command, with its argument and the type of its answer.
pub enum AdminCommand {
    /// Read the configuration again.
    Reload((), Responder<ReloadAnswer>),
    /// Return the log's filter directives, after setting them if they are given.
    LogLevel(Option<String>, Responder<String>),
    /// Ask the HSDirs of this service, or of all, which descriptors they hold.
    Verify(Option<String>, Responder<Vec<VerifiedStatus>>),
    /// Visit one of the process's services as a client.
    Probe(ProbeCommand, Responder<ProbeReport>),
    /// Change the number of instances. Does not wait until that number is reached.
    Turbo(TurboCommand, Responder<TurboStatus>),
    /// Replace a published instance with a standby, in all requested services or in none.
    Swap(SwapRequest, Responder<SwapAnswer>),
    /// Take backends out of service, or put them back. Answers with their number.
    Backend(BackendRequest, Responder<usize>),
    /// Tighten or reset the admission of new clients.
    Admission(AdmissionRequest, Responder<Vec<ServiceAdmission>>),
    /// List at most so many circuits: those with the most streams and the most bytes.
    ListCircuits(u16, Responder<Vec<BusyCircuit>>),
    /// Set the verdict on a client's circuit. A ban also ends its open streams. Answers with
    /// the circuit's id as the list has it, if the verdict was stored.
    SetVerdict(VerdictRequest, Responder<Option<CircuitId>>),
    /// Close a client's circuit. Answers with that id too, if the circuit was open.
    CloseCircuit(CircuitId, Responder<Option<CircuitId>>),
    /// List, add or remove authorized clients.
    Clients(ClientsCommand, Responder<ClientsAnswer>),
    /// Add a service at run time.
    AddService(AddRequest, Responder<ListedService>),
    /// Remove the added service with this name or address.
    RemoveService(String, Responder<()>),
    /// List the added services.
    ListServices((), Responder<Vec<ListedService>>),
    /// Seal the plain key files, with this passphrase.
    Seal(Option<SecretText>, Responder<SealAnswer>),
    /// Lock, unlock or remove sealed keys.
    Vault(VaultCommand, Responder<VaultAnswer>),
    /// Create, join, change or leave a cluster.
    Cluster(ClusterCommand, Responder<ClusterAnswer>),
    /// Lock or wipe the keys of all nodes, or approve a node's request for keys.
    ClusterVault(ClusterVaultCommand, Responder<ClusterVaultAnswer>),
}

/// The result of a reload. Each text is a line for the operator.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReloadAnswer {
    /// The settings that have changed, and hold now.
    pub applied: Vec<String>,
    /// The settings that need a restart, the new keys, and other warnings.
    pub notices: Vec<String>,
    /// Why the reload was refused; empty if it has succeeded.
    pub problems: Vec<String>,
    /// Whether the same file may succeed later.
    pub is_transient: bool,
    /// The services that stay withheld although the reload has succeeded, with the reasons.
    pub withheld: Vec<String>,
}

/// A request for a *probe*: a visit to an onion service, over the process's own links.
pub struct ProbeCommand {
    /// The address and the request, as the crate `onion` reads them.
    pub target: serde_json::Value,
    /// The secret key of an authorized client.
    pub client_key: Option<SecretBytes<32>>,
}

/// A command that changes the number of in-process instances. A program that embeds RustBalance
/// passes it to `Running::turbo`.
///
/// The chosen number is stored in the state directory, and overrides the configuration. The
/// override ends with [`TurboCommand::Reset`], or when a configuration with a different `[turbo]`
/// section is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TurboCommand {
    /// Turn Turbo on, with the number of instances that was chosen last.
    On,
    /// Turn Turbo off: one instance serves.
    Off,
    /// Turn Turbo on, with this many instances.
    Set(u16),
    /// Return to the `[turbo]` settings of the configuration.
    Reset,
}

/// The published instance that a standby shall replace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub struct SwapRequest {
    /// The instance's number, as in the status.
    pub instance: u16,
    /// The service; `None`: every one.
    #[serde(default)]
    pub service: Option<String>,
}

/// The result of a swap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub struct SwapAnswer {
    /// The services at which the instance is being replaced.
    pub services: Vec<String>,
}

/// A command to backends, and the backends that it applies to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub struct BackendRequest {
    /// The backend's address, as in the status.
    pub address: String,
    /// The service; `None`: every one.
    #[serde(default)]
    pub service: Option<String>,
    /// The virtual port; `None`: every one.
    #[serde(default)]
    #[cfg_attr(feature = "admin", schema(maximum = 65535))]
    pub port: Option<u16>,
    /// The command.
    pub order: BackendCommand,
}

/// A request to set the *verdict* of a client's circuit: its class, which is normal, preferred or
/// banned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerdictRequest {
    /// The circuit's id.
    pub circuit: CircuitId,
    /// The verdict.
    pub verdict: Verdict,
    /// How long the verdict holds.
    pub lifetime: std::time::Duration,
}
