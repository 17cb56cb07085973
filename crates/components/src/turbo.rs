//! Turbo while the process runs: how many in-process instances are wanted, by whose choice, and the
//! way there.
//!
//! ```text
//!   turbo on|off|set N --> choice (on disk) --> wanted
//!                                                 |        too few: add, with a thread
//!   instances, descriptors, clients --> poll -----+------> too many: drain -> leave -> remove
//! ```
//!
//! The control core polls, and takes the steps that `rustbalance_policy::turbo` allows now. A new
//! instance is published once it has introduction points. A leaving instance first leaves the
//! descriptors; its points close when clients get descriptors without it, and it is removed after
//! its last client. A later command replaces the target at once.

mod daemons;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustbalance_admin::status::{ChosenBy, TurboStatus};
use rustbalance_admin::{TurboCommand, TurboRefused};
use rustbalance_host::sizing::TurboOptions;
use rustbalance_host::sizing::choice::{self, TurboSetting};
use rustbalance_onion::rendezvous::eviction::close_idle;
use rustbalance_onion::status::{DescriptorStatus, Engine};
use rustbalance_onion::{ExternalInstance, InstanceEntry, Instances, InstancesError};
use rustbalance_policy::turbo::{SeenInstance, TurboStep};
use rustbalance_runtime as runtime;
use rustbalance_types::repeats::Repeats;
use rustbalance_types::role::Role;
use rustbalance_types::stage::Stage;
use tokio::sync::watch;

use crate::change_lock::{ChangeError, ChangeLock};
use crate::command::RunCommand;
use crate::cores::Cores;
use crate::daemons::Daemons;
use crate::limits;
use crate::registry::{ServiceRegistry, ServiceShared};

/// The threads that carry the in-process instances.
pub trait InstanceThreads: Send + Sync {
    /// How many CPUs the threads may run on.
    fn cpus(&self) -> usize;

    /// Add an instance on this core, and start the core's thread if it has none.
    ///
    /// # Errors
    /// [`AddError`]; nothing has changed then.
    fn add_instance(&self, core: u16) -> Result<u16, AddError>;
}

