//! Starts the services of a checked configuration. The binary and an embedding program share this
//! code.
//!
//! [`Launch::spawn`] first runs the checks of [`crate::preflight`], before anything is written and
//! before a thread runs. It then takes the state directory, loads or generates the keys, and starts
//! the threads. In an upgrade it first finds the old process, called the predecessor.

use std::sync::Arc;

use rustbalance_components::daemons::DaemonOptions;
use rustbalance_components::keys::vault::{SealedKeysContext, sources};
use rustbalance_components::memory::MemoryBudget;
use rustbalance_components::single_onion;
use rustbalance_config::{Config, FullConfig, Service};
use rustbalance_host::cpus::Plan;
use rustbalance_host::sizing::{choice, plan, turbo_options};
use rustbalance_onion::ServiceSettings;
use rustbalance_onion::status::Engine;
use rustbalance_proxy::handler::Handlers;
use rustbalance_proxy::passed::{PassedSocket, PassedSockets};
use rustbalance_runtime::{IoChoice, driver, memory, pinning};
use rustbalance_tor::ArtiSettings;
use rustbalance_types::log_book::LogBook;
use rustbalance_types::state_dir::{StateDir, StateDirError};
use rustbalance_vault::unlock::{Found, Unlocker};
use rustbalance_vault::{FileProtection, MasterKey};
use tokio::sync::mpsc;

use crate::admin_handler;
use crate::control_port::{ReloadQueue, ReloadRequest};
use crate::error::{Error, ErrorKind};
use crate::lifecycle::upgrade::{self, Predecessor};
use crate::limits;
use crate::notice::Notice;
use crate::options::{FromCluster, Options, ServiceOptions, TurboOptions};
pub use crate::preflight::existing_keys;
use crate::preflight::{self, CheckedInputs, StartKind};
use crate::running::Running;
use crate::start::{StartError, prepare};
use crate::state_files::{full_disk_warning, is_disk_full};

/// Starts the services of a configuration.
///
/// Call [`Launch::new_full`], then any of the optional setters, then [`Launch::spawn`]. The
/// services run on threads of their own, so the caller needs no async runtime.
#[derive(Debug)]
pub struct Launch {
    config: FullConfig,
    io: IoChoice,
    handlers: Handlers,
    sockets: PassedSockets,
    trim: Option<fn()>,
    log_book: Option<Arc<dyn LogBook>>,
    take_over: bool,
    unlocker: Unlocker,
    reloads: ReloadQueue,
}

impl Launch {
    /// Prepare to serve `config`. Nothing is read, written or started before [`Launch::spawn`].
    pub fn new_full(config: FullConfig) -> Launch {
        Launch {
            unlocker: Unlocker::new(config.vault.unlock.clone()),
            config,
            io: IoChoice::default(),
            handlers: Handlers::default(),
            sockets: PassedSockets::default(),
            trim: None,
            log_book: None,
            take_over: false,
            reloads: None,
        }
    }

    /// Choose io_uring or epoll for the data cores.
    #[doc(hidden)]
    #[must_use]
    pub fn io(self, io: IoChoice) -> Launch {
        Launch { io, ..self }
    }

    /// Provide handlers: backends inside the program, which the configuration refers to as
    /// `handler:NAME`. The start fails if the configuration names a handler that is not among them.
    #[must_use]
    pub fn handlers(self, handlers: Handlers) -> Launch {
        Launch { handlers, ..self }
    }

    /// Provide sockets that are already bound. A listener with the address of such a socket accepts
    /// on that socket instead of binding its own.
    #[doc(hidden)]
    #[must_use]
    pub fn sockets(self, sockets: PassedSockets) -> Launch {
        Launch { sockets, ..self }
    }

    /// Provide a function that returns the allocator's cached memory of the calling thread to the
    /// kernel, as mimalloc's `mi_collect` does.
    ///
    /// While memory is short, the cores call `trim` one after another. `trim` must be quick, since
    /// the core serves no client meanwhile. Without such a function, the memory of closed circuits
    /// and streams counts against `memory_max` until other clients reuse it.
    #[must_use]
    pub fn trim(self, trim: fn()) -> Launch {
        Launch { trim: Some(trim), ..self }
    }

    /// Share the program's log with `rustbalance events`, `rustbalance log` and the dashboard.
    /// Without it, they answer that there is no log.
    #[must_use]
    pub fn log_book(self, log_book: Arc<dyn LogBook>) -> Launch {
        Launch { log_book: Some(log_book), ..self }
    }

