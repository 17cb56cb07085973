//! Hydra: an instance whose introduction points are flooded leaves the descriptors, and a standby
//! takes its place.
//!
//! ```text
//!   counters of each instance --> detector: is it flooded? --.
//!                                                            v
//!   `hydra swap` ---------------------------------------> swaps --> roles --> publisher, points
//!                                                            ^
//!   HSDirs that have a descriptor without it ----------------'
//! ```
//!
//! The standby's points are up before they are named. The flooded instance's points close when
//! clients get descriptors without them; its streams and circuits go on. Later it gets fresh points
//! and stands by. Runs on the control core, for each service on its own.

mod detector;
mod swaps;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant, SystemTime};

use tokio::sync::watch;

use self::detector::{Counts, Detector};
use self::swaps::{Left, Refused, SeenSeat, Swaps};
use super::changing::Changing;
use super::cores::Cores;
use super::elsewhere::NodeTurn;
use super::roster::{Roster, ServiceShared};
use super::wellness::follow;
use crate::admin::status::{HydraMode as Mode, HydraState, HydraStatus};
use crate::admin::{SwapAnswer, SwapRefused, SwapRequest};
use crate::base::clock::rfc3339;
use crate::base::repeats::Repeats;
use crate::config::{Hydra as Rules, HydraMode};
use crate::limits;
use crate::onion::service::Seat;
use crate::onion::status::DescriptorStatus;
use crate::onion::{Instances, Role, Stage};
use crate::runtime::{self, CoreId};

/// See the module.
pub(super) struct Hydra {
    /// What `[hydra]` says.
    rules: watch::Sender<Rules>,
    /// The instances, of which new ones stand by where some shall.
    instances: Arc<Instances>,
    /// Links and CPU time of the cores.
    cores: Arc<Cores>,
    /// Whether services may change.
    changing: Arc<Changing>,
    /// Each service, and what is known of it.
    services: Mutex<Vec<(Weak<ServiceShared>, ServiceWatch)>>,
}

/// What is known of a service.
#[derive(Default)]
struct ServiceWatch {
    /// Each instance.
    detectors: Vec<(Arc<Seat>, Detector)>,
    /// Which standby replaces which instance.
    swaps: Swaps,
    /// Whether this process is a node of a cluster whose descriptors name it.
    is_found: bool,
    /// How it stands.
    state: HydraState,
    /// When an instance was last replaced.
    last_swap_at: Option<SystemTime>,
    /// Introductions so far through points that no descriptor had named.
    unnamed_total: u64,
    /// When these were told.
    told_unnamed: Repeats,
}

impl Hydra {
    /// With what `[hydra]` says.
    pub(super) fn new(
        rules: Rules,
        instances: &Arc<Instances>,
        cores: &Arc<Cores>,
        changing: &Arc<Changing>,
    ) -> Hydra {
        let hydra = Hydra {
            rules: watch::channel(rules).0,
            instances: Arc::clone(instances),
            cores: Arc::clone(cores),
            changing: Arc::clone(changing),
            services: Mutex::default(),
        };
        hydra.configure(rules);
        hydra
    }

    /// `[hydra]` says this from now on.
    pub(super) fn configure(&self, rules: Rules) {
        self.instances.set_stand_by(rules.mode != HydraMode::Off && rules.standby > 0);
        self.rules.send_replace(rules);
    }

    /// What is known of the services.
    fn lock(&self) -> MutexGuard<'_, Vec<(Weak<ServiceShared>, ServiceWatch)>> {
        self.services.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Do something with what is known of a service.
    fn with<T>(&self, service: &Arc<ServiceShared>, ask: impl FnOnce(&mut ServiceWatch) -> T) -> T {
        let mut services = self.lock();
        services.retain(|(one, _)| one.strong_count() > 0);
        let this = Arc::downgrade(service);
        let at = services.iter().position(|(one, _)| one.ptr_eq(&this)).unwrap_or_else(|| {
            services.push((this, ServiceWatch::default()));
            services.len() - 1
        });
        ask(&mut services[at].1)
    }

    /// Choose the instances that the first descriptor of a service names.
    pub(super) fn settle(&self, service: &Arc<ServiceShared>) {
        let rules = *self.rules.borrow();
        self.with(service, |known| known.look(service, &self.cores, &rules, Instant::now()));
    }

