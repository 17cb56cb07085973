//! Keeps the introduction points of one instance established; [`crate::instance_task`] runs this
//! code. The instance has a fixed number of *slots*. Each slot is a loop that maintains one point.
//!
//! A slot chooses a relay, generates keys, and establishes the point there. Then:
//!
//! | event | the slot's reaction |
//! |---|---|
//! | an attempt fails | backs off and tries again; after three failures, chooses another relay |
//! | the circuit is lost | keeps the relay and the keys, so that cached descriptors stay valid |
//! | a relay of the circuit hangs or is slow | moves the point to a circuit on a better path |
//! | all points of the instance are down | replaces one point, as after a restart |
//! | the point has used up its lifetime or its INTRODUCE2 messages | replaces the point |
//! | the relay has left the consensus | replaces the point, as C tor does |
//! | an instance outside this process uses the same relay | may have to replace the point |
//!
//! A point that is due for replacement is *spent*. A replaced point lingers.
//!
//! A point that is lost soon after it came up counts as a failed attempt, so the slot gives up a
//! relay that closes its points again and again. A point's lifetime begins with the choice of its
//! relay.
//!
//! Other components can make the slots replace all published points, in two ways. The points are
//! *retired* when a client's authorization is revoked, or by Roulette. A retired point lingers only
//! for a grace period. The points are *superseded* in reaction to a flood. Each slot then generates
//! new keys, but keeps its relay and its lifetime.
//!
//! A slot begins with its stored point, if the point store has one. That point may come from an
//! earlier process, or from the generation of the service that ran before a reload. A generation
//! *yields* its points when a newer generation or another process takes them over. A *claim* marks
//! a stored point as used by a generation.
//!
//! A slot reports to the service's instance table, from which descriptors are built. It reports
//! when its point comes up, and when the first attempt to re-establish a lost point has failed. No
//! slot waits for another, so the service can become ready while some slots still fail.

mod establishment;
mod inherited_points;
mod lingering_points;
mod relay_choice;
mod reported_points;
pub(crate) mod reservations;
mod retry;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::RngExt as _;
use rustbalance_runtime as runtime;
use rustbalance_tor::circuits::PointPaths;
use rustbalance_tor::stack::CircuitPool;
use rustbalance_types::clock;
use tor_linkspec::OwnedCircTarget;
use tor_netdir::Timeliness;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use self::lingering_points::LingeringPoints;
use self::relay_choice::{Relays, ReservedRelay};
use self::reported_points::ReportedPoints;
use self::reservations::RelayReservations;
use self::retry::{PointEvent, RetryState};
use crate::config::{IntroDos, ServiceSettings};
use crate::descriptor::short_point_id;
use crate::instance_table::{InstanceTable, LocalInstance};
use crate::intro_point::backlog::Backlog;
use crate::intro_point::store::{
    GenerationPhase, KnownPoint, PointClaim, PointPlace, PointStoreHandle,
};
use crate::intro_point::{EstablishedPoint, PointKeys};
use crate::limits;

/// The state that the slots of one instance share. All slots run on one core.
pub(crate) struct PointManager {
    /// The rate limit on introductions that each point's relay is asked to apply.
    dos: Option<IntroDos>,
    /// Whether circuits go straight to the relay, in single onion mode.
    is_direct: bool,
    table: Arc<InstanceTable>,
    /// This instance's entry in `table`.
    local: Arc<LocalInstance>,
    /// Builds circuits on this core.
    pool: CircuitPool,
    /// The queue of INTRODUCE2 messages that wait for decryption.
    introductions: Arc<Backlog>,
    /// The points that the slots have reported for publishing.
    reported: ReportedPoints,
    /// The paths of the circuits to the points.
    paths: PointPaths,
    relays: Arc<Relays>,
    lingering: LingeringPoints<LingeringCircuit>,
    /// This generation's handle on the point store, which keeps points across reloads and restarts.
    store: PointStoreHandle,
    /// Whether a point has been up since the start, or since the last outage of all points.
    has_been_up: AtomicBool,
}

/// The point of a slot, with its relay.
pub(crate) struct SlotPoint {
    /// Gives access to the stored point: its keys, its relay, its slot and the end of its lifetime.
    claim: PointClaim,
    /// Keeps the service's other points from choosing this relay.
    _reservation: ReservedRelay,
    /// The relay's last known entry in the directory.
    relay: Option<OwnedCircTarget>,
}

