//! What a start needs: all values are checked, and none has to be looked up any more.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::daemons::DaemonOptions;
use super::memory::MemoryBudget;
pub use super::roster::ServiceOptions;
pub use super::turbo::TurboOptions;
use crate::base::log_book::LogBook;
use crate::config::{Cluster, Hydra};
use crate::onion::ServiceSettings;
use crate::plane::config::{CircuitLimits, ListenConfig, PortConfig};
use crate::plane::handler::Handlers;
use crate::plane::passed::PassedSockets;
use crate::runtime::Io;
use crate::runtime::pinning::Plan;
use crate::tor::ArtiSettings;
use crate::vault::unlock::{KeySource, Unlocker};

/// A service whose keys come from another node.
#[derive(Clone, Debug)]
pub struct FromCluster {
    /// How it is served.
    pub settings: ServiceSettings,
    /// Its ports.
    pub ports: Vec<PortConfig>,
    /// What one client's circuit may do.
    pub circuit_limits: CircuitLimits,
    /// Where its master key is kept, if that comes.
    pub key_file: PathBuf,
    /// Where credentials are kept, if these come.
    pub credentials_file: PathBuf,
    /// How long before their end the operator is told.
    pub warn_before: Duration,
}

/// Everything that [`super::start`] needs.
pub struct Options {
    /// Where state is kept.
    pub state_dir: PathBuf,
    /// The services, at least one unless some are to come.
    pub services: Vec<ServiceOptions>,
    /// The file of each service's keys, by the service's name.
    pub key_files: Vec<(String, KeySource)>,
    /// For so many time periods, credentials are kept beside keys that are sealed.
    pub stored_periods: u32,
    /// Whether every hand-over of keys in a cluster needs an approval.
    pub requires_approval: bool,
    /// Opens those that are sealed.
    pub unlocker: Unlocker,
    /// Backends inside this process.
    pub handlers: Handlers,
    /// Listeners for clients that other programs bring.
    pub listens: Vec<ListenConfig>,
    /// Bound sockets for them, which the caller passes.
    pub sockets: PassedSockets,
    /// What drives the data cores' sockets; see [`crate::runtime::driver::choose`].
    pub io: Io,
    /// Whether a data core for which no ring can be made runs on epoll.
    pub io_falls_back: bool,
    /// How long a data core that has nothing to do looks around before it sleeps.
    pub spin: Duration,
    /// Which core runs what.
    pub plan: Plan,
    /// Whether each data core carries an instance of every service at the start; without, data
    /// cores serve listeners alone.
    pub in_process: bool,
    /// What is wanted of the number of instances; `None` where it cannot change.
    pub turbo: Option<TurboOptions>,
    /// What becomes of an instance that is flooded.
    pub hydra: Hydra,
    /// C tor daemons that this process runs.
    pub daemons: DaemonOptions,
    /// Tor stacks, at most one an instance: 1 shares everything.
    pub stacks: u16,
    /// Local addresses from which links go out, shared out among the stacks in turn; if empty, the
    /// kernel chooses.
    pub source_addresses: Vec<Ipv4Addr>,
    /// Memory that the process may hold.
    pub memory: MemoryBudget,
    /// arti's configuration.
    pub arti: ArtiSettings,
    /// Where the admin socket is; `None` for none.
    pub admin_socket: Option<PathBuf>,
    /// Where status is told as OnionBalance tells it; `None` for nowhere.
    pub onionbalance_socket: Option<PathBuf>,
    /// The program's log, for the admin side; `None` where it keeps its log to itself.
    pub log_book: Option<Arc<dyn LogBook>>,
    /// Where the dashboard, the HTTP API and the metrics are; `None` for nowhere.
    pub dashboard: Option<SocketAddr>,
    /// Further host names that they answer to.
    pub dashboard_hosts: Vec<String>,
    /// The cluster that this process is a node of, if it is enabled; and the services whose keys
    /// another node gives, also where they have come.
    pub cluster: (Cluster, Vec<FromCluster>),
    /// How long open streams are served after [`super::Running::drain`].
    pub drain: Duration,
}
