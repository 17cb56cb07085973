//! The types of the checked tables that apply to the whole process, such as `[turbo]`.
//!
//! [`crate::keys`] declares the keys of the file, and [`crate::checked`] fills these types in.
//!
//! | term | meaning |
//! |---|---|
//! | credentials | the keys for publishing in some time periods, without the master key |
//! | sealed key | an encrypted key file |

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustbalance_proxy::config::{BackendAddress, OverLimit};
use rustbalance_status::{HydraMode, RouletteLevel};
use rustbalance_torcontrol::HashedPassword;
use rustbalance_vault::config::Unlock;

use crate::limits::INSTANCES_MAX;

/// The default name of a service.
pub(crate) const SERVICE_NAME_DEFAULT: &str = "main";

/// The name of the onion service that serves the dashboard.
pub const DASHBOARD_SERVICE: &str = "dashboard";

/// The name of the unix socket, in the state directory, to which the dashboard's onion service
/// forwards its streams.
pub const DASHBOARD_SOCKET: &str = "dashboard.sock";

/// The default name of the admin socket in the state directory.
pub(crate) const ADMIN_SOCKET_DEFAULT: &str = "admin.sock";

/// The default log filter: RustBalance from `info` up, and arti from `warn` up.
///
/// Two parts of arti log only errors. `tor_netdir` would warn every second on small networks.
/// `tor_circmgr::mgr` would warn at each attempt while the network is down, and RustBalance reports
/// that outage itself.
pub(crate) const LOG_LEVEL_DEFAULT: &str =
    "warn,rustbalance=info,tor_netdir=error,tor_circmgr::mgr=error";

/// Whether the table `[arti]` has the links to relays go through a proxy.
pub(crate) fn has_proxy(arti: &toml::Table) -> bool {
    let proxy = arti.get("channel").and_then(|channel| channel.get("outbound_proxy"));
    proxy.and_then(toml::Value::as_str).is_some_and(|url| !url.trim().is_empty())
}

/// The table `[vault]`: how the master keys and credentials of all services are protected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VaultConfig {
    /// The log starts to warn this long before a service's credentials expire.
    pub warn_before: Duration,
    /// The source of the secret that decrypts sealed key files.
    pub unlock: Unlock,
    /// Whether a service may start only if its master key is in protected memory: memory that no
    /// other process can read, or that is not swapped.
    pub requires_memory: bool,
    /// For how many time periods a service with a sealed key stores credentials on disk. After a
    /// start, they let the service publish before the operator has unlocked the key.
    pub stored_periods: u32,
    /// Whether a restarted node gets its keys from another node only after the operator has run
    /// `rustbalance cluster approve`.
    pub requires_approval: bool,
}

/// The table `[turbo]`: the instances that run in this process, and their threads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TurboConfig {
    /// If `false`, there is one instance, regardless of `instances`.
    pub enabled: bool,
    /// The number of instances.
    pub instances: InstanceCount,
    /// The number of Tor stacks that the instances share.
    pub(crate) stacks: StackCount,
    /// The Mbit/s that the service has to carry; see [`crate::capacity`].
    pub bandwidth_mbit: Option<u32>,
    /// Whether the file lacks `stacks`, so that `bandwidth_mbit` has chosen their number.
    pub has_derived_stacks: bool,
    /// The source addresses of links to guards. Stack `n` uses the address at index `n` modulo the
    /// length. If the list is empty, the kernel chooses.
    pub source_addresses: Vec<Ipv4Addr>,
    /// The CPUs that data cores are pinned to, in order; `None`: chosen by the machine's topology.
    pub cores: Option<Vec<usize>>,
    /// Whether threads and C tor daemons are pinned to CPUs.
    pub pin: bool,
    /// How long a data core polls for work before it sleeps.
    pub spin: Duration,
    /// The implementation that builds and carries clients' circuits.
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

impl fmt::Display for CircuitEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            CircuitEngine::Native => "native",
            CircuitEngine::Arti => "arti",
        })
    }
}

impl TurboConfig {
    /// Returns the number of instances for a process with `cpus` CPUs. For [`InstanceCount::Auto`]
    /// the result is only an upper bound.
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

