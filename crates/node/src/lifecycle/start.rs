//! Starts a process, either in the ordinary way or as the new process of an upgrade. In an upgrade,
//! the old process is called the *predecessor*.
//!
//! The thread that launches the process calls [`find_predecessor`], [`open_state_dir`],
//! [`prepare`] and [`start_data_cores`], in this order. The control thread then runs
//! [`run_steps`], and calls [`wait_until_may_publish`] once it has the Tor directory.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::change_lock::ChangeLock;
use crate::cluster::Cluster;
use crate::cores::Cores;
use crate::daemons::{self, Daemons};
use crate::health::recent::RecentCounts;
use crate::hydra::Hydra;
use crate::keys::vault::{Vault, sources};
use crate::make_error::MakeError;
use crate::memory::{Memory, MemoryBudget};
use crate::network::link_ports;
use crate::network::stacks::Stacks;
use crate::recorder::Recorder;
use crate::services::registry::{Common, KeyedService, ServiceRegistry};
use crate::services::served::files::{FileGroup, name_after_services};
use crate::traffic::listeners::Listeners;
use crate::turbo::Turbo;
use futures::FutureExt as _;
use rustbalance_circuit::crypto::CipherBackend;
use rustbalance_config::FullConfig;
use rustbalance_host::sizing::choice;
use rustbalance_link::CoreGroup;
use rustbalance_onion::Instances;
use rustbalance_proxy::handler::Handlers;
use rustbalance_proxy::listener::ListenerError;
use rustbalance_proxy::passed::PassedSockets;
use rustbalance_tor::GuardPlan;
use rustbalance_torcontrol::limits::CONTROL_EVENTS_MAX;
use rustbalance_types::log_book::LogBook;
use rustbalance_types::state_dir::{StateDir, StateDirError};
use rustbalance_vault::unlock::Unlocker;
use tokio::sync::{broadcast, watch};

use super::Lifecycle;
use super::context::ProcessContext;
use super::machine::LifecycleMachine;
use super::steps::{StartStep, StepOutcome};
use super::upgrade::{self, Predecessor, TakeOver};
use super::wanted_services::WantedServices;
use crate::data_core::DataCore;
use crate::data_core::data_cores::DataCores;
use crate::error::{Error, ErrorKind};
use crate::limits;
use crate::notice::Notice;
use crate::preflight::admin_sockets;
use crate::preflight::state_files::is_disk_full;
use crate::progress::Progress;
use crate::resources::Resources;
use crate::services::added::AddedServices;
use crate::wiring::Components;

/// What the program that starts a process gives to it, besides the configuration.
#[derive(Debug)]
pub(crate) struct ProgramInputs {
    /// The backends that the program implements itself (`handler:NAME`).
    pub(crate) handlers: Handlers,
    /// Sockets for listeners that are already bound.
    pub(crate) sockets: PassedSockets,
    /// Decrypts sealed key files.
    pub(crate) unlocker: Unlocker,
    /// Returns the allocator's cached memory of the calling thread to the kernel.
    pub(crate) trim: Option<fn()>,
    pub(crate) log_book: Option<Arc<dyn LogBook>>,
    /// `false` in a program's test, which reaches no Tor network.
    pub(crate) uses_tor: bool,
}

