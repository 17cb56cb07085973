//! The introduction points of one instance: each point slot keeps one point up.
//!
//! ```text
//!            choose a relay         establish          lifetime or INTRODUCE2 used up,
//!   empty ------------------> held -----------> up ---- or another's point at the relay -.
//!     ^                        |  ^              |                                       v
//!     |   failed 3 times       |  '- backoff ----'  circuit lost: same relay,       lingers until
//!     '------------------------'                    same keys (cached descriptors   clients have
//!                                                   stay good)                      forgotten it
//! ```
//!
//! A point that is lost soon after it came up counts as a failed attempt: a relay that establishes
//! points and closes them again and again is given up. A point's lifetime begins with the choice of
//! its relay.
//!
//! A point is also replaced when its relay has left the consensus, as in C tor.
//!
//! Roulette may retire the points that descriptors have named: these linger for its grace only.
//!
//! A slot tells the service when its point comes up, and when the first attempt to bring a lost
//! point back has failed. No slot waits for another, so readiness never depends on all of them.

mod course;
mod lingering;
mod relays;
mod shown;

use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::RngExt as _;
use tokio::sync::watch;
use tor_netdir::Timeliness;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use self::course::{Course, PointEvent};
use self::lingering::LingeringPoints;
use self::relays::{Relays, Reserved};
use self::shown::ShownPoints;
use super::backlog::Backlog;
use super::intro::{self, EstablishedPoint, PointKeys};
use super::service::{Seat, Service};
use crate::limits;
use crate::runtime;
use crate::tor::circuits::PointCircuit;
use crate::tor::stack::CircuitPool;
use crate::tor::turns::Purpose;

/// What the slots of one instance share; all on one core.
pub(super) struct Points {
    /// The service.
    service: Arc<Service>,
    /// The instance's seat.
    seat: Arc<Seat>,
    /// Circuits of this core.
    pool: CircuitPool,
    /// Where INTRODUCE2 go for decryption.
    introductions: Arc<Backlog>,
    /// The points that are up.
    shown: ShownPoints,
    /// Relays of this instance's points.
    relays: Arc<Relays>,
    /// Points that were replaced and still answer.
    lingering: LingeringPoints<PointCircuit>,
}

/// A relay with the keys that a point has there.
struct RelayKeys {
    /// The relay.
    reserved: Reserved,
    /// The keys.
    keys: Arc<PointKeys>,
    /// When the point's lifetime ends.
    ends: Instant,
    /// Tells of each time that points were retired since the relay was chosen.
    retirements: watch::Receiver<Instant>,
}

impl Points {
    /// The slots of one instance, none of them up.
    pub(super) fn new(
        service: &Arc<Service>,
        seat: &Arc<Seat>,
        pool: &CircuitPool,
        introductions: &Arc<Backlog>,
    ) -> Arc<Points> {
        let slots = usize::from(service.settings.intro_points_per_instance);
        Arc::new(Points {
            service: Arc::clone(service),
            seat: Arc::clone(seat),
            pool: pool.clone(),
            introductions: Arc::clone(introductions),
            shown: ShownPoints::new(service, seat, slots),
            relays: Relays::new(service),
            lingering: LingeringPoints::new(PointCircuit::is_closed),
        })
    }

    /// Keep one slot's point up, for as long as the future is polled.
    pub(super) async fn keep_slot(&self, slot: usize) {
        let (mut held, mut course): (Option<RelayKeys>, _) = (None, Course::new());
        loop {
            if course.gives_up() {
                held = None;
                self.withdraw(slot);
            }
            let event = match held.take().or_else(|| self.choose()) {
                None => PointEvent::NoRelay,
                Some(mut place) => {
                    let event = self.attempt(slot, &mut place).await;
                    // After its lifetime a point gives up its relay and its keys.
                    held = (event != PointEvent::Spent).then_some(place);
                    event
                }
            };
            if course.apply(event) {
                self.back_off(&mut course).await;
            }
        }
    }

    /// One attempt at a relay, and the life of the point if it comes up.
    async fn attempt(&self, slot: usize, place: &mut RelayKeys) -> PointEvent {
        let point = match self.establish(slot, place).await {
            Ok(point) => point,
            Err(error) => {
                tracing::debug!(slot, "introduction point: {error}");
                self.withdraw(slot);
                return if error.is_ours() { PointEvent::NotAsked } else { PointEvent::Refused };
            }
        };
        let up_since = Instant::now();
        // Before the publisher hears of the point.
        self.service.note_unnamed(&place.keys);
        self.shown.announce(slot, Some(point.description.clone()));
        self.service.note_point_up();
        let mut grace_ends = None;
        tokio::select! {
            () = point.circuit.wait_for_close() => return PointEvent::Lost(up_since.elapsed()),
            () = place.keys.worn_out.notified() => {}
            () = runtime::sleep_until(place.ends) => {}
            end = retired(&mut place.retirements, &place.keys) => grace_ends = Some(end),
            () = relays::unlisted(self.pool.directory().as_ref(), &place.reserved.relay) => {
                tracing::debug!(slot, "the relay of an introduction point has left the consensus");
            }
            () = self.gives_way(&point.description) => {
                tracing::debug!(slot, "an instance elsewhere has a point at the same relay");
            }
        }
        self.lingering.push(point.circuit, Arc::clone(&place.keys), Instant::now());
        if let Some(end) = grace_ends {
            self.lingering.end_by(end);
            // The node may be named again before the slot has another point.
            self.shown.announce(slot, None);
        }
        PointEvent::Spent
    }

