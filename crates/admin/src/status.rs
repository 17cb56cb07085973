//! The status document (`rustbalance status --json`), field by field; `docs/reference/status.md`
//! explains them. What is not known is `null`. The types here are released and never grow: a new
//! field goes into [`StatusExtension`].

mod cluster;
mod full;
mod hydra;
mod merged;

use std::collections::BTreeMap;

pub use rustbalance_onion::status::{
    Engine, HeldState, HeldStatus, KeysKind, KeysState, Position, PowStatus, Protection,
    ServiceState, Share, UploadCounts, UploadState, UploadStatus, VariantStatus, Verification,
};
pub use rustbalance_proxy::status::{BackendState, BackendStatus, CircuitsStatus, ListenStatus};
pub use rustbalance_tor::status::{LinkStatus, NetworkStatus};
use rustbalance_types::histogram::Durations;
use serde::{Deserialize, Serialize};

pub use self::cluster::{ClusterDescriptor, ClusterStatus, NodeRole, NodeState, NodeStatus};
pub use self::full::{FullStatus, ServiceStatusExtension, StatusExtension};
pub use self::hydra::{
    HydraMode, HydraState, HydraStatus, InstanceRole, NodesHydraStatus, RouletteLevel,
    RouletteState, RouletteStatus,
};

/// A snapshot of the whole process, from `Running::status`. Fields that end in `_total` count from
/// the start of the process.
///
/// This type and the types of its fields never grow. [`FullStatus`] also has the later fields.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ProcessStatus {
    /// Version of the program.
    pub version: String,
    /// The process id.
    #[serde(default)]
    pub pid: u32,
    /// When the process started its cores (RFC 3339, UTC).
    #[serde(default)]
    pub started_at: Option<String>,
    /// Lines of its log that were lost because no program read them.
    #[serde(default)]
    pub log_lines_lost_total: u64,
    /// Whether in-process instances run.
    pub turbo: bool,
    /// The target number of instances, and the progress towards it.
    #[serde(default)]
    pub turbo_status: TurboStatus,
    /// What the data cores wait on: `uring`, `epoll`, or `mixed`.
    pub io: String,
    /// What carries clients' circuits: `native` or `arti`.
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
    /// What the checks against guard discovery have found, by check.
    #[serde(default)]
    pub defence_total: BTreeMap<String, u64>,
    /// Tasks that live on its cores: a few for each circuit, stream and link.
    #[serde(default)]
    pub tasks: u64,
    /// Its cores: the control core, then the data cores.
    #[serde(default)]
    pub cores: Vec<CoreStatus>,
    /// Memory in use, and the memory limit.
    #[serde(default)]
    pub memory: MemoryStatus,
    /// Look-ups of backends' names.
    #[serde(default)]
    pub look_ups: LookUpsStatus,
    /// Links to relays.
    pub links: Vec<LinkStatus>,
    /// Further links, to the rendezvous and introduction points of single onion mode.
    #[serde(default)]
    pub direct_links: u64,
    /// C tor daemons that it runs.
    #[serde(default)]
    pub daemons: Vec<DaemonStatus>,
    /// Services, in the order of the configuration.
    pub services: Vec<ServiceStatus>,
    /// Listeners for connections that other programs, such as C tor, forward.
    #[serde(default)]
    pub listens: Vec<ListenStatus>,
    /// The cluster, as this node knows it; `None` where this process is not a node.
    #[serde(default)]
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

/// One line of the event log: what the log says from `info` up, without identifying values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub struct EventStatus {
    /// Its number in the life of the process, from 1.
    pub number: u64,
    /// When it happened (RFC 3339, UTC).
    pub at: String,
    /// `error`, `warn` or `info`.
    pub level: String,
    /// The service that it is about, if it is about one.
    pub service: Option<String>,
    /// What happened, in a sentence.
    pub text: String,
}

/// A core of the process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoreStatus {
    /// Number of the data core; `None` for the control core.
    pub core: Option<u16>,
    /// What it waits on: `uring`, `epoll` or, on the control core, `tokio`.
    pub io: Option<String>,
    /// Tasks that live on it.
    pub tasks: u64,
    /// CPU time of its thread so far.
    pub cpu_ms: Option<u64>,
    /// How long the pending probe has waited, if one is pending. The core gets an empty task as a
    /// probe every second.
    pub waiting_ms: u64,
    /// How long the probes have waited until they ran.
    pub lag: Durations,
    /// Reactors of circuits that were started on it so far.
    pub circuits_started_total: u64,
}

