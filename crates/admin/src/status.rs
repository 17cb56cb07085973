//! The types of the status document, which `rustbalance status --json` prints.
//!
//! `docs/reference/status.md` explains each field. An unknown value is `null`. The types here are
//! part of the library's public API, so they never get new fields. A new field goes into
//! [`StatusExtension`]. The status of an earlier release lacks some fields. These are an `Option`
//! or have `#[serde(default)]`, so that such a status still parses.
//!
//! An instance is *local* if it runs in this process, and otherwise *external*.

mod capacity;
mod cluster;
mod disk_key;
mod full;
mod hydra;
mod merged;
pub mod pairs;
pub mod questions;
pub mod recent;
pub mod view;

use std::collections::BTreeMap;

pub use rustbalance_policy::roulette::events::{
    SelectionEvent, SelectionEventKind, SelectionReason,
};
pub use rustbalance_proxy::status::{
    AnswersStatus, BackendState, BackendStatus, BackendStatusExtension, CircuitsStatus, CutsStatus,
    ListenStatus,
};
use rustbalance_types::histogram::Durations;
pub use rustbalance_types::link_status::{LinkStatus, NetworkStatus};
pub use rustbalance_types::service_status::{
    Engine, HeldState, HeldStatus, KeysKind, KeysState, Position, PowStatus, Protection,
    ServiceState, Share, UploadCounts, UploadState, UploadStatus, VariantStatus, Verification,
};
pub use rustbalance_types::serving::{PortServingStatus, ServingLevel, ServingStatus, ServingStep};
use serde::{Deserialize, Serialize};

pub use self::capacity::{CapacityLimit, CapacityStatus};
pub use self::cluster::{
    ClusterDescriptor, ClusterStatus, ClusterStatusExtension, NodeRole, NodeState, NodeStatus,
    NodeStatusExtension,
};
pub use self::disk_key::KeyOnDisk;
pub use self::full::{
    ConsensusStatus, DiskStatus, FullStatus, LinkStatusExtension, RecentStatus,
    ServiceStatusExtension, StatusExtension,
};
pub use self::hydra::{
    HydraMode, HydraState, HydraStatus, InstanceRole, NodesHydraStatus, RouletteLevel,
    RouletteState, RouletteStatus,
};

/// A snapshot of the whole process, from `Running::status`. Fields that end in `_total` count from
/// the start of the process.
///
/// This type and the types of its fields never get new fields. [`FullStatus`] has the fields that
/// were added later.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ProcessStatus {
    /// Version of the program.
    pub version: String,
    /// The process id.
    #[serde(default)]
    pub pid: u32,
    /// When the process started its cores (RFC 3339, UTC).
    pub started_at: Option<String>,
    /// Log lines that were lost because no program read them.
    #[serde(default)]
    pub log_lines_lost_total: u64,
    /// Whether local instances run.
    pub turbo: bool,
    /// The target number of local instances, and the progress towards it.
    #[serde(default)]
    pub turbo_status: TurboStatus,
    /// The I/O back end of the data cores: `uring`, `epoll`, or `mixed`.
    pub io: String,
    /// The circuit engine that carries clients' circuits: `native` or `arti`.
    #[serde(default)]
    pub circuits: String,
    /// Whether circuits to clients have one hop, so that the machine's location is public.
    #[serde(default)]
    pub single_onion: bool,
    /// How far our clock is off in milliseconds, positive when it is behind.
    pub clock_skew_ms: Option<i64>,
    /// The state of the connection to the Tor network.
    #[serde(default)]
    pub network: NetworkStatus,
    /// For each check that detects guard discovery attacks, by its name: how often it has
    /// triggered.
    #[serde(default)]
    pub defence_total: BTreeMap<String, u64>,
    /// Async tasks on all cores: a few for each circuit, stream and link.
    #[serde(default)]
    pub tasks: u64,
    /// The cores: first the control core, which publishes descriptors, then the data cores.
    #[serde(default)]
    pub cores: Vec<CoreStatus>,
    /// Memory in use, and the memory limit.
    #[serde(default)]
    pub memory: MemoryStatus,
    /// Look-ups of backends' host names.
    #[serde(default)]
    pub look_ups: LookUpsStatus,
    /// Links to relays.
    pub links: Vec<LinkStatus>,
    /// In single onion mode, the number of links that go directly to rendezvous and introduction
    /// points. They are not listed in `links`.
    #[serde(default)]
    pub direct_links: u64,
    /// The managed C tor daemons.
    #[serde(default)]
    pub daemons: Vec<DaemonStatus>,
    /// Services, in the order of the configuration.
    pub services: Vec<ServiceStatus>,
    /// Listeners for connections that other programs, such as C tor, forward.
    #[serde(default)]
    pub listens: Vec<ListenStatus>,
    /// The cluster, as this node knows it; `None` if this process is not a cluster node.
    pub cluster: Option<ClusterStatus>,
}