    /// Watch a service's instances, for as long as the future is polled.
    pub(super) async fn watch(&self, service: &Arc<ServiceShared>) {
        loop {
            #[cfg(feature = "fault-injection")]
            super::fault::leak(&service.service);
            let rules = *self.rules.borrow();
            let state = self.with(service, |known| {
                known.look(service, &self.cores, &rules, Instant::now());
                known.state
            });
            let wait = match state {
                HydraState::Swapping => limits::HYDRA_SWAP_LOOK_MS,
                _ => limits::HYDRA_LOOK_MS,
            };
            runtime::sleep(Duration::from_millis(wait)).await;
        }
    }

    /// Have a standby take the place of an instance, at all services that are meant or at none; at
    /// none while a new process takes over. Returns at once.
    pub(super) fn swap(
        &self,
        roster: &Roster,
        request: &SwapRequest,
    ) -> Result<SwapAnswer, SwapRefused> {
        let Ok(_services_stay) = self.changing.begin() else { return Err(SwapRefused::Ending) };
        let mut services = roster.served();
        services.retain(|one| request.service.as_ref().is_none_or(|name| one.name() == name));
        if services.is_empty() {
            return Err(SwapRefused::Unknown);
        }
        let (rules, now) = (*self.rules.borrow(), Instant::now());
        let number = usize::from(request.instance);
        for begins in [false, true] {
            for service in &services {
                let swapped = self.with(service, |known| {
                    let seen = known.see(service);
                    match begins {
                        true => known.swap(service, (number, &seen), &rules, now),
                        false => known.swaps.check(number, &seen, &rules, now).map(drop),
                    }
                });
                swapped.map_err(|why| match why {
                    Refused::Unknown => SwapRefused::Unknown,
                    _ => {
                        SwapRefused::NotNow { service: service.name().to_owned(), why: why.text() }
                    }
                })?;
            }
        }
        Ok(SwapAnswer { services: services.iter().map(|one| one.name().to_owned()).collect() })
    }

    /// Whether introduction points of a service are flooded, and no instance of this process could
    /// take their place.
    #[cfg_attr(not(feature = "cluster"), expect(dead_code, reason = "only nodes ask"))]
    pub(super) fn is_flooded(&self, service: &Arc<ServiceShared>) -> bool {
        self.with(service, |known| {
            let is_helped = matches!(known.state, HydraState::Calm | HydraState::Swapping);
            let flooded = known.detectors.iter().any(|(_, one)| one.is_flooded());
            flooded && !(is_helped && service.service.is_named_here())
        })
    }

    /// Introductions a second that are usual for an instance of a service, the most; for other
    /// nodes, which are told again when it has doubled.
    #[cfg_attr(not(feature = "cluster"), expect(dead_code, reason = "only nodes ask"))]
    pub(super) fn usual(&self, service: &Arc<ServiceShared>) -> u32 {
        let usual = self.with(service, |known| {
            known.detectors.iter().map(|(_, one)| one.baseline()).fold(0.0, f64::max)
        });
        (usual as u32).checked_ilog2().map_or(0, |power| 1 << power)
    }

    /// How a service stands.
    pub(super) fn status(&self, service: &Arc<ServiceShared>) -> HydraStatus {
        let rules = *self.rules.borrow();
        let seats = service.service.seats();
        let with = |roles: &[Role]| {
            let those = seats.iter().filter(|seat| roles.contains(&seat.role()));
            those.map(|seat| seat.entry.number).collect()
        };
        let (out, standby) = (with(&[Role::Replaced, Role::Closed]), with(&[Role::Standby]));
        self.with(service, |known| HydraStatus {
            mode: mode(rules.mode),
            state: known.state,
            swaps_total: known.swaps.total(),
            last_swap_at: known.last_swap_at.map(rfc3339),
            out,
            standby,
            flooded: {
                let flooded = known.detectors.iter().filter(|(_, one)| one.is_flooded());
                flooded.map(|(seat, _)| seat.entry.number).collect()
            },
        })
    }

    /// Introductions a second that are usual for an instance of a service.
    pub(super) fn baseline(&self, service: &Arc<ServiceShared>, seat: &Arc<Seat>) -> Option<f64> {
        self.with(service, |known| {
            let found = known.detectors.iter().find(|(one, _)| Arc::ptr_eq(one, seat));
            found.map(|(_, detector)| detector.baseline())
        })
    }
}