/// The open circuit of a lingering point.
struct LingeringCircuit {
    claim: PointClaim,
    point: Arc<EstablishedPoint>,
    /// The queue to which the circuit delivers INTRODUCE2 messages until a newer generation takes
    /// it over.
    introductions: Arc<Backlog>,
}

impl LingeringCircuit {
    /// Whether the circuit has closed, or has passed to a newer generation.
    fn is_gone(&self) -> bool {
        self.point.circuit.is_closed() || !self.point.delivers_to(&self.introductions)
    }
}

impl PointManager {
    pub(crate) fn new(
        settings: &ServiceSettings,
        table: &Arc<InstanceTable>,
        reservations: &Arc<RelayReservations>,
        local: &Arc<LocalInstance>,
        pool: &CircuitPool,
        introductions: &Arc<Backlog>,
    ) -> Arc<PointManager> {
        let slots = usize::from(settings.intro_points_per_instance);
        Arc::new(PointManager {
            dos: settings.intro_dos,
            is_direct: settings.single_onion.is_some(),
            table: Arc::clone(table),
            local: Arc::clone(local),
            pool: pool.clone(),
            introductions: Arc::clone(introductions),
            reported: ReportedPoints::new(table, local, slots),
            paths: PointPaths::default(),
            relays: Relays::new(table, reservations),
            lingering: LingeringPoints::new(LingeringCircuit::is_gone, |gone| gone.claim.end()),
            store: table.point_store(),
            has_been_up: AtomicBool::new(false),
        })
    }

    /// Claim the point that a slot had in an older generation, in another process, or before a
    /// restart of this core.
    pub(crate) fn inherit(&self, slot: u8) -> Option<SlotPoint> {
        let instance = self.local.entry.number;
        let claim =
            self.store.claim(|place| place.instance == instance && place.slot == Some(slot))?;
        let reserved = self.relays.reserve_relay(claim.relay.clone(), true)?;
        Some(SlotPoint { claim, _reservation: reserved, relay: None })
    }

    /// Keep one slot's point established, for as long as the future is polled. `current` is the
    /// point to begin with, if any.
    pub(crate) async fn maintain_slot(&self, slot: u8, mut current: Option<SlotPoint>) {
        let mut retry = RetryState::new();
        loop {
            self.store.until(|| self.store.phase() != GenerationPhase::Yielded).await;
            if retry.gives_up_relay() {
                current.iter().for_each(|given_up| given_up.claim.end());
                // Choose the new relay while the old one is still reserved, so that the old one is
                // not chosen again.
                current = self.new_point(slot);
                self.withdraw(slot);
            }
            let (event, next) = match current.or_else(|| self.new_point(slot)) {
                None => (PointEvent::NoRelay, None),
                Some(chosen) => self.attempt(slot, chosen).await,
            };
            current = next;
            let must_wait = retry.apply(event);
            if must_wait {
                let attempt_ended = clock::now();
                self.back_off(&mut retry).await;
                // A failure does not count against the relay if the link to our guard was lost.
                // Check that after the wait, since a circuit may close before the loss of its link
                // is recorded.
                let has_failed = matches!(event, PointEvent::Lost(_) | PointEvent::Refused);
                if has_failed && self.pool.has_lost_link_around(attempt_ended) {
                    retry.apply(PointEvent::LinkWasLost);
                }
            }
        }
    }

