//! Turbo: adds and removes in-process instances at run time, until their number equals the
//! *target*. The configuration or the operator sets the target.
//!
//! The command `turbo on|off|set N` stores the operator's choice on disk, and replaces the target
//! at once, even while an earlier change is under way.
//!
//! The control core runs [`Turbo::run`], which polls the instances and takes the steps that
//! `rustbalance_policy::turbo` chooses. A new instance is published once it has introduction
//! points. A surplus instance first *drains*: it is dropped from the descriptors. Once clients get
//! the new descriptors, it *leaves*: its introduction points close. It is removed after its last
//! client has gone.

mod daemons;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustbalance_admin::{AdminError, AdminErrorKind, TurboCommand};
use rustbalance_host::sizing::TurboOptions;
use rustbalance_host::sizing::choice::{self, TurboSetting};
use rustbalance_onion::service::eviction::close_idle;
use rustbalance_onion::status::LiveDescriptor;
use rustbalance_onion::{ExternalInstance, InstanceEntry, Instances, InstancesError};
use rustbalance_policy::turbo::{InstanceSnapshot, TurboStep};
use rustbalance_runtime as runtime;
use rustbalance_status::{ChosenBy, Engine, TurboStatus};
use rustbalance_types::clock;
use rustbalance_types::repeats::Repeats;
use rustbalance_types::role::Role;
use rustbalance_types::stage::Stage;
use tokio::sync::watch;

use crate::change_lock::ChangeLock;
use crate::cores::Cores;
use crate::daemons::Daemons;
use crate::limits;
use crate::run_command::RunCommand;
use crate::services::registry::{ServiceRegistry, ServiceShared};

/// The threads that carry the in-process instances.
pub(crate) trait InstanceThreads: Send + Sync {
    /// How many CPUs the threads may run on.
    fn cpus(&self) -> usize;

    /// Add an instance on this core, and start the core's thread if it has none.
    ///
    /// # Errors
    /// [`AddError`]; nothing has changed then.
    fn add_instance(&self, core: u16) -> Result<u16, AddError>;
}