/// The target number of in-process instances and the progress towards it, as `rustbalance turbo`
/// shows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub struct TurboStatus {
    /// Whether Turbo is on. Off means that one instance serves.
    pub enabled: bool,
    /// Instances that serve while Turbo is on.
    pub instances: u16,
    /// The largest number allowed; 0 where the number cannot change.
    pub instances_max: u16,
    /// CPUs for data cores: more instances than these share them.
    pub cores: u16,
    /// Whether the number comes from the configuration or from a command.
    pub chosen_by: ChosenBy,
    /// Instances that serve now: their introduction points are published.
    pub serving: u16,
    /// Instances that leave: no new client is sent to them, open streams go on.
    pub leaving: u16,
    /// Whether the target number of instances serves, in every published descriptor.
    pub settled: bool,
}

/// Where the number of instances comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub enum ChosenBy {
    /// `[turbo]` of the configuration.
    #[default]
    Configuration,
    /// A command to the running process. The choice is kept in the state directory.
    Operator,
}

/// One event: a line of the log at `info` or above, without identifying values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub struct EventStatus {
    /// The event's number in the life of the process, from 1.
    pub number: u64,
    /// When it happened (RFC 3339, UTC).
    pub at: String,
    /// `error`, `warn` or `info`.
    pub level: String,
    /// The service that it is about, if it is about one.
    pub service: Option<String>,
    /// The event, in a sentence.
    pub text: String,
}

/// A core of the process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoreStatus {
    /// Number of the data core; `None` for the control core.
    pub core: Option<u16>,
    /// The core's I/O back end: `uring`, `epoll` or, on the control core, `tokio`.
    pub io: Option<String>,
    /// Async tasks on this core.
    pub tasks: u64,
    /// CPU time of the core's thread so far.
    pub cpu_ms: Option<u64>,
    /// Every second the core gets an empty task, a *probe*. This is how long the latest probe has
    /// been waiting, if it has not run yet.
    pub waiting_ms: u64,
    /// A histogram of how long the probes waited until they ran.
    pub lag: Durations,
    /// Circuits of every kind that were begun on this core.
    pub circuits_started_total: u64,
}

/// A C tor daemon that the process runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DaemonStatus {
    /// The daemon's name, which is also the `name` of its instances.
    pub name: String,
    /// The guards to which the daemon has links, each identified by a number. All daemons use the
    /// same number for the same guard. [`ProcessStatus::links`] numbers its guards independently.
    pub guards: Vec<u64>,
}