impl ServiceWatch {
    /// Look at every instance of a service, and change what has to change.
    fn look(&mut self, service: &ServiceShared, cores: &Cores, rules: &Rules, now: Instant) {
        let usual: f64 = self.detectors.iter().map(|(_, one)| one.baseline()).sum();
        // A node that clients find since a moment ago has seen none of them.
        let elsewhere = service.elsewhere.usual();
        let is_found = elsewhere.is_some() && service.service.is_named_here();
        let is_new = !std::mem::replace(&mut self.is_found, is_found) && is_found;
        // A new one gets what the others get.
        let usual = usual / self.detectors.len().max(1) as f64;
        follow(&mut self.detectors, &service.service.seats(), || Detector::new(usual));
        if let Some(usual) = elsewhere.filter(|_| is_new) {
            self.detectors.iter_mut().for_each(|(_, one)| one.expect(usual.into()));
        }
        match rules.mode {
            HydraMode::Off => self.detectors.iter_mut().for_each(|(_, one)| one.forget()),
            _ => self.detect(service, cores, rules, now),
        }
        self.watch_unnamed(service);
        let seen = self.see(service);
        let turn = match service.elsewhere.turn() {
            turn if !turn.is_found() && service.service.is_found_here() => NodeTurn::Found,
            turn => turn,
        };
        let (changes, state) = self.swaps.look((&seen, turn), rules, now);
        let begun = changes.iter().find(|(_, role)| *role == Role::Replaced).copied();
        if state == HydraState::Swapping
            && let Some((gone, _)) = begun
        {
            self.note_swap(service, gone, &changes);
        }
        self.change(service, &changes);
        self.tell(service, state);
    }

    /// Look for floods.
    fn detect(&mut self, service: &ServiceShared, cores: &Cores, rules: &Rules, now: Instant) {
        let sum = |of: fn(&Seat) -> u64| self.detectors.iter().map(|(seat, _)| of(seat)).sum();
        // Every core serves clients that come to the points of one.
        let rendezvous = sum(|seat| seat.counters.rendezvous_total());
        let failed = sum(|seat| {
            let counters = &seat.counters;
            let ours = counters.rendezvous_braked_total() + counters.rendezvous_given_up_total();
            counters.rendezvous_failed_total().saturating_sub(ours)
        });
        let handles = cores.group.cores();
        for (seat, detector) in &mut self.detectors {
            let counters = &seat.counters;
            let ours = counters.introductions_no_directory_total()
                + counters.introductions_panicked_total();
            let core = CoreId::data(seat.entry.core);
            let handle = handles.iter().find(|one| one.id() == core);
            let counts = Counts {
                introductions: counters.introductions_total().saturating_sub(ours),
                useless: counters.introductions_invalid_total() + counters.replays_refused_total(),
                rendezvous,
                failed,
                dropped: counters.queue_full_total(),
                waiting: counters.introductions_waiting() + seat.rendezvous_waiting() as u64,
                pow_effort: service.service.pow.as_ref().map_or(0, |pow| pow.own_effort()),
                busy: handle.and_then(|one| one.cpu_time()).unwrap_or_default(),
            };
            let before = detector.is_flooded();
            detector.look(counts, now, rules);
            let (name, number) = (service.name(), seat.number());
            match (before, detector.is_flooded()) {
                (false, true) => tracing::warn!(
                    service = name,
                    instance = number,
                    "its introduction points are flooded; usual are {:.1} introductions a second",
                    detector.baseline()
                ),
                (true, false) => {
                    tracing::info!(service = name, instance = number, "the flood is over");
                }
                _ => {}
            }
        }
    }

    /// Tell of clients who know points that were never published.
    fn watch_unnamed(&mut self, service: &ServiceShared) {
        let of = |(seat, _): &(Arc<Seat>, Detector)| seat.counters.introductions_unnamed_total();
        let total = self.detectors.iter().map(of).sum();
        if total > self.unnamed_total
            && let Some(more) = self.told_unnamed.say()
        {
            tracing::warn!(
                service = service.name(),
                "an introduction point that no descriptor has named was used: by its relay, or by \
                 an attacker who can read this process{more}"
            );
        }
        self.unnamed_total = self.unnamed_total.max(total);
    }

