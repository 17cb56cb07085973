//! Turbo while the process runs: how many in-process instances are wanted, by whose choice, and the
//! way there.
//!
//! ```text
//!   turbo on|off|set N --> choice (on disk) --> wanted
//!                                                 |        too few: add, with a thread
//!   instances, descriptors, clients --> look -----+------> too many: drain -> leave -> remove
//! ```
//!
//! The control core looks, and makes the changes that can be made now ([`steps`]). An instance that
//! comes is named in a descriptor once it has introduction points. One that goes leaves the
//! descriptors first; its points close when clients get descriptors without it, and it is removed
//! when its last client has gone. A later order is the new target at once.

pub(super) mod choice;
mod daemons;
mod steps;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use self::choice::{ConfiguredCount, TurboSetting};
use self::steps::{SeenInstance, TurboStep};
use super::changing::{ChangeError, Changing};
use super::cores::Cores;
use super::daemons::Daemons;
use super::data_cores::DataCores;
use super::order::Order;
use super::roster::{Roster, ServiceShared};
use crate::admin::status::{ChosenBy, TurboStatus};
use crate::admin::{TurboOrder, TurboRefused};
use crate::base::repeats::Repeats;
use crate::limits;
use crate::onion::eviction::close_idle;
use crate::onion::status::{DescriptorStatus, Engine};
use crate::onion::{Guest, InstanceEntry, Instances, Role, Stage};
use crate::runtime;

/// What is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TurboOptions {
    /// What carries the instances whose number can change: `Arti` or `Ctor`.
    pub(super) engine: Engine,
    /// What `[turbo]` says, and what that is on this machine.
    pub(super) configured: (ConfiguredCount, TurboSetting),
    /// What the operator has chosen in its place.
    pub(super) chosen: Option<TurboSetting>,
}

impl TurboOptions {
    /// What holds.
    pub(super) fn setting(&self) -> TurboSetting {
        self.chosen.unwrap_or(self.configured.1)
    }

    /// The most instances that there may be.
    fn most(&self) -> u16 {
        match self.engine {
            Engine::Ctor => limits::CTOR_INSTANCES_MAX,
            _ => limits::INSTANCES_MAX,
        }
    }
}

/// See the module.
pub(super) struct Turbo {
    /// What is wanted; `None` where the number cannot change.
    wanted: Option<watch::Sender<TurboOptions>>,
    /// Where the choice is kept.
    state_dir: PathBuf,
    /// The instances.
    instances: Arc<Instances>,
    /// C tor daemons that are instances.
    daemons: Arc<Daemons>,
    /// The threads that carry the in-process instances.
    data_cores: Arc<DataCores>,
    /// The links that these drive.
    cores: Arc<Cores>,
    /// The services.
    roster: Arc<Roster>,
    /// Whether anything may change.
    changing: Arc<Changing>,
}

/// The instances that drain, and since when.
type Draining = Vec<(Arc<InstanceEntry>, Instant)>;

impl Turbo {
    /// The instances of the start are as `options` say.
    pub(super) fn new(
        options: Option<TurboOptions>,
        state_dir: &Path,
        (data_cores, cores, daemons): (&Arc<DataCores>, &Arc<Cores>, &Arc<Daemons>),
        (roster, changing): (&Arc<Roster>, &Arc<Changing>),
    ) -> Turbo {
        Turbo {
            wanted: options.map(|wanted| watch::channel(wanted).0),
            state_dir: state_dir.to_owned(),
            instances: Arc::clone(&roster.common().instances),
            daemons: Arc::clone(daemons),
            data_cores: Arc::clone(data_cores),
            cores: Arc::clone(cores),
            roster: Arc::clone(roster),
            changing: Arc::clone(changing),
        }
    }

    /// What carries the instances whose number can change, if there are any.
    pub(super) fn engine(&self) -> Option<Engine> {
        self.wanted.as_ref().map(|wanted| wanted.borrow().engine)
    }

