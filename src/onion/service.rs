//! What the cores of one service share, and how a rendezvous is given to a core.
//!
//! | shared | written by | read by |
//! |---|---|---|
//! | subcredentials | control core, before a period's first upload | every core |
//! | the seats | [`super::Instances`], which owns the instances | every core |
//! | points of a seat | that seat's core; when it ends, control core and owner | control core |
//! | whether a seat gives up its share | control core | control core, status |
//! | the right to publish | control core, admin socket | control core |
//! | points and state of a guest | control core | control core, status |
//! | cookies | every core | every core |
//! | relays in use | every core that looks for a relay | the same |
//! | a seat's queue | every core (push) | that seat's core (pop) |
//! | clients for another node | every core (push) | control core (pop) |
//!
//! No lock here is held across an await, and none is taken for each byte or cell.

pub(crate) mod clients;
mod essential;
mod guests;
mod naming;
mod relays;

use std::collections::HashMap;
use std::num::NonZeroU8;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Instant;

use tokio::sync::{Notify, watch};
use tor_hscrypto::Subcredential;
use tor_linkspec::RelayIds;
use tor_netdir::params::NetParameters;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::config::ServiceSettings;
use super::descriptor::{Offer, sendme_increment};
use super::guest::{Guest, GuestConfig};
use super::instance_entry::{InstanceEntry, Stage};
use super::open::OpenCircuits;
use super::pow::PowDefence;
use super::referral::Referrals;
use super::rendezvous::RendezvousRequest;
use super::replay::SeenCookies;
use super::right::PublishRight;
use super::role::Role;
use super::spread::Hand;
use super::status::{Engine, GuestState};
use crate::base::counters::InstanceCounters;
use crate::base::overload::Overload;
use crate::base::stream::CircuitId;
use crate::limits;
use crate::runtime::{Full, Mailbox};

/// One instance's place at the service: the part of it that other cores see.
#[derive(Debug)]
pub struct Seat {
    /// The instance.
    pub entry: Arc<InstanceEntry>,
    /// Counters, written by the instance's core.
    pub counters: Arc<InstanceCounters>,
    /// Rendezvous requests that this core is to serve.
    pub(super) rendezvous: Mailbox<RendezvousRequest>,
    /// Public halves of the points that are up.
    points: Mutex<Arc<Vec<IntroPointDesc>>>,
    /// Whether the instance runs; if not, it gets no work.
    alive: AtomicBool,
    /// Whether the instance has points that are not closed yet. Written by its core.
    keeps_points: AtomicBool,
    /// Why the others take over its share of the points, if they do. For the control core.
    given_up: Mutex<Option<&'static str>>,
    /// What it is to the descriptors. Written by the control core.
    role: watch::Sender<Role>,
    /// Client circuits that are open.
    pub(super) circuits: OpenCircuits,
}

/// What the cores of one service share.
#[derive(Debug)]
pub struct Service {
    /// What was configured.
    pub settings: ServiceSettings,
    /// Who may read its descriptor.
    pub(super) clients: clients::ServiceClients,
    /// One seat for each in-process instance, by number.
    seats: RwLock<Arc<[Arc<Seat>]>>,
    /// Instances that are not in this process, by number.
    guests: RwLock<Arc<[Arc<Guest>]>>,
    /// The number of the first guest.
    first_guest: usize,
    /// The master's subcredentials of every live period.
    subcredentials: RwLock<Arc<Vec<Subcredential>>>,
    /// Cookies whose rendezvous was begun.
    pub(super) cookies: SeenCookies,
    /// Relays that carry points of ours, or will soon, each with the number of its points.
    relays_in_use: Mutex<HashMap<RelayIds, usize>>,
    /// How much of their share the instances on this machine get, in percent.
    local_percent: AtomicU8,
    /// Whether the descriptors shall name the instances on this machine.
    named_here: AtomicBool,
    /// When the points close that were retired last. Written by the control core, read by slots.
    grace_ends: watch::Sender<Instant>,
    /// Rings when the points or the share of a seat or a guest change.
    points_changed: Notify,
    /// Rings when the points of a guest change: slots whose relay has two points look.
    guests_changed: Notify,
    /// Rings when an introduction point has come up: slots that wait to try again do so.
    point_up: Notify,
    /// Whether this process may publish.
    pub publish_right: PublishRight,
    /// How often a check of the HSDirs was requested.
    checks_wanted: AtomicU64,
    /// Rings at such a request.
    check_wanted: Notify,
    /// Keys of points that no descriptor has named.
    unnamed: Unnamed,
    /// Where its points were today.
    relays: DailyRelays,
    /// Whether memory is short, for every service of the process.
    pub(super) overload: Arc<Overload>,
    /// The checks against guard discovery, for every service of the process.
    pub(super) defence: Arc<super::defence::Defence>,
    /// Clients that another node shall serve.
    pub referrals: Referrals,
    /// Proof of work, where it is on.
    pub(crate) pow: Option<PowDefence>,
}

