//! The honest clients of the simulation: visits at a fixed rate, of which seven in ten are by one
//! of 500 returning clients. One client in five is arti, the others are C tor.
//!
//! A client keeps its descriptor until the seed expires, or until each point has refused it. For
//! each attempt it solves a puzzle, and waits 4 s at its rendezvous point. C tor then tries again
//! with the same effort, and arti with a higher one. A client leaves after 60 s.
//!
//! One C tor in four is older than 0.4.9.14, and hangs when a point refuses a solution. That share
//! is an assumption. A real C tor also remembers refusals for two minutes, and the model only for
//! one visit. `tests/long/pow.rs` compares the rest with a real C tor.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use rand::RngExt as _;
use rand::rngs::StdRng;

use super::STEPS_PER_SECOND;
use crate::limits::POW_EFFORT_MAX;

const RETURNING: usize = 500;
/// The mean time of a solver for each unit of effort.
const SOLVING: Duration = Duration::from_millis(5);
const AT_RENDEZVOUS: Duration = Duration::from_secs(4);
/// The time of the service's circuit to the rendezvous point.
const BUILDING: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(60);
/// C tor asks each of six HSDirs once in 15 minutes, unless a connection succeeds.
const FETCHES_MAX: u32 = 6;

/// A descriptor, as HSDirs and clients hold it.
pub(super) struct SimulatedDescriptor<P> {
    pub(super) points: Vec<P>,
    pub(super) effort: u32,
    pub(super) seed_expires: Instant,
}

/// A single process or a cluster, as its clients see it.
pub(super) trait VisitedService {
    type Point;

    /// Returns the descriptor that HSDirs have.
    fn descriptor(&self) -> &Rc<SimulatedDescriptor<Self::Point>>;

    /// Whether a point's relay still acknowledges introductions.
    fn is_open(&self, point: &Self::Point, now: Instant) -> bool;

    /// An introduction of an honest client reaches a point.
    fn visit(&mut self, attempt: VisitAttempt, point: &Self::Point, effort: u32, now: Instant);
}

/// Names one introduction of a visit.
#[derive(Clone, Copy)]
pub(super) struct VisitAttempt {
    visit: u64,
    number: u32,
}

#[derive(Clone, Copy)]
enum NextStep {
    Choose,
    Send {
        point: usize,
        effort: u32,
    },
    /// The client leaves its rendezvous point.
    Retry,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ClientProgram {
    Arti,
    CTor,
    OldCTor,
}

const PROGRAMS: [ClientProgram; 5] = {
    use ClientProgram::{Arti, CTor, OldCTor};
    [Arti, CTor, CTor, CTor, OldCTor]
};

struct Visit<P> {
    /// The number of a returning client.
    client: Option<usize>,
    program: ClientProgram,
    has_solver: bool,
    began: Instant,
    descriptor: Option<Rc<SimulatedDescriptor<P>>>,
    /// The descriptor's points that have not refused.
    usable: Vec<usize>,
    fetches: u32,
    attempts: u32,
    /// Attempts with this descriptor that got no rendezvous.
    timeouts: u32,
    next: (Instant, NextStep),
}

pub(super) struct Population<P> {
    visits_per_second: f64,
    /// If not, all clients are built without the solver.
    pub(super) has_solvers: bool,
    /// The descriptor of each returning client.
    held: Vec<Option<Rc<SimulatedDescriptor<P>>>>,
    visits: BTreeMap<u64, Visit<P>>,
    visits_total: u64,
    counted_from: Instant,
    /// The time that each counted visit took; more than [`PATIENCE`] for one that has left.
    pub(super) waits: Vec<Duration>,
}

impl<P> Population<P> {
    pub(super) fn new(visits_per_second: f64, counted_from: Instant) -> Population<P> {
        let held = vec![None; RETURNING];
        Population {
            visits_per_second,
            has_solvers: true,
            held,
            visits: BTreeMap::new(),
            visits_total: 0,
            counted_from,
            waits: Vec::new(),
        }
    }

    pub(super) fn step(
        &mut self,
        service: &mut impl VisitedService<Point = P>,
        now: Instant,
        rng: &mut StdRng,
    ) {
        if rng.random_bool(self.visits_per_second / STEPS_PER_SECOND as f64) {
            self.begin_visit(now, rng);
        }
        while let Some((&oldest, visit)) = self.visits.first_key_value()
            && now >= visit.began + PATIENCE
        {
            self.end_visit(oldest, now);
        }
        for (number, visit) in self.visits.iter_mut().filter(|(_, visit)| visit.next.0 <= now) {
            visit.next = visit.step(*number, service, now, rng);
        }
    }