/// The process's memory, and the effects of its memory limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryStatus {
    /// The memory limit in bytes (`memory_max`).
    pub max_bytes: Option<u64>,
    /// Bytes that the process holds.
    pub held_bytes: Option<u64>,
    /// The part of `held_bytes` that is private to the process.
    pub own_bytes: Option<u64>,
    /// The part of `held_bytes` that is shared memory.
    pub shared_bytes: Option<u64>,
    /// Resident bytes of mapped files. They are not part of `held_bytes`, because the kernel can
    /// reclaim them.
    pub files_bytes: Option<u64>,
    /// Whether new clients are refused because memory is short.
    pub refusing: bool,
    /// Clients that were refused because memory was short.
    pub refused_total: u64,
    /// Circuits that were closed to free memory. The next three fields divide them by kind.
    pub circuits_closed_total: u64,
    /// Closed circuits that never had a stream.
    #[serde(default)]
    pub circuits_closed_unused_total: u64,
    /// Closed circuits that had no stream any more.
    #[serde(default)]
    pub circuits_closed_idle_total: u64,
    /// Closed circuits that had open streams, and were chosen because they held the most bytes.
    /// This counts circuits, not bytes.
    #[serde(default)]
    pub circuits_closed_bytes_total: u64,
}

/// Look-ups of backends' host names by the system's resolver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LookUpsStatus {
    /// Look-ups that have timed out and still occupy a thread.
    pub hanging: u64,
    /// Look-ups that have timed out.
    pub silent_total: u64,
    /// Look-ups that were refused because other look-ups were hanging.
    pub refused_total: u64,
}

/// One onion service in a [`ProcessStatus`]. [`ServiceStatus::is_ready`] says whether clients can
/// reach it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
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
    #[serde(default)]
    pub circuits: CircuitsStatus,
    /// The result of the last check of which descriptors the HSDirs hold.
    #[serde(default)]
    pub verification: VerificationStatus,
    /// The numbers of descriptor uploads, by outcome.
    #[serde(default)]
    pub uploads: UploadCounts,
    /// When the next descriptor is published at the latest (RFC 3339, UTC).
    pub next_publication_at: Option<String>,
    /// The kind and state of the service's keys.
    #[serde(default)]
    pub vault: VaultStatus,
    /// The state of Hydra, which replaces a flooded instance with a standby instance.
    #[serde(default)]
    pub hydra: HydraStatus,
    /// The state of Roulette, which periodically draws the cluster nodes that are published.
    #[serde(default)]
    pub roulette: RouletteStatus,
    /// The name of the cluster node that publishes the descriptors, if that is another node.
    /// `descriptors` is then empty.
    pub published_by: Option<String>,
    /// The state of proof of work, if it is enabled.
    pub pow: Option<PowStatus>,
    /// The authorized clients; `None` for a public service.
    pub clients: Option<ClientsStatus>,
}

/// The authorized clients of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientsStatus {
    /// The number of authorized clients.
    pub count: u64,
    /// The number of `auth-client` lines in the descriptor. Besides the clients' lines, this counts
    /// one line for the service itself, and the lines that are padding.
    pub lines: u64,
}

/// The kind and state of a service's keys, and when they expire.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VaultStatus {
    /// Whether the process has the master key, or only *credentials*: what publishing needs for a
    /// limited number of time periods.
    pub kind: KeysKind,
    /// Whether descriptors can be signed.
    pub state: KeysState,
    /// How the keys are protected in memory.
    #[serde(default)]
    pub memory: Protection,
    /// When the credentials expire (RFC 3339, UTC).
    pub until: Option<String>,
    /// Whole days until the credentials expire.
    pub days_left: Option<u64>,
    /// The action that the operator has to take, if any.
    pub reason: Option<String>,
}

