//! The root of the status, and the parts that describe the process as a whole.

use std::collections::BTreeMap;

use rustbalance_types::histogram::{Durations, Percentiles};
use serde::{Deserialize, Serialize};

use crate::{
    BottleneckStatus, CapacityStatus, ClusterStatus, ConsensusStatus, LinkStatus, ListenStatus,
    NetworkStatus, ReloadStatus, ServiceStatus, ServingStatus, WithheldService,
};

/// A snapshot of the whole process, from `Running::full_status`. Its JSON form is what `rustbalance
/// status --json` prints. Fields that end in `_total` count from the start of the process.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FullStatus {
    /// Version of the program.
    pub version: String,
    /// The process id.
    pub pid: u32,
    /// Whether the old process of an upgrade still runs. Its streams are not in this status.
    pub old_process: bool,
    /// When the process started its cores (RFC 3339, UTC).
    pub started_at: Option<String>,
    /// Log lines that were lost because no program read them.
    pub log_lines_lost_total: u64,
    /// Whether local instances run.
    pub turbo: bool,
    /// The target number of local instances, and the progress towards it.
    pub turbo_status: TurboStatus,
    /// The I/O back end of the data cores: `uring`, `epoll`, or `mixed`.
    pub io: String,
    /// The circuit engine that carries clients' circuits: `native` or `arti`.
    pub circuits: String,
    /// Whether circuits to clients have one hop, so that the machine's location is public.
    pub single_onion: bool,
    /// How far our clock is off in milliseconds, positive when it is behind.
    pub clock_skew_ms: Option<i64>,
    /// The state of the connection to the Tor network.
    pub network: NetworkStatus,
    /// For each check that detects guard discovery attacks, by its name: how often it has
    /// triggered.
    pub defence_total: BTreeMap<String, u64>,
    /// Async tasks on all cores: a few for each circuit, stream and link.
    pub tasks: u64,
    /// Panics of the control core's lasting tasks, each of which was started again.
    #[serde(default)]
    pub tasks_restarted_total: u64,
    /// The name of the last task that was started again.
    #[serde(default)]
    pub last_restarted_task: Option<String>,
    /// Panics of the control core's other tasks: those of one request, and arti's.
    #[serde(default)]
    pub tasks_lost_total: u64,
    /// The cores: first the control core, which publishes descriptors, then the data cores.
    pub cores: Vec<CoreStatus>,
    /// Memory in use, and the memory limit.
    pub memory: MemoryStatus,
    /// Look-ups of backends' host names.
    pub look_ups: LookUpsStatus,
    /// Links to relays.
    pub links: Vec<LinkStatus>,
    /// In single onion mode, the number of links that go directly to rendezvous and introduction
    /// points. They are not listed in `links`.
    pub direct_links: u64,
    /// The managed C tor daemons.
    pub daemons: Vec<DaemonStatus>,
    /// Services, in the order of the configuration.
    pub services: Vec<ServiceStatus>,
    /// The configured services that are not served, because they would lose their address or one
    /// of its protections.
    #[serde(default)]
    pub withheld: Vec<WithheldService>,
    /// Listeners for connections that other programs, such as C tor, forward.
    pub listens: Vec<ListenStatus>,
    /// The cluster, as this node knows it; `None` if this process is not a cluster node.
    pub cluster: Option<ClusterStatus>,
    /// The absolute path of the configuration file that the process was started with.
    pub config_file: Option<String>,
    /// Whether the last reload has failed, and which changes wait for a restart.
    pub reload: ReloadStatus,
    /// Whether clients can connect to every configured service. A process without configured
    /// services is ready when it has Tor's directory. A node of a cluster also needs its keys.
    pub ready: bool,
    /// Whether a new client gets through this process: the worst answer of its configured services.
    pub serving: ServingStatus,
    /// Whether each Tor stack can build circuits, in the order of the stacks' numbers.
    pub stacks: Vec<ServingStatus>,
    /// How clients have fared in the last five minutes.
    pub recent: RecentStatus,
    /// The one thing that limits clients; `None` in the first seconds.
    pub bottleneck: Option<BottleneckStatus>,
    /// What the relays carry, and whether they or the cores are the limit. `None` if the process
    /// has no instance.
    pub capacity: Option<CapacityStatus>,
    /// The newest consensus, if there is one.
    pub consensus: Option<ConsensusStatus>,
    /// The disk of the state directory; `None` if it cannot be measured.
    pub disk: Option<DiskStatus>,
    /// The kernel's memory in the buffers of the process's sockets, which counts against
    /// `memory_max` beside `held_bytes`. An estimate while memory is plentiful.
    pub sockets_bytes: u64,
    /// The number of [full](LinkStatus::full) links, with those of single onion mode.
    pub full_links: u64,
    /// Clients that left while their answers waited for a link, or that an overloaded link turned
    /// away, since the process began.
    pub answers_abandoned_total: u64,
    /// The limit of open files.
    pub open_files: Option<OpenFilesStatus>,
}