    /// The service begins the rendezvous of an attempt, whose client may have given it up.
    pub(super) fn note_turn(&mut self, attempt: VisitAttempt, now: Instant) {
        let is_awaited = |visit: &Visit<P>| {
            visit.attempts == attempt.number
                && matches!(visit.next, (leaves, NextStep::Retry) if now + BUILDING <= leaves)
        };
        if self.visits.get(&attempt.visit).is_some_and(is_awaited) {
            self.end_visit(attempt.visit, now + BUILDING);
        }
    }

    fn begin_visit(&mut self, now: Instant, rng: &mut StdRng) {
        let client = rng.random_bool(0.7).then(|| rng.random_range(0..RETURNING));
        let descriptor = client.and_then(|client| self.held[client].clone());
        let descriptor = descriptor.filter(|descriptor| now < descriptor.seed_expires);
        let visit = Visit {
            client,
            program: PROGRAMS
                [client.unwrap_or_else(|| rng.random_range(0..RETURNING)) % PROGRAMS.len()],
            has_solver: self.has_solvers,
            began: now,
            usable: (0..descriptor.as_ref().map_or(0, |held| held.points.len())).collect(),
            descriptor,
            fetches: 0,
            attempts: 0,
            timeouts: 0,
            next: (now, NextStep::Choose),
        };
        self.visits_total += 1;
        self.visits.insert(self.visits_total, visit);
    }

    fn end_visit(&mut self, number: u64, at: Instant) {
        let visit = self.visits.remove(&number).expect("the visit is under way");
        if visit.began >= self.counted_from {
            self.waits.push(at - visit.began);
        }
        if let Some(client) = visit.client {
            self.held[client] = visit.descriptor;
        }
    }
}

impl<P> Visit<P> {
    /// Takes the step that is due, and returns the next.
    fn step(
        &mut self,
        visit: u64,
        service: &mut impl VisitedService<Point = P>,
        now: Instant,
        rng: &mut StdRng,
    ) -> (Instant, NextStep) {
        let round_trip = Duration::from_millis(rng.random_range(300..=1500));
        let held = self.descriptor.clone().filter(|_| !self.usable.is_empty());
        let Some(descriptor) = held else {
            if self.fetches == FETCHES_MAX {
                return (now + PATIENCE, NextStep::Choose);
            }
            self.fetches += 1;
            self.timeouts = 0;
            self.usable = (0..service.descriptor().points.len()).collect();
            self.descriptor = Some(Rc::clone(service.descriptor()));
            return (now + 2 * round_trip, NextStep::Choose);
        };
        match self.next.1 {
            NextStep::Choose => {
                let point = self.usable[rng.random_range(0..self.usable.len())];
                let effort = if self.has_solver { self.effort(descriptor.effort) } else { 0 };
                // The number of tries of a solver is exponentially distributed.
                let solving = (SOLVING * effort).mul_f64(-rng.random_range(1e-9..1.0_f64).ln());
                (now + solving + round_trip, NextStep::Send { point, effort })
            }
            NextStep::Send { point, effort }
                if !service.is_open(&descriptor.points[point], now) =>
            {
                self.usable.retain(|usable| *usable != point);
                let hangs = self.program == ClientProgram::OldCTor && effort > 0;
                (if hangs { now + PATIENCE } else { now }, NextStep::Choose)
            }
            NextStep::Send { point, effort } => {
                self.attempts += 1;
                let attempt = VisitAttempt { visit, number: self.attempts };
                service.visit(attempt, &descriptor.points[point], effort, now);
                (now + AT_RENDEZVOUS, NextStep::Retry)
            }
            NextStep::Retry => {
                self.timeouts += 1;
                (now, NextStep::Choose)
            }
        }
    }

    fn effort(&self, suggested: u32) -> u32 {
        let raise =
            |effort: u32, _| if effort < 1000 { (2 * effort).max(8) } else { effort * 3 / 2 };
        let raises = if self.program == ClientProgram::Arti { self.timeouts } else { 0 };
        (0..raises).fold(suggested, raise).min(POW_EFFORT_MAX)
    }
}
