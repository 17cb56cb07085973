//! The start: everything that can be refused is refused before a thread runs or a file is made.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::watch;

use super::bootstrap::Bootstrap;
use super::changing::Changing;
use super::cluster::Cluster;
use super::control_core::ControlCore;
use super::cores::Cores;
use super::daemons::{self, Daemons};
use super::data_core::DataCore;
use super::data_cores::DataCores;
use super::desk::{Desk, Predecessor};
use super::fronts::Fronts;
use super::hydra::Hydra;
use super::memory::Memory;
use super::options::Options;
use super::order::Order;
use super::parts::Parts;
use super::places::Places;
use super::roster::{Common, Roster};
use super::running::{Progress, Running};
use super::stacks::Stacks;
use super::turbo::Turbo;
use super::vault::Vault;
use crate::base::state_dir::{StateDir, StateDirError};
use crate::limits;
use crate::onion::Instances;
use crate::onion::revision::RevisionError;
use crate::plane::front::{FrontError, Occupied};
use crate::runtime::CoreGroup;
use crate::tor::GuardPlan;
use crate::vault::unlock::Unlocker;

/// Why a start was refused.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The state directory.
    #[error(transparent)]
    StateDir(#[from] StateDirError),
    /// The revision counters.
    #[error(transparent)]
    Revisions(#[from] RevisionError),
    /// No service was configured.
    #[error("no service is configured; add a [[service]] or name a --backend")]
    NoService,
    /// A listener.
    #[error(transparent)]
    Listen(#[from] FrontError),
    /// The daemons' directories.
    #[error("{0}")]
    Daemons(String),
    /// This machine cannot be a node of a cluster.
    #[error("{0}")]
    Cluster(String),
    /// A thread could not be started.
    #[error("cannot start a thread: {0}")]
    Thread(#[source] std::io::Error),
}

/// Start serving. Returns at once; what happens is in [`Running::progress`].
///
/// # Errors
/// [`StartError`]; nothing runs then.
pub fn start(state_dir: StateDir, options: Options) -> Result<Running, StartError> {
    start_after(None, state_dir, options)
}

/// What runs, before a thread does.
///
/// # Errors
/// When the revision counters of a service cannot be read.
fn parts(
    state_dir: &StateDir,
    options: &mut Options,
    order: watch::Receiver<Order>,
) -> Result<Parts, StartError> {
    let count = options.plan.data.len();
    let at_start = u16::try_from(count).unwrap_or(u16::MAX);
    let stacks = options.stacks.clamp(1, at_start);
    let sources = u16::try_from(options.source_addresses.len()).unwrap_or(u16::MAX);
    let cores = Arc::new(cores(options, (count, stacks)));
    let at_start = if options.in_process { at_start } else { 0 };
    // Cores come with instances.
    let cores_max = count.max(usize::from(limits::INSTANCES_MAX));
    let instances =
        Arc::new(Instances::new(at_start, u16::try_from(cores_max).unwrap_or(u16::MAX)));
    let changing = Arc::new(Changing::new(order.clone()));
    // Before the services: their instances stand by from the beginning, where some shall.
    let hydra = Arc::new(Hydra::new(options.hydra, &instances, &cores, &changing));
    let roster = roster(state_dir, options, &instances)?;
    let Common { overload, visits, .. } = roster.common().clone();
    let daemons = Arc::new(Daemons::new(options.daemons.clone(), state_dir.path(), &roster));
    let fronts = Fronts::new(cores_max, options.sockets.clone(), &roster, &daemons, &overload);
    let fronts = Arc::new(fronts);
    let stacks = Arc::new(Stacks::new(GuardPlan::new(stacks, sources), &options.arti));
    let model = DataCore {
        number: 0,
        cpu: None,
        cores: Arc::clone(&cores),
        stacks: Arc::clone(&stacks),
        roster: Arc::clone(&roster),
        instances: Arc::clone(&instances),
        places: Arc::new(Places::new(Arc::clone(&instances))),
        stays: !options.in_process,
        fronts: Arc::clone(&fronts),
        visits: Arc::clone(&visits),
        arti: options.arti.clone(),
        order: order.clone(),
    };
    let data_cores = Arc::new(DataCores::new(model, options.plan.clone()));
    let threads = (&data_cores, &cores, &daemons);
    let turbo = Turbo::new(options.turbo, state_dir.path(), threads, (&roster, &changing));
    let unlocker = std::mem::replace(&mut options.unlocker, Unlocker::closed());
    let files = std::mem::take(&mut options.key_files);
    let vault = Vault::new(unlocker, files, options.stored_periods, &roster, &changing);
    vault.requires_approval.store(options.requires_approval, Ordering::Relaxed);
    let vault = Arc::new(vault);
    let services = (&roster, &changing, &fronts, &vault);
    let cluster = Cluster::new(&options.cluster, state_dir.path(), services);
    Ok(Parts {
        vault,
        cluster: Arc::new(cluster.map_err(StartError::Cluster)?),
        cores,
        data_cores,
        turbo: Arc::new(turbo),
        hydra,
        stacks,
        bootstrap: Arc::new(Bootstrap::new()),
        roster,
        instances,
        changing,
        daemons,
        fronts,
        memory: Arc::new(Memory::new(options.memory, &overload)),
        visits,
        order,
    })
}

/// So many data cores, and Tor stacks.
fn cores(options: &mut Options, (count, stacks): (usize, u16)) -> Cores {
    let group = CoreGroup::new();
    group.set_stacks(stacks);
    group.set_sources(std::mem::take(&mut options.source_addresses));
    Cores::new(group, count, (options.io, options.io_falls_back, options.spin))
}

/// The services.
///
/// # Errors
/// When the revision counters of one cannot be read.
fn roster(
    state_dir: &StateDir,
    options: &mut Options,
    instances: &Arc<Instances>,
) -> Result<Arc<Roster>, StartError> {
    let common = Common {
        state_dir: state_dir.path().to_owned(),
        daemons: Arc::new(watch::channel((1..=options.daemons.instances).collect()).0),
        instances: Arc::clone(instances),
        overload: Arc::default(),
        handlers: options.handlers.clone(),
        visits: Arc::default(),
        is_single_onion: options.arti.is_single_onion(),
    };
    if common.is_single_onion {
        tracing::warn!("single onion mode: relays and clients can learn where this machine is");
    }
    let roster = Arc::new(Roster::new(common));
    let services = std::mem::take(&mut options.services).into_iter();
    let services = services.map(|service| roster.make(service, Vec::new()));
    roster.add(services.collect::<Result<_, _>>()?);
    Ok(roster)
}

/// As [`start`], to take over from the process that runs.
pub(super) fn start_after(
    predecessor: Option<Predecessor>,
    state_dir: StateDir,
    mut options: Options,
) -> Result<Running, StartError> {
    if options.services.is_empty() && options.cluster.1.is_empty() {
        return Err(StartError::NoService);
    }
    let daemons = 1..=options.daemons.instances;
    daemons::make_directories(state_dir.path(), daemons).map_err(StartError::Daemons)?;
    let (order, order_reader) = watch::channel(Order::Serve);
    let parts = parts(&state_dir, &mut options, order_reader)?;
    let onions = parts.roster.all().iter().map(|service| service.onion.clone()).collect();
    let (progress_writer, progress) = watch::channel(Progress { onions, ..Progress::default() });
    if predecessor.is_none() {
        parts.fronts.set(&options.listens, Occupied::Refuse)?;
    }
    parts.cluster.start().map_err(StartError::Thread)?;
    parts.data_cores.start().map_err(StartError::Thread)?;
    let state_path = state_dir.path().to_owned();
    let state_dir = Arc::new(state_dir);
    let sockets = (options.admin_socket, options.onionbalance_socket);
    let dashboard = options.dashboard.map(|address| (address, options.dashboard_hosts));
    let control = ControlCore {
        desk: Desk::new(&parts, &order, &state_dir, sockets, options.log_book, dashboard),
        parts: parts.clone(),
        cpu: options.plan.control,
        arti: options.arti,
        listens: options.listens,
        drain: options.drain,
        progress: progress_writer,
        order: order.clone(),
        state_dir,
        owner: watch::channel(predecessor.is_none()).0,
        predecessor,
    };
    let control = control.spawn().map_err(StartError::Thread)?;
    let control = Some(control);
    Ok(Running { progress, order, parts, control, state_path, started_with: None })
}