/// The result of the last check of all HSDirs of a service, as counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerificationStatus {
    /// Checks of all HSDirs so far.
    pub checks_total: u64,
    /// When the last such check ended (RFC 3339, UTC).
    pub checked_at: Option<String>,
    /// HSDirs that held our newest descriptor.
    pub newest: u64,
    /// HSDirs that held an older descriptor of ours.
    pub older: u64,
    /// HSDirs that held a descriptor that is signed with our key, but that we did not publish.
    pub foreign: u64,
    /// HSDirs that held a descriptor that looks foreign, but that may come from a node of our
    /// cluster that did not answer. They are not counted in `foreign`.
    #[serde(default)]
    pub unclaimed: u64,
    /// HSDirs that held no descriptor, or a document that our key did not sign.
    pub nothing: u64,
    /// HSDirs that could not be asked.
    pub unreachable: u64,
    /// Foreign descriptors that were found so far.
    pub foreign_total: u64,
    /// Whether another process seems to have the service's key.
    pub alarm: bool,
    /// Checks of single HSDirs ("looks") so far. One HSDir is checked every few hours, and an HSDir
    /// that has refused a descriptor is checked too.
    #[serde(default)]
    pub looks_total: u64,
    /// When the last check of a single HSDir ended (RFC 3339, UTC).
    pub looked_at: Option<String>,
}

/// The published descriptors of one service, HSDir by HSDir: `rustbalance descriptor show`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedStatus {
    /// Name of the service.
    pub service: String,
    /// The onion address, with `.onion`.
    pub onion: String,
    /// One descriptor for each time period that is published now.
    pub descriptors: Vec<PublishedDescriptor>,
}

/// One published descriptor, HSDir by HSDir.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedDescriptor {
    /// The descriptor's fields as they appear in the status.
    #[serde(flatten)]
    pub descriptor: DescriptorStatus,
    /// The descriptor's variants: different documents with the same revision counter.
    #[serde(default)]
    pub documents: Vec<VariantStatus>,
    /// The state of the upload to each HSDir.
    #[serde(default)]
    pub hsdirs: Vec<UploadStatus>,
}

/// The descriptors that the HSDirs of one service hold: `rustbalance descriptor verify`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifiedStatus {
    /// Name of the service.
    pub service: String,
    /// The onion address, with `.onion`.
    pub onion: String,
    /// A problem, as a sentence for the operator: nothing is published, or another process has the
    /// key.
    pub reason: Option<String>,
    /// Whether another process seems to have the service's key.
    pub alarm: bool,
    /// The names of the cluster's other nodes. The map's key is the instance number under which a
    /// node's introduction points are listed.
    #[serde(default)]
    pub nodes: BTreeMap<usize, String>,
    /// The result for each HSDir; `None` if no HSDir could be asked.
    pub verification: Option<Verification>,
}

impl ProcessStatus {
    /// Whether clients can connect: every service has a descriptor on its HSDirs. Services that
    /// were added at run time count here, unlike in [`FullStatus::is_ready`].
    pub fn is_ready(&self) -> bool {
        let has_keys = self.cluster.iter().all(|cluster| cluster.services_without_keys.is_empty());
        has_keys && !self.services.is_empty() && self.services.iter().all(ServiceStatus::is_ready)
    }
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

impl VerifiedStatus {
    /// Whether every HSDir holds the newest descriptor, and no other process has the key.
    pub fn is_good(&self) -> bool {
        !self.alarm && self.verification.as_ref().is_some_and(Verification::is_good)
    }
}

/// The state of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum InstanceState {
    /// No introduction point yet.
    Starting,
    /// The instance has introduction points.
    Serving,
    /// The instance accepts no new client.
    Draining,
    /// The instance's core has died and is being started again.
    Failed,
}

