//! The types of the checked configuration, which the rest of the program is given. [`crate::keys`]
//! declares their keys, and [`crate::checked`] makes their values.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustbalance_onion::config::ServiceSettings;
use rustbalance_policy::hydra::{Hydra, HydraMode};
use rustbalance_proxy::config::{CircuitLimits, ListenConfig, PortConfig};
use rustbalance_vault::config::Unlock;

use crate::limits::INSTANCES_MAX;
use crate::memory::MemoryMax;

/// The default name of a service.
pub const SERVICE_NAME_DEFAULT: &str = "main";

/// The name of the onion service that serves the dashboard.
pub const DASHBOARD_SERVICE: &str = "dashboard";

/// The backend socket of the dashboard's service, below the state directory.
pub const DASHBOARD_SOCKET: &str = "dashboard.sock";

/// The admin socket, below the state directory.
pub const ADMIN_SOCKET_DEFAULT: &str = "admin.sock";

/// Logs RustBalance from `info` up and arti from `warn` up, with three exceptions. `tor_netdir`
/// warns every second on small networks. `tor_circmgr::mgr` and `tor_dirmgr::bootstrap` warn at
/// each attempt while the network is down, which RustBalance reports itself.
pub const LOG_LEVEL_DEFAULT: &str =
    "warn,rustbalance=info,tor_netdir=error,tor_circmgr::mgr=error,tor_dirmgr::bootstrap=error";

/// A checked configuration, with defaults filled in.
///
/// Create it with [`ConfigBuilder`](crate::builder::ConfigBuilder), or from a file with
/// [`Config::load`]. The fields follow the file's tables. Changes to them are not checked again.
///
/// This type and its field types never get new fields. Newer keys are in `FullConfig`.
#[derive(Clone, Debug)]
pub struct Config {
    /// The configuration file; `None` if the configuration was built from the command line.
    pub file: Option<PathBuf>,
    /// The absolute path of the directory for keys, sockets and arti's state.
    pub state_dir: PathBuf,
    /// How long open streams are served after SIGTERM.
    pub drain: Duration,
    /// How much memory the process may hold.
    pub memory_max: MemoryMax,
    /// The services; at least one.
    pub services: Vec<Service>,
    /// Listeners for C tor daemons and balancers; no two at one address.
    pub listens: Vec<ListenConfig>,
    /// In-process instances.
    pub turbo: Turbo,
    /// Keys and credentials.
    pub vault: Vault,
    /// When a flooded instance is replaced by a standby.
    pub hydra: Hydra,
    /// C tor daemons that this process runs.
    pub ctor: Ctor,
    /// The cluster that this process is a node of.
    pub cluster: Cluster,
    /// The table `[arti]`, which the Tor stack checks at the start.
    pub arti: toml::Table,
    /// The admin socket, the dashboard and the metrics.
    pub admin: Admin,
    /// The log.
    pub log: Log,
    /// Settings that are allowed but suspicious, one sentence each. Show them to the operator.
    pub warnings: Vec<String>,
}

/// A service: one onion address.
#[derive(Clone, Debug)]
pub struct Service {
    /// The service's name, and the settings that `rustbalance-onion` needs.
    pub settings: ServiceSettings,
    /// The key file. With `None`, a key is generated in the state directory; see
    /// [`Config::key_file`].
    pub key_path: Option<PathBuf>,
    /// The credentials file that replaces the key, if any.
    pub credentials_path: Option<PathBuf>,
    /// Whether the keys come from another node of the cluster.
    pub has_clusters_key: bool,
    /// `[service.clients] public`: the service is meant to be public, even if C tor's directory of
    /// the key lists authorized clients.
    pub is_declared_public: bool,
    /// The limits of each client circuit.
    pub circuit_limits: CircuitLimits,
    /// The ports: at least one, with ranges that do not overlap.
    pub ports: Vec<PortConfig>,
}

/// Keys and credentials, of all services.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vault {
    /// How long before credentials expire the log starts to warn.
    pub warn_before: Duration,
    /// The source of the secret that decrypts sealed key files.
    pub unlock: Unlock,
    /// Whether a master key must be in protected memory.
    pub requires_memory: bool,
    /// For how many time periods a service with a sealed key stores credentials.
    pub stored_periods: u32,
    /// Whether every hand-over of keys in a cluster needs `cluster approve`.
    pub requires_approval: bool,
}