/// A C tor daemon that the process runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DaemonStatus {
    /// Its name, as its instances have it.
    pub name: String,
    /// Numbers of the guards that it has links to: the same number is the same guard, for all
    /// daemons; they have nothing to do with those of `links`.
    pub guards: Vec<u64>,
}

/// The process's memory, and the effects of its memory limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryStatus {
    /// Bytes that it may hold (`memory_max`).
    pub max_bytes: Option<u64>,
    /// Bytes that it holds.
    pub held_bytes: Option<u64>,
    /// Of these, bytes of memory that is its own.
    #[serde(default)]
    pub own_bytes: Option<u64>,
    /// Of these, bytes of shared memory.
    #[serde(default)]
    pub shared_bytes: Option<u64>,
    /// Bytes of files in its memory, which do not count: the kernel takes them back.
    #[serde(default)]
    pub files_bytes: Option<u64>,
    /// Whether new clients are refused for want of memory.
    pub refusing: bool,
    /// Clients that were refused for want of memory.
    pub refused_total: u64,
    /// Circuits that were closed to make room, for whatever reason.
    pub circuits_closed_total: u64,
    /// Closed circuits that never had a stream.
    #[serde(default)]
    pub circuits_closed_unused_total: u64,
    /// Closed circuits that had no stream any more.
    #[serde(default)]
    pub circuits_closed_idle_total: u64,
    /// Closed circuits that held the most memory.
    #[serde(default)]
    pub circuits_closed_bytes_total: u64,
}

/// Look-ups of backends' names by the system's resolver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LookUpsStatus {
    /// Look-ups that have timed out and still occupy a thread.
    pub hanging: u64,
    /// Look-ups that have timed out.
    pub silent_total: u64,
    /// Look-ups that were refused because others hang.
    pub refused_total: u64,
}

/// One onion service in a [`ProcessStatus`]. [`ServiceStatus::is_ready`] says whether clients can
/// reach it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServiceStatus {
    /// Its name.
    pub name: String,
    /// Its address, with `.onion`.
    pub onion: String,
    /// The current state.
    pub state: ServiceState,
    /// Why the service is not ready, as a sentence for the operator.
    pub reason: Option<String>,
    /// The summary line: `Aggregating 4/4 Instances. Master Onion: ...`.
    pub summary: String,
    /// The local and external instances, by number.
    pub instances: Vec<InstanceStatus>,
    /// The published descriptors, one for each live time period.
    pub descriptors: Vec<DescriptorStatus>,
    /// The backends of all ports.
    pub backends: Vec<BackendStatus>,
    /// Counts of what the per-circuit limits and verdicts have refused.
    #[serde(default)]
    pub circuits: CircuitsStatus,
    /// What the HSDirs held when they were last asked.
    #[serde(default)]
    pub verification: VerificationStatus,
    /// How uploads of its descriptors ended.
    #[serde(default)]
    pub uploads: UploadCounts,
    /// When its next descriptor is published at the latest (RFC 3339, UTC).
    #[serde(default)]
    pub next_publication_at: Option<String>,
    /// The kind and state of the service's keys.
    #[serde(default)]
    pub vault: VaultStatus,
    /// Hydra: standby instances, floods and swaps.
    #[serde(default)]
    pub hydra: HydraStatus,
    /// Roulette: which nodes are published, and when the next draw is.
    #[serde(default)]
    pub roulette: RouletteStatus,
    /// The publisher, where that is another node; `descriptors` is then empty.
    #[serde(default)]
    pub published_by: Option<String>,
    /// Proof of work, where it is on.
    #[serde(default)]
    pub pow: Option<PowStatus>,
    /// Its authorized clients; `None` for a public service.
    #[serde(default)]
    pub clients: Option<ClientsStatus>,
}

/// The authorized clients of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientsStatus {
    /// How many there are.
    pub count: u64,
    /// The descriptor's lines for them, with the service's own and the padding.
    pub lines: u64,
}

