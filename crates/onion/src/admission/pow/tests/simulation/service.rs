//! The service of the simulation, with its defaults, 16 points and the HSDirs.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tor_linkspec::RelayIds;

use super::clients::{SimulatedDescriptor, VisitAttempt, VisitedService};
use super::{FloodedService, PointChanges};
use crate::admission::pow::effort::EffortControl;
use crate::admission::pow::nonces::{NonceKey, SpentNonces};
use crate::admission::pow::queue::{Priority, SharedEffortQueue};
use crate::admission::pow::renewal::{FloodSigns, PointRenewal};
use crate::config::PowSettings;
use crate::descriptor::short_point_id;
use crate::intro_point::PointKeys;
use crate::intro_point::store::{KnownPoint, PointClaim, PointPlace, PointStoreHandle};
use crate::limits::{
    INTRO_POINTS_DEFAULT, INTRODUCTIONS_PER_POINT_MAX, INTRODUCTIONS_PER_POINT_MIN,
    POW_SEED_OVERLAP_SECONDS, POW_SEED_SECONDS, POW_UPDATE_SECONDS,
};
use crate::publish::publisher::pacing::Pacing;

/// The times of a new point's circuit, of an upload, and of closing the old points.
pub(super) const ESTABLISHING: Duration = Duration::from_secs(3);
pub(super) const UPLOADING: Duration = Duration::from_secs(3);
const CLOSING: Duration = Duration::from_secs(2);

type Descriptor = SimulatedDescriptor<Arc<PointKeys>>;

#[derive(Clone, Copy)]
pub(super) enum Sender {
    Attacker,
    Honest(VisitAttempt),
}

/// An introduction.
struct SimulatedRequest {
    sender: Sender,
    point: Arc<PointKeys>,
}

pub(super) struct SimulatedService {
    queue: SharedEffortQueue<SimulatedRequest>,
    effort: EffortControl,
    suggested: u32,
    updated_at: Instant,
    nonces: SpentNonces,
    seed_ends: Instant,
    renewal: PointRenewal,
    store: PointStoreHandle,
    /// The point of each slot, and when its successor is up if it needs one.
    slots: Vec<(PointClaim, Option<Instant>)>,
    pacing: Pacing,
    /// Descriptors on their way, with their times of arrival.
    uploads: VecDeque<(Instant, Rc<Descriptor>)>,
    accepted: Rc<Descriptor>,
    rng: StdRng,
    changes: PointChanges,
}

impl FloodedService for SimulatedService {
    const NAME: &str = "RustBalance";

    fn new(now: Instant, seed: u64) -> SimulatedService {
        let queue_burst = PowSettings::default().queue_burst;
        let mut service = SimulatedService {
            queue: SharedEffortQueue::new(crate::limits::POW_QUEUE_RATE_DEFAULT, queue_burst, now),
            effort: EffortControl::default(),
            suggested: 0,
            updated_at: now,
            nonces: SpentNonces::default(),
            seed_ends: now + Duration::from_secs(POW_SEED_SECONDS),
            renewal: PointRenewal::new(0),
            store: PointStoreHandle::new(INTRO_POINTS_DEFAULT),
            slots: Vec::new(),
            pacing: Pacing::new(now),
            uploads: VecDeque::new(),
            accepted: Rc::new(SimulatedDescriptor {
                points: Vec::new(),
                effort: 0,
                seed_expires: now,
            }),
            rng: StdRng::seed_from_u64(seed),
            changes: PointChanges::default(),
        };
        service.slots = (0..INTRO_POINTS_DEFAULT).map(|_| (service.new_point(now), None)).collect();
        service.accepted = service.build_descriptor();
        service
    }

    fn flood(&mut self, count: u64, effort: u32, is_solved: bool, now: Instant) {
        let is_paid = self.queue.counts(effort);
        for left in (1..=count).rev() {
            // Where one is refused, so are the others.
            if is_paid && !is_solved || !is_paid && self.queue.refuses_unpaid(left) {
                return;
            }
            let points = &self.accepted.points;
            let point = Arc::clone(&points[self.rng.random_range(0..points.len())]);
            self.introduce(SimulatedRequest { sender: Sender::Attacker, point }, effort, now);
        }
    }

    fn step(&mut self, now: Instant) -> Vec<Sender> {
        let mut served = Vec::new();
        while let Some(request) = self.queue.with(|queue| queue.pop(now)) {
            request.point.count_introduction();
            served.push(request.sender);
        }
        self.keep_points(now);
        self.publish(now);
        if now >= self.updated_at + Duration::from_secs(POW_UPDATE_SECONDS) {
            self.update(now);
        }
        served
    }