/// Why an instance could not be added or removed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AddError {
    /// The list of instances is full, or refuses the change.
    #[error(transparent)]
    Instances(#[from] InstancesError),
    /// The core's thread could not be started.
    #[error("cannot start a thread: {0}")]
    Thread(#[from] std::io::Error),
}

/// Brings the number of instances to the target.
pub(crate) struct Turbo {
    /// The target; `None` if the number of instances cannot change.
    target: Option<watch::Sender<TurboOptions>>,
    instances: Arc<Instances>,
    daemons: Arc<Daemons>,
    threads: Arc<dyn InstanceThreads>,
    /// Shows which cores own a link to a relay.
    cores: Arc<Cores>,
    registry: Arc<ServiceRegistry>,
    change_lock: Arc<ChangeLock>,
}

/// The instances that drain, and since when.
type Draining = Vec<(Arc<InstanceEntry>, Instant)>;

impl Turbo {
    /// Create the component. `options` has the first target, or is `None` if the number of
    /// instances cannot change.
    pub(crate) fn new(
        options: Option<TurboOptions>,
        threads: Arc<dyn InstanceThreads>,
        cores: &Arc<Cores>,
        daemons: &Arc<Daemons>,
        registry: &Arc<ServiceRegistry>,
        change_lock: &Arc<ChangeLock>,
    ) -> Turbo {
        Turbo {
            target: options.map(|options| watch::channel(options).0),
            instances: Arc::clone(&registry.common().instances),
            daemons: Arc::clone(daemons),
            threads,
            cores: Arc::clone(cores),
            registry: Arc::clone(registry),
            change_lock: Arc::clone(change_lock),
        }
    }

    /// The kind of instance (in-process, or C tor daemon) whose number can change; `None` if the
    /// number is fixed.
    pub(crate) fn engine(&self) -> Option<Engine> {
        self.target.as_ref().map(|target| target.borrow().engine)
    }

    /// Set the target as the operator commands. Returns the status at once, without waiting until
    /// the target is reached.
    ///
    /// # Errors
    /// [`AdminError`]; nothing has changed then.
    pub(crate) fn command(&self, command: TurboCommand) -> Result<TurboStatus, AdminError> {
        let Some(sender) = &self.target else {
            let text = "this process has no instances that Turbo can add or remove";
            return Err(AdminError::new(AdminErrorKind::Config, text));
        };
        let _change = self.change_lock.begin()?;
        let before = *sender.borrow();
        let setting = before.setting();
        let chosen = match command {
            TurboCommand::On => Some(TurboSetting { enabled: true, ..setting }),
            TurboCommand::Off => Some(TurboSetting { enabled: false, ..setting }),
            TurboCommand::Set(instances) if (1..=before.instances_max()).contains(&instances) => {
                Some(TurboSetting { enabled: true, instances })
            }
            TurboCommand::Set(_) => {
                let text = format!("there can be 1 to {} instances", before.instances_max());
                return Err(AdminError::new(AdminErrorKind::Invalid, text));
            }
            TurboCommand::Reset => None,
        };
        let path = choice::path(&self.registry.common().state_dir);
        // `configured.0` is the number of instances as written in `[turbo]`. The stored choice
        // holds only while that number stays the same.
        choice::save(&path, chosen, before.configured.0).map_err(|error| {
            let text = format!("cannot write {}: {error}; nothing has changed", path.display());
            AdminError::new(AdminErrorKind::Write, text)
        })?;
        self.set_target(TurboOptions { chosen, ..before });
        Ok(self.status())
    }

    /// Apply a reloaded configuration. If its number of instances has changed, that number replaces
    /// the operator's choice. The caller holds the lock of [`ChangeLock`].
    pub(crate) fn configure(&self, options: TurboOptions) {
        let Some(sender) = &self.target else { return };
        if sender.borrow().configured.0 == options.configured.0 {
            return;
        }
        choice::forget(&self.registry.common().state_dir);
        self.set_target(TurboOptions { chosen: None, ..options });
    }

    /// Set the target.
    fn set_target(&self, target: TurboOptions) {
        let Some(sender) = &self.target else { return };
        let before = sender.send_replace(target).setting().count();
        let after = target.setting().count();
        if target.engine == Engine::Ctor {
            self.daemons.set_wanted_count(after);
        }
        if before != after {
            tracing::info!("Turbo: {before} -> {after} instances");
        }
    }

    /// The target, and the progress towards it.
    pub(crate) fn status(&self) -> TurboStatus {
        let entries = self.instances.all();
        let cores = u16::try_from(self.threads.cpus()).unwrap_or(u16::MAX);
        let served = self.registry.configured();
        let serves = |entry: &&Arc<InstanceEntry>| {
            let number = usize::from(entry.number);
            let serves_generation = |shared: &Arc<ServiceShared>| {
                let Some(local) = shared.service.table.local_instance_of(entry) else {
                    return false;
                };
                let has_points = !local.points().is_empty();
                match local.role() {
                    // `Named` means that descriptors are to list the instance's points. That
                    // happens only if this machine is selected for the descriptors
                    // (`is_selected_here`).
                    Role::Published if shared.service.table.is_selected_here() => {
                        has_points && is_published(shared, number)
                    }
                    Role::Published | Role::Standby => has_points,
                    // The instance needs no introduction points: it was replaced in a flood, or is
                    // not chosen to keep points for this service. Its clients come through the
                    // points of others.
                    Role::Replaced | Role::Closed => shared.service.table.has_points(),
                }
            };
            entry.stage() == Stage::Serves && served.iter().all(serves_generation)
        };
        let serving = entries.iter().filter(serves).count() as u16;
        let count_at = |stage| entries.iter().filter(|entry| entry.stage() == stage).count() as u16;
        let mut status = TurboStatus::default();
        status.cores = cores;
        let Some(target) = self.target.as_ref().map(|target| *target.borrow()) else {
            status.instances = count_at(Stage::Serves);
            status.serving = serving;
            status.settled = serving == status.instances;
            return status;
        };
        let setting = target.setting();
        let (serving, leaving, is_on_target) = match target.engine {
            Engine::Ctor => self.daemons_status(&served, setting.count()),
            _ => {
                let is_on_target =
                    count_at(Stage::Serves) == setting.count() && count_at(Stage::Drains) == 0;
                (serving, count_at(Stage::Drains) + count_at(Stage::Leaves), is_on_target)
            }
        };
        status.enabled = setting.enabled;
        status.instances = setting.instances;
        status.instances_max = target.instances_max();
        status.chosen_by = target.chosen.map_or(ChosenBy::Configuration, |_| ChosenBy::Operator);
        status.serving = serving;
        status.leaving = leaving;
        status.settled = is_on_target && serving == setting.count();
        status
    }

    /// Returns how many daemons serve, how many are leaving, and whether exactly `count` daemons
    /// will stay.
    fn daemons_status(&self, served: &[Arc<ServiceShared>], count: u16) -> (u16, u16, bool) {
        let numbers = self.daemons.numbers();
        let externals_of = |number: &u16| {
            let external = |shared: &Arc<ServiceShared>| {
                Some((Arc::clone(shared), shared.daemon_external(*number)?))
            };
            served.iter().filter_map(external).collect::<Vec<_>>()
        };
        let leaves =
            |number: &&u16| externals_of(number).iter().any(|(_, external)| external.leaves());
        let serves = |number: &&u16| {
            let is_listed = |(shared, external): &(Arc<ServiceShared>, Arc<ExternalInstance>)| {
                !external.points().is_empty() && is_published(shared, external.number)
            };
            !leaves(number) && externals_of(number).iter().all(is_listed)
        };
        let leaving = numbers.iter().filter(leaves).count();
        let serving = numbers.iter().filter(serves).count();
        (serving as u16, leaving as u16, numbers.len() - leaving == usize::from(count))
    }

    /// Add and remove instances to match the target, for as long as the future is polled. Runs on
    /// the control core.
    pub(crate) async fn run(&self) {
        let Some(sender) = &self.target else { return std::future::pending().await };
        let mut target = sender.subscribe();
        let error_log = Repeats::new();
        let mut draining = Draining::new();
        let mut retry_add_at = None::<Instant>;
        // Another process on this state directory may have accepted a command after this process
        // read the stored choice.
        let before = *sender.borrow();
        let chosen = choice::load(&self.registry.common().state_dir, before.configured.0);
        if chosen != before.chosen {
            self.set_target(TurboOptions { chosen, ..before });
        }
        if before.engine == Engine::Ctor {
            // `follow_daemons` adds and removes C tor daemons.
            return std::future::pending().await;
        }
        loop {
            let count = target.borrow_and_update().setting().count();
            let states = self.poll(&mut draining);
            let is_on_target = states.len() == usize::from(count)
                && states.iter().all(|instance| instance.stage == Stage::Serves);
            if is_on_target {
                // Cannot fail: `self` holds the sender.
                let _ = target.changed().await;
                continue;
            }
            // While changes are refused, the instances stay as they are.
            if let Ok(_change) = self.change_lock.begin() {
                let steps = rustbalance_policy::turbo::steps(count, self.threads.cpus(), &states);
                // A failed step delays only additions, not the other kinds of step.
                let may_add = retry_add_at.is_none_or(|at| clock::now() >= at);
                let is_due = |step: &TurboStep| may_add || !matches!(step, TurboStep::Add(_));
                for step in steps.into_iter().filter(is_due) {
                    let Err(error) = self.apply_step(step) else { continue };
                    retry_add_at =
                        Some(clock::now() + Duration::from_secs(limits::TURBO_RETRY_SECONDS));
                    if let Some(more) = error_log.allow() {
                        tracing::error!("the number of instances cannot change: {error}{more}");
                    }
                    break;
                }
                // A service may keep introduction points on only some instances, its *holders*.
                // Choose new holders in place of those that drain.
                self.instances.replace_holders();
            }
            runtime::sleep(Duration::from_millis(limits::TURBO_POLL_MS)).await;
        }
    }

    /// Carry out one step of the policy.
    fn apply_step(&self, step: TurboStep) -> Result<(), AddError> {
        tracing::debug!("{step:?}");
        match step {
            TurboStep::Add(core) => drop(self.threads.add_instance(core)?),
            TurboStep::Drain(number) => self.instances.drain(number)?,
            TurboStep::Leave(number) => self.instances.leave(number)?,
            TurboStep::Remove(number) => self.instances.remove(number)?,
        }
        Ok(())
    }

    /// Returns the state of every instance, as input for the policy. Also closes the idle circuits
    /// of leaving instances.
    fn poll(&self, draining: &mut Draining) -> Vec<InstanceSnapshot> {
        let entries = self.instances.all();
        let now = clock::now();
        draining.retain(|(known, _)| entries.iter().any(|entry| Arc::ptr_eq(entry, known)));
        let cores_with_links: BTreeSet<u16> =
            self.cores.group.links().iter().filter_map(|link| link.data_core()).collect();
        let services = self.registry.all();
        let served = self.registry.served();
        let state_of = |entry: &Arc<InstanceEntry>| {
            let stage = entry.stage();
            let waited = match draining.iter().find(|(known, _)| Arc::ptr_eq(known, entry)) {
                Some((_, since)) => now.saturating_duration_since(*since),
                None if stage >= Stage::Drains => {
                    draining.push((Arc::clone(entry), now));
                    Duration::ZERO
                }
                None => Duration::ZERO,
            };
            let locals =
                services.iter().filter_map(|shared| shared.service.table.local_instance_of(entry));
            let locals: Vec<_> = locals.collect();
            if stage == Stage::Leaves {
                locals.iter().for_each(|local| close_idle(local));
            }
            let holds_points_of = |shared: &Arc<ServiceShared>| {
                let local = shared.service.table.local_instance_of(entry);
                local.is_some_and(|local| local.role() != Role::Closed)
            };
            let mut with_frontend =
                served.iter().filter(|shared| shared.service.settings.has_frontend());
            let number = usize::from(entry.number);
            InstanceSnapshot {
                number: entry.number,
                core: entry.core,
                stage,
                has_points: locals.iter().any(|local| !local.points().is_empty()),
                holds_frontend_points: with_frontend.any(holds_points_of),
                drives_a_link: cores_with_links.contains(&entry.core),
                is_unpublished: served
                    .iter()
                    .all(|shared| is_out_of_descriptors(shared, number, waited)),
                is_empty: locals.iter().all(|local| local.is_empty() && !local.keeps_points()),
            }
        };
        entries.iter().map(state_of).collect()
    }
}

/// Whether a service's descriptors list an instance's points. Also true in two other cases:
///
/// * The descriptors are full. The instance then gets clients through other instances' points.
/// * Another node publishes. It learns of new points at once, and its descriptors are unknown here.
fn is_published(service: &ServiceShared, instance: usize) -> bool {
    let points_max = usize::from(service.service.settings.intro_points_max);
    let lists_or_is_full =
        |descriptor: &LiveDescriptor| descriptor.lists(instance) || descriptor.is_full(points_max);
    let publisher = service.publisher.borrow();
    let descriptors = &publisher.descriptors;
    publisher.by_another || !descriptors.is_empty() && descriptors.iter().all(lists_or_is_full)
}

/// Whether the HSDirs that clients ask have descriptors without this instance. Also true if the
/// service is ending, or if the instance has waited for the maximum time. `waited` is the time
/// since its removal began.
fn is_out_of_descriptors(service: &ServiceShared, instance: usize, waited: Duration) -> bool {
    let timeout = Duration::from_secs(limits::TURBO_LEAVE_SECONDS_MAX);
    let half_is_enough = waited >= Duration::from_secs(limits::TURBO_UPLOADS_SECONDS_MAX);
    // `names`: the descriptor lists the instance. `is_with_clients`: all HSDirs that clients ask
    // have accepted the descriptor.
    let omits_instance = |descriptor: &LiveDescriptor| {
        !descriptor.lists(instance)
            && (descriptor.is_with_clients()
                || half_is_enough && descriptor.hsdirs_ok * 2 >= descriptor.hsdirs_total)
    };
    let is_ending = service.command() != RunCommand::Serve;
    let publisher = service.publisher.borrow();
    let descriptors = &publisher.descriptors;
    // A generation that has published nothing yet must wait: the older generation's descriptors are
    // still at the HSDirs.
    is_ending
        || waited >= timeout
        || !descriptors.is_empty() && descriptors.iter().all(omits_instance)
}