    /// Try once to establish the point and, on success, wait until it is lost or due for
    /// replacement. Returns the outcome, and the point for the next attempt, or `None` if the slot
    /// must choose a new relay.
    async fn attempt(&self, slot: u8, mut chosen: SlotPoint) -> (PointEvent, Option<SlotPoint>) {
        let SlotPoint { claim, relay: last_known, .. } = &mut chosen;
        let established = async {
            let relay =
                self.current_relay(claim).or_else(|event| last_known.clone().ok_or(event))?;
            *last_known = Some(relay.clone());
            Ok((self.establish(Some(slot), claim, &relay).await?, relay))
        };
        let (mut point, relay) = match established.await {
            Ok(established) => established,
            Err(PointEvent::Spent) => {
                self.withdraw(slot);
                return (PointEvent::Spent, self.release_spent(slot, chosen, drop));
            }
            Err(event) => {
                self.withdraw(slot);
                self.note_outage_once();
                return (event, Some(chosen));
            }
        };
        let up_since = clock::now();
        // The table tracks new points, to mark each as published once a descriptor lists it. Add
        // the point there before the publisher learns of it.
        self.table.note_unpublished_point(&claim.keys);
        self.reported.set_point(slot.into(), Some(point.description.clone()));
        self.has_been_up.store(true, Ordering::Relaxed);
        // Wait until the point is spent (`true`), or until its circuit has closed or has passed to
        // a newer generation (`false`). Meanwhile, move the point whenever a better path exists.
        let is_spent = loop {
            let better_circuit = tokio::select! {
                () = point.circuit.wait_for_close() => break false,
                () = self.store.until(|| !point.delivers_to(&self.introductions)) => break false,
                () = self.store.until(|| claim.keys.is_retired()) => break true,
                () = self.wait_until_spent(claim, &relay, &point.description) => break true,
                circuit = Box::pin(self.better_circuit(slot, &point, &relay)) => circuit,
            };
            point = Box::pin(self.move_point(slot, claim, point, &relay, better_circuit)).await;
        };
        if is_spent {
            if claim.keys.is_retired() {
                // Withdraw the retired point now: Roulette may select this node again before the
                // slot has a new point.
                self.reported.set_point(slot.into(), None);
            }
            let linger = |claim| self.linger(claim, point);
            return (PointEvent::Spent, self.release_spent(slot, chosen, linger));
        }
        if self.store.phase() == GenerationPhase::Yielded {
            return (PointEvent::Yielded, Some(chosen));
        }
        tracing::debug!(slot, "an introduction point has lost its circuit");
        (PointEvent::Lost(clock::since(up_since)), Some(chosen))
    }

    /// If all points of the instance are down, asks the store to replace one of them, once for each
    /// outage. Clients may have found all these points failing, and C tor's client avoids a failed
    /// point for two minutes.
    fn note_outage_once(&self) {
        let instance = self.local.entry.number;
        if self.store.phase() == GenerationPhase::Active
            && !self.store.has_open_point_of(instance)
            && self.has_been_up.swap(false, Ordering::Relaxed)
        {
            self.store.note_outage(instance);
        }
    }

    /// Wait until a point is due for replacement. Does not return while a newer generation or
    /// process is taking over this generation's points.
    async fn wait_until_spent(
        &self,
        claim: &PointClaim,
        relay: &OwnedCircTarget,
        point: &IntroPointDesc,
    ) {
        tokio::select! {
            // The point has reached its limit of introductions, or will soon.
            () = self.table.wear.wait_until_due(&claim.keys) => {}
            () = runtime::sleep_until(claim.place().ends) => {}
            // The store has taken the point out of its slot, or has superseded it.
            () = self.store.until(|| claim.place().slot.is_none() || claim.is_superseded()) => {}
            () = relay_choice::wait_until_unusable(self.pool.directory().as_ref(), relay) => {
                tracing::debug!("the relay of an introduction point is unlisted or MiddleOnly");
            }
            () = self.wait_until_displaced(point) => {
                tracing::debug!("an external instance has a point at the same relay");
            }
        }
        self.store.until(|| self.store.phase() != GenerationPhase::Yielded).await;
    }

    /// Passes the claim on the `spent` point to `release`, which drops it or lets the point linger.
    /// If the point was superseded, returns a point with new keys at the same relay.
    fn release_spent(
        &self,
        slot: u8,
        spent: SlotPoint,
        release: impl FnOnce(PointClaim),
    ) -> Option<SlotPoint> {
        let SlotPoint { claim, _reservation, relay } = spent;
        let place = claim.place();
        let keeps_relay = claim.is_superseded() && place.slot == Some(slot);
        let successor = keeps_relay
            .then(|| self.store.add(KnownPoint::new(self.new_keys(), claim.relay.clone(), place)));
        release(claim);
        Some(SlotPoint { claim: successor?, _reservation, relay })
    }

    /// Keep a point open for clients that have an older descriptor.
    fn linger(&self, claim: PointClaim, point: Arc<EstablishedPoint>) {
        claim.linger_at(self.local.entry.number);
        let keys = Arc::clone(&claim.keys);
        let linger_until = claim.place().ends;
        let introductions = Arc::clone(&self.introductions);
        let circuit = LingeringCircuit { claim, point, introductions };
        self.lingering.push(circuit, keys, linger_until, clock::now());
    }