    /// Take an order. Returns at once, with what is wanted from now on.
    ///
    /// # Errors
    /// [`TurboRefused`]; nothing has changed then.
    pub(super) fn order(&self, order: TurboOrder) -> Result<TurboStatus, TurboRefused> {
        let Some(sender) = &self.wanted else { return Err(TurboRefused::Fixed) };
        let _change = self.changing.begin().map_err(|error| match error {
            ChangeError::HandingOver => TurboRefused::NotNow("a new process is taking over"),
            _ => TurboRefused::NotNow("the process is ending"),
        })?;
        let before = *sender.borrow();
        let now = before.setting();
        let chosen = match order {
            TurboOrder::On => Some(TurboSetting { enabled: true, ..now }),
            TurboOrder::Off => Some(TurboSetting { enabled: false, ..now }),
            TurboOrder::Set(instances) if (1..=before.most()).contains(&instances) => {
                Some(TurboSetting { enabled: true, instances })
            }
            TurboOrder::Set(_) => {
                return Err(TurboRefused::OutOfBounds { most: before.most() });
            }
            TurboOrder::Reset => None,
        };
        let path = choice::path(&self.state_dir);
        choice::save(&path, chosen, before.configured.0)
            .map_err(|source| TurboRefused::Unsaved { path, source })?;
        self.want(TurboOptions { chosen, ..before });
        Ok(self.status())
    }

    /// The configuration was read again: what it says now holds if it says something else than
    /// before. The caller has begun a change.
    pub(super) fn configure(&self, now: TurboOptions) {
        let Some(sender) = &self.wanted else { return };
        if sender.borrow().configured.0 == now.configured.0 {
            return;
        }
        choice::forget(&self.state_dir);
        self.want(TurboOptions { chosen: None, ..now });
    }

    /// Want this from now on.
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
    pub(super) fn status(&self) -> TurboStatus {
        let all = self.instances.all();
        let cores = u16::try_from(self.data_cores.cpus()).unwrap_or(u16::MAX);
        let served = self.roster.served();
        let serves = |member: &&Arc<InstanceEntry>| {
            let number = usize::from(member.number);
            let is_found = |one: &Arc<ServiceShared>| {
                let Some(seat) = one.service.seat_of(member) else { return false };
                let has_points = !seat.points().is_empty();
                match seat.role() {
                    Role::Named if one.service.is_named_here() => {
                        has_points && is_found(one, number)
                    }
                    Role::Named | Role::Standby => has_points,
                    // It was flooded, and shall have none.
                    Role::Replaced | Role::Closed => true,
                }
            };
            member.stage() == Stage::Serves && served.iter().all(is_found)
        };
        let (serving, stages) = (all.iter().filter(serves).count() as u16, all.iter());
        let at = |stage| stages.clone().filter(|one| one.stage() == stage).count() as u16;
        let Some(wanted) = self.wanted.as_ref().map(|wanted| *wanted.borrow()) else {
            let instances = at(Stage::Serves);
            let settled = serving == instances;
            return TurboStatus { instances, cores, serving, settled, ..TurboStatus::default() };
        };
        let setting = wanted.setting();
        let (serving, leaving, right) = match wanted.engine {
            Engine::Ctor => self.daemons_status(&served, setting.count()),
            _ => {
                let right = at(Stage::Serves) == setting.count() && at(Stage::Drains) == 0;
                (serving, at(Stage::Drains) + at(Stage::Leaves), right)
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
            settled: right && serving == setting.count(),
        }
    }

    /// The daemons that clients find, those that leave, and whether there are `count` others.
    fn daemons_status(&self, served: &[Arc<ServiceShared>], count: u16) -> (u16, u16, bool) {
        let numbers = self.daemons.numbers();
        let of = |number: &u16| {
            let guest =
                |one: &Arc<ServiceShared>| Some((Arc::clone(one), one.daemon_guest(*number)?));
            served.iter().filter_map(guest).collect::<Vec<_>>()
        };
        let leaves = |number: &&u16| of(number).iter().any(|(_, guest)| guest.leaves());
        let serves = |number: &&u16| {
            let is_found = |(one, guest): &(Arc<ServiceShared>, Arc<Guest>)| {
                !guest.points().is_empty() && is_found(one, guest.number)
            };
            !leaves(number) && of(number).iter().all(is_found)
        };
        let [leaving, serving] =
            [numbers.iter().filter(leaves).count(), numbers.iter().filter(serves).count()];
        (serving as u16, leaving as u16, numbers.len() - leaving == usize::from(count))
    }

    /// Have as many instances serve as are wanted, for as long as the future is polled. On the
    /// control core.
    pub(super) async fn run(&self) {
        let Some(sender) = &self.wanted else { return std::future::pending().await };
        let (mut wanted, failed) = (sender.subscribe(), Repeats::new());
        let (mut draining, mut add_after) = (Draining::new(), None::<Instant>);
        // The process before this one may have taken an order after this one had read its choice.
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
            let seen = self.look(&mut draining);
            let is_right = seen.len() == usize::from(count)
                && seen.iter().all(|one| one.stage == Stage::Serves);
            if is_right {
                // The sender is ours.
                let _ = wanted.changed().await;
                continue;
            }
            // A process that hands over leaves its instances as they are; it may yet go on.
            if let Ok(_change) = self.changing.begin() {
                let steps = steps::steps(count, self.data_cores.cpus(), &seen);
                // One that fails holds up no other kind; more instances are not tried for a while.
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
            }
            runtime::sleep(Duration::from_millis(limits::TURBO_LOOK_MS)).await;
        }
    }