pub use self::guests::OwnPoints;
use self::naming::Unnamed;
use self::relays::DailyRelays;

/// Why no core could take a rendezvous.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoSeat {
    /// Every core's queue is full.
    QueuesFull,
    /// Every core has as many open circuits as it may.
    CoresFull,
}

impl Seat {
    /// The seat of an instance that does not run yet.
    fn new(entry: &Arc<InstanceEntry>, role: Role) -> Arc<Seat> {
        Arc::new(Seat {
            entry: Arc::clone(entry),
            counters: Arc::new(InstanceCounters::default()),
            rendezvous: Mailbox::new(limits::RENDEZVOUS_WAITING_MAX),
            points: Mutex::default(),
            alive: AtomicBool::new(false),
            keeps_points: AtomicBool::new(false),
            given_up: Mutex::default(),
            role: watch::channel(role).0,
            circuits: OpenCircuits::default(),
        })
    }

    /// The instance's number.
    pub fn number(&self) -> usize {
        usize::from(self.entry.number)
    }

    /// Whether the instance is draining: the others take over its share, its clients go on until
    /// they end.
    pub fn is_draining(&self) -> bool {
        self.entry.stage() >= Stage::Drains
    }

    /// Whether it has its share of the points in a descriptor.
    pub fn has_share(&self) -> bool {
        !self.is_draining() && self.given_up().is_none() && self.role() == Role::Named
    }

    /// Work of this core, as a number to compare: circuits that are open, being built or waiting,
    /// plus open streams, because streams cause the bytes.
    fn load(&self) -> u64 {
        self.counters.rendezvous_open() + self.counters.streams_open() + self.waiting()
    }

    /// Requests that wait in the queue.
    fn waiting(&self) -> u64 {
        self.rendezvous.len() as u64
    }

    /// Whether this core has room for another client.
    pub(super) fn has_room(&self) -> bool {
        self.is_alive() && self.circuits_now() < self.circuits.most()
    }

    /// Client circuits of this core: open, being built and waiting.
    pub(super) fn circuits_now(&self) -> u64 {
        self.counters.rendezvous_open() + self.waiting()
    }

    /// Whether the instance runs and has points that are not closed yet.
    pub fn keeps_points(&self) -> bool {
        self.is_alive() && self.keeps_points.load(Ordering::Relaxed)
    }

    /// See [`Self::keeps_points`]; for the instance's core.
    pub(super) fn set_keeps_points(&self, keeps: bool) {
        self.keeps_points.store(keeps, Ordering::Relaxed);
    }

    /// Its points are in no descriptor, and shall be in none.
    pub(super) fn forget_points(&self) {
        *self.points.lock().unwrap_or_else(PoisonError::into_inner) = Arc::default();
    }

    /// What it is to the descriptors.
    pub fn role(&self) -> Role {
        *self.role.borrow()
    }

    /// Wait until its points shall be closed, or shall be up.
    pub(super) async fn is_to_close(&self, close: bool) {
        let wanted = |role: &Role| (*role == Role::Closed) == close;
        // The sender is ours.
        let _ = self.role.subscribe().wait_for(wanted).await;
    }

    /// Whether it has no client: no circuit, none that waits, and no stream.
    pub fn is_empty(&self) -> bool {
        self.circuits_now() == 0 && self.counters.streams_open() == 0
    }