    /// Waits until this point must move because an external instance (one outside this process) has
    /// a point at the same relay, and until another relay is free to move to.
    async fn wait_until_displaced(&self, point: &IntroPointDesc) {
        loop {
            self.table.wait_for_relay_conflict(point).await;
            let netdir = self.pool.directory().netdir(Timeliness::Timely);
            if netdir.is_ok_and(|netdir| self.relays.select_free(&netdir).is_some()) {
                return;
            }
            runtime::sleep(Duration::from_millis(limits::POINT_BACKOFF_MS_MAX)).await;
        }
    }

    /// Wait before the next attempt, with exponential back-off and jitter. If another point of the
    /// service comes up meanwhile, the network is back: the wait ends early, and the back-off is
    /// reset.
    async fn back_off(&self, retry: &mut RetryState) {
        let backoff_ms = retry.backoff_ms();
        let jitter = rand::rng().random_range(0..=backoff_ms / 2);
        tokio::select! {
            () = runtime::sleep(Duration::from_millis(backoff_ms + jitter)) => {
                retry.apply(PointEvent::Waited);
            }
            () = self.table.wait_for_point_up(), if retry.has_backed_off() => {
                retry.apply(PointEvent::NetworkBack);
                let jitter = rand::rng().random_range(0..=limits::POINT_BACKOFF_MS_MIN);
                runtime::sleep(Duration::from_millis(jitter)).await;
            }
        }
    }

    /// Closes lingering points that no client can use any more, for as long as the future is
    /// polled. They close one at a time, because a C tor relay may delay the second of two DESTROYs
    /// that arrive together.
    pub(crate) async fn expire_lingering(&self) {
        let mut changes = self.store.changes();
        loop {
            let poll = Duration::from_millis(limits::POINTS_LINGERING_POLL_MS);
            let _ = runtime::timeout(poll, changes.changed()).await;
            // The most unusable points seen in this pass. The more there are, the shorter the gaps.
            let mut unusable_max = 0;
            while let unusable @ 1.. = self.lingering.unusable_count(clock::now()) {
                unusable_max = unusable_max.max(unusable as u64);
                let gap_ms = (limits::POINTS_USELESS_CLOSE_MS_MAX / unusable_max)
                    .clamp(2 * limits::POINT_CLOSE_GAP_MS, limits::POINT_LEAVE_GAP_MS_MAX);
                // Add jitter, since other instances close their points at the same time.
                let gap = Duration::from_millis(rand::rng().random_range(gap_ms / 2..=gap_ms));
                runtime::sleep(gap).await;
                self.lingering.close_one_unusable(clock::now());
            }
        }
    }

    /// Close the point that was replaced longest ago; returns whether there was one.
    pub(crate) fn close_oldest_lingering(&self) -> bool {
        self.lingering.close_oldest()
    }

    /// Choose a relay, and generate keys for a new point there; `None` when no relay is left.
    fn new_point(&self, slot: u8) -> Option<SlotPoint> {
        let netdir = self.pool.directory().netdir(Timeliness::Timely).ok()?;
        let reserved = self.relays.reserve(&netdir)?;
        let ends = clock::now() + lifetime();
        let place = PointPlace { instance: self.local.entry.number, slot: Some(slot), ends };
        let point = KnownPoint::new(self.new_keys(), reserved.ids.clone(), place);
        Some(SlotPoint { claim: self.store.add(point), _reservation: reserved, relay: None })
    }

    fn new_keys(&self) -> Arc<PointKeys> {
        PointKeys::for_load(self.table.load_factor())
    }

    /// Takes a slot's point out of the descriptor, unless it lingers and clients can still use it.
    /// A superseded point is always taken out, because the superseded points close only when
    /// descriptors list none of them.
    fn withdraw(&self, slot: u8) {
        let now = clock::now();
        self.reported.withdraw(slot.into(), |key| {
            self.lingering.has_usable(key, now)
                && !self.store.superseded().contains(&short_point_id(key))
        });
    }
}

/// Returns a random lifetime for a new point.
fn lifetime() -> Duration {
    let bounds = limits::POINT_LIFETIME_SECONDS_MIN..=limits::POINT_LIFETIME_SECONDS_MAX;
    Duration::from_secs(rand::rng().random_range(bounds))
}