/// The kind and state of a service's keys, and when they expire.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VaultStatus {
    /// The master key, or credentials for a window of time periods.
    pub kind: KeysKind,
    /// Whether descriptors can be signed.
    pub state: KeysState,
    /// How the keys are protected in memory.
    #[serde(default)]
    pub memory: Protection,
    /// When credentials end (RFC 3339, UTC).
    pub until: Option<String>,
    /// Whole days until then.
    pub days_left: Option<u64>,
    /// What the operator has to do, if something.
    pub reason: Option<String>,
}

/// What the HSDirs of a service held when all were last asked, in numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerificationStatus {
    /// Checks of all HSDirs so far.
    pub checks_total: u64,
    /// When the last one ended (RFC 3339, UTC).
    pub checked_at: Option<String>,
    /// HSDirs that held our newest descriptor.
    pub newest: u64,
    /// HSDirs that held an older one of ours.
    pub older: u64,
    /// HSDirs that held one that is signed with our key, and that we did not publish.
    pub foreign: u64,
    /// Of these, HSDirs whose descriptor may be of a node of the cluster that does not answer. They
    /// are not in `foreign`.
    #[serde(default)]
    pub unclaimed: u64,
    /// HSDirs that held none, or something that our key did not sign.
    pub nothing: u64,
    /// HSDirs that could not be asked.
    pub unreachable: u64,
    /// Foreign descriptors that were found so far.
    pub foreign_total: u64,
    /// Whether another process seems to have the key.
    pub alarm: bool,
    /// Checks of some HSDirs only, so far: of one HSDir every few hours, and of suspect HSDirs.
    #[serde(default)]
    pub looks_total: u64,
    /// When the last of them ended (RFC 3339, UTC).
    #[serde(default)]
    pub looked_at: Option<String>,
}

/// What one service has published, HSDir by HSDir: `rustbalance descriptor show`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedStatus {
    /// Name of the service.
    pub service: String,
    /// Its address, with `.onion`.
    pub onion: String,
    /// One for each live period.
    pub descriptors: Vec<PublishedDescriptor>,
}

/// One published descriptor, HSDir by HSDir.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedDescriptor {
    /// As in the status.
    #[serde(flatten)]
    pub descriptor: DescriptorStatus,
    /// The documents under its counter.
    #[serde(default)]
    pub documents: Vec<VariantStatus>,
    /// The HSDirs.
    #[serde(default)]
    pub hsdirs: Vec<UploadStatus>,
}

/// What the HSDirs of one service hold: `rustbalance descriptor verify`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifiedStatus {
    /// Name of the service.
    pub service: String,
    /// Its address, with `.onion`.
    pub onion: String,
    /// A finding in words: nothing is published, or another process has the key.
    pub reason: Option<String>,
    /// Whether another process seems to have the key.
    pub alarm: bool,
    /// The names of the cluster's other nodes, by the instance number that their points have.
    #[serde(default)]
    pub nodes: BTreeMap<usize, String>,
    /// What was found, unless nothing could be asked.
    pub verification: Option<Verification>,
}

impl ProcessStatus {
    /// Whether clients can connect: every service has a descriptor on its HSDirs.
    /// [`FullStatus::is_ready`] leaves out the services that were added at run time.
    pub fn is_ready(&self) -> bool {
        let has_keys = self.cluster.iter().all(|one| one.services_without_keys.is_empty());
        has_keys && !self.services.is_empty() && self.services.iter().all(ServiceStatus::is_ready)
    }
}