    /// Open sealed (encrypted) key files with `unlocker`, which may prompt the operator. By default
    /// they are opened as `[vault] unlock` says, without a prompt.
    #[doc(hidden)]
    #[must_use]
    pub fn unlocker(self, unlocker: Unlocker) -> Launch {
        Launch { unlocker, ..self }
    }

    /// Send each `SIGNAL RELOAD` of the control port to `reloads`. Without this, the signal is
    /// refused.
    #[doc(hidden)]
    #[must_use]
    pub fn reloads(self, reloads: mpsc::Sender<ReloadRequest>) -> Launch {
        Launch { reloads: Some(reloads), ..self }
    }

    /// Replace the process that runs with this configuration's state directory, without
    /// interrupting the service: this process publishes first, and then the old one drains and
    /// ends.
    ///
    /// If no such process runs, or without the feature `admin`, the start is an ordinary one.
    #[must_use]
    pub fn take_over(self, take_over: bool) -> Launch {
        Launch { take_over, ..self }
    }

    /// Check the configuration against this machine, and start the threads.
    ///
    /// Returns before anything is published: await [`Running::ready`] for that. Blocks while it
    /// reads files and opens sealed keys. A service without a key gets a new one, unless the
    /// configuration names the key's file. `notify` receives each [`Notice`] before this returns.
    ///
    /// # Errors
    /// [`Error`]; no service runs then. The checks of the configuration come before the first
    /// write.
    pub fn spawn(self, mut notify: impl FnMut(Notice)) -> Result<Running, Error> {
        let Launch { config, io, handlers, sockets, trim, log_book, take_over, unlocker, .. } =
            self;
        let start_kind = if take_over { StartKind::Upgrade } else { StartKind::Normal };
        // Existing keys are read now, so that a refused start writes nothing.
        let CheckedInputs { arti, keys } =
            preflight::check(&config, &handlers, &sockets, start_kind, &unlocker)?;
        let cpus = pinning::available_cores().len();
        let in_process = config.turbo.instance_count(cpus) > 0;
        let workload = config.workload();
        let plan = plan(&workload);
        let turbo = turbo_options(&workload);
        let mut warnings = crate::preflight::with_auto_counted(&config).machine_warnings(cpus);
        warnings.extend_from_slice(&plan.warnings);
        warnings.extend(unused_socket_warnings(&sockets, &config));
        warnings.extend(full_disk_warning(&config.state_dir));
        warnings.into_iter().map(Notice::Warning).for_each(&mut notify);
        let daemons = daemon_options(&config, &plan, turbo).map_err(Error::config)?;
        let io_falls_back = io != IoChoice::Uring;
        let io = driver::choose(io, plan.data.len()).map_err(|error| {
            Error::config(vec![format!("--io uring: {error}; or write auto or epoll")])
        })?;
        let memory_max = config.memory_max.bytes(memory::available_bytes());
        let arti = with_bounded_queues(arti, memory_max);
        let stacks = if in_process { stack_count(&config, &plan) } else { 1 };
        let predecessor = find_predecessor(&config, &arti, stacks, take_over, &mut notify)?;
        // In an upgrade the old process still holds the locks. So open the state directory without
        // locking it, and let arti only read its state for now.
        let (state_dir, arti) = match &predecessor {
            Some(_) => (StateDir::beside(&config.state_dir), arti.sharing_state()),
            None => (StateDir::take(&config.state_dir), arti),
        };
        let state_dir = state_dir.map_err(state_dir_error)?;
        if predecessor.is_none() {
            // `rustbalance turbo` stores the operator's choice of the number of instances in a
            // file. Log that choice if it still applies; otherwise remove the file.
            choice::log_or_remove(&config.state_dir, turbo.and_then(|turbo| turbo.chosen));
        }
        let old_services = predecessor.as_ref().map(upgrade::served_by);
        let sealed_keys = SealedKeysContext { unlocker: &unlocker, served: Vec::new() };
        let services = service_options(&config, keys, &sealed_keys, old_services, &mut notify)
            .map_err(|problems| Error::new(ErrorKind::Key, problems))?;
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
            stacks,
            source_addresses: config.turbo.source_addresses.clone(),
            io,
            io_falls_back,
            spin: config.turbo.spin,
            plan,
            in_process,
            turbo,
            hydra: config.hydra,
            daemons,
            cluster: (config.cluster.clone(), cluster_keyed_services(&config)),
            arti,
            log_book,
            drain: config.drain,
            memory: MemoryBudget { max: memory_max, trim },
        };
        start_threads(predecessor, state_dir, options, config, self.reloads)
    }
}

