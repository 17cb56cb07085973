//! The components of a running process. `Components` only groups them, for the wiring in this crate
//! and for the status, which reports on all of them. Other code gets just the components that it
//! needs.
//!
//! In the table, `start` and `reload` are parts of `lifecycle`.
//!
//! | component | what it holds | written by |
//! |---|---|---|
//! | [`Cores`] | each data core's I/O driver, and which cores run | each data core |
//! | [`DataCores`] | the threads of the data cores | `start`; control core |
//! | [`FullConfig`] | the configuration in force | `start`, `reload` |
//! | [`ReloadStatus`] | what the reloads have left unapplied | `Running` |
//! | [`HostnameFiles`] | which `hostname_file` cannot be written | control core |
//! | [`RecentCounts`] | samples of the counters from the last five minutes | control core |
//! | [`EventSource`] | the events for an embedding program | control core |
//! | [`Hydra`] | which instances are flooded or standby | `reload`; admin handler; control core |
//! | [`Turbo`] | how many instances should run | `reload`; admin handler |
//! | [`Stacks`] | arti's managers, and their circuit rate limit | their own core; `lifecycle` |
//! | [`Bootstrap`] | the progress of the directory download | control core |
//! | [`ServiceRegistry`] | the running services | `start`, `reload`; control core |
//! | [`Recorder`] | the withheld services; `served.json` | `start`, `reload`; control core |
//! | [`AddedServices`] | the services added at run time | `Running`; admin handler; control port |
//! | [`Instances`] | every service's instances in this process | `start`; `Turbo` |
//! | [`ChangeLock`] | the right to change services | each change; `lifecycle` gives its rule |
//! | [`Cluster`] | the state of the other nodes | its own thread; admin handler; control core |
//! | [`Daemons`] | the managed C tor daemons | control core |
//! | [`Listeners`] | the `[[listen]]` sockets | `start`, `reload`, `lifecycle`; control core |
//! | [`Memory`] | the memory budget, and whether memory is short | control core |
//! | [`Vault`] | the key files, and which keys are locked | control core; admin handler |

use std::sync::Arc;

use crate::change_lock::ChangeLock;
use crate::cluster::Cluster;
use crate::cores::Cores;
use crate::daemons::Daemons;
use crate::health::bottleneck::BottleneckWatch;
use crate::health::recent::RecentCounts;
use crate::hydra::Hydra;
use crate::keys::vault::Vault;
use crate::memory::Memory;
use crate::network::bootstrap::Bootstrap;
use crate::network::stacks::Stacks;
use crate::recorder::Recorder;
use crate::run_command::RunCommand;
use crate::services::hostname_files::HostnameFiles;
use crate::services::registry::ServiceRegistry;
use crate::traffic::listeners::Listeners;
use crate::turbo::Turbo;
use rustbalance_config::FullConfig;
use rustbalance_onion::Instances;
use rustbalance_status::ReloadStatus;
use rustbalance_torcontrol::ControlEvent;
use rustbalance_types::sync::Mutex;
use tokio::sync::{broadcast, watch};

use crate::data_core::data_cores::DataCores;
use crate::events::EventSource;
use crate::services::added::AddedServices;

#[derive(Clone)]
pub(crate) struct Components {
    pub(crate) cores: Arc<Cores>,
    pub(crate) data_cores: Arc<DataCores>,
    pub(crate) turbo: Arc<Turbo>,
    pub(crate) hydra: Arc<Hydra>,
    pub(crate) stacks: Arc<Stacks>,
    pub(crate) bootstrap: Arc<Bootstrap>,
    pub(crate) registry: Arc<ServiceRegistry>,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) added: Arc<AddedServices>,
    pub(crate) instances: Arc<Instances>,
    pub(crate) vault: Arc<Vault>,
    pub(crate) change_lock: Arc<ChangeLock>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) daemons: Arc<Daemons>,
    pub(crate) listeners: Arc<Listeners>,
    pub(crate) memory: Arc<Memory>,
    pub(crate) config: watch::Sender<Arc<FullConfig>>,
    pub(crate) reload_status: Arc<Mutex<ReloadStatus>>,
    pub(crate) hostname_files: Arc<HostnameFiles>,
    pub(crate) recent: Arc<RecentCounts>,
    pub(crate) bottleneck: Arc<BottleneckWatch>,
    pub(crate) events: Arc<EventSource>,
    /// The events for the control port's connections.
    pub(crate) control_events: broadcast::Sender<ControlEvent>,
    /// The path of the configuration file, if there is one.
    pub(crate) config_file: Option<String>,
    /// Whether the whole process is to serve, drain or stop.
    pub(crate) command: watch::Receiver<RunCommand>,
}
