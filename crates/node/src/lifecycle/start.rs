//! Starts a process, either in the ordinary way or as the new process of an upgrade. In an upgrade,
//! the old process is called the *predecessor*.
//!
//! The thread that launches the process calls [`find_predecessor`], [`open_state_dir`],
//! [`prepare_with_config`] and [`start_data_cores`], in this order. The control thread then runs
//! [`run_steps`], and calls [`wait_until_may_publish`] once it has the Tor directory.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::cluster::Cluster;
use crate::cores::Cores;
use crate::daemons::{self, Daemons};
use crate::hydra::Hydra;
use crate::keys::vault::Vault;
use crate::link_ports;
use crate::listeners::Listeners;
use crate::memory::Memory;
use crate::registry::{Common, ServiceRegistry};
use crate::stacks::Stacks;
use crate::turbo::Turbo;
use futures::FutureExt as _;
use rustbalance_circuit::crypto::Backend;
use rustbalance_config::full::ConfigExtension;
use rustbalance_config::{Config, FullConfig};
use rustbalance_host::sizing::choice;
use rustbalance_link::CoreGroup;
use rustbalance_onion::Instances;
use rustbalance_onion::publish::revision::RevisionError;
use rustbalance_proxy::listener::ListenerError;
use rustbalance_tor::{ArtiSettings, GuardPlan};
use rustbalance_torcontrol::limits::CONTROL_EVENTS_MAX;
use rustbalance_types::state_dir::{StateDir, StateDirError};
use rustbalance_vault::unlock::Unlocker;
use tokio::sync::{broadcast, watch};

use super::Lifecycle;
use super::context::ProcessContext;
use super::machine::LifecycleMachine;
use super::steps::{StartStep, StepOutcome};
use super::upgrade::{self, Predecessor, TakeOver};
use crate::added::AddedServices;
use crate::data_core::DataCore;
use crate::data_cores::DataCores;
use crate::error::{Error, ErrorKind};
use crate::limits;
use crate::notice::Notice;
use crate::options::{KeyedService, Options, TurboOptions, WantedServices};
use crate::preflight::admin_sockets;
use crate::progress::Progress;
use crate::state_files::is_disk_full;
use crate::wiring::Components;

