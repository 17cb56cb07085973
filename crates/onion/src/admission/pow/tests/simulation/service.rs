//! The service of the simulation, with its defaults, 16 points and the HSDirs.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tor_linkspec::RelayIds;

use super::clients::{SimulatedDescriptor, VisitAttempt, VisitedService};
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
pub(super) struct SimulatedRequest {
    pub(super) sender: Sender,
    pub(super) point: Arc<PointKeys>,
    pub(super) effort: u32,
    pub(super) is_solved: bool,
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
    pub(super) rounds: u64,
    pub(super) renewals: u64,
    pub(super) new_relays: u64,
}

impl SimulatedService {
    pub(super) fn new(now: Instant, seed: u64) -> SimulatedService {
        let queue_burst = PowSettings::default().queue_burst;
        let mut service = SimulatedService {
            queue: SharedEffortQueue::new(crate::limits::POW_QUEUE_RATE_DEFAULT, queue_burst, now),
            effort: EffortControl::new(0, now),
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
            rounds: 0,
            renewals: 0,
            new_relays: 0,
        };
        service.slots = (0..INTRO_POINTS_DEFAULT).map(|_| (service.new_point(now), None)).collect();
        service.accepted = service.build_descriptor();
        service
    }

    /// So many introductions of the attacker come.
    pub(super) fn flood(&mut self, count: u64, effort: u32, is_solved: bool, now: Instant) {
        let priority = Priority::of_claim(effort, self.suggested);
        for left in (1..=count).rev() {
            // Where one is refused, so are the others.
            if self.queue.refuses(priority, left) || priority.is_paid() && !is_solved {
                return;
            }
            let points = &self.accepted.points;
            let point = Arc::clone(&points[self.rng.random_range(0..points.len())]);
            self.introduce(
                SimulatedRequest { sender: Sender::Attacker, point, effort, is_solved },
                now,
            );
        }
    }

    /// As `PowDefence::admit` and `enqueue`.
    pub(super) fn introduce(&mut self, request: SimulatedRequest, now: Instant) {
        let priority = Priority::of_claim(request.effort, self.suggested);
        if !request.point.has_ended(now)
            && !self.queue.refuses(priority, 1)
            && (!priority.is_paid() || self.verify(&request))
        {
            self.queue.with(|queue| queue.push(request, priority, now));
        }
    }

    /// Runs the service until `now`; returns the senders whose rendezvous begins.
    pub(super) fn step(&mut self, now: Instant) -> Vec<Sender> {
        let mut served = Vec::new();
        while let Some((request, priority)) = self.queue.with(|queue| queue.pop(now)) {
            let is_right = priority.is_paid() || request.effort == 0 || self.verify(&request);
            if !priority.is_paid() {
                let proved = if is_right { request.effort } else { 0 };
                self.queue.with(|queue| queue.note_unpaid(proved));
            }
            if is_right {
                request.point.count_introduction();
                served.push(request.sender);
            }
        }
        self.keep_points(now);
        self.publish(now);
        if now >= self.updated_at + Duration::from_secs(POW_UPDATE_SECONDS) {
            self.update(now);
        }
        served
    }

    fn verify(&mut self, request: &SimulatedRequest) -> bool {
        self.nonces.unwritten.clear();
        request.is_solved && self.nonces.spend(NonceKey::new(self.rng.random(), request.effort))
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
        let suggested = self.effort.update(self.suggested, load, now);
        if std::mem::replace(&mut self.suggested, suggested) != suggested {
            self.pacing.want_for_access(now);
        }
        let can_renew = superseded.is_empty() && self.uploads.is_empty();
        let signs = FloodSigns {
            suggested,
            stuck_effort_max: load.stuck_effort_max,
            can_renew,
            swapped_at: None,
        };
        if self.renewal.is_due(signs, now) {
            self.store.supersede();
            self.renewals += 1;
        }
    }

    /// Gives superseded and worn points successors. The old ones linger.
    fn keep_points(&mut self, now: Instant) {
        for slot in 0..self.slots.len() {
            let (point, successor_at) = &mut self.slots[slot];
            if (point.is_superseded() || point.keys.introductions_left() == 0)
                && *successor_at.get_or_insert(now + ESTABLISHING) <= now
            {
                self.new_relays += u64::from(!point.is_superseded());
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
            self.rounds += 1;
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
        self.introduce(SimulatedRequest { sender, point, effort, is_solved: true }, now);
    }
}