/// In-process instances.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Turbo {
    /// If `false`, there is one instance, regardless of `instances`.
    pub enabled: bool,
    /// The number of instances.
    pub instances: InstanceCount,
    /// The number of Tor stacks that the instances share.
    pub stacks: StackCount,
    /// The source addresses of links to guards. Stack `n` uses the address at index `n` modulo the
    /// length. If the list is empty, the kernel chooses.
    pub source_addresses: Vec<Ipv4Addr>,
    /// The CPUs that data cores are pinned to, in order; `None`: chosen by the machine's topology.
    pub cores: Option<Vec<usize>>,
    /// `false`: no thread and no daemon is pinned.
    pub pin: bool,
    /// How long a data core polls for work before it sleeps.
    pub spin: Duration,
    /// The engine of clients' circuits.
    pub circuits: CircuitEngine,
}

/// The engine that builds clients' circuits, and carries their cells.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CircuitEngine {
    /// RustBalance's own engine.
    #[default]
    Native,
    /// arti's engine, which needs more CPU time per byte.
    Arti,
}

impl std::fmt::Display for CircuitEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            CircuitEngine::Native => "native",
            CircuitEngine::Arti => "arti",
        })
    }
}

impl Turbo {
    /// The number of instances for a process with `cpus` CPUs; for `"auto"`, the upper bound.
    pub fn instance_count(&self, cpus: usize) -> u16 {
        if !self.enabled {
            return 1;
        }
        match self.instances {
            InstanceCount::Fixed(instances) => instances,
            InstanceCount::Auto => {
                let cores = self.cores.as_ref().map_or(cpus, Vec::len);
                u16::try_from(cores).unwrap_or(INSTANCES_MAX).clamp(1, INSTANCES_MAX)
            }
        }
    }

    /// The number of Tor stacks for `instances` instances.
    pub fn stack_count(&self, instances: u16) -> u16 {
        match self.stacks {
            StackCount::Number(stacks) => stacks.min(instances),
            StackCount::PerInstance => instances,
        }
        .max(1)
    }

    /// Returns the most sets of guards that see one source address. Each of the `stacks` Tor stacks
    /// has its own set.
    pub fn guard_sets(&self, stacks: u16) -> u16 {
        let sources = u16::try_from(self.source_addresses.len()).unwrap_or(u16::MAX).max(1);
        stacks.div_ceil(sources)
    }
}

/// How many in-process instances there are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstanceCount {
    /// One for each physical core, except the cores left to the control core and the backends.
    Auto,
    /// A fixed number. 0 is allowed only with C tor daemons or remote instances.
    Fixed(u16),
}

/// How many Tor stacks (guards, links, directory) the instances share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StackCount {
    /// A fixed number, at least one.
    Number(u16),
    /// One for each instance.
    PerInstance,
}

/// C tor daemons that this process runs: each carries an instance of every service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ctor {
    /// The number of daemons.
    pub instances: u16,
    /// The tor program: a path, or a name to find in `PATH`.
    pub binary: PathBuf,
    /// A file whose lines are appended to every torrc.
    pub extra_torrc: Option<PathBuf>,
}

impl Ctor {
    /// The directory of daemon `number`, counted from 1, below the state directory.
    pub fn daemon_dir(state_dir: &Path, number: u16) -> PathBuf {
        state_dir.join("ctor").join(number.to_string())
    }

    /// The socket to which the daemon in `directory` forwards a service's streams.
    pub fn socket(directory: &Path, service: &str) -> PathBuf {
        directory.join(format!("{service}.sock"))
    }
}

/// The settings of a cluster node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// Whether this process is a node.
    pub enabled: bool,
    /// The node's name; `None` means the host name.
    pub name: Option<String>,
    /// The address on which the node listens for other nodes.
    pub listen: Option<SocketAddr>,
    /// The address at which other nodes reach this node, if it differs from `listen`.
    pub advertise: Option<SocketAddr>,
    /// The timeouts between nodes: the key `profile`.
    pub pace: ClusterPace,
    /// The node's weight in the random choice of the publisher.
    pub weight: u16,
    /// How long a node is the publisher before another node takes over.
    pub rotation: Duration,
    /// How long the node may be without a majority before it starts to rediscover the other nodes.
    pub island_after: Duration,
    /// How long rediscovery lasts. The node then continues with the nodes that it has found.
    pub refound_after: Duration,
    /// How long a node may be silent before it counts as `away`. It is then no longer a member, but
    /// is not evicted: it may rejoin by itself.
    pub evict_after: Duration,
    /// Standby nodes, and when one replaces a flooded node.
    pub hydra: ClusterHydra,
    /// Whether the selection of published nodes changes every few minutes.
    pub roulette: Roulette,
}