impl ServiceStatus {
    /// Whether clients can connect: the service serves, and each descriptor is on at least one
    /// HSDir or another node publishes.
    pub fn is_ready(&self) -> bool {
        let serves = matches!(self.state, ServiceState::Ready | ServiceState::Degraded);
        let published = self.descriptors.iter().all(|one| one.hsdirs_ok > 0);
        serves && (published && !self.descriptors.is_empty() || self.published_by.is_some())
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
    /// It has introduction points.
    Serving,
    /// It takes no new client.
    Draining,
    /// Its core has died and is being started again.
    Failed,
}

/// One instance in a [`ServiceStatus`]: a set of introduction points, and the clients that arrive
/// there. A count is `None` where this process cannot know it, as for an external instance.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct InstanceStatus {
    /// The instance's number within its service.
    pub id: u16,
    /// What runs the instance: this process, a C tor daemon, a remote machine or another node.
    pub engine: Engine,
    /// The data core of a local instance.
    pub core: Option<u16>,
    /// The current state.
    pub state: InstanceState,
    /// Introduction points that are up.
    pub intro_points: u64,
    /// Whether a local instance is published, a standby, or replaced.
    #[serde(default)]
    pub role: Option<InstanceRole>,
    /// Hydra's baseline: the usual number of introductions a second.
    #[serde(default)]
    pub baseline_per_second: Option<f64>,
    /// The name of an external instance.
    #[serde(default)]
    pub name: Option<String>,
    /// Its own onion address, for an instance that has one.
    #[serde(default)]
    pub address: Option<String>,
    /// Why an external instance does not serve.
    #[serde(default)]
    pub reason: Option<String>,
    /// When the introduction points of an external instance were last seen (RFC 3339, UTC).
    #[serde(default)]
    pub received_at: Option<String>,
    /// When the introduction points of an external instance last changed (RFC 3339, UTC).
    #[serde(default)]
    pub changed_at: Option<String>,
    /// Introductions (INTRODUCE2 cells) that arrived.
    pub introductions_total: Option<u64>,
    /// Introductions at points that were never published.
    #[serde(default)]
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
    #[serde(default)]
    pub handed_to_nodes_total: Option<u64>,
    /// Introductions that could not be decrypted or parsed.
    #[serde(default)]
    pub introductions_invalid_total: Option<u64>,
    /// Replays that were refused.
    #[serde(default)]
    pub replays_refused_total: Option<u64>,
    /// Introductions that were dropped because a queue was full.
    #[serde(default)]
    pub queue_full_total: Option<u64>,
    /// Rendezvous that could not be built.
    #[serde(default)]
    pub rendezvous_failed_total: Option<u64>,
    /// Failed rendezvous that were never begun: circuit creation was backing off, and too many
    /// waited.
    #[serde(default)]
    pub rendezvous_braked_total: Option<u64>,
    /// Failed rendezvous that were given up because newer ones waited.
    #[serde(default)]
    pub rendezvous_given_up_total: Option<u64>,
    /// Rendezvous that are being built.
    #[serde(default)]
    pub rendezvous_building: Option<u64>,
    /// Introductions that could not be served because this process had no directory.
    #[serde(default)]
    pub introductions_no_directory_total: Option<u64>,
    /// Introductions on which this process's own code panicked.
    #[serde(default)]
    pub introductions_panicked_total: Option<u64>,
    /// Streams that were refused.
    #[serde(default)]
    pub streams_refused_total: Option<u64>,
    /// Reactors of circuits that were started on this core so far, for every service.
    #[serde(default)]
    pub circuits_started_total: Option<u64>,
    /// What its core waits on: `uring` or `epoll`.
    #[serde(default)]
    pub io: Option<String>,
    /// Introductions that wait for their decryption.
    #[serde(default)]
    pub introductions_waiting: Option<u64>,
    /// Requests for a rendezvous that wait in its queue.
    #[serde(default)]
    pub rendezvous_waiting: Option<u64>,
    /// Times from the request to the open rendezvous.
    #[serde(default)]
    pub rendezvous_times: Option<Durations>,
}

/// One published descriptor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescriptorStatus {
    /// Number of the time period.
    pub period: u64,
    /// Its revision counter.
    pub revision: u64,
    /// Different descriptors under this counter.
    pub variants: u64,
    /// Introduction points in it.
    pub intro_points: u64,
    /// Its size.
    pub size_bytes: u64,
    /// HSDirs that have it.
    pub hsdirs_ok: u64,
    /// HSDirs that shall have it.
    pub hsdirs_total: u64,
    /// When its uploads began (RFC 3339, UTC).
    pub published_at: String,
    /// When it is replaced at the latest (RFC 3339, UTC); changed points replace it earlier.
    #[serde(default)]
    pub replaced_at: Option<String>,
}
