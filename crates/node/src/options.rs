//! Defines [`Options`], the input of [`crate::start`]. [`crate::Launch`] computes the options from
//! a configuration, so all values are already checked and resolved for this machine. It passes the
//! services beside the options, because [`ServiceOptions`] cannot hold every key of a service.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::daemons::DaemonOptions;
use crate::keys::receiving::ReceivingService;
use crate::memory::MemoryBudget;
use rustbalance_config::full::ConfigExtension;
use rustbalance_config::resolved::ResolvedService;
use rustbalance_config::{Cluster, Hydra};
use rustbalance_host::cpus::Plan;
pub use rustbalance_host::sizing::TurboOptions;
use rustbalance_onion::ServiceSettings;
use rustbalance_proxy::config::{CircuitLimits, ListenConfig, PortConfig};
use rustbalance_proxy::handler::Handlers;
use rustbalance_proxy::passed::PassedSockets;
use rustbalance_runtime::Io;
use rustbalance_tor::ArtiSettings;
use rustbalance_types::log_book::LogBook;
use rustbalance_vault::ServiceKeys;
use rustbalance_vault::unlock::{KeySource, Unlocker};

/// Everything that [`crate::start`] needs.
pub struct Options {
    /// The state directory.
    pub state_dir: PathBuf,
    /// The services: at least one, unless services wait for keys from the cluster.
    pub services: Vec<ServiceOptions>,
    /// The file of each service's keys, by the service's name.
    pub key_files: Vec<(String, KeySource)>,
    /// For how many time periods credentials are stored on disk beside a sealed (encrypted) master
    /// key. Credentials allow publishing descriptors without the master key.
    pub stored_periods: u32,
    /// Whether a key is sent to another node of the cluster only after an approval.
    pub requires_approval: bool,
    /// Decrypts sealed key files.
    pub unlocker: Unlocker,
    /// The backends that an embedding program implements itself (`handler:NAME`).
    pub handlers: Handlers,
    /// The sockets on which other programs forward clients to this process.
    pub listens: Vec<ListenConfig>,
    /// Sockets for `listens` that the caller has already bound.
    pub sockets: PassedSockets,
    /// The I/O driver of the data cores; see `rustbalance_runtime::driver::choose`.
    pub io: Io,
    /// Whether a data core falls back to epoll if it cannot create an io_uring.
    pub io_falls_back: bool,
    /// How long an idle data core polls before it sleeps.
    pub spin: Duration,
    /// The assignment of the data cores and the control core to CPUs.
    pub plan: Plan,
    /// Whether each data core runs an instance of every service at the start. If not, data cores
    /// only serve the clients that arrive at `listens`.
    pub in_process: bool,
    /// The configured number of instances, and the operator's override from `rustbalance turbo`;
    /// `None` if the number cannot be changed at run time.
    pub turbo: Option<TurboOptions>,
    /// The settings for detecting and replacing flooded instances.
    pub hydra: Hydra,
    /// C tor daemons that this process runs.
    pub daemons: DaemonOptions,
    /// The number of Tor stacks (sets of arti's link, guard and circuit managers), at most one per
    /// instance. With 1, all instances share a stack.
    pub stacks: u16,
    /// The source addresses of connections to relays, assigned to the stacks round-robin; if empty,
    /// the kernel chooses.
    pub source_addresses: Vec<Ipv4Addr>,
    /// The limit on the process's memory.
    pub memory: MemoryBudget,
    /// arti's configuration.
    pub arti: ArtiSettings,
    /// The path of the admin socket, if any.
    pub admin_socket: Option<PathBuf>,
    /// The socket that reports status in OnionBalance's format, if any.
    pub onionbalance_socket: Option<PathBuf>,
    /// The program's log, if the admin socket may read it.
    pub log_book: Option<Arc<dyn LogBook>>,
    /// The address of the dashboard, the HTTP API and the metrics, if any.
    pub dashboard: Option<SocketAddr>,
    /// Additional host names of the dashboard.
    pub dashboard_hosts: Vec<String>,
    /// The `[cluster]` table, and all services that get their keys from another node (`key =
    /// "cluster"`). A service is listed here even if its keys have already arrived.
    pub cluster: (Cluster, Vec<FromCluster>),
    /// How long open streams are served after [`crate::Running::drain`].
    pub drain: Duration,
}

/// The options from which a program creates one service.
pub struct ServiceOptions {
    /// Introduction points and limits.
    pub settings: ServiceSettings,
    /// The virtual ports and their backends.
    pub ports: Vec<PortConfig>,
    /// The limits for a client's circuit.
    pub circuit_limits: CircuitLimits,
    /// The service's master key, or credentials with which it can publish for some time periods.
    pub keys: Arc<ServiceKeys>,
}

/// A service whose keys come from another node.
#[derive(Clone, Debug)]
pub struct FromCluster {
    /// The service's settings.
    pub settings: ServiceSettings,
    /// The service's virtual ports.
    pub ports: Vec<PortConfig>,
    /// The limits for one client's circuit.
    pub circuit_limits: CircuitLimits,
    /// The file in which a received master key is stored.
    pub key_file: PathBuf,
    /// The file in which received credentials are stored. Credentials allow publishing for some
    /// time periods without the master key.
    pub credentials_file: PathBuf,
    /// The operator is warned this long before the credentials expire.
    pub warn_before: Duration,
}

/// A service that can run: its whole configuration, and its keys.
pub(crate) struct KeyedService {
    pub(crate) resolved: ResolvedService,
    pub(crate) keys: Arc<ServiceKeys>,
}

/// The services that a start or a reload asks for.
pub(crate) struct WantedServices {
    /// The services that have their keys.
    pub(crate) keyed: Vec<KeyedService>,
    /// All services with `key = "cluster"`, even those whose keys have arrived.
    pub(crate) receiving: Vec<ReceivingService>,
}

impl WantedServices {
    pub(crate) fn is_empty(&self) -> bool {
        self.keyed.is_empty() && self.receiving.is_empty()
    }
}

impl ServiceOptions {
    /// Returns the service with its whole configuration.
    pub(crate) fn resolve(self, extension: &ConfigExtension) -> KeyedService {
        let extension = extension.service(&self.settings.name);
        let resolved = extension.resolve(self.settings, self.ports, self.circuit_limits);
        KeyedService { resolved, keys: self.keys }
    }
}