    /// The points that are up.
    pub fn points(&self) -> Arc<Vec<IntroPointDesc>> {
        Arc::clone(&self.points.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Whether the instance runs.
    pub fn is_alive(&self) -> bool {
        self.alive.load(Ordering::Relaxed)
    }

    /// Why the others take over its share of the points, if they do.
    pub fn given_up(&self) -> Option<&'static str> {
        *self.given_up.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Set by the instance's core when it starts, and cleared when the instance or its core has
    /// ended.
    pub fn set_alive(&self, alive: bool) {
        self.alive.store(alive, Ordering::Relaxed);
    }
}

impl Service {
    /// A service with a seat for each of these instances, and with guests whose numbers begin at
    /// `first_guest`; it takes no new client while `overload` is short. Made by
    /// [`super::Instances::seat`].
    pub(super) fn with_seats(
        settings: ServiceSettings,
        instances: &super::Instances,
        (first_guest, guests): (usize, Vec<GuestConfig>),
        (role, overload): (Role, Arc<Overload>),
    ) -> Arc<Service> {
        let guest = |(number, config)| Arc::new(Guest::new(number, config));
        Arc::new(Service {
            pow: PowDefence::new(settings.pow),
            settings,
            clients: clients::ServiceClients::default(),
            seats: RwLock::new(instances.all().iter().map(|one| Seat::new(one, role)).collect()),
            guests: RwLock::new((first_guest..).zip(guests).map(guest).collect()),
            first_guest,
            subcredentials: RwLock::default(),
            cookies: SeenCookies::new(Instant::now()),
            relays_in_use: Mutex::default(),
            local_percent: AtomicU8::new(100),
            named_here: AtomicBool::new(true),
            grace_ends: watch::Sender::new(Instant::now()),
            points_changed: Notify::new(),
            guests_changed: Notify::new(),
            point_up: Notify::new(),
            publish_right: PublishRight::default(),
            checks_wanted: AtomicU64::new(0),
            check_wanted: Notify::new(),
            unnamed: Unnamed::default(),
            relays: DailyRelays::default(),
            overload,
            defence: Arc::clone(&instances.defence),
            referrals: Referrals::new(),
        })
    }

    /// A service of its own, with so many instances. Tests call it, and programs of the release
    /// that had no [`super::Instances::seat`].
    #[doc(hidden)]
    pub fn new(
        settings: ServiceSettings,
        instances: usize,
        guests: Vec<GuestConfig>,
        overload: Arc<Overload>,
    ) -> Arc<Service> {
        let count = u16::try_from(instances).expect("an instance's number has 16 bits");
        super::Instances::new(count, count).seat(settings, guests, overload)
    }

    /// All seats, by instance number.
    pub fn seats(&self) -> Arc<[Arc<Seat>]> {
        Arc::clone(&self.seats.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// The seat of the instance that has this number now.
    pub(super) fn seat(&self, number: usize) -> Option<Arc<Seat>> {
        self.seats().iter().find(|seat| seat.number() == number).cloned()
    }

    /// The seat of an instance, unless the instance is gone.
    pub fn seat_of(&self, entry: &Arc<InstanceEntry>) -> Option<Arc<Seat>> {
        self.seats().iter().find(|seat| Arc::ptr_eq(&seat.entry, entry)).cloned()
    }

    /// Have a seat for each of these instances, and for no other; new ones have this role. The
    /// caller holds the owner's lock.
    pub(super) fn follow(&self, entries: &[Arc<InstanceEntry>], role: Role) {
        let before = self.seats();
        let seat = |entry: &Arc<InstanceEntry>| {
            let kept = before.iter().find(|seat| Arc::ptr_eq(&seat.entry, entry));
            kept.cloned().unwrap_or_else(|| Seat::new(entry, role))
        };
        let now: Arc<[Arc<Seat>]> = entries.iter().map(seat).collect();
        *self.seats.write().unwrap_or_else(PoisonError::into_inner) = Arc::clone(&now);
        let is_gone = |seat: &&Arc<Seat>| !now.iter().any(|other| Arc::ptr_eq(other, seat));
        for gone in before.iter().filter(is_gone) {
            gone.set_alive(false);
            gone.circuits.end();
            self.set_points(gone, Vec::new());
        }
    }

    /// An instance's share goes to the others: wake the publisher.
    pub(super) fn note_share(&self) {
        self.points_changed.notify_one();
    }

    /// What there is to merge: every instance with its points, by number. A draining instance is
    /// chosen only if there is no other.
    pub(super) fn hands(&self) -> Vec<Hand<IntroPointDesc>> {
        let local = if self.is_named_here() { self.local_percent() } else { 0 };
        let hand = |instance, points, weight: u16, percent: u8| {
            let share = u32::from(weight) * u32::from(percent);
            Hand { instance, points, share }
        };
        let seat = |seat: &Arc<Seat>| {
            let has_share = seat.has_share();
            hand(seat.number(), seat.points(), 1, if has_share { local } else { 0 })
        };
        let guest = |guest: &Arc<Guest>| {
            let here = if guest.config.engine == Engine::Ctor { local } else { 100 };
            let has_share = !guest.leaves() && guest.is_named();
            let percent = if has_share { guest.percent().min(here) } else { 0 };
            hand(guest.number, guest.points(), guest.config.weight, percent)
        };
        let mut hands: Vec<Hand<IntroPointDesc>> = self.seats().iter().map(seat).collect();
        hands.extend(self.guests().iter().map(guest));
        hands.sort_by_key(|hand| hand.instance);
        hands
    }

    /// Replace the subcredentials. Every core uses the new ones from its next INTRODUCE2 on.
    pub(super) fn set_subcredentials(&self, all: Vec<Subcredential>) {
        *self.subcredentials.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(all);
    }

    /// The subcredentials of every live period.
    pub(super) fn subcredentials(&self) -> Arc<Vec<Subcredential>> {
        Arc::clone(&self.subcredentials.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Replace the points of one seat and tell the control core, unless there were none and are
    /// none, or clients find no point of it. An instance that leaves has none that could be
    /// published.
    pub(crate) fn set_points(&self, seat: &Seat, mut points: Vec<IntroPointDesc>) {
        // Locked first: the control core sets the role, and then forgets the points.
        let mut now = seat.points.lock().unwrap_or_else(PoisonError::into_inner);
        if seat.entry.stage() >= Stage::Leaves || seat.role() == Role::Closed {
            points.clear();
        }
        let changes = !now.is_empty() || !points.is_empty();
        *now = Arc::new(points);
        drop(now);
        if !changes {
            return;
        }
        self.relays_today();
        if self.is_named(seat) {
            self.points_changed.notify_one();
        }
    }

    /// Set how much of their share of the points the instances on this machine get, in percent:
    /// in-process instances and C tor daemons, which use the same backends.
    pub fn set_local_percent(&self, percent: u8) {
        let percent = percent.min(100);
        if self.local_percent.swap(percent, Ordering::Relaxed) != percent {
            self.points_changed.notify_one();
        }
    }

    /// See [`Self::set_local_percent`].
    pub fn local_percent(&self) -> u8 {
        self.local_percent.load(Ordering::Relaxed)
    }

    /// Set why the others take over an in-process instance's share of the points, if they do;
    /// returns whether that has changed. On the control core alone.
    pub fn set_given_up(&self, seat: &Seat, why: Option<&'static str>) -> bool {
        let mut given_up = seat.given_up.lock().unwrap_or_else(PoisonError::into_inner);
        let changed = given_up.is_some() != why.is_some();
        *given_up = why;
        drop(given_up);
        if changed && seat.role() == Role::Named {
            self.points_changed.notify_one();
        }
        changed
    }

    /// What the descriptor may offer for all points, by these parameters of the network. In-process
    /// instances do congestion control with the consensus's value.
    pub(super) fn offer(&self, params: &NetParameters) -> Offer {
        let increment = sendme_increment(params);
        let does = |guest: &Arc<Guest>| {
            let now = guest.now();
            let offered = now.congestion_control.map(NonZeroU8::get);
            // A node does it as this one does, or not at all.
            let is_alike = offered == Some(increment) || guest.config.engine == Engine::Node;
            now.points.is_empty() || (offered.is_some() && is_alike)
        };
        Offer { congestion_control: self.guests().iter().all(does).then_some(increment) }
    }

    /// Wait until some points or shares have changed since the last call. For the control core
    /// alone.
    pub(super) async fn points_changed(&self) {
        self.points_changed.notified().await;
    }

    /// An introduction point has come up.
    pub(super) fn note_point_up(&self) {
        self.point_up.notify_waiters();
    }

    /// Wait until some introduction point comes up.
    pub(super) async fn point_is_up(&self) {
        self.point_up.notified().await;
    }

    /// A data core has ended: its instances get no more work, and their points leave the
    /// descriptor.
    pub fn note_core_down(&self, core: u16) {
        for seat in self.seats().iter().filter(|seat| seat.entry.core == core) {
            seat.set_alive(false);
            self.set_points(seat, Vec::new());
        }
    }

    /// Reserve a relay for a point. `false` when the relay carries one already, unless it may be
    /// `shared` with another instance's point.
    pub(super) fn reserve_relay(&self, relay: &RelayIds, shared: bool) -> bool {
        let mut relays = self.relays_in_use.lock().unwrap_or_else(PoisonError::into_inner);
        let points = relays.entry(relay.clone()).or_default();
        let reserved = shared || *points == 0;
        *points += usize::from(reserved);
        reserved
    }

    /// Give a relay back.
    pub(super) fn release_relay(&self, relay: &RelayIds) {
        let mut relays = self.relays_in_use.lock().unwrap_or_else(PoisonError::into_inner);
        match relays.get_mut(relay) {
            Some(points) if *points > 1 => *points -= 1,
            _ => drop(relays.remove(relay)),
        }
    }

    /// The relays that carry our points.
    pub(super) fn relays_in_use(&self) -> Vec<RelayIds> {
        let relays = self.relays_in_use.lock().unwrap_or_else(PoisonError::into_inner);
        relays.keys().cloned().collect()
    }

    /// Hand a rendezvous to the core with the least work; the instance `from`, through whose point
    /// it came, wins a tie. In single onion mode the core with the link to the rendezvous point
    /// goes first. A draining instance gets it only if no other can take it. Returns the instance.
    ///
    /// # Errors
    /// [`NoSeat`], when no core can take it, and the request.
    pub(super) fn dispatch(
        &self,
        from: usize,
        request: RendezvousRequest,
    ) -> Result<usize, (NoSeat, RendezvousRequest)> {
        let seats = self.seats();
        let mut order: Vec<(bool, u64, bool, &Arc<Seat>)> = seats
            .iter()
            .filter(|seat| seat.has_room())
            .map(|seat| (seat.is_draining(), seat.load(), seat.number() != from, seat))
            .collect();
        if order.is_empty() {
            return Err((NoSeat::CoresFull, request));
        }
        let owner = self.settings.single_onion.as_ref().and_then(|_| request.point.link_core());
        order.sort_by_key(|(drains, load, elsewhere, seat)| {
            (*drains, owner != Some(seat.entry.core), *load, *elsewhere)
        });
        let mut request = request;
        for (_, _, elsewhere, seat) in order {
            match seat.rendezvous.push(request) {
                Ok(()) => {
                    if elsewhere && let Some(from) = self.seat(from) {
                        from.counters.note_handed_off();
                    }
                    return Ok(seat.number());
                }
                Err(Full(back)) => request = back,
            }
        }
        Err((NoSeat::QueuesFull, request))
    }

    /// Request a check of all HSDirs. The result is the first [`super::status::Verification`] whose
    /// `answers` is no less than the returned number.
    pub fn want_check(&self) -> u64 {
        let number = self.checks_wanted.fetch_add(1, Ordering::Relaxed) + 1;
        self.check_wanted.notify_one();
        number
    }

    /// Wait for such a request. For the control core alone.
    pub(super) async fn check_wanted(&self) {
        self.check_wanted.notified().await;
    }

    /// The number of the latest request.
    pub(super) fn last_check_wanted(&self) -> u64 {
        self.checks_wanted.load(Ordering::Relaxed)
    }

    /// Client circuits that are open on every core.
    pub fn open_circuits(&self) -> usize {
        self.seats().iter().map(|seat| seat.circuits.len()).sum()
    }

    /// Whether a client circuit is open.
    pub fn has_circuit(&self, circuit: CircuitId) -> bool {
        let seat = self.seat(usize::from(circuit.instance));
        seat.is_some_and(|seat| seat.circuits.has(circuit.serial))
    }

    /// Close a client circuit, with the streams in it; `false` when it is not open.
    pub fn close_circuit(&self, circuit: CircuitId) -> bool {
        let seat = self.seat(usize::from(circuit.instance));
        seat.is_some_and(|seat| seat.circuits.close(circuit.serial))
    }

    /// Close every client circuit, with the streams in it.
    pub fn close_circuits(&self) {
        self.seats().iter().for_each(|seat| seat.circuits.close_all());
    }

    /// Whether every instance has an introduction point, except those that drain and guests that
    /// have failed.
    pub fn has_points_everywhere(&self) -> bool {
        self.has_points_at(&self.seats())
    }

    /// As [`Self::has_points_everywhere`], with only these seats.
    fn has_points_at(&self, seats: &[Arc<Seat>]) -> bool {
        let waited_for = |guest: &Arc<Guest>| {
            let now = guest.now();
            now.points.is_empty() && now.state != GuestState::Failed
        };
        let has_some = |seat: &Arc<Seat>| {
            seat.is_draining() || seat.role() == Role::Closed || !seat.points().is_empty()
        };
        seats.iter().all(has_some) && !self.guests().iter().any(waited_for) && self.has_points()
    }

    /// Whether there is an introduction point.
    pub fn has_points(&self) -> bool {
        self.seats().iter().any(|seat| !seat.points().is_empty())
            || self.guests().iter().any(|guest| !guest.points().is_empty())
    }

    /// Whether a client is being served on any core, or waits to be: a stream is open, or an
    /// introduction was accepted whose client has not begun a stream yet.
    pub fn is_busy(&self) -> bool {
        let busy = |seat: &Arc<Seat>| {
            let counters = &seat.counters;
            seat.waiting() + counters.rendezvous_young() + counters.streams_open() > 0
        };
        let queued = self.pow.as_ref().map_or(0, PowDefence::waiting);
        self.seats().iter().any(busy) || self.referrals.waiting() + queued > 0
    }
}

#[cfg(test)]
pub(super) mod tests;
