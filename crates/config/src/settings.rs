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

/// The name of a service that has none.
pub const SERVICE_NAME_DEFAULT: &str = "main";

/// The name of the service that is the dashboard.
pub const DASHBOARD_SERVICE: &str = "dashboard";

/// The backend socket of the dashboard's service, below the state directory.
pub const DASHBOARD_SOCKET: &str = "dashboard.sock";

/// The admin socket, below the state directory.
pub const ADMIN_SOCKET_DEFAULT: &str = "admin.sock";

/// Our own lines from `info` up and arti's from `warn` up. `tor_netdir` warns every second on small
/// networks; the last two warn at each try while there is no network, which we report ourselves.
pub const LOG_LEVEL_DEFAULT: &str =
    "warn,rustbalance=info,tor_netdir=error,tor_circmgr::mgr=error,tor_dirmgr::bootstrap=error";

/// A checked configuration, with defaults filled in.
///
/// Get one from [`ConfigBuilder`](crate::builder::ConfigBuilder), or from a file with
/// [`Config::load`]. The fields follow the file's tables. Changes to them are not checked again.
///
/// This type and the types of its fields never grow. `FullConfig` also carries the later keys.
#[derive(Clone, Debug)]
pub struct Config {
    /// The file it comes from; `None` for the command line's.
    pub file: Option<PathBuf>,
    /// Where keys, sockets and arti's state lie. Absolute.
    pub state_dir: PathBuf,
    /// How long open streams are served after SIGTERM.
    pub drain: Duration,
    /// How much memory the process may hold.
    pub memory_max: MemoryMax,
    /// At least one.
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
    /// Its name, and the settings that `rustbalance-onion` needs.
    pub settings: ServiceSettings,
    /// The key file; `None`: one is made in the state directory, see [`Config::key_file`].
    pub key_path: Option<PathBuf>,
    /// The credentials file that replaces the key, if any.
    pub credentials_path: Option<PathBuf>,
    /// Whether the keys come from another node of the cluster.
    pub has_clusters_key: bool,
    /// Whether everybody is to be served even if C tor has authorized clients for the key.
    pub is_declared_public: bool,
    /// The limits of each client circuit.
    pub circuit_limits: CircuitLimits,
    /// At least one; their ranges do not overlap.
    pub ports: Vec<PortConfig>,
}

/// Keys and credentials, of all services.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vault {
    /// How long before the end of credentials the operator is told.
    pub warn_before: Duration,
    /// The source of the secret that opens sealed files.
    pub unlock: Unlock,
    /// Whether a master key must be in protected memory.
    pub requires_memory: bool,
    /// For how many time periods credentials are kept beside sealed keys.
    pub stored_periods: u32,
    /// Whether every hand-over of keys in a cluster needs `cluster approve`.
    pub requires_approval: bool,
}

/// In-process instances.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Turbo {
    /// `false`: one instance, whatever else is written.
    pub enabled: bool,
    /// How many.
    pub instances: InstanceCount,
    /// How many Tor stacks they share.
    pub stacks: StackCount,
    /// Local addresses that links to guards go out from: those of stack `n` from number `n` modulo
    /// their count. Empty: whichever the kernel chooses.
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
    /// arti's, which takes more CPU for a byte.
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

    /// Returns how many sets of guards know this machine if it runs `stacks` Tor stacks.
    pub fn guard_sets(&self, stacks: u16) -> u16 {
        let sources = u16::try_from(self.source_addresses.len()).unwrap_or(u16::MAX).max(1);
        stacks.div_ceil(sources)
    }
}

/// How many in-process instances there are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstanceCount {
    /// One for each physical core, with room for the control core and the backends.
    Auto,
    /// This many; 0 only beside external instances.
    Fixed(u16),
}

/// How many Tor stacks (guards, links, directory) the instances share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StackCount {
    /// This many, at least one.
    Number(u16),
    /// One for each instance.
    PerInstance,
}

/// C tor daemons that this process runs: each carries an instance of every service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ctor {
    /// How many.
    pub instances: u16,
    /// The tor program: a path, or a name to find in `PATH`.
    pub binary: PathBuf,
    /// A file whose lines end every torrc.
    pub extra_torrc: Option<PathBuf>,
}

impl Ctor {
    /// The directory of a daemon, from 1, below the state directory.
    pub fn daemon_dir(state_dir: &Path, number: u16) -> PathBuf {
        state_dir.join("ctor").join(number.to_string())
    }

