//! Makes the components of a process from [`Options`], and starts its threads: the data cores,
//! which carry clients, and the control core, which publishes descriptors.
//!
//! [`start()`] does both at once. The module `launch` calls [`prepare`] and
//! [`PreparedProcess::start`] separately, so that it can add an old process's services in between.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustbalance_components::cluster::Cluster;
use rustbalance_components::cores::Cores;
use rustbalance_components::daemons::{self, Daemons};
use rustbalance_components::hydra::Hydra;
use rustbalance_components::keys::vault::Vault;
use rustbalance_components::listeners::Listeners;
use rustbalance_components::memory::Memory;
use rustbalance_components::registry::{Common, ServiceRegistry};
use rustbalance_components::stacks::Stacks;
use rustbalance_components::turbo::Turbo;
use rustbalance_config::full::ConfigExtension;
use rustbalance_link::CoreGroup;
use rustbalance_onion::Instances;
use rustbalance_onion::publish::revision::RevisionError;
use rustbalance_proxy::listener::{ListenerError, Occupied};
use rustbalance_tor::GuardPlan;
use rustbalance_types::state_dir::{StateDir, StateDirError};
use rustbalance_vault::unlock::Unlocker;
use tokio::sync::watch;

use crate::added::AddedServices;
use crate::admin_handler::AdminHandler;
use crate::control_core::ControlCore;
use crate::control_port::ReloadQueue;
use crate::data_core::DataCore;
use crate::data_cores::DataCores;
use crate::lifecycle::Lifecycle;
use crate::lifecycle::machine::LifecycleMachine;
use crate::lifecycle::upgrade::{self, Predecessor, TakeOver};
use crate::limits;
use crate::options::Options;
use crate::progress::Progress;
use crate::running::Running;
use crate::thread_slots::ThreadSlots;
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

/// Start serving. Returns at once; [`Running::progress`] reports the progress.
///
/// # Errors
/// [`StartError`]; nothing runs then.
pub fn start(state_dir: StateDir, options: Options) -> Result<Running, StartError> {
    // `cluster.1` lists the services that get their keys from another node.
    if options.services.is_empty() && options.cluster.1.is_empty() {
        return Err(StartError::NoService);
    }
    prepare(state_dir, options, ConfigExtension::default(), None)?.start(None)
}

/// Make the components. No thread runs yet.
fn make_components(
    state_dir: &StateDir,
    options: &mut Options,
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
    let cores_max = core_count.max(usize::from(limits::INSTANCES_MAX));
    let instances =
        Arc::new(Instances::new(instance_count, u16::try_from(cores_max).unwrap_or(u16::MAX)));
    let change_lock = Arc::new(lifecycle.new_change_lock());
    // `Hydra` (flood detection) keeps some instances unpublished, as replacements. It is created
    // before the services, so that they never publish those instances.
    let hydra = Arc::new(Hydra::new(options.hydra, &instances, &cores, &change_lock));
    let registry = make_registry(state_dir, options, &extension, &instances)?;
    let Common { overload, onion_clients, .. } = registry.common().clone();
    let daemons = Arc::new(Daemons::new(options.daemons.clone(), state_dir.path(), &registry));
    let listeners =
        Listeners::new(cores_max, options.sockets.clone(), &registry, &daemons, &overload);
    let listeners = Arc::new(listeners);
    let stacks = Arc::new(Stacks::new(GuardPlan::new(stack_count, source_count), &options.arti));
    let template = DataCore {
        number: 0,
        cpu: None,
        cores: Arc::clone(&cores),
        stacks: Arc::clone(&stacks),
        registry: Arc::clone(&registry),
        instances: Arc::clone(&instances),
        thread_slots: Arc::new(ThreadSlots::new(Arc::clone(&instances))),
        serves_listeners_only: !options.in_process,
        listeners: Arc::clone(&listeners),
        onion_clients: Arc::clone(&onion_clients),
        arti: options.arti.clone(),
        command: lifecycle.commands(),
    };
    let data_cores = Arc::new(DataCores::new(template, options.plan.clone()));
    let threads = Arc::clone(&data_cores);
    let path = state_dir.path();
    let turbo = Turbo::new(options.turbo, path, threads, &cores, &daemons, &registry, &change_lock);
    let unlocker = std::mem::replace(&mut options.unlocker, Unlocker::closed());
    let files = std::mem::take(&mut options.key_files);
    let vault = Vault::new(unlocker, files, options.stored_periods, &registry, &change_lock);
    vault.requires_approval.store(options.requires_approval, Ordering::Relaxed);
    let vault = Arc::new(vault);
    // `waiting` lists the services that get their keys from another node.
    let (config, waiting) = &options.cluster;
    let waiting: Vec<_> =
        waiting.iter().map(|service| service.clone().resolve(&extension)).collect();
    let cluster = Cluster::new(config, &waiting, path, &registry, &change_lock, &listeners, &vault);
    Ok(Components {
        vault,
        cluster: Arc::new(cluster.map_err(StartError::Cluster)?),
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
        memory: Arc::new(Memory::new(options.memory, &overload)),
        onion_clients,
        extension: watch::Sender::new(extension),
        config_file: Arc::default(),
        hostname_files: Arc::default(),
        recent: Arc::default(),
        control_port: Arc::default(),
        command: lifecycle.commands(),
    })
}