/// How long the nodes of a cluster wait for each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClusterPace {
    /// Short timeouts, for nodes in one local network.
    #[default]
    Lan,
    /// Long timeouts, for nodes that may be on different continents.
    Wan,
}

/// The values of `[cluster] profile`.
pub(crate) const PACES: [(&str, ClusterPace); 2] =
    [("lan", ClusterPace::Lan), ("wan", ClusterPace::Wan)];

/// The interfaces for monitoring and control: admin socket, dashboard, HTTP API and metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admin {
    /// The admin socket. A relative path starts at the state directory.
    pub socket: PathBuf,
    /// A unix socket that reports status in OnionBalance's format. A relative path starts at the
    /// state directory.
    pub onionbalance_socket: Option<PathBuf>,
    /// The address of the dashboard, the HTTP API and the metrics; `None` switches them off.
    pub listen: Option<SocketAddr>,
    /// Further host names that the dashboard answers to, in lower case, at any port.
    pub hosts: Vec<String>,
    /// Whether the dashboard is also an onion service. If so, it is the last of
    /// [`Config::services`].
    pub onion: bool,
}

/// The log of the binary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log {
    /// The filter directives of `tracing`. The binary validates them, not this crate.
    pub level: String,
    /// The output format.
    pub format: LogFormat,
}

/// The output format of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// `Human` on a terminal, `Journald` if standard error goes to the journal, otherwise `Json`.
    #[default]
    Auto,
    /// Human-readable lines.
    Human,
    /// One JSON object per line.
    Json,
    /// Structured fields for systemd's journal.
    Journald,
}

impl LogFormat {
    /// All formats, with their names in the configuration.
    pub const ALL: [(&'static str, LogFormat); 4] = [
        ("auto", LogFormat::Auto),
        ("human", LogFormat::Human),
        ("json", LogFormat::Json),
        ("journald", LogFormat::Journald),
    ];
}

/// Command-line options that override a configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overrides {
    /// `--state-dir`
    pub state_dir: Option<PathBuf>,
    /// `--instances`
    pub instances: Option<u16>,
}

impl Config {
    /// The key file of a service: the configured one, or `<name>.key` in the state directory.
    pub fn key_file(&self, service: &Service) -> PathBuf {
        match &service.key_path {
            Some(path) => path.clone(),
            None => self.state_dir.join(format!("{}.key", service.settings.name)),
        }
    }

    /// The file for the credentials that a service receives from another node of the cluster.
    #[doc(hidden)]
    pub fn clusters_credentials_file(&self, service: &Service) -> PathBuf {
        self.state_dir.join(format!("{}.periods", service.settings.name))
    }

    /// The admin socket's path.
    pub fn admin_socket(&self) -> PathBuf {
        self.state_dir.join(&self.admin.socket)
    }

    /// The path of the socket that reports status in OnionBalance's format.
    pub fn onionbalance_socket(&self) -> Option<PathBuf> {
        self.admin.onionbalance_socket.as_ref().map(|path| self.state_dir.join(path))
    }
}

/// The settings for standby nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterHydra {
    /// Whether swaps are off, manual or automatic.
    pub mode: HydraMode,
    /// The number of standby nodes.
    pub standby: u16,
    /// The maximum number of swaps per hour.
    pub swaps_per_hour: u32,
}

/// Roulette: the selection of published nodes changes every few minutes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roulette {
    /// The level, until the operator sets another.
    pub level: RouletteLevel,
    /// The number of nodes that are published at a time.
    pub draw: u16,
    /// How long one selection lasts at the level `Calm`.
    pub epoch: Duration,
    /// Whether a node keeps its introduction points until it is selected again.
    pub reuse_points: bool,
    /// How long retired introduction points still answer; `None` means the level's default.
    pub grace: Option<Duration>,
}

/// How often the selection changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouletteLevel {
    /// Never.
    Off,
    /// After each epoch.
    Calm,
    /// Every five minutes; clients could not follow faster changes.
    Panic,
}

impl RouletteLevel {
    /// All levels, with their names in the configuration.
    pub const ALL: [(&'static str, RouletteLevel); 3] = [
        ("off", RouletteLevel::Off),
        ("calm", RouletteLevel::Calm),
        ("panic", RouletteLevel::Panic),
    ];
}