/// One instance in a [`ServiceStatus`]: a set of introduction points, and the clients that arrive
/// there. A count is `None` where this process cannot know it, as for an external instance.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct InstanceStatus {
    /// The instance's number within its service.
    pub id: u16,
    /// Where the instance runs: this process, a C tor daemon, a remote machine or another node.
    pub engine: Engine,
    /// The data core of a local instance.
    pub core: Option<u16>,
    /// The current state.
    pub state: InstanceState,
    /// Introduction points that are up.
    pub intro_points: u64,
    /// Whether a local instance is published, is a standby with unpublished introduction points, or
    /// was replaced by a standby.
    pub role: Option<InstanceRole>,
    /// The usual number of introductions a second: the baseline for the detection of floods.
    pub baseline_per_second: Option<f64>,
    /// The name of an external instance.
    pub name: Option<String>,
    /// The instance's own onion address, if it has one.
    pub address: Option<String>,
    /// Why an external instance does not serve.
    pub reason: Option<String>,
    /// When the introduction points of an external instance were last seen (RFC 3339, UTC).
    pub received_at: Option<String>,
    /// When the introduction points of an external instance last changed (RFC 3339, UTC).
    pub changed_at: Option<String>,
    /// Introductions (INTRODUCE2 cells) that arrived.
    pub introductions_total: Option<u64>,
    /// Introductions at introduction points that were never published. Such an introduction means
    /// that the point has leaked.
    pub unnamed_introductions_total: Option<u64>,
    /// Rendezvous that are being built or open.
    pub rendezvous_open: Option<u64>,
    /// Rendezvous that were built.
    pub rendezvous_total: Option<u64>,
    /// Streams that are open.
    pub streams_open: Option<u64>,
    /// Streams that were accepted.
    pub streams_total: Option<u64>,
    /// Payload from clients, in bytes.
    pub bytes_in_total: Option<u64>,
    /// Payload to clients, in bytes.
    pub bytes_out_total: Option<u64>,
    /// Rendezvous that this instance gave to another core.
    pub handed_off_total: Option<u64>,
    /// Rendezvous that another node of the cluster was asked to serve.
    pub handed_to_nodes_total: Option<u64>,
    /// Introductions that could not be decrypted or parsed.
    pub introductions_invalid_total: Option<u64>,
    /// Introductions that were refused as replays.
    pub replays_refused_total: Option<u64>,
    /// Introductions that were dropped because a queue was full.
    pub queue_full_total: Option<u64>,
    /// Rendezvous that could not be built.
    pub rendezvous_failed_total: Option<u64>,
    /// Failed rendezvous that were never begun, because circuit creation was throttled ("braked")
    /// and too many requests waited.
    pub rendezvous_braked_total: Option<u64>,
    /// Failed rendezvous whose circuits were abandoned, unfinished, to make room for newer
    /// requests.
    pub rendezvous_given_up_total: Option<u64>,
    /// Rendezvous that are being built.
    pub rendezvous_building: Option<u64>,
    /// Introductions that could not be served because this process had no Tor directory.
    pub introductions_no_directory_total: Option<u64>,
    /// Introductions on which this process's own code panicked.
    pub introductions_panicked_total: Option<u64>,
    /// Streams that were refused.
    pub streams_refused_total: Option<u64>,
    /// Circuits of every kind and of every service that were begun on this instance's core.
    pub circuits_started_total: Option<u64>,
    /// The I/O back end of the instance's core: `uring` or `epoll`.
    pub io: Option<String>,
    /// Introductions that wait for their decryption.
    pub introductions_waiting: Option<u64>,
    /// Requests for a rendezvous that wait in the instance's queue.
    pub rendezvous_waiting: Option<u64>,
    /// A histogram of the time from a client's request until its rendezvous is open.
    pub rendezvous_times: Option<Durations>,
}

/// One published descriptor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescriptorStatus {
    /// Number of the time period.
    pub period: u64,
    /// The revision counter.
    pub revision: u64,
    /// The number of different documents with this revision counter.
    pub variants: u64,
    /// Introduction points in the descriptor.
    pub intro_points: u64,
    /// The descriptor's size in bytes.
    pub size_bytes: u64,
    /// HSDirs that have the descriptor.
    pub hsdirs_ok: u64,
    /// HSDirs that are responsible for the descriptor.
    pub hsdirs_total: u64,
    /// When the uploads began (RFC 3339, UTC).
    pub published_at: String,
    /// When the descriptor is replaced at the latest (RFC 3339, UTC); it is replaced earlier if the
    /// introduction points change.
    pub replaced_at: Option<String>,
}