/// Why a start was refused.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The state directory cannot be used.
    #[error(transparent)]
    StateDir(#[from] StateDirError),
    /// A service's revision counters cannot be read.
    #[error(transparent)]
    Revisions(#[from] RevisionError),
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
    /// A thread could not be started.
    #[error("cannot start a thread: {0}")]
    Thread(#[source] std::io::Error),
}

/// Returns the old process, if an upgrade was requested and such a process runs. Otherwise checks
/// that the admin socket's path is free.
pub(crate) fn find_predecessor(
    config: &Config,
    arti: &ArtiSettings,
    stacks: u16,
    take_over: bool,
    notify: &mut impl FnMut(Notice),
) -> Result<Option<Predecessor>, Error> {
    if take_over {
        let found = upgrade::find_predecessor(config, arti, stacks).map_err(refused)?;
        if found.is_some() {
            return Ok(found);
        }
        notify(Notice::Warning("no process to take over from: starting normally".into()));
    }
    admin_sockets::check_socket(config)
        .map_err(|text| Error::new(ErrorKind::Address, vec![text]))?;
    Ok(None)
}

/// Opens the state directory. Also returns `arti`, adapted to this process's rights there.
pub(crate) fn open_state_dir(
    config: &Config,
    arti: ArtiSettings,
    turbo: Option<TurboOptions>,
    predecessor: Option<&Predecessor>,
) -> Result<(StateDir, ArtiSettings), Error> {
    if predecessor.is_some() {
        // The old process still holds the locks. So open the state directory without locking it,
        // and let arti only read its state for now.
        let state_dir = StateDir::beside(&config.state_dir).map_err(state_dir_error)?;
        return Ok((state_dir, arti.sharing_state()));
    }
    let state_dir = StateDir::take(&config.state_dir).map_err(state_dir_error)?;
    // `rustbalance turbo` stores the operator's choice of the number of instances in a file. Log
    // that choice if it still applies; otherwise remove the file.
    choice::log_or_remove(&config.state_dir, turbo.and_then(|turbo| turbo.chosen));
    Ok((state_dir, arti))
}

/// Calls [`prepare`] for a process that has a configuration. In an upgrade, the process also gets
/// the services that were added to the old process at run time.
pub(crate) fn prepare_with_config(
    state_dir: StateDir,
    options: Options,
    wanted: WantedServices,
    config: &FullConfig,
    predecessor: Option<&Predecessor>,
) -> Result<ProcessContext, Error> {
    let imported = match predecessor {
        Some(old) => upgrade::import_services(old, config, &options.handlers).map_err(refused)?,
        None => Vec::new(),
    };
    let mut process = prepare(state_dir, options, wanted, config.extension.clone(), predecessor)
        .map_err(start_error)?;
    let components = &mut process.components;
    components.added.set_config(config);
    components.added.import(imported).map_err(|error| {
        refused(format!("cannot take over a service that was added at run time: {error}"))
    })?;
    let file = config.file.as_ref().filter(|file| file.is_file());
    let file = file.and_then(|file| std::path::absolute(file).ok());
    components.config_file = file.and_then(|file| file.into_os_string().into_string().ok());
    Ok(process)
}

/// Creates the directories of the managed C tor daemons, and the components. Starts no thread.
pub(crate) fn prepare(
    state_dir: StateDir,
    mut options: Options,
    wanted: WantedServices,
    extension: ConfigExtension,
    predecessor: Option<&Predecessor>,
) -> Result<ProcessContext, StartError> {
    let (cluster, _) = &options.cluster;
    if cluster.enabled && wanted.is_empty() {
        return Err(StartError::NoService);
    }
    let daemons = 1..=options.daemons.instances;
    daemons::make_directories(state_dir.path(), daemons).map_err(StartError::Daemons)?;
    let machine =
        predecessor.map_or_else(LifecycleMachine::new, |_| LifecycleMachine::taking_over());
    let lifecycle = Lifecycle::new(machine);
    let control_keys = extension.control.clone();
    let components = make_components(&state_dir, &mut options, wanted, extension, &lifecycle)?;
    let services = components.registry.all_configured();
    let onions = services.iter().map(|service| service.onion.clone()).collect();
    Ok(ProcessContext {
        components,
        lifecycle,
        state_dir,
        options,
        control_keys,
        uses_tor: true,
        progress: watch::Sender::new(Progress { onions, ..Progress::default() }),
        controllers: Default::default(),
    })
}

/// Checks the ciphers' vector code, and starts the data cores and the cluster's thread.
pub(crate) fn start_data_cores(process: &ProcessContext) -> Result<(), StartError> {
    let components = &process.components;
    for mismatch in Backend::mismatches() {
        tracing::warn!("{mismatch}");
    }
    // The new process of an upgrade does this later: the old process still uses the listeners'
    // addresses and the files.
    if process.lifecycle.state().owns_state_dir() {
        components.listeners.set(&process.options.listens)?;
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
    state_dir: &StateDir,
    options: &mut Options,
    wanted: WantedServices,
    extension: ConfigExtension,
    lifecycle: &Lifecycle,
) -> Result<Components, StartError> {
    let core_count = options.plan.data.len();
    let core_count_u16 = u16::try_from(core_count).unwrap_or(u16::MAX);
    let stack_count = options.stacks.clamp(1, core_count_u16);
    let source_count = u16::try_from(options.source_addresses.len()).unwrap_or(u16::MAX);
    let cores = Arc::new(make_cores(options, core_count, stack_count));
    let instance_count = if options.in_process { core_count_u16 } else { 0 };
    // Leave room for the data cores that `Turbo` starts when it adds instances at run time.
    let cores_max = core_count_u16.max(limits::INSTANCES_MAX);
    let instances = Arc::new(Instances::new(instance_count, cores_max));
    let change_lock = Arc::new(lifecycle.new_change_lock());
    // `Hydra` (flood detection) keeps some instances unpublished, as replacements. It is created
    // before the services, so that they never publish those instances.
    let hydra = Arc::new(Hydra::new(options.hydra, &instances, &cores, &change_lock));
    let registry = make_registry(state_dir, options, wanted.keyed, &instances)?;
    let memory = Arc::new(Memory::new(options.memory, &registry.common().overload));
    let daemons = Arc::new(Daemons::new(options.daemons.clone(), &registry));
    let listeners = Listeners::new(cores_max.into(), options.sockets.clone(), &registry, &daemons);
    let listeners = Arc::new(listeners);
    let stacks = Arc::new(Stacks::new(GuardPlan::new(stack_count, source_count), &options.arti));
    let template = DataCore {
        number: 0,
        cpu: None,
        cores: Arc::clone(&cores),
        stacks: Arc::clone(&stacks),
        registry: Arc::clone(&registry),
        instances: Arc::clone(&instances),
        cores_with_thread: Arc::default(),
        serves_listeners_only: !options.in_process,
        listeners: Arc::clone(&listeners),
        arti: options.arti.clone(),
        command: lifecycle.commands(),
    };
    let data_cores = Arc::new(DataCores::new(template, options.plan.clone()));
    let threads = Arc::clone(&data_cores);
    let turbo = Turbo::new(options.turbo, threads, &cores, &daemons, &registry, &change_lock);
    let unlocker = std::mem::replace(&mut options.unlocker, Unlocker::closed());
    let files = std::mem::take(&mut options.key_files);
    let vault = Vault::new(unlocker, files, options.stored_periods, &registry, &change_lock);
    vault.requires_approval.store(options.requires_approval, Ordering::Relaxed);
    let vault = Arc::new(vault);
    let (config, _) = &options.cluster;
    let waiting = wanted.receiving;
    let is_auto = extension.is_draw_auto;
    let node = Cluster::new(config, is_auto, waiting, &registry, &change_lock, &listeners, &vault);
    Ok(Components {
        vault,
        cluster: Arc::new(node.map_err(StartError::Cluster)?),
        cores,
        data_cores,
        turbo: Arc::new(turbo),
        hydra,
        stacks,
        bootstrap: Arc::default(),
        added: Arc::new(AddedServices::new(&registry, &change_lock, lifecycle.commands())),
        registry,
        instances,
        change_lock,
        daemons,
        listeners,
        memory,
        extension: watch::Sender::new(extension),
        config_file: None,
        hostname_files: Arc::default(),
        events: Arc::default(),
        recent: Arc::default(),
        control_events: broadcast::Sender::new(CONTROL_EVENTS_MAX),
        command: lifecycle.commands(),
    })
}

fn make_cores(options: &Options, core_count: usize, stack_count: u16) -> Cores {
    let group = CoreGroup::new();
    group.set_stacks(stack_count);
    group.set_sources(options.source_addresses.clone());
    Cores::new(group, core_count, options.io, options.io_falls_back, options.spin)
}

/// Make the registry with `services`.
fn make_registry(
    state_dir: &StateDir,
    options: &Options,
    services: Vec<KeyedService>,
    instances: &Arc<Instances>,
) -> Result<Arc<ServiceRegistry>, StartError> {
    let common = Common {
        state_dir: state_dir.path().to_owned(),
        daemons: Arc::new(watch::channel((1..=options.daemons.instances).collect()).0),
        instances: Arc::clone(instances),
        overload: Arc::default(),
        handlers: options.handlers.clone(),
        onion_clients: Arc::default(),
        is_single_onion: options.arti.is_single_onion(),
    };
    if common.is_single_onion {
        tracing::warn!("single onion mode: relays and clients can learn where this machine is");
    }
    let registry = Arc::new(ServiceRegistry::new(common));
    let make = |service: KeyedService| registry.make(service.resolved, service.keys, Vec::new());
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
        StartError::StateDir(_) | StartError::Revisions(_) | StartError::Daemons(_) => {
            ErrorKind::StateDir
        }
        StartError::NoService => ErrorKind::Config,
        StartError::Listen(_) => ErrorKind::Address,
        StartError::Cluster(_) | StartError::Thread(_) => ErrorKind::Other,
    };
    Error::from_cause(kind, error).transient()
}

/// Returns the error for an upgrade that cannot begin.
fn refused(text: String) -> Error {
    Error::new(ErrorKind::TakeOver, vec![text])
}
