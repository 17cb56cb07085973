//! From a checked configuration to a running service: the part that the binary and an embedding
//! program share.
//!
//! Everything that can be refused is refused before anything is written, and before a thread runs:
//! arti's tables, the state directory, the admin socket's place, keys that exist, CPUs, io_uring.

use std::path::PathBuf;
use std::sync::Arc;

use super::daemons::DaemonOptions;
use super::desk::{self, Predecessor};
use super::memory::MemoryBudget;
use super::options::{FromCluster, Options, ServiceOptions, TurboOptions};
pub use super::preflight::existing_keys;
use super::preflight::{self, Lasts, Neighbour, Ready, StartProblem};
use super::running::Running;
use super::sizing::{plan, turbo_options, with_auto_counted};
use super::start::start_after;
use super::turbo::choice;
use super::vault::{ClosedKeys, sources};
use crate::base::log_book::LogBook;
use crate::base::state_dir::StateDir;
use crate::config::{Config, Service};
use crate::limits;
use crate::onion::ServiceSettings;
use crate::onion::status::Engine;
use crate::plane::handler::Handlers;
use crate::plane::passed::{PassedSocket, PassedSockets};
use crate::runtime::pinning::Plan;
use crate::runtime::{IoChoice, driver, memory, pinning};
use crate::tor::ArtiSettings;
use crate::vault::unlock::{Found, Unlocker};
use crate::vault::{Guard, MasterKey};

pub use crate::compat::app::launch::*;

/// Why nothing was started.
#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    /// The configuration, or what it leads to, is wrong: one sentence each.
    #[error("{}", .0.join("\n"))]
    Config(Vec<String>),
    /// Something failed.
    #[error("{0}")]
    Failed(String),
}

/// What a start that goes on has to report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// Something looks wrong.
    Warning(String),
    /// A service had no key yet; it has one now, in this file.
    NewKey(PathBuf),
}

/// A start that is being prepared.
#[derive(Debug)]
pub struct Launch {
    /// What to serve.
    config: Config,
    /// What drives the data cores.
    io: IoChoice,
    /// Backends inside the program.
    handlers: Handlers,
    /// Bound sockets for the listeners, which the caller passes.
    sockets: PassedSockets,
    /// The allocator's way to give memory back.
    trim: Option<fn()>,
    /// The program's log.
    log_book: Option<Arc<dyn LogBook>>,
    /// Whether the process that runs is to be replaced.
    take_over: bool,
    /// Opens sealed keys.
    unlocker: Unlocker,
}

impl Launch {
    /// Serve what a configuration says.
    pub fn new(config: Config) -> Launch {
        Launch {
            unlocker: Unlocker::new(config.vault.unlock.clone()),
            config,
            io: IoChoice::default(),
            handlers: Handlers::default(),
            sockets: PassedSockets::default(),
            trim: None,
            log_book: None,
            take_over: false,
        }
    }

    /// What drives the data cores' sockets.
    #[must_use]
    pub fn io(self, io: IoChoice) -> Launch {
        Launch { io, ..self }
    }

    /// Backends inside the program, which the configuration calls `handler:NAME`.
    #[must_use]
    pub fn handlers(self, handlers: Handlers) -> Launch {
        Launch { handlers, ..self }
    }

    /// Bound sockets, which the caller passes: a listener with the address of one takes connections
    /// from it, and binds nothing.
    #[must_use]
    pub fn sockets(self, sockets: PassedSockets) -> Launch {
        Launch { sockets, ..self }
    }

    /// Have this called on one core after another while memory is short: it gives back to the
    /// kernel what the program's allocator keeps of the calling thread for later, as `mi_collect`
    /// of mimalloc does. It must take little time, as nothing else runs on that core meanwhile.
    /// Without, what clients have left behind counts as held until other clients use it.
    #[must_use]
    pub fn trim(self, trim: fn()) -> Launch {
        Launch { trim: Some(trim), ..self }
    }

    /// The program's log, for `rustbalance events`, `rustbalance log` and the dashboard. Without,
    /// they answer that there is none.
    #[must_use]
    pub fn log_book(self, log_book: Arc<dyn LogBook>) -> Launch {
        Launch { log_book: Some(log_book), ..self }
    }

    /// Open sealed keys with this, which may ask the operator. Without, they are opened as the
    /// configuration says, and no user is asked.
    #[must_use]
    pub fn unlocker(self, unlocker: Unlocker) -> Launch {
        Launch { unlocker, ..self }
    }

    /// Take over from the process that serves this configuration's state directory, without a gap:
    /// this one publishes, and then that one ends. Where none runs, this is a start like any other;
    /// so it is without the feature `admin`, which has the admin socket.
    #[must_use]
    pub fn take_over(self, take_over: bool) -> Launch {
        Launch { take_over, ..self }
    }