    /// Make one change.
    fn make(&self, step: TurboStep) -> Result<(), super::data_cores::AddError> {
        tracing::debug!("{step:?}");
        match step {
            TurboStep::Add(core) => drop(self.data_cores.add_instance(core)?),
            TurboStep::Drain(number) => self.instances.drain(number)?,
            TurboStep::Leave(number) => self.instances.leave(number)?,
            TurboStep::Remove(number) => self.instances.remove(number)?,
        }
        Ok(())
    }

    /// Look at every instance; idle clients of those that leave are sent away.
    fn look(&self, draining: &mut Draining) -> Vec<SeenInstance> {
        let (all, now) = (self.instances.all(), Instant::now());
        draining.retain(|(known, _)| all.iter().any(|one| Arc::ptr_eq(one, known)));
        let links: BTreeSet<u16> =
            self.cores.group.links().iter().filter_map(|link| link.data_core()).collect();
        let (services, served) = (self.roster.all(), self.roster.served());
        let seen = |member: &Arc<InstanceEntry>| {
            let stage = member.stage();
            let waited = match draining.iter().find(|(known, _)| Arc::ptr_eq(known, member)) {
                Some((_, since)) => now.saturating_duration_since(*since),
                None if stage >= Stage::Drains => {
                    draining.push((Arc::clone(member), now));
                    Duration::ZERO
                }
                None => Duration::ZERO,
            };
            let seats = services.iter().filter_map(|one| one.service.seat_of(member));
            let seats: Vec<_> = seats.collect();
            if stage == Stage::Leaves {
                seats.iter().for_each(|seat| close_idle(seat));
            }
            let number = usize::from(member.number);
            SeenInstance {
                number: member.number,
                core: member.core,
                stage,
                has_points: seats.iter().all(|seat| !seat.points().is_empty()),
                drives_a_link: links.contains(&member.core),
                is_unnamed: served.iter().all(|one| has_left(one, number, waited)),
                is_empty: seats.iter().all(|seat| seat.is_empty() && !seat.keeps_points()),
            }
        };
        all.iter().map(seen).collect()
    }
}

/// Whether clients of a service find points of an instance. Where descriptors have no place for all
/// instances, one that has points serves as well: clients come to it by the others.
fn is_found(service: &ServiceShared, instance: usize) -> bool {
    let most = usize::from(service.service.settings.intro_points_max);
    let is_found = |one: &DescriptorStatus| one.names(instance) || one.is_full(most);
    let publisher = service.publisher.borrow();
    let descriptors = &publisher.descriptors;
    !descriptors.is_empty() && descriptors.iter().all(is_found)
}

/// Whether the descriptors without this instance are where clients ask, or it has taken too long.
fn has_left(service: &ServiceShared, instance: usize, waited: Duration) -> bool {
    let longest = Duration::from_secs(limits::TURBO_LEAVE_SECONDS_MAX);
    let some = waited >= Duration::from_secs(limits::TURBO_UPLOADS_SECONDS_MAX);
    let is_out = |one: &DescriptorStatus| {
        !one.names(instance)
            && (one.is_with_clients() || some && one.hsdirs_ok * 2 >= one.hsdirs_total)
    };
    let goes = service.order() != Order::Serve;
    let publisher = service.publisher.borrow();
    let descriptors = &publisher.descriptors;
    // A form of the service that has published nothing stands for one whose descriptors are out.
    goes || waited >= longest || !descriptors.is_empty() && descriptors.iter().all(is_out)
}