    fn changes(&self) -> PointChanges {
        self.changes
    }
}

impl SimulatedService {
    /// As `PowDefence::admit` and `enqueue`, for a solution that is right.
    fn introduce(&mut self, request: SimulatedRequest, effort: u32, now: Instant) {
        if request.point.has_ended(now) {
            return;
        }
        let priority = if self.queue.counts(effort) {
            self.nonces.unwritten.clear();
            let is_new = self.nonces.spend(NonceKey::new(self.rng.random(), effort));
            is_new.then(|| Priority::draw(effort, &mut self.rng))
        } else {
            (!self.queue.refuses_unpaid(1)).then_some(Priority::UNPAID)
        };
        if let Some(priority) = priority {
            self.queue.with(|queue| queue.push(request, priority, now));
        }
    }

    /// As `FloodControl::poll`.
    fn update(&mut self, now: Instant) {
        self.updated_at = now;
        let superseded = self.store.superseded();
        let is_listed =
            |point: &Arc<PointKeys>| superseded.contains(&short_point_id(&point.session_id()));
        if self.uploads.is_empty() && !self.accepted.points.iter().any(is_listed) {
            self.store.end_superseded(now);
        }
        let load = self.queue.with(|queue| queue.take_load(self.suggested, now));
        let suggested = self.effort.update(load, now);
        if std::mem::replace(&mut self.suggested, suggested) != suggested {
            self.pacing.want_for_access(now);
        }
        let can_renew = superseded.is_empty() && self.uploads.is_empty();
        let signs = FloodSigns { suggested, backlog: load.backlog, can_renew, swapped_at: None };
        if self.renewal.is_due(signs, now) {
            self.store.supersede();
            self.changes.renewals += 1;
        }
        self.queue.set_cached_effort_min(self.renewal.cached_effort_min);
    }

    /// Gives superseded and worn points successors. The old ones linger.
    fn keep_points(&mut self, now: Instant) {
        for slot in 0..self.slots.len() {
            let (point, successor_at) = &mut self.slots[slot];
            if (point.is_superseded() || point.keys.introductions_left() == 0)
                && *successor_at.get_or_insert(now + ESTABLISHING) <= now
            {
                self.changes.new_relays += u64::from(!point.is_superseded());
                self.slots[slot] = (self.new_point(now), None);
                self.pacing.want_for_access(now);
            }
        }
    }

    fn publish(&mut self, now: Instant) {
        if now >= self.seed_ends {
            self.seed_ends += Duration::from_secs(POW_SEED_SECONDS);
            self.nonces = SpentNonces::default();
            self.pacing.want(now);
        }
        if self.pacing.take(now) {
            self.changes.uploads += 1;
            self.uploads.push_back((now + UPLOADING, self.build_descriptor()));
        }
        while self.uploads.front().is_some_and(|(arrives, _)| *arrives <= now) {
            self.accepted = self.uploads.pop_front().expect("the first upload has arrived").1;
        }
    }

    fn build_descriptor(&self) -> Rc<Descriptor> {
        let points: Vec<_> = self.slots.iter().map(|(point, _)| Arc::clone(&point.keys)).collect();
        points.iter().for_each(|point| point.set_published());
        let seed_expires = self.seed_ends + Duration::from_secs(POW_SEED_OVERLAP_SECONDS);
        Rc::new(SimulatedDescriptor { points, effort: self.suggested, seed_expires })
    }

    fn new_point(&mut self, now: Instant) -> PointClaim {
        let lasts =
            self.rng.random_range(INTRODUCTIONS_PER_POINT_MIN..=INTRODUCTIONS_PER_POINT_MAX);
        let place = PointPlace { instance: 0, slot: Some(0), ends: now + Duration::from_hours(18) };
        self.store.add(KnownPoint::new(PointKeys::with_limit(lasts), RelayIds::empty(), place))
    }
}

impl VisitedService for SimulatedService {
    type Point = Arc<PointKeys>;

    fn descriptor(&self) -> &Rc<Descriptor> {
        &self.accepted
    }

    fn is_open(&self, point: &Self::Point, now: Instant) -> bool {
        !point.has_ended(now - CLOSING)
    }

    fn visit(&mut self, attempt: VisitAttempt, point: &Self::Point, effort: u32, now: Instant) {
        let sender = Sender::Honest(attempt);
        let point = Arc::clone(point);
        self.introduce(SimulatedRequest { sender, point }, effort, now);
    }
}