    /// Wait until this point has to leave its relay to an instance elsewhere, and there is another
    /// relay for it.
    async fn gives_way(&self, point: &IntroPointDesc) {
        loop {
            self.service.gives_way(point).await;
            let netdir = self.pool.directory().netdir(Timeliness::Timely);
            if netdir.is_ok_and(|netdir| self.relays.select_free(&netdir).is_some()) {
                return;
            }
            runtime::sleep(Duration::from_millis(limits::POINT_BACKOFF_MS_MAX)).await;
        }
    }

    /// Wait before the next attempt, twice as long as last time, with jitter; or until some point
    /// of the service comes up: then the network is back, and the waits start at the shortest
    /// again.
    async fn back_off(&self, course: &mut Course) {
        let backoff_ms = course.backoff_ms();
        let jitter = rand::rng().random_range(0..=backoff_ms / 2);
        tokio::select! {
            () = runtime::sleep(Duration::from_millis(backoff_ms + jitter)) => {
                course.apply(PointEvent::Waited);
            }
            () = self.service.point_is_up(), if course.has_waited() => {
                course.apply(PointEvent::NetworkBack);
                let jitter = rand::rng().random_range(0..=limits::POINT_BACKOFF_MS_MIN);
                runtime::sleep(Duration::from_millis(jitter)).await;
            }
        }
    }

    /// Close replaced points that no client can use any more, for as long as the future is polled.
    /// One after another: `onion::instance` says why.
    pub(super) async fn expire_lingering(&self) {
        let mut retirements = self.service.retirements();
        loop {
            let look = Duration::from_millis(limits::POINTS_LINGERING_LOOK_MS);
            // Also where no point of this instance is named now.
            if let Ok(Ok(())) = runtime::timeout(look, retirements.changed()).await {
                self.lingering.end_by(*retirements.borrow());
            }
            while self.lingering.has_useless(Instant::now()) {
                // By chance, since other instances close theirs at the same time.
                let gap_ms = limits::POINT_LEAVE_GAP_MS_MAX / 2..=limits::POINT_LEAVE_GAP_MS_MAX;
                let gap = Duration::from_millis(rand::rng().random_range(gap_ms));
                runtime::sleep(gap).await;
                self.lingering.close_one_useless(Instant::now());
            }
        }
    }

    /// Close the point that was replaced longest ago; returns whether there was one.
    pub(super) fn close_lingering(&self) -> bool {
        self.lingering.close_oldest()
    }

    /// Establish a point. Where circuits are rationed, one that the service can do without waits
    /// behind uploads and clients.
    async fn establish(
        &self,
        slot: usize,
        place: &RelayKeys,
    ) -> Result<EstablishedPoint, intro::IntroError> {
        let dos = self.service.settings.intro_dos;
        let (relay, counters) = (&place.reserved.relay, &self.seat.counters);
        let is_essential = self.service.is_essential(&self.seat, slot);
        let turn = (&self.pool, if is_essential { Purpose::Point } else { Purpose::Look });
        let is_direct = self.service.settings.single_onion.is_some();
        intro::establish(turn, is_direct, relay, &place.keys, dos, &self.introductions, counters)
            .await
    }

    /// A relay and new keys for it; `None` when no relay is left.
    fn choose(&self) -> Option<RelayKeys> {
        let netdir = self.pool.directory().netdir(Timeliness::Timely).ok()?;
        let reserved = self.relays.reserve(&netdir)?;
        let ends = Instant::now() + lifetime();
        let retirements = self.service.retirements();
        Some(RelayKeys { reserved, keys: PointKeys::generate(), ends, retirements })
    }

    /// Take a slot's point out of the descriptor, unless it was replaced and still answers.
    fn withdraw(&self, slot: usize) {
        let now = Instant::now();
        self.shown.withdraw(slot, |name| self.lingering.answers(name, now));
    }
}

/// Wait until the point with these keys is retired; returns when its grace ends. A point that no
/// descriptor has named is known to no client, and stays.
async fn retired(retirements: &mut watch::Receiver<Instant>, keys: &PointKeys) -> Instant {
    while retirements.changed().await.is_ok() {
        if keys.is_named() {
            return *retirements.borrow();
        }
    }
    std::future::pending().await
}

/// How long a point lives, drawn for each set of keys.
fn lifetime() -> Duration {
    let bounds = limits::POINT_LIFETIME_SECONDS_MIN..=limits::POINT_LIFETIME_SECONDS_MAX;
    Duration::from_secs(rand::rng().random_range(bounds))
}