    /// Returns the number of guard sets that `stacks` Tor stacks use. The stacks are spread evenly
    /// over the source addresses. Stacks with the same address have separate sets, and stacks with
    /// different addresses can share a set.
    pub(crate) fn guard_sets(&self, stacks: u16) -> u16 {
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
pub(crate) enum StackCount {
    /// A fixed number, at least one.
    Number(u16),
    /// One for each instance.
    PerInstance,
}

/// The table `[ctor]`: the C tor daemons that this process runs. Each daemon runs an instance of
/// every service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CtorConfig {
    /// The number of daemons.
    pub instances: u16,
    /// The tor program: a path, or a name to find in `PATH`.
    pub binary: PathBuf,
    /// A file whose lines are appended to every torrc.
    pub extra_torrc: Option<PathBuf>,
}

impl CtorConfig {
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
pub struct ClusterConfig {
    /// Whether this process is a node.
    pub enabled: bool,
    /// The node's name; `None` means the host name.
    pub name: Option<String>,
    /// The address on which the node listens for other nodes.
    pub listen: Option<SocketAddr>,
    /// The address at which other nodes reach this node, if it differs from `listen`.
    pub advertise: Option<SocketAddr>,
    /// Whether the nodes use timeouts for a LAN or for a WAN. The key `profile` sets it.
    pub pace: ClusterPace,
    /// The node's weight in the random choice of the publisher.
    pub weight: u16,
    /// How long a node is the publisher before another node takes over.
    pub rotation: Duration,
    /// How long the node may be cut off from a majority of the voting nodes. After that it starts
    /// *rediscovery*, a search for the other nodes.
    pub island_after: Duration,
    /// How long rediscovery lasts. The node then continues with the nodes that it has found.
    pub refound_after: Duration,
    /// How long a node may be silent before the cluster drops it as a member and lists it as
    /// `away`. Despite the field's name, the node is not evicted: it may rejoin by itself.
    pub evict_after: Duration,
    /// Standby nodes, and when one replaces a flooded node.
    pub hydra: ClusterHydraConfig,
    /// Whether the selection of published nodes changes every few minutes.
    pub roulette: RouletteConfig,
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

/// The values of the key `profile` in `[cluster]`.
pub(crate) const PROFILES: [(&str, ClusterPace); 2] =
    [("lan", ClusterPace::Lan), ("wan", ClusterPace::Wan)];

/// The interfaces for monitoring and control: admin socket, dashboard, HTTP API and metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminConfig {
    /// The admin socket. A relative path starts at the state directory.
    pub socket: PathBuf,
    /// A unix socket that reports status in OnionBalance's format. A relative path starts at the
    /// state directory.
    pub onionbalance_socket: Option<PathBuf>,
    /// The address of the dashboard, the HTTP API and the metrics; `None` switches them off.
    pub listen: Option<SocketAddr>,
    /// Further host names that the dashboard answers to, in lower case, at any port.
    pub hosts: Vec<String>,
    /// The file with a further token for `/metrics`, which several processes can share.
    pub metrics_token_file: Option<PathBuf>,
    /// Whether the dashboard is also an onion service. If so, it is the last of
    /// [`FullConfig::services`](crate::FullConfig::services).
    pub onion: bool,
}

/// The log settings of the `rustbalance` binary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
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

/// The table `[cluster.hydra]`: the standby nodes, and when one replaces a flooded node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterHydraConfig {
    /// Whether swaps are off, manual or automatic.
    pub mode: HydraMode,
    /// The number of standby nodes.
    pub standby: u16,
    /// The maximum number of swaps per hour.
    pub swaps_per_hour: u32,
}

/// The table `[cluster.roulette]`. With Roulette, the descriptors list the introduction points of
/// only some nodes, and this selection of nodes changes every few minutes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RouletteConfig {
    /// How often the selection changes. `rustbalance cluster roulette` overrides it at run time.
    pub level: RouletteLevel,
    /// The number of nodes that are published at a time; `None` for `"auto"`.
    pub draw: Option<u16>,
    /// How long one selection lasts at the level `Calm`.
    pub epoch: Duration,
    /// Whether a node that leaves the selection keeps its introduction points for the next time
    /// that it is selected.
    pub reuse_points: bool,
    /// How long introduction points still answer after they have left the descriptors. `None` means
    /// the default for `level`.
    pub grace: Option<Duration>,
}

/// The table `[control]`: the control port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControlConfig {
    /// The control port's address. If it is set, `cookie_file` or `password` is set too.
    pub listen: Option<ControlAddress>,
    /// The file to which the authentication cookie is written.
    pub cookie_file: Option<PathBuf>,
    /// The hash of the password.
    pub password: Option<HashedPassword>,
    /// The SOCKS port of a tor beside this process, which the control port reports.
    pub socks_address: Option<SocketAddr>,
    /// Whether `listen` may be an address that other machines reach.
    pub may_listen_beyond_loopback: bool,
    /// The ID of the group that may read the cookie and connect to the socket.
    pub group: Option<u32>,
    /// The host names that `ADD_ONION` may give as targets, in lower case.
    pub host_names: Vec<String>,
    /// The keys that begin with `default_`.
    pub defaults: AddOnionDefaults,
}

/// The defaults for the settings that an `ADD_ONION` command does not give. A field of `None` means
/// the same default as in a `[[service]]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddOnionDefaults {
    /// `[service.pow] enabled`.
    pub has_pow: bool,
    /// `[service.pow] queue_rate`, if it is a number.
    pub pow_queue_rate: Option<u32>,
    /// `streams_per_circuit_max`.
    pub streams_max: Option<u32>,
    /// `streams_per_circuit_per_second`.
    pub streams_per_second: Option<u64>,
    /// `bytes_per_circuit_per_second`.
    pub bytes_per_second: Option<u64>,
    /// `over_limit`.
    pub over_limit: OverLimit,
}

/// The address of the control port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControlAddress {
    /// An IP address and a port.
    Tcp(SocketAddr),
    /// A socket file.
    Unix(PathBuf),
}

impl fmt::Display for ControlAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ControlAddress::Tcp(address) => address.fmt(formatter),
            ControlAddress::Unix(path) => BackendAddress::Unix(path.clone()).fmt(formatter),
        }
    }
}