    /// The instances that stay.
    fn see(&self, service: &ServiceShared) -> Vec<SeenSeat> {
        let stays = |(seat, _): &&(Arc<Seat>, Detector)| seat.entry.stage() == Stage::Serves;
        let publisher = service.publisher.borrow();
        let seen = |(seat, detector): &(Arc<Seat>, Detector)| SeenSeat {
            number: seat.number(),
            role: seat.role(),
            points: match (seat.role(), seat.given_up()) {
                // Descriptors would not name it.
                (Role::Standby, Some(_)) => 0,
                _ => seat.points().len(),
            },
            keeps_points: seat.keeps_points(),
            flooded: detector.is_flooded(),
            is_published_by_another: publisher.by_another,
            announced_at: service.elsewhere.announced_at(),
            left: match publisher.by_another {
                true if service.elsewhere.has_left() => Left::Half,
                // That node is told at once, and its descriptors are not known here.
                true => Left::Unknown,
                false => left(&publisher.descriptors, seat.number()),
            },
        };
        self.detectors.iter().filter(stays).map(seen).collect()
    }

    /// Have a standby take an instance's place.
    fn swap(
        &mut self,
        service: &ServiceShared,
        (number, seen): (usize, &[SeenSeat]),
        rules: &Rules,
        now: Instant,
    ) -> Result<(), Refused> {
        let changes = self.swaps.swap(number, seen, rules, now)?;
        self.note_swap(service, number, &changes);
        self.change(service, &changes);
        self.tell(service, HydraState::Swapping);
        Ok(())
    }

    /// An instance is about to be replaced.
    fn note_swap(&mut self, service: &ServiceShared, gone: usize, changes: &[(usize, Role)]) {
        let Some((heir, _)) = changes.iter().find(|(_, role)| *role == Role::Named) else { return };
        let number = |one: &(Arc<Seat>, Detector), number| one.0.number() == number;
        let usual = self.detectors.iter().find(|one| number(one, gone));
        let usual = usual.map_or(0.0, |(_, detector)| detector.baseline());
        if let Some((_, heir)) = self.detectors.iter_mut().find(|one| number(one, *heir)) {
            heir.expect(usual);
        }
        self.last_swap_at = Some(SystemTime::now());
        tracing::warn!(
            service = service.name(),
            "instance {heir} takes the place of instance {gone} in the descriptors"
        );
    }

    /// Give instances other roles.
    fn change(&self, service: &ServiceShared, changes: &[(usize, Role)]) {
        let find = |number: usize| self.detectors.iter().find(|(one, _)| one.number() == number);
        let change = |(number, role): &(usize, Role)| Some((Arc::clone(&find(*number)?.0), *role));
        let changes: Vec<(Arc<Seat>, Role)> = changes.iter().filter_map(change).collect();
        if changes.is_empty() {
            return;
        }
        for (seat, role) in &changes {
            tracing::debug!(service = service.name(), instance = seat.number(), "now {role:?}");
        }
        service.service.set_roles(&changes);
    }

    /// Note how the service stands; the operator hears once of what keeps a flooded instance.
    fn tell(&mut self, service: &ServiceShared, state: HydraState) {
        if std::mem::replace(&mut self.state, state) == state {
            return;
        }
        let why = match state {
            HydraState::NoStandby => Refused::NoStandby,
            HydraState::All => Refused::All,
            HydraState::Exhausted => Refused::Exhausted,
            _ => return,
        };
        tracing::warn!(
            service = service.name(),
            "a flooded instance is not replaced: {}",
            why.text()
        );
    }
}

/// What the status says of a mode.
pub(super) fn mode(configured: HydraMode) -> Mode {
    match configured {
        HydraMode::Off => Mode::Off,
        HydraMode::Manual => Mode::Manual,
        HydraMode::Auto => Mode::Auto,
    }
}

/// How far descriptors that do not name an instance are.
fn left(descriptors: &[DescriptorStatus], instance: usize) -> Left {
    let left = |one: &DescriptorStatus| match one.reach() {
        _ if one.names(instance) => Left::Not,
        _ if one.is_with_clients() => Left::All,
        _ if one.is_accepted() => Left::Half,
        (0, _) => Left::Not,
        _ => Left::Some,
    };
    descriptors.iter().map(left).min().unwrap_or(Left::Not)
}