/// Why there is no new instance.
#[derive(Debug, thiserror::Error)]
pub enum AddError {
    /// The list of instances has no place.
    #[error(transparent)]
    Instances(#[from] InstancesError),
    /// Its core has no thread.
    #[error("cannot start a thread: {0}")]
    Thread(#[from] std::io::Error),
}

/// Brings the number of instances to the wanted one.
pub struct Turbo {
    /// What is wanted; `None` where the number cannot change.
    wanted: Option<watch::Sender<TurboOptions>>,
    state_dir: PathBuf,
    instances: Arc<Instances>,
    daemons: Arc<Daemons>,
    data_cores: Arc<dyn InstanceThreads>,
    /// For the links that each core drives.
    cores: Arc<Cores>,
    registry: Arc<ServiceRegistry>,
    change_lock: Arc<ChangeLock>,
}

/// The instances that drain, and since when.
type Draining = Vec<(Arc<InstanceEntry>, Instant)>;

impl Turbo {
    /// Begin with `options`; `None` if the number of instances cannot change.
    pub fn new(
        options: Option<TurboOptions>,
        state_dir: &Path,
        data_cores: Arc<dyn InstanceThreads>,
        cores: &Arc<Cores>,
        daemons: &Arc<Daemons>,
        registry: &Arc<ServiceRegistry>,
        change_lock: &Arc<ChangeLock>,
    ) -> Turbo {
        Turbo {
            wanted: options.map(|wanted| watch::channel(wanted).0),
            state_dir: state_dir.to_owned(),
            instances: Arc::clone(&registry.common().instances),
            daemons: Arc::clone(daemons),
            data_cores,
            cores: Arc::clone(cores),
            registry: Arc::clone(registry),
            change_lock: Arc::clone(change_lock),
        }
    }

    /// What carries the instances whose number can change, if there are any.
    pub fn engine(&self) -> Option<Engine> {
        self.wanted.as_ref().map(|wanted| wanted.borrow().engine)
    }

    /// Carry out a command. Returns the new target at once.
    ///
    /// # Errors
    /// [`TurboRefused`]; nothing has changed then.
    pub fn command(&self, command: TurboCommand) -> Result<TurboStatus, TurboRefused> {
        let Some(sender) = &self.wanted else { return Err(TurboRefused::Fixed) };
        let _change = self.change_lock.begin().map_err(|error| match error {
            ChangeError::HandingOver => TurboRefused::NotNow("a new process is taking over"),
            _ => TurboRefused::NotNow("the process is ending"),
        })?;
        let before = *sender.borrow();
        let now = before.setting();
        let chosen = match command {
            TurboCommand::On => Some(TurboSetting { enabled: true, ..now }),
            TurboCommand::Off => Some(TurboSetting { enabled: false, ..now }),
            TurboCommand::Set(instances) if (1..=before.most()).contains(&instances) => {
                Some(TurboSetting { enabled: true, instances })
            }
            TurboCommand::Set(_) => {
                return Err(TurboRefused::OutOfBounds { most: before.most() });
            }
            TurboCommand::Reset => None,
        };
        let path = choice::path(&self.state_dir);
        choice::save(&path, chosen, before.configured.0)
            .map_err(|source| TurboRefused::Unsaved { path, source })?;
        self.want(TurboOptions { chosen, ..before });
        Ok(self.status())
    }

    /// After a reload: a changed `[turbo]` replaces the operator's choice. The caller holds the
    /// lock of [`ChangeLock`].
    pub fn configure(&self, now: TurboOptions) {
        let Some(sender) = &self.wanted else { return };
        if sender.borrow().configured.0 == now.configured.0 {
            return;
        }
        choice::forget(&self.state_dir);
        self.want(TurboOptions { chosen: None, ..now });
    }

    /// Set the target.
    fn want(&self, wanted: TurboOptions) {
        let Some(sender) = &self.wanted else { return };
        let (before, now) =
            (sender.send_replace(wanted).setting().count(), wanted.setting().count());
        if wanted.engine == Engine::Ctor {
            self.daemons.want(now);
        }
        if before != now {
            tracing::info!("Turbo: {before} -> {now} instances");
        }
    }

    /// What is wanted, and how far it is.
    pub fn status(&self) -> TurboStatus {
        let all = self.instances.all();
        let cores = u16::try_from(self.data_cores.cpus()).unwrap_or(u16::MAX);
        let served = self.registry.configured();
        let serves = |entry: &&Arc<InstanceEntry>| {
            let number = usize::from(entry.number);
            let is_found = |one: &Arc<ServiceShared>| {
                let Some(local) = one.service.local_instance_of(entry) else { return false };
                let has_points = !local.points().is_empty();
                match local.role() {
                    Role::Named if one.service.is_named_here() => {
                        has_points && is_found(one, number)
                    }
                    Role::Named | Role::Standby => has_points,
                    // It was flooded or is no holder, and shall have none.
                    Role::Replaced | Role::Closed => true,
                }
            };
            entry.stage() == Stage::Serves && served.iter().all(is_found)
        };
        let (serving, stages) = (all.iter().filter(serves).count() as u16, all.iter());
        let at = |stage| stages.clone().filter(|one| one.stage() == stage).count() as u16;
        let Some(wanted) = self.wanted.as_ref().map(|wanted| *wanted.borrow()) else {
            let instances = at(Stage::Serves);
            let settled = serving == instances;
            return TurboStatus { instances, cores, serving, settled, ..TurboStatus::default() };
        };
        let setting = wanted.setting();
        let (serving, leaving, is_on_target) = match wanted.engine {
            Engine::Ctor => self.daemons_status(&served, setting.count()),
            _ => {
                let is_on_target = at(Stage::Serves) == setting.count() && at(Stage::Drains) == 0;
                (serving, at(Stage::Drains) + at(Stage::Leaves), is_on_target)
            }
        };
        TurboStatus {
            enabled: setting.enabled,
            instances: setting.instances,
            instances_max: wanted.most(),
            cores,
            chosen_by: wanted.chosen.map_or(ChosenBy::Configuration, |_| ChosenBy::Operator),
            serving,
            leaving,
            settled: is_on_target && serving == setting.count(),
        }
    }

    /// How many daemons serve, how many leave, and whether exactly `count` stay.
    fn daemons_status(&self, served: &[Arc<ServiceShared>], count: u16) -> (u16, u16, bool) {
        let numbers = self.daemons.numbers();
        let of = |number: &u16| {
            let external =
                |one: &Arc<ServiceShared>| Some((Arc::clone(one), one.daemon_external(*number)?));
            served.iter().filter_map(external).collect::<Vec<_>>()
        };
        let leaves = |number: &&u16| of(number).iter().any(|(_, external)| external.leaves());
        let serves = |number: &&u16| {
            let is_found = |(one, external): &(Arc<ServiceShared>, Arc<ExternalInstance>)| {
                !external.points().is_empty() && is_found(one, external.number)
            };
            !leaves(number) && of(number).iter().all(is_found)
        };
        let [leaving, serving] =
            [numbers.iter().filter(leaves).count(), numbers.iter().filter(serves).count()];
        (serving as u16, leaving as u16, numbers.len() - leaving == usize::from(count))
    }

    /// Have as many instances serve as are wanted, for as long as the future is polled. On the
    /// control core.
    pub async fn run(&self) {
        let Some(sender) = &self.wanted else { return std::future::pending().await };
        let (mut wanted, failed) = (sender.subscribe(), Repeats::new());
        let (mut draining, mut add_after) = (Draining::new(), None::<Instant>);
        // The old process may have taken a command after this one read the stored choice.
        let before = *sender.borrow();
        let chosen = choice::load(&self.state_dir, before.configured.0);
        if chosen != before.chosen {
            self.want(TurboOptions { chosen, ..before });
        }
        if before.engine == Engine::Ctor {
            // The daemons' own loop makes the changes.
            return std::future::pending().await;
        }
        loop {
            let count = wanted.borrow_and_update().setting().count();
            let seen = self.poll(&mut draining);
            let is_on_target = seen.len() == usize::from(count)
                && seen.iter().all(|one| one.stage == Stage::Serves);
            if is_on_target {
                // Cannot fail: `self` holds the sender.
                let _ = wanted.changed().await;
                continue;
            }
            // During a hand-over the instances stay as they are, since the upgrade may fail.
            if let Ok(_change) = self.change_lock.begin() {
                let steps = rustbalance_policy::turbo::steps(count, self.data_cores.cpus(), &seen);
                // A failed step delays only additions, not the other kinds of step.
                let may_add = add_after.is_none_or(|at| Instant::now() >= at);
                let due = |step: &TurboStep| may_add || !matches!(step, TurboStep::Add(_));
                for step in steps.into_iter().filter(due) {
                    let Err(error) = self.make(step) else { continue };
                    add_after =
                        Some(Instant::now() + Duration::from_secs(limits::TURBO_RETRY_SECONDS));
                    if let Some(more) = failed.say() {
                        tracing::error!("the number of instances cannot change: {error}{more}");
                    }
                    break;
                }
                self.instances.replace_holders();
            }
            runtime::sleep(Duration::from_millis(limits::TURBO_POLL_MS)).await;
        }
    }

    /// Make one change.
    fn make(&self, step: TurboStep) -> Result<(), AddError> {
        tracing::debug!("{step:?}");
        match step {
            TurboStep::Add(core) => drop(self.data_cores.add_instance(core)?),
            TurboStep::Drain(number) => self.instances.drain(number)?,
            TurboStep::Leave(number) => self.instances.leave(number)?,
            TurboStep::Remove(number) => self.instances.remove(number)?,
        }
        Ok(())
    }

    /// The policy's view of every instance. Also closes the idle circuits of leaving instances.
    fn poll(&self, draining: &mut Draining) -> Vec<SeenInstance> {
        let (all, now) = (self.instances.all(), Instant::now());
        draining.retain(|(known, _)| all.iter().any(|one| Arc::ptr_eq(one, known)));
        let links: BTreeSet<u16> =
            self.cores.group.links().iter().filter_map(|link| link.data_core()).collect();
        let (services, served) = (self.registry.all(), self.registry.served());
        let seen = |entry: &Arc<InstanceEntry>| {
            let stage = entry.stage();
            let waited = match draining.iter().find(|(known, _)| Arc::ptr_eq(known, entry)) {
                Some((_, since)) => now.saturating_duration_since(*since),
                None if stage >= Stage::Drains => {
                    draining.push((Arc::clone(entry), now));
                    Duration::ZERO
                }
                None => Duration::ZERO,
            };
            let locals = services.iter().filter_map(|one| one.service.local_instance_of(entry));
            let locals: Vec<_> = locals.collect();
            if stage == Stage::Leaves {
                locals.iter().for_each(|local| close_idle(local));
            }
            let number = usize::from(entry.number);
            SeenInstance {
                number: entry.number,
                core: entry.core,
                stage,
                has_points: (locals.iter())
                    .all(|local| !local.is_point_holder() || !local.points().is_empty()),
                drives_a_link: links.contains(&entry.core),
                is_unnamed: served.iter().all(|one| has_left(one, number, waited)),
                is_empty: locals.iter().all(|local| local.is_empty() && !local.keeps_points()),
            }
        };
        all.iter().map(seen).collect()
    }
}

/// Whether clients of a service find an instance's points. If the descriptors are full, an unlisted
/// instance counts too: it gets clients through the other instances' points. Another node that
/// publishes learns of points at once, and its descriptors are unknown here.
fn is_found(service: &ServiceShared, instance: usize) -> bool {
    let most = usize::from(service.service.settings.intro_points_max);
    let is_found = |one: &DescriptorStatus| one.names(instance) || one.is_full(most);
    let publisher = service.publisher.borrow();
    let descriptors = &publisher.descriptors;
    publisher.by_another || !descriptors.is_empty() && descriptors.iter().all(is_found)
}

/// Whether the descriptors without this instance are where clients ask, or it has taken too long.
fn has_left(service: &ServiceShared, instance: usize, waited: Duration) -> bool {
    let longest = Duration::from_secs(limits::TURBO_LEAVE_SECONDS_MAX);
    let some = waited >= Duration::from_secs(limits::TURBO_UPLOADS_SECONDS_MAX);
    let is_out = |one: &DescriptorStatus| {
        !one.names(instance)
            && (one.is_with_clients() || some && one.hsdirs_ok * 2 >= one.hsdirs_total)
    };
    let goes = service.command() != RunCommand::Serve;
    let publisher = service.publisher.borrow();
    let descriptors = &publisher.descriptors;
    // A form that has published nothing yet must wait: the older form's descriptors are still out.
    goes || waited >= longest || !descriptors.is_empty() && descriptors.iter().all(is_out)
}