fn make_cores(options: &Options, core_count: usize, stack_count: u16) -> Cores {
    let group = CoreGroup::new();
    group.set_stacks(stack_count);
    group.set_sources(options.source_addresses.clone());
    Cores::new(group, core_count, options.io, options.io_falls_back, options.spin)
}

/// Make the registry with the services of `options`.
fn make_registry(
    state_dir: &StateDir,
    options: &mut Options,
    extension: &ConfigExtension,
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
    let services = std::mem::take(&mut options.services).into_iter();
    let services = services.map(|service| service.resolve(extension));
    let services = services.map(|(resolved, keys)| registry.make(resolved, keys, Vec::new()));
    registry.add(services.collect::<Result<_, _>>()?);
    Ok(registry)
}

/// A process whose components are made, and whose threads do not run yet.
pub(crate) struct PreparedProcess {
    pub(crate) components: Components,
    lifecycle: Lifecycle,
    predecessor: Option<Predecessor>,
    state_dir: StateDir,
    options: Options,
}

/// Create the directories of the managed C tor daemons, and the components. Starts no thread.
/// In an upgrade, `predecessor` is the old process, which this one replaces.
pub(crate) fn prepare(
    state_dir: StateDir,
    mut options: Options,
    extension: ConfigExtension,
    predecessor: Option<Predecessor>,
) -> Result<PreparedProcess, StartError> {
    let (cluster, from_cluster) = &options.cluster;
    if cluster.enabled && options.services.is_empty() && from_cluster.is_empty() {
        return Err(StartError::NoService);
    }
    let daemons = 1..=options.daemons.instances;
    daemons::make_directories(state_dir.path(), daemons).map_err(StartError::Daemons)?;
    let machine = predecessor.as_ref().map_or_else(LifecycleMachine::new, upgrade::machine_for);
    let lifecycle = Lifecycle::new(machine);
    let components = make_components(&state_dir, &mut options, extension, &lifecycle)?;
    Ok(PreparedProcess { components, lifecycle, predecessor, state_dir, options })
}

impl PreparedProcess {
    /// Start the threads.
    pub(crate) fn start(self, reloads: ReloadQueue) -> Result<Running, StartError> {
        let PreparedProcess { components, lifecycle, predecessor, state_dir, options } = self;
        let services = components.registry.all_configured();
        let onions = services.iter().map(|service| service.onion.clone()).collect();
        let (progress_writer, progress) =
            watch::channel(Progress { onions, ..Progress::default() });
        if predecessor.is_none() {
            components.listeners.set(&options.listens, Occupied::Refuse)?;
            components.registry.erase_unused_points();
            components.added.erase_unused_files();
        }
        components.cluster.start().map_err(StartError::Thread)?;
        components.data_cores.start().map_err(StartError::Thread)?;
        let state_path = state_dir.path().to_owned();
        let state_dir = Arc::new(state_dir);
        let take_over = predecessor.as_ref().map(|old| {
            TakeOver::connect(old, &components, &lifecycle, &state_dir, &options, &progress_writer)
        });
        let admin_handler =
            AdminHandler::new(&components, &lifecycle, &state_dir, &options, take_over.as_ref());
        let control_keys = components.extension.borrow().control.clone();
        let control = ControlCore {
            admin_handler,
            components: components.clone(),
            cpu: options.plan.control,
            arti: options.arti,
            is_node: options.cluster.0.enabled,
            drain_timeout: options.drain,
            log_book: options.log_book.clone(),
            progress: progress_writer,
            lifecycle: lifecycle.clone(),
            state_dir,
            take_over,
            predecessor,
            control_keys,
            reloads,
        };
        let control = Some(control.spawn().map_err(StartError::Thread)?);
        Ok(Running { progress, lifecycle, components, control, state_path, started_with: None })
    }
}
