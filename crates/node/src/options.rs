//! The input of [`crate::start`]: checked values, with nothing left to look up.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_components::daemons::DaemonOptions;
pub use rustbalance_components::keys::from_cluster::FromCluster;
use rustbalance_components::memory::MemoryBudget;
pub use rustbalance_components::registry::ServiceOptions;
use rustbalance_config::{Cluster, Hydra};
use rustbalance_host::cpus::Plan;
pub use rustbalance_host::sizing::TurboOptions;
use rustbalance_proxy::config::ListenConfig;
use rustbalance_proxy::handler::Handlers;
use rustbalance_proxy::passed::PassedSockets;
use rustbalance_runtime::Io;
use rustbalance_tor::ArtiSettings;
use rustbalance_types::log_book::LogBook;
use rustbalance_vault::unlock::{KeySource, Unlocker};

/// Everything that [`crate::start`] needs.
pub struct Options {
    /// The state directory.
    pub state_dir: PathBuf,
    /// The services: at least one, unless services wait for keys from the cluster.
    pub services: Vec<ServiceOptions>,
    /// The file of each service's keys, by the service's name.
    pub key_files: Vec<(String, KeySource)>,
    /// For how many time periods credentials are stored beside sealed keys.
    pub stored_periods: u32,
    /// Whether every hand-over of keys in a cluster needs an approval.
    pub requires_approval: bool,
    /// Opens sealed keys.
    pub unlocker: Unlocker,
    /// Backends inside this process.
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
    /// Whether each data core carries an instance of every service at the start; if not, data cores
    /// only serve listeners.
    pub in_process: bool,
    /// The wanted number of instances; `None` if the number cannot change.
    pub turbo: Option<TurboOptions>,
    /// The settings for detecting and replacing flooded instances.
    pub hydra: Hydra,
    /// C tor daemons that this process runs.
    pub daemons: DaemonOptions,
    /// The number of Tor stacks, at most one per instance. With 1, all instances share a stack.
    pub stacks: u16,
    /// The source addresses of links, assigned to the stacks round-robin; if empty, the kernel
    /// chooses.
    pub source_addresses: Vec<Ipv4Addr>,
    /// Memory that the process may hold.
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
    /// The `[cluster]` table, and the services with `key = "cluster"`, including those whose keys
    /// have arrived.
    pub cluster: (Cluster, Vec<FromCluster>),
    /// How long open streams are served after [`crate::Running::drain`].
    pub drain: Duration,
}