/// Why a start was refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    /// The state directory cannot be used.
    #[error(transparent)]
    StateDir(#[from] StateDirError),
    /// A service cannot be made.
    #[error(transparent)]
    Service(#[from] MakeError),
    /// No service was configured.
    #[error("no service is configured; add a [[service]] or name a --backend")]
    NoService,
    /// A listener cannot be opened.
    #[error(transparent)]
    Listen(#[from] ListenerError),
    /// The directory of a managed C tor daemon cannot be created.
    #[error("{0}")]
    Daemons(String),
    /// This machine cannot be a node of a cluster.
    #[error("{0}")]
    Cluster(String),
    /// The processor would put wrongly encrypted bytes on the wire.
    #[error(
        "this processor computes AES wrongly with its vector instructions (VAES), as the \
         emulation of QEMU 7.2 does; start the virtual machine with `-cpu max,vaes=off`, or use \
         another machine"
    )]
    WrongAes,
    /// A thread could not be started.
    #[error("cannot start a thread: {0}")]
    Thread(#[source] std::io::Error),
}

/// Returns the old process, if an upgrade was requested and such a process runs. Otherwise checks
/// that the admin socket's path is free.
pub(crate) fn find_predecessor(
    config: &FullConfig,
    resources: &Resources,
    take_over: bool,
    notify: &mut impl FnMut(Notice),
) -> Result<Option<Predecessor>, Error> {
    if take_over {
        let found = upgrade::find_predecessor(config, &resources.arti, resources.stacks)
            .map_err(refused)?;
        if found.is_some() {
            return Ok(found);
        }
        notify(Notice::Warning("no process to take over from: starting normally".into()));
    }
    admin_sockets::check_socket(config)
        .map_err(|text| Error::new(ErrorKind::Address, vec![text]))?;
    Ok(None)
}

/// Opens the state directory. Also returns `resources`, adapted to this process's rights there.
pub(crate) fn open_state_dir(
    config: &FullConfig,
    resources: Resources,
    predecessor: Option<&Predecessor>,
) -> Result<(StateDir, Resources), Error> {
    if predecessor.is_some() {
        // The old process still holds the locks. So open the state directory without locking it,
        // and let arti only read its state for now.
        let state_dir = StateDir::beside(&config.state_dir).map_err(state_dir_error)?;
        return Ok((state_dir, Resources { arti: resources.arti.sharing_state(), ..resources }));
    }
    let state_dir = StateDir::take(&config.state_dir).map_err(state_dir_error)?;
    // `rustbalance turbo` stores the operator's choice of the number of instances in a file. Log
    // that choice if it still applies; otherwise remove the file.
    choice::log_or_remove(&config.state_dir, resources.turbo.and_then(|turbo| turbo.chosen));
    Ok((state_dir, resources))
}

/// Creates the directories of the managed C tor daemons, and the components. Starts no thread. In
/// an upgrade, the process also gets the services that were added to the old process at run time.
pub(crate) fn prepare(
    config: FullConfig,
    resources: Resources,
    state_dir: StateDir,
    program: ProgramInputs,
    wanted: WantedServices,
    predecessor: Option<&Predecessor>,
) -> Result<ProcessContext, Error> {
    let imported = match predecessor {
        Some(old) => upgrade::import_services(old, &config, &program.handlers).map_err(refused)?,
        None => Vec::new(),
    };
    if config.cluster.enabled && wanted.is_empty() {
        return Err(start_error(StartError::NoService));
    }
    daemons::make_directories(state_dir.path(), 1..=resources.daemons.instances)
        .map_err(|text| start_error(StartError::Daemons(text)))?;
    if predecessor.is_none() {
        let onions =
            Vec::from_iter(wanted.keyed.iter().map(|one| one.keys.onion_address().to_string()));
        let names = wanted.keyed.iter().map(|one| one.config.settings.name.as_str());
        let services = names.zip(onions.iter().map(String::as_str));
        name_after_services(FileGroup::Publisher, state_dir.path(), services);
    }
    let machine =
        predecessor.map_or_else(LifecycleMachine::new, |_| LifecycleMachine::taking_over());
    let lifecycle = Lifecycle::new(machine);
    let config = Arc::new(config);
    let log_book = program.log_book.clone();
    let uses_tor = program.uses_tor;
    let components = make_components(&config, &resources, &state_dir, program, wanted, &lifecycle)
        .map_err(start_error)?;
    components.added.import(imported).map_err(|error| {
        refused(format!("cannot take over a service that was added at run time: {error}"))
    })?;
    let services = components.registry.all_configured();
    let onions = services.iter().map(|service| service.onion.clone()).collect();
    Ok(ProcessContext {
        components,
        lifecycle,
        state_dir,
        config,
        resources,
        log_book,
        uses_tor,
        progress: watch::Sender::new(Progress { onions, ..Progress::default() }),
        controllers: Default::default(),
    })
}

/// Checks the ciphers' vector code, and starts the data cores and the cluster's thread.
pub(crate) fn start_data_cores(process: &ProcessContext) -> Result<(), StartError> {
    let components = &process.components;
    if !CipherBackend::is_portable_aes_right() {
        return Err(StartError::WrongAes);
    }
    for mismatch in CipherBackend::mismatches() {
        tracing::warn!("{mismatch}");
    }
    // The new process of an upgrade does this later: the old process still uses the listeners'
    // addresses and the files.
    if process.lifecycle.state().owns_state_dir() {
        components.listeners.set(&process.config.listens)?;
        components.recorder.write_or_warn();
        components.registry.name_client_lists();
        components.registry.erase_unused_points();
        components.added.erase_unused_files();
    }
    components.cluster.start().map_err(StartError::Thread)?;
    components.data_cores.start().map_err(StartError::Thread)
}

/// Performs every step of the start except [`StartStep::Directory`]. Returns only if this process
/// has to give up an upgrade, with the reason.
pub(crate) async fn run_steps(
    process: &ProcessContext,
    upgrade: Option<(&TakeOver, Predecessor)>,
) -> String {
    process.components.cores.all_up().await;
    finish_step(process, StartStep::Cores);
    if let Some((take_over, predecessor)) = upgrade {
        return take_over.run(predecessor).boxed_local().await;
    }
    link_ports::load(process.state_dir.path());
    std::future::pending().await
}

/// Reports that the Tor directory is loaded, and waits until the services' publishers may start.
pub(crate) async fn wait_until_may_publish(process: &ProcessContext) {
    finish_step(process, StartStep::Directory);
    if !process.lifecycle.state().may_start_publishers() {
        process.components.bootstrap.set_waiting_for(Some("about to take over"));
    }
    process.lifecycle.wait_until(LifecycleMachine::may_start_publishers).await;
}

/// Reports the end of a step that every start has. No action follows such a step.
fn finish_step(process: &ProcessContext, step: StartStep) {
    process.lifecycle.update(|machine| machine.start_step_ended(step, StepOutcome::Done));
}

/// Make the components. No thread runs yet.
fn make_components(
    config: &Arc<FullConfig>,
    resources: &Resources,
    state_dir: &StateDir,
    program: ProgramInputs,
    wanted: WantedServices,
    lifecycle: &Lifecycle,
) -> Result<Components, StartError> {
    let ProgramInputs { handlers, sockets, unlocker, trim, .. } = program;
    let core_count = u16::try_from(resources.cpus.data.len()).unwrap_or(u16::MAX);
    let stack_count = resources.stacks.clamp(1, core_count);
    let source_count = u16::try_from(config.turbo.source_addresses.len()).unwrap_or(u16::MAX);
    let cores = Arc::new(make_cores(lifecycle.group(), config, resources, stack_count));
    let instance_count = if resources.in_process { core_count } else { 0 };
    // Leave room for the data cores that `Turbo` starts when it adds instances at run time.
    let cores_max = core_count.max(limits::INSTANCES_MAX);
    let instances = Arc::new(Instances::new(instance_count, cores_max));
    let change_lock = Arc::new(lifecycle.new_change_lock());
    // `Hydra` (flood detection) keeps some instances unpublished, as replacements. It is created
    // before the services, so that they never publish those instances.
    let hydra = Arc::new(Hydra::new(config.hydra, &instances, &cores, &change_lock));
    let registry = make_registry(state_dir, resources, handlers, wanted.keyed, &instances)?;
    let budget = MemoryBudget { max: resources.memory_bytes_max, trim };
    let memory = Arc::new(Memory::new(budget, &registry.common().overload));
    let daemons = Arc::new(Daemons::new(resources.daemons.clone(), &registry));
    let listeners = Arc::new(Listeners::new(cores_max.into(), sockets, &registry, &daemons));
    let stacks = Arc::new(Stacks::new(GuardPlan::new(stack_count, source_count), &resources.arti));
    let template = DataCore {
        number: 0,
        cpu: None,
        cores: Arc::clone(&cores),
        stacks: Arc::clone(&stacks),
        registry: Arc::clone(&registry),
        instances: Arc::clone(&instances),
        cores_with_thread: Arc::default(),
        serves_listeners_only: !resources.in_process,
        listeners: Arc::clone(&listeners),
        arti: resources.arti.clone(),
        command: lifecycle.commands(),
    };
    let data_cores = Arc::new(DataCores::new(template, resources.cpus.clone()));
    let threads = Arc::clone(&data_cores);
    let turbo = Turbo::new(resources.turbo, threads, &cores, &daemons, &registry, &change_lock);
    let vault = make_vault(config, unlocker, &registry, &change_lock);
    let receiving = wanted.receiving;
    let node =
        Cluster::new(&config.cluster, receiving, &registry, &change_lock, &listeners, &vault);
    let in_force = watch::Sender::new(Arc::clone(config));
    let added = AddedServices::new(&registry, &change_lock, lifecycle.commands(), &in_force);
    let recent = Arc::new(RecentCounts::new(&registry, &listeners));
    let config_now = in_force.subscribe();
    let recorder = Recorder::new(&registry, &vault, &change_lock, config_now, wanted.comparison);
    Ok(Components {
        recorder: Arc::new(recorder),
        vault,
        cluster: Arc::new(node.map_err(StartError::Cluster)?),
        cores,
        data_cores,
        turbo: Arc::new(turbo),
        hydra,
        stacks,
        bootstrap: Arc::default(),
        added: Arc::new(added),
        registry,
        instances,
        change_lock,
        daemons,
        listeners,
        memory,
        config: in_force,
        config_file: absolute_file(config),
        reload_status: Arc::default(),
        hostname_files: Arc::default(),
        events: Arc::default(),
        recent,
        bottleneck: Arc::default(),
        control_events: broadcast::Sender::new(CONTROL_EVENTS_MAX),
        command: lifecycle.commands(),
    })
}

fn make_cores(
    group: Arc<CoreGroup>,
    config: &FullConfig,
    resources: &Resources,
    stack_count: u16,
) -> Cores {
    group.set_stacks(stack_count);
    group.set_sources(config.turbo.source_addresses.clone());
    let core_count = resources.cpus.data.len();
    Cores::new(group, core_count, resources.io, resources.io_falls_back, config.turbo.spin)
}

fn make_vault(
    config: &FullConfig,
    unlocker: Unlocker,
    registry: &Arc<ServiceRegistry>,
    change_lock: &Arc<ChangeLock>,
) -> Arc<Vault> {
    let periods = config.vault.stored_periods;
    let vault = Vault::new(unlocker, sources(config), periods, registry, change_lock);
    vault.requires_approval.store(config.vault.requires_approval, Ordering::Relaxed);
    Arc::new(vault)
}

/// Returns the absolute path of the configuration's file, if it has come from one.
fn absolute_file(config: &FullConfig) -> Option<String> {
    let file = config.file.as_ref().filter(|file| file.is_file())?;
    std::path::absolute(file).ok()?.into_os_string().into_string().ok()
}

/// Make the registry with `services`.
fn make_registry(
    state_dir: &StateDir,
    resources: &Resources,
    handlers: Handlers,
    services: Vec<KeyedService>,
    instances: &Arc<Instances>,
) -> Result<Arc<ServiceRegistry>, StartError> {
    let common = Common {
        state_dir: state_dir.path().to_owned(),
        daemons: Arc::new(watch::channel((1..=resources.daemons.instances).collect()).0),
        instances: Arc::clone(instances),
        overload: Arc::default(),
        handlers,
        onion_backends: Arc::default(),
        is_single_onion: resources.arti.is_single_onion(),
    };
    if common.is_single_onion {
        tracing::warn!("single onion mode: relays and clients can learn where this machine is");
    }
    let registry = Arc::new(ServiceRegistry::new(common));
    let make = |service: KeyedService| registry.make(service.config, service.keys, Vec::new());
    registry.add(services.into_iter().map(make).collect::<Result<_, _>>()?);
    Ok(registry)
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
pub(crate) fn start_error(error: StartError) -> Error {
    let kind = match error {
        StartError::StateDir(_) | StartError::Service(_) | StartError::Daemons(_) => {
            ErrorKind::StateDir
        }
        StartError::NoService => ErrorKind::Config,
        StartError::Listen(_) => ErrorKind::Address,
        StartError::Cluster(_) | StartError::Thread(_) => ErrorKind::Other,
        // The processor is the same at the next start.
        StartError::WrongAes => return Error::from_cause(ErrorKind::Other, error),
    };
    Error::from_cause(kind, error).transient()
}

/// Returns the error for an upgrade that cannot begin.
fn refused(text: String) -> Error {
    Error::new(ErrorKind::TakeOver, vec![text])
}