    /// Start. Returns at once; what happens is in [`Running::progress`]. Keys that are missing are
    /// made, unless the configuration names their files.
    ///
    /// # Errors
    /// [`LaunchError`]; nothing runs then, and nothing was written unless it says so.
    pub fn start(self, mut tell: impl FnMut(Notice)) -> Result<Running, LaunchError> {
        let Launch { config, io, handlers, sockets, trim, log_book, take_over, unlocker } = self;
        let neighbour = if take_over { Neighbour::Predecessor } else { Neighbour::Absent };
        // Keys that exist are read now: a start that is refused writes nothing.
        let looked = preflight::look(&config, &handlers, &sockets, neighbour, &unlocker);
        let ready = looked.1.filter(|_| looked.0.is_empty());
        let Ready { arti, keys } = ready.ok_or_else(|| refused(looked.0))?;
        let cpus = pinning::available_cores().len();
        let in_process = config.turbo.instance_count(cpus) > 0;
        let (plan, turbo) = (plan(&config), turbo_options(&config));
        let unused = unused_sockets(&sockets, &config);
        let of_machine = with_auto_counted(&config).machine_warnings(cpus);
        for warning in of_machine.iter().chain(&plan.warnings).chain(&unused) {
            tell(Notice::Warning(warning.clone()));
        }
        let daemons = daemons(&config, &plan, turbo).map_err(LaunchError::Config)?;
        let io_falls_back = io != IoChoice::Uring;
        let io = driver::choose(io, plan.data.len()).map_err(|error| {
            LaunchError::Config(vec![format!("--io uring: {error}; or write auto or epoll")])
        })?;
        let memory_max = config.memory_max.bytes(memory::available_bytes());
        let arti = with_bounded_queues(arti, memory_max);
        let predecessor = find_predecessor(&config, take_over, &mut tell)?;
        let (state_dir, arti) = match &predecessor {
            Some(_) => (StateDir::beside(&config.state_dir), arti.sharing_state()),
            None => (StateDir::take(&config.state_dir), arti),
        };
        let state_dir = state_dir.map_err(|error| LaunchError::Config(vec![error.to_string()]))?;
        if predecessor.is_none() {
            choice::settle(&config.state_dir, turbo.and_then(|turbo| turbo.chosen));
        }
        let predecessors = predecessor.as_ref().map(desk::served_by);
        let known = ClosedKeys { unlocker: &unlocker, served: Vec::new(), predecessors };
        let services = services(&config, keys, &known, &mut tell).map_err(LaunchError::Config)?;
        let options = Options {
            admin_socket: Some(config.admin_socket()),
            onionbalance_socket: config.onionbalance_socket(),
            dashboard: config.admin.listen,
            dashboard_hosts: config.admin.hosts.clone(),
            state_dir: config.state_dir.clone(),
            services,
            key_files: sources(&config),
            stored_periods: config.vault.stored_periods,
            requires_approval: config.vault.requires_approval,
            unlocker,
            handlers,
            listens: config.listens.clone(),
            sockets,
            stacks: if in_process { stacks(&config, &plan) } else { 1 },
            source_addresses: config.turbo.source_addresses.clone(),
            io,
            io_falls_back,
            spin: config.turbo.spin,
            plan,
            in_process,
            turbo,
            hydra: config.hydra,
            daemons,
            cluster: (config.cluster.clone(), from_cluster(&config)),
            arti,
            log_book,
            drain: config.drain,
            memory: MemoryBudget { max: memory_max, trim },
        };
        let mut running = start_after(predecessor, state_dir, options)
            .map_err(|error| LaunchError::Failed(error.to_string()))?;
        running.started_with = Some(Box::new(config));
        Ok(running)
    }
}

/// The number of Tor stacks for one instance on each data core.
fn stacks(config: &Config, plan: &Plan) -> u16 {
    u16::try_from(plan.data.len()).map_or(1, |instances| config.turbo.stack_count(instances))
}

/// arti's settings; its queues take at most their part of the memory that the process may hold.
fn with_bounded_queues(arti: ArtiSettings, memory_max: Option<u64>) -> ArtiSettings {
    match memory_max {
        Some(max) => arti.bounded(max / 100 * limits::MEMORY_QUEUES_PERCENT),
        None => arti,
    }
}

/// The C tor daemons that this process runs: as many as the operator has chosen, if it has only
/// these.
fn daemons(
    config: &Config,
    plan: &Plan,
    turbo: Option<TurboOptions>,
) -> Result<DaemonOptions, Vec<String>> {
    let mut daemons = DaemonOptions::of(config, plan)?;
    if let Some(turbo) = turbo.filter(|turbo| turbo.engine == Engine::Ctor) {
        daemons.instances = turbo.setting().count();
    }
    Ok(daemons)
}

