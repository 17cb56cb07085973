//! Starts the services of a checked configuration. The binary and an embedding program share this
//! code.
//!
//! [`Launch::spawn`] first runs the checks of [`crate::preflight`], before anything is written and
//! before a thread runs. It then computes the [`Options`] for this machine, and has the module
//! `lifecycle::start` open the state directory and make the components.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::daemons::DaemonOptions;
use crate::keys::vault::{SealedKeysContext, sources};
use crate::memory::MemoryBudget;
use rustbalance_config::{Config, FullConfig};
use rustbalance_host::cpus::Plan;
use rustbalance_host::sizing::{plan, turbo_options};
use rustbalance_onion::status::Engine;
use rustbalance_proxy::handler::Handlers;
use rustbalance_proxy::passed::PassedSockets;
use rustbalance_runtime::{IoChoice, driver, memory, pinning};
use rustbalance_tor::ArtiSettings;
use rustbalance_types::log_book::LogBook;
use rustbalance_vault::MasterKey;
use rustbalance_vault::unlock::Unlocker;
use tokio::sync::mpsc;

use crate::error::{Error, ErrorKind};
use crate::lifecycle::service_options::wanted_services;
use crate::lifecycle::start::{self, start_error};
use crate::lifecycle::upgrade;
use crate::notice::Notice;
use crate::options::{Options, TurboOptions};
pub use crate::preflight::existing_keys;
use crate::preflight::{self, CheckedInputs, StartKind};
use crate::provided_keys::provide_keys;
use crate::reload_queue::{ReloadQueue, ReloadRequest};
use crate::running::Running;
use crate::state_files::full_disk_warning;
use crate::test_client::TestClient;
use crate::{capacity, limits};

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
    /// The keys from the program, by service.
    keys: BTreeMap<String, MasterKey>,
    reloads: ReloadQueue,
    uses_tor: bool,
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
            keys: BTreeMap::new(),
            reloads: None,
            uses_tor: true,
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

    /// Serve the configured `service` with a master key from the program's memory.
    ///
    /// No node of the cluster stores this key, or credentials that are derived from it. So the
    /// program has to keep it: when all nodes have stopped, the service stays locked until one of
    /// them gets the key again, here or by [`Running::provide_key`].
    ///
    /// After [`Running::lock_cluster_keys`], only `provide_key` opens the cluster again.
    ///
    /// The start fails if the service has a key file, or has had another key from memory.
    #[must_use]
    pub fn key(mut self, service: &str, key: MasterKey) -> Launch {
        self.keys.insert(service.to_owned(), key);
        self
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

    /// Send each `rustbalance reload`, and each `SIGNAL RELOAD` of the control port, to `reloads`.
    /// Without this, they are refused.
    #[doc(hidden)]
    #[must_use]
    pub fn reloads(self, reloads: mpsc::Sender<ReloadRequest>) -> Launch {
        Launch { reloads: Some(reloads), ..self }
    }

    /// Replace the process that runs with this configuration's state directory, without
    /// interrupting the service: this process publishes first, and then the old one drains and
    /// ends.
    ///
    /// A key from memory has to be given to [`Launch::key`] again. If no such process runs, or
    /// without the feature `admin`, the start is an ordinary one.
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
        provide_keys(self.keys, &config, &unlocker, &mut notify)?;
        // Existing keys are read now, so that a refused start writes nothing.
        let CheckedInputs { arti, keys } =
            preflight::check(&config, &handlers, &sockets, start_kind, &unlocker)?;
        let cpus = pinning::available_cores().len();
        let in_process = config.turbo.instance_count(cpus) > 0;
        let workload = config.workload();
        let plan = plan(&workload);
        let turbo = turbo_options(&workload);
        let mut warnings = capacity::machine_warnings(&config);
        warnings.extend_from_slice(&plan.warnings);
        warnings.extend(preflight::unused_socket_warnings(&sockets, &config));
        warnings.extend(full_disk_warning(&config.state_dir));
        warnings.into_iter().map(Notice::Warning).for_each(&mut notify);
        let daemons = daemon_options(&config, &plan, turbo).map_err(Error::config)?;
        let io_falls_back = io != IoChoice::Uring;
        let io = driver::choose(io, plan.data.len()).map_err(|error| {
            Error::config(vec![format!("--io uring: {error}; or write auto or epoll")])
        })?;
        let memory_max = config.memory_max.bytes(memory::available_bytes());
        let arti = with_bounded_queues(arti, memory_max);
        let instances = if in_process { u16::try_from(plan.data.len()).unwrap_or(1) } else { 0 };
        let stacks = capacity::stack_count(&config, instances);
        let predecessor = start::find_predecessor(&config, &arti, stacks, take_over, &mut notify)?;
        let (state_dir, arti) = start::open_state_dir(&config, arti, turbo, predecessor.as_ref())?;
        unlocker.store_placeholders().map_err(|error| Error::from_cause(ErrorKind::Key, error))?;
        let old_services = predecessor.as_ref().map(upgrade::served_by);
        let sealed_keys = SealedKeysContext { unlocker: &unlocker, served: Vec::new() };
        let wanted = wanted_services(&config, keys, &sealed_keys, old_services, &mut notify)?;
        let options = Options {
            admin_socket: Some(config.admin_socket()),
            onionbalance_socket: config.onionbalance_socket(),
            dashboard: config.admin.listen,
            dashboard_hosts: config.admin.hosts.clone(),
            state_dir: config.state_dir.clone(),
            services: Vec::new(),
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
            cluster: (config.cluster.clone(), Vec::new()),
            arti,
            log_book,
            drain: config.drain,
            memory: MemoryBudget { max: memory_max, trim },
        };
        let mut process =
            start::prepare_with_config(state_dir, options, wanted, &config, predecessor.as_ref())?;
        process.uses_tor = self.uses_tor;
        Running::spawn(process, predecessor, self.reloads, Some(config)).map_err(start_error)
    }

    /// As [`Launch::spawn`], for a program's own tests: nothing connects to the Tor network, and
    /// the [`TestClient`] opens streams in place of real clients.
    ///
    /// Every service counts as published at once, and no running process is taken over. The state
    /// directory is used as always, so give the test a temporary one.
    ///
    /// # Errors
    /// As [`Launch::spawn`].
    pub fn spawn_without_tor(
        self,
        notify: impl FnMut(Notice),
    ) -> Result<(Running, TestClient), Error> {
        let running = Launch { uses_tor: false, take_over: false, ..self }.spawn(notify)?;
        let client = TestClient::new(&running.components, &running.calls);
        Ok((running, client))
    }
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
