//! A service, its clients and its proof of work.

use serde::{Deserialize, Serialize};

use crate::{
    AnswersStatus, BackendStatus, CircuitsStatus, DescriptorStatus, HydraStatus, InstanceStatus,
    KeyOnDisk, RouletteStatus, ServingStatus, UploadCounts, VaultStatus, VerificationStatus,
};

/// One onion service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ServiceStatus {
    /// The service's name.
    pub name: String,
    /// The onion address, with `.onion`.
    pub onion: String,
    /// The current state.
    pub state: ServiceState,
    /// Why the service is not ready, as a sentence for the operator.
    pub reason: Option<String>,
    /// The summary line: `Aggregating 4/4 Instances. Master Onion: ...`.
    pub summary: String,
    /// The local and external instances, in the order of their numbers.
    pub instances: Vec<InstanceStatus>,
    /// The published descriptors, one for each time period that is published now.
    pub descriptors: Vec<DescriptorStatus>,
    /// The backends of all ports.
    pub backends: Vec<BackendStatus>,
    /// How often streams were refused because their circuit was over a limit, or was banned.
    pub circuits: CircuitsStatus,
    /// The result of the last check of which descriptors the HSDirs hold.
    pub verification: VerificationStatus,
    /// The numbers of descriptor uploads, by outcome.
    pub uploads: UploadCounts,
    /// When the next descriptor is published at the latest (RFC 3339, UTC).
    pub next_publication_at: Option<String>,
    /// The kind and state of the service's keys.
    pub vault: VaultStatus,
    /// The state of Hydra, which replaces a flooded instance with a standby instance.
    pub hydra: HydraStatus,
    /// The state of Roulette, which periodically draws the cluster nodes that are published.
    pub roulette: RouletteStatus,
    /// The name of the cluster node that publishes the descriptors, if that is another node.
    /// `descriptors` is then empty.
    pub published_by: Option<String>,
    /// The state of proof of work, if it is enabled.
    pub pow: Option<PowStatus>,
    /// The authorized clients; `None` for a public service.
    pub clients: Option<ClientsStatus>,
    /// Whether the service was added at run time.
    pub added: bool,
    /// Whether this is the dashboard's own onion service, whose only client is the operator.
    pub dashboard: bool,
    /// Whether the service runs on credentials while no node of its cluster has the sealed master
    /// key open. The operator then has to run `vault unlock` before the time in `vault.until`.
    pub needs_unlock: bool,
    /// The service's keys on this machine's disk; `None` for a service that was added at run time.
    pub key_on_disk: Option<KeyOnDisk>,
    /// The setting `hostname_file` names a file that should contain the onion address. If the file
    /// does not contain the address, this is the reason.
    pub hostname_file_error: Option<String>,
    /// How many clients a second may currently be taken from the proof-of-work queue; `None` if
    /// proof of work is off.
    pub pow_queue_rate: Option<u32>,
    /// The limits of `rustbalance admission tighten`, with the seconds that are left.
    pub tightened: Option<AdmissionLimits>,
    /// Whether a new client gets through to this service here, and if not, why.
    pub serving: ServingStatus,
    /// How many streams got an answer, and when the last one did.
    pub answers: AnswersStatus,
}

impl ServiceStatus {
    /// Whether clients can connect. The state has to be `Ready` or `Degraded`. In addition, each
    /// descriptor has to be on at least one HSDir, unless another node publishes the descriptors.
    pub fn is_ready(&self) -> bool {
        let serves = matches!(self.state, ServiceState::Ready | ServiceState::Degraded);
        let published = self.descriptors.iter().all(|descriptor| descriptor.hsdirs_ok > 0);
        let is_published_here = published && !self.descriptors.is_empty();
        serves && (is_published_here || self.published_by.is_some())
    }
}

/// The state of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ServiceState {
    /// The service has never been ready; the status has the reason.
    #[default]
    Starting,
    /// The first descriptors are being uploaded.
    Publishing,
    /// At least half of each live period's HSDirs have a descriptor.
    Ready,
    /// The service was ready, and now has a problem; the status has the reason.
    Degraded,
    /// The service accepts no new client, and waits for the open streams to end.
    Draining,
}

/// The authorized clients of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClientsStatus {
    /// The number of authorized clients.
    pub count: u64,
    /// The number of `auth-client` lines in the descriptor. Besides the clients' lines, this counts
    /// one line for the service itself, and the lines that are padding.
    pub lines: u64,
}

/// Proof of work of one service, on this machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PowStatus {
    /// Whether proof of work is enabled.
    pub enabled: bool,
    /// The effort that descriptors suggest, or are about to.
    pub suggested_effort: u32,
    /// The number of introductions in the queue, which is ordered by effort.
    pub queue: u64,
    /// Solutions that were valid.
    pub verified_total: u64,
    /// Solutions that were wrong, or for an unknown seed.
    pub invalid_total: u64,
    /// Solutions that were refused because they had been used before.
    pub replayed_total: u64,
    /// Introductions that a full queue has dropped.
    pub trimmed_total: u64,
    /// Introductions that waited too long.
    pub expired_total: u64,
    /// Introductions that reached the front of the queue, but that no core or node could serve.
    pub dropped_total: u64,
    /// When the first of the current seeds expires (RFC 3339, UTC).
    pub seed_until: Option<String>,
}

/// Limits on the admission of new clients, for some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct AdmissionLimits {
    /// The most new clients a second on this node.
    #[cfg_attr(feature = "schema", schema(minimum = 1, maximum = 1_000_000))]
    pub rate: u32,
    /// The least effort that descriptors suggest.
    #[cfg_attr(feature = "schema", schema(minimum = 1, maximum = 10_000))]
    pub effort: u32,
    /// How long the limits hold from now.
    #[cfg_attr(feature = "schema", schema(minimum = 1, maximum = 3600))]
    pub seconds: u64,
}

impl AdmissionLimits {
    /// Returns limits with these values. The command that gets them checks their bounds.
    pub fn new(rate: u32, effort: u32, seconds: u64) -> AdmissionLimits {
        AdmissionLimits { rate, effort, seconds }
    }
}