    /// The socket at which a service's streams come from the daemon in `directory`.
    pub fn socket(directory: &Path, service: &str) -> PathBuf {
        directory.join(format!("{service}.sock"))
    }
}

/// The settings of a cluster node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// Whether this process is a node.
    pub enabled: bool,
    /// Its name; `None`: the host's.
    pub name: Option<String>,
    /// Where it listens for other nodes.
    pub listen: Option<SocketAddr>,
    /// Its address as the other nodes see it, if that differs.
    pub advertise: Option<SocketAddr>,
    /// How long it waits for other nodes.
    pub pace: ClusterPace,
    /// Its weight in the draw for the publisher.
    pub weight: u16,
    /// After how long another node publishes.
    pub rotation: Duration,
    /// How long it may be without a majority before it starts rediscovery.
    pub island_after: Duration,
    /// How long rediscovery lasts before it continues with the nodes that it has found.
    pub refound_after: Duration,
    /// How long a node may be silent before it is evicted.
    pub evict_after: Duration,
    /// Standby nodes, and when one replaces a flooded node.
    pub hydra: ClusterHydra,
    /// Whether the selection of published nodes changes every few minutes.
    pub roulette: Roulette,
}

/// How long the nodes of a cluster wait for each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClusterPace {
    /// They are near each other.
    #[default]
    Lan,
    /// They may be on several continents.
    Wan,
}

/// The paces by their names.
pub(crate) const PACES: [(&str, ClusterPace); 2] =
    [("lan", ClusterPace::Lan), ("wan", ClusterPace::Wan)];

/// How the operator watches and steers RustBalance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admin {
    /// The unix socket; below the state directory where it is relative.
    pub socket: PathBuf,
    /// A unix socket that tells status as OnionBalance does; below the state directory where it is
    /// relative.
    pub onionbalance_socket: Option<PathBuf>,
    /// Where the dashboard, the HTTP API and the metrics are; `None`: nowhere.
    pub listen: Option<SocketAddr>,
    /// Further host names that the dashboard answers to, in lower case, at any port.
    pub hosts: Vec<String>,
    /// Whether the dashboard is an onion service as well: then it is the last of the services.
    pub onion: bool,
}

/// The log of the binary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log {
    /// tracing's directives, for the binary to check.
    pub level: String,
    /// Its format.
    pub format: LogFormat,
}

/// The form of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// For people on a terminal, for the journal where standard error leads to it, else JSON.
    #[default]
    Auto,
    /// Lines for people.
    Human,
    /// A JSON object a line.
    Json,
    /// Fields of the journal.
    Journald,
}

impl LogFormat {
    /// All of them, with their names.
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

    /// Where credentials are kept that a service gets from another node of the cluster.
    #[doc(hidden)]
    pub fn clusters_credentials_file(&self, service: &Service) -> PathBuf {
        self.state_dir.join(format!("{}.periods", service.settings.name))
    }

    /// The admin socket's path.
    pub fn admin_socket(&self) -> PathBuf {
        self.state_dir.join(&self.admin.socket)
    }

    /// The path of the socket that tells status as OnionBalance does.
    pub fn onionbalance_socket(&self) -> Option<PathBuf> {
        self.admin.onionbalance_socket.as_ref().map(|path| self.state_dir.join(path))
    }
}

/// Nodes that stand by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterHydra {
    /// Whether swaps are off, manual or automatic.
    pub mode: HydraMode,
    /// How many.
    pub standby: u16,
    /// Flooded nodes that are replaced in an hour at most.
    pub swaps_per_hour: u32,
}

/// Roulette: the selection of published nodes changes every few minutes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roulette {
    /// The level, until the operator sets another.
    pub level: RouletteLevel,
    /// Nodes that are published at a time.
    pub draw: u16,
    /// How long one selection lasts at the level `Calm`.
    pub epoch: Duration,
    /// Whether a node keeps its introduction points for its next turn.
    pub reuse_points: bool,
    /// How long points that are not used again still answer; `None`: the level decides.
    pub grace: Option<Duration>,
}

/// How often the selection changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouletteLevel {
    /// Never.
    Off,
    /// After each epoch.
    Calm,
    /// As often as clients can follow.
    Panic,
}

impl RouletteLevel {
    /// All of them, with their names.
    pub const ALL: [(&'static str, RouletteLevel); 3] = [
        ("off", RouletteLevel::Off),
        ("calm", RouletteLevel::Calm),
        ("panic", RouletteLevel::Panic),
    ];
}