/// Install `ring` as the process's default rustls provider, which TLS to relays needs.
///
/// Call it once, before [`Launch::spawn`], unless the program installs a provider itself.
/// Returns `false`, and changes nothing, if a provider is already installed.
pub fn install_crypto() -> bool {
    rustls::crypto::ring::default_provider().install_default().is_ok()
}

/// Make the components and start the threads. In an upgrade, this process also takes over the
/// services that were added to the old process at run time.
fn start_threads(
    predecessor: Option<Predecessor>,
    state_dir: StateDir,
    options: Options,
    config: FullConfig,
    reloads: ReloadQueue,
) -> Result<Running, Error> {
    let refused = |text| Error::new(ErrorKind::TakeOver, vec![text]);
    let import = |old| upgrade::import_services(old, &config, &options.handlers);
    let imported = predecessor.as_ref().map(import).transpose().map_err(refused)?;
    let prepared =
        prepare(state_dir, options, config.extension.clone(), predecessor).map_err(start_error)?;
    let added = &prepared.components.added;
    added.set_config(&config);
    added.import(imported.unwrap_or_default()).map_err(|error| {
        refused(format!("cannot take over a service that was added at run time: {error}"))
    })?;
    let mut running = prepared.start(reloads).map_err(start_error)?;
    running.set_started_with(config);
    Ok(running)
}

/// Returns how many Tor stacks (sets of arti's link, guard and circuit managers) to run if each
/// data core carries one instance.
fn stack_count(config: &Config, plan: &Plan) -> u16 {
    u16::try_from(plan.data.len()).map_or(1, |instances| config.turbo.stack_count(instances))
}

/// Bound arti's queues to their part of the memory budget.
fn with_bounded_queues(arti: ArtiSettings, memory_max: Option<u64>) -> ArtiSettings {
    match memory_max {
        Some(max) => arti.bounded(max / 100 * limits::MEMORY_QUEUES_PERCENT),
        None => arti,
    }
}