impl FullStatus {
    /// Returns [`FullStatus::ready`].
    pub fn is_ready(&self) -> bool {
        self.ready
    }
}

/// The limit of open files, and its effect on clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OpenFilesStatus {
    /// The soft limit of the process.
    pub limit: u64,
    /// Clients' sockets that were refused at the limit.
    pub refused_total: u64,
    /// Whether one was refused in the last minute.
    pub refusing: bool,
}

/// The target number of in-process instances and the progress towards it, as `rustbalance turbo`
/// shows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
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
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub enum ChosenBy {
    /// `[turbo]` of the configuration.
    #[default]
    Configuration,
    /// A command to the running process. The choice is kept in the state directory.
    Operator,
}

/// A core of the process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CoreStatus {
    /// Number of the data core; `None` for the control core.
    pub core: Option<u16>,
    /// The core's I/O back end: `uring`, `epoll` or, on the control core, `tokio`.
    pub io: Option<String>,
    /// Async tasks on this core.
    pub tasks: u64,
    /// CPU time of the core's thread so far.
    pub cpu_ms: Option<u64>,
    /// For how long a data core has had work so far, whether or not it had a CPU.
    pub busy_ms: Option<u64>,
    /// Every second the core gets an empty task, a *probe*. This is how long the latest probe has
    /// been waiting, if it has not run yet.
    pub waiting_ms: u64,
    /// A histogram of how long the probes waited until they ran.
    pub lag: Durations,
    /// Circuits of every kind that were begun on this core.
    pub circuits_started_total: u64,
}

/// A C tor daemon that the process runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DaemonStatus {
    /// The daemon's name, which is also the `name` of its instances.
    pub name: String,
    /// The guards to which the daemon has links, each identified by a number. All daemons use the
    /// same number for the same guard. [`FullStatus::links`] numbers its guards independently.
    pub guards: Vec<u64>,
}

/// The process's memory, and the effects of its memory limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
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
    pub circuits_closed_unused_total: u64,
    /// Closed circuits that had no stream any more.
    pub circuits_closed_idle_total: u64,
    /// Closed circuits that had open streams, and were chosen because they held the most bytes.
    /// This counts circuits, not bytes.
    pub circuits_closed_bytes_total: u64,
}

/// Look-ups of backends' host names by the system's resolver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LookUpsStatus {
    /// Look-ups that have timed out and still occupy a thread.
    pub hanging: u64,
    /// Look-ups that have timed out.
    pub silent_total: u64,
    /// Look-ups that were refused because other look-ups were hanging.
    pub refused_total: u64,
}

/// How the clients of all services have fared in this process, in the last five minutes. The
/// dashboard's own onion service does not count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RecentStatus {
    /// The time that the counts below cover, in seconds; less than five minutes after a start.
    pub seconds: u64,
    /// When a stream last got its first byte (RFC 3339, UTC), also if that is longer ago.
    pub last_served_at: Option<String>,
    /// Streams that got their first byte.
    pub served: u64,
    /// Introductions that led to no rendezvous, and streams that were refused or got no answer.
    pub failed: u64,
    /// The part of `failed` that a defence has refused: proof of work, a circuit's limits, a ban.
    pub refused: u64,
    /// The time from an introduction to its open rendezvous; `None` without one.
    pub rendezvous: Option<Percentiles>,
    /// The lag of the data core that lags most.
    pub lag: Option<Percentiles>,
    /// Circuits that guards have refused.
    pub creates_refused: u64,
    /// The increase of [`FullStatus::answers_abandoned_total`]. A stream that got its first
    /// byte counts as `served` even so.
    pub abandoned: u64,
}

/// The free space on the disk of the state directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DiskStatus {
    /// The absolute path of the state directory.
    pub path: String,
    /// Free bytes; `None` if the file system has no limit.
    pub free_bytes: Option<u64>,
    /// Free inodes; `None` if the file system has no limit.
    pub free_files: Option<u64>,
    /// Whether less than 1 MiB or fewer than 16 inodes are free.
    pub full: bool,
}

/// One event: a line of the log at `info` or above, without identifying values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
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