/// One sentence for each socket that was passed and that no listener uses.
pub(super) fn unused_sockets(sockets: &PassedSockets, config: &Config) -> Vec<String> {
    let sentence = |socket: &PassedSocket| {
        format!(
            "nothing takes connections from the socket that was passed for {socket}: write a \
             [[listen]] with this address, or stop the socket unit"
        )
    };
    sockets.unused(&config.listens).map(sentence).collect()
}

/// Why a start is refused: the problems that last; if there are none, those of the moment.
fn refused(problems: Vec<StartProblem>) -> LaunchError {
    let (lasting, now): (Vec<_>, Vec<_>) =
        problems.into_iter().partition(|one| one.lasts != Lasts::ForNow);
    match lasting.is_empty() {
        false => LaunchError::Config(lasting.into_iter().map(|one| one.text).collect()),
        true => {
            let texts: Vec<String> = now.into_iter().map(|one| one.text).collect();
            LaunchError::Failed(texts.join("\n"))
        }
    }
}

/// The process to take over from, if that was asked for and one runs; otherwise checks that the
/// admin socket's path is free.
fn find_predecessor(
    config: &Config,
    take_over: bool,
    tell: &mut impl FnMut(Notice),
) -> Result<Option<Predecessor>, LaunchError> {
    let wrong = |error| LaunchError::Config(vec![error]);
    if take_over {
        if let Some(predecessor) = desk::find_predecessor(config).map_err(wrong)? {
            return Ok(Some(predecessor));
        }
        tell(Notice::Warning(
            "no process to take over from: this is a start like any other".into(),
        ));
    }
    desk::check_socket(config).map_err(wrong)?;
    Ok(None)
}

/// The services whose keys another node of the cluster gives.
pub(super) fn from_cluster(config: &Config) -> Vec<FromCluster> {
    let those = config.services.iter().filter(|service| service.has_clusters_key);
    those
        .map(|service| FromCluster {
            settings: settings(service),
            ports: service.ports.clone(),
            circuit_limits: service.circuit_limits.clone(),
            key_file: config.key_file(service),
            credentials_file: config.clusters_credentials_file(service),
            warn_before: config.vault.warn_before,
        })
        .collect()
}

/// What each service is started with; a key that is missing is made now. Without those whose keys
/// have not come yet from another node.
pub(super) fn services(
    config: &Config,
    found: Vec<Option<Found>>,
    known: &ClosedKeys<'_>,
    tell: &mut impl FnMut(Notice),
) -> Result<Vec<ServiceOptions>, Vec<String>> {
    let mut one = |(service, found): (&Service, Option<Found>)| {
        let keys = match found {
            None if known.has_served_it(config, service) => {
                return Err(vec![format!(
                    "service {:?} has no keys, and the process that runs may serve it: put their \
                     file back, or rename it where the service had another name; where it is a new \
                     one, reload the configuration (SIGHUP) first",
                    service.settings.name
                )]);
            }
            None if service.has_clusters_key => {
                tell(Notice::Warning(format!(
                    "service {:?} has no key yet: it comes with `rustbalance cluster join`",
                    service.settings.name
                )));
                return Ok(None);
            }
            Some(found) => {
                tell_guard(&service.settings.name, found.guard());
                known.keys(config, service, found).map_err(|error| vec![error])?
            }
            None => {
                let path = config.key_file(service);
                let (key, _) =
                    MasterKey::load_or_create(&path).map_err(|error| vec![error.to_string()])?;
                tell(Notice::NewKey(path));
                Arc::new(key.into())
            }
        };
        // The address of a sealed key is known only now.
        let onion = keys.onion_address().to_string();
        if let Some(text) =
            super::single_onion::refusal(&config.state_dir, &service.settings, &onion)
        {
            return Err(vec![text]);
        }
        Ok(Some(ServiceOptions {
            settings: settings(service),
            ports: service.ports.clone(),
            circuit_limits: service.circuit_limits.clone(),
            keys,
        }))
    };
    config.services.iter().zip(found).filter_map(|one_of| one(one_of).transpose()).collect()
}

/// Say in the log what protects a key; permissions alone only at debug level.
fn tell_guard(service: &str, guard: Option<Guard>) {
    match guard {
        None => {}
        Some(guard @ Guard::Permissions) => {
            tracing::debug!("service {service:?}: what guards its key: {guard}");
        }
        Some(guard) => tracing::info!("service {service:?}: what guards its key: {guard}"),
    }
}

/// The onion area's view of a service.
fn settings(service: &Service) -> ServiceSettings {
    #[cfg_attr(not(feature = "fault-injection"), expect(unused_mut, reason = "for tests alone"))]
    let mut settings = service.settings.clone();
    #[cfg(feature = "fault-injection")]
    if let Some(slots) = super::fault::slots() {
        settings.rendezvous_building_max = slots;
    }
    settings
}