/// Returns the options of the managed C tor daemons. If there is no in-process instance, the number
/// of daemons comes from `turbo`, the setting that the operator can change at run time.
fn daemon_options(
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

/// Returns a warning for each passed socket that no listener uses. A passed socket is one that the
/// caller or systemd has bound for this process.
pub(crate) fn unused_socket_warnings(sockets: &PassedSockets, config: &Config) -> Vec<String> {
    let warning = |socket: &PassedSocket| {
        format!(
            "no listener uses the socket that was passed for {socket}: write a [[listen]] \
             with this address, or stop the socket unit"
        )
    };
    sockets.unused(&config.listens).map(warning).collect()
}

/// Returns the error for a state directory that has passed the checks, and cannot be taken.
fn state_dir_error(error: StateDirError) -> Error {
    match &error {
        // The lock's holder does not listen on the admin socket: it may be about to end.
        StateDirError::InUse { .. } => {
            Error::from_cause(ErrorKind::AlreadyRunning, error).transient()
        }
        _ if is_disk_full(&error) => Error::from_cause(ErrorKind::StateDir, error).transient(),
        _ => Error::from_cause(ErrorKind::StateDir, error),
    }
}

/// Returns the error for a start that has passed the checks, and has then failed.
fn start_error(error: StartError) -> Error {
    let kind = match error {
        StartError::StateDir(_) | StartError::Revisions(_) | StartError::Daemons(_) => {
            ErrorKind::StateDir
        }
        StartError::NoService => ErrorKind::Config,
        StartError::Listen(_) => ErrorKind::Address,
        StartError::Cluster(_) | StartError::Thread(_) => ErrorKind::Other,
    };
    Error::from_cause(kind, error).transient()
}

/// Returns the old process, if an upgrade was requested and such a process runs. Otherwise checks
/// that the admin socket's path is free.
fn find_predecessor(
    config: &Config,
    arti: &ArtiSettings,
    stacks: u16,
    take_over: bool,
    notify: &mut impl FnMut(Notice),
) -> Result<Option<Predecessor>, Error> {
    if take_over {
        let found = upgrade::find_predecessor(config, arti, stacks);
        if let Some(predecessor) =
            found.map_err(|text| Error::new(ErrorKind::TakeOver, vec![text]))?
        {
            return Ok(Some(predecessor));
        }
        notify(Notice::Warning("no process to take over from: starting normally".into()));
    }
    admin_handler::check_socket(config)
        .map_err(|text| Error::new(ErrorKind::Address, vec![text]))?;
    Ok(None)
}

/// Returns the services that get their keys from another node of the cluster.
pub(crate) fn cluster_keyed_services(config: &Config) -> Vec<FromCluster> {
    let services = config.services.iter().filter(|service| service.has_clusters_key);
    services
        .map(|service| FromCluster {
            settings: service_settings(service),
            ports: service.ports.clone(),
            circuit_limits: service.circuit_limits.clone(),
            key_file: config.key_file(service),
            credentials_file: config.clusters_credentials_file(service),
            warn_before: config.vault.warn_before,
        })
        .collect()
}

/// Returns the options of each service, and generates missing keys. `loaded_keys` has one entry for
/// each configured service, `None` if it has no key yet. `sealed_keys` decides whether a service
/// can run although its encrypted key file could not be opened. Omits services that still wait for
/// keys from another node.
///
/// In an upgrade, `old_services` has the names of the old process's services. This process must be
/// able to publish those.
pub(crate) fn service_options(
    config: &Config,
    loaded_keys: Vec<Option<Found>>,
    sealed_keys: &SealedKeysContext<'_>,
    old_services: Option<&[String]>,
    notify: &mut impl FnMut(Notice),
) -> Result<Vec<ServiceOptions>, Vec<String>> {
    let mut options_of = |(service, found): (&Service, Option<Found>)| {
        let keys = match found {
            None if old_services.is_some_and(|old| may_have_served(old, config, service)) => {
                return Err(vec![format!(
                    "service {:?} has no keys, and the running process may serve it: restore the \
                     key file, or rename the file if the service was renamed; for a new service, \
                     reload the configuration (SIGHUP) first",
                    service.settings.name
                )]);
            }
            None if service.has_clusters_key => {
                notify(Notice::Warning(format!(
                    "service {:?} has no key yet: it comes with `rustbalance cluster join`",
                    service.settings.name
                )));
                return Ok(None);
            }
            Some(found) => {
                log_protection(&service.settings.name, found.guard());
                if old_services.is_some() && matches!(found, Found::Sealed(_)) {
                    return Err(vec![format!(
                        "service {:?}: its keys are sealed, and a process that takes over has to \
                         open them: unlock the running process (`rustbalance vault unlock`), or \
                         give --passphrase-fd",
                        service.settings.name
                    )]);
                }
                sealed_keys.keys(config, service, found).map_err(|error| vec![error])?
            }
            None => {
                let path = config.key_file(service);
                let (key, _) =
                    MasterKey::load_or_create(&path).map_err(|error| vec![error.to_string()])?;
                notify(Notice::NewKey(path));
                Arc::new(key.into())
            }
        };
        // The address of a sealed key is known only now.
        let onion = keys.onion_address().to_string();
        if let Some(text) = single_onion::refusal(&config.state_dir, &service.settings, &onion) {
            return Err(vec![text]);
        }
        Ok(Some(ServiceOptions {
            settings: service_settings(service),
            ports: service.ports.clone(),
            circuit_limits: service.circuit_limits.clone(),
            keys,
        }))
    };
    let services = config.services.iter().zip(loaded_keys);
    services.filter_map(|pair| options_of(pair).transpose()).collect()
}

/// Whether `service` may be one of the `old` process's services. A service with `key = "cluster"`
/// may have been renamed, so it counts if any of the old names is no longer configured.
fn may_have_served(old: &[String], config: &Config, service: &Service) -> bool {
    let is_gone =
        |name: &String| config.services.iter().all(|service| service.settings.name != *name);
    old.contains(&service.settings.name) || service.has_clusters_key && old.iter().any(is_gone)
}

/// Log how a key file is protected; at debug level if only its file permissions protect it.
fn log_protection(service: &str, protection: Option<FileProtection>) {
    match protection {
        None => {}
        Some(protection @ FileProtection::Permissions) => {
            tracing::debug!("service {service:?}: key protection: {protection}");
        }
        Some(protection) => tracing::info!("service {service:?}: key protection: {protection}"),
    }
}

/// Returns the service's settings. A test with fault injection can override how many rendezvous
/// circuits are built at a time.
fn service_settings(service: &Service) -> ServiceSettings {
    #[cfg_attr(not(feature = "fault-injection"), expect(unused_mut, reason = "for tests alone"))]
    let mut settings = service.settings.clone();
    #[cfg(feature = "fault-injection")]
    if let Some(slots) = rustbalance_components::fault::rendezvous_slots() {
        settings.rendezvous_building_max = slots;
    }
    settings
}
