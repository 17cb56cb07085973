//! A model of a C tor 0.4.9 service with the same queue rate, for comparison. It has three points,
//! which never close, and every solution reaches its queue.
//!
//! The highest effort leaves the queue first, and of equal efforts the oldest. Every five minutes,
//! the effort rises if clients of that effort have waited or were dropped, and falls by a third if
//! no client has waited.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use rustbalance_types::token_bucket::{TokenBucket, TokenRate};

use super::clients::{SimulatedDescriptor, VisitAttempt, VisitedService};
use super::service::Sender;
use super::{FloodedService, PointChanges};
use crate::limits::{POW_QUEUE_BURST_SECONDS, POW_QUEUE_RATE_DEFAULT, POW_SEED_SECONDS};

const UPDATE_PERIOD: Duration = Duration::from_mins(5);
const WAIT_MAX: Duration = Duration::from_secs(15);
/// A queue of this length counts as a backlog.
const QUEUE_LOW: usize = POW_QUEUE_RATE_DEFAULT as usize / 4;
/// A queue of this length drops its lower half.
const QUEUE_HIGH: usize = POW_QUEUE_RATE_DEFAULT as usize * 60;

/// The figures from which the next effort is computed.
#[derive(Default)]
struct UpdatePeriod {
    effort_sum: u64,
    served: u64,
    dropped_effort_max: u32,
    had_backlog: bool,
}

pub(super) struct CTorService {
    /// The clients in their order, with their arrival times.
    queue: BTreeMap<(Reverse<u32>, u64), (Sender, Instant)>,
    serial: u64,
    turns: TokenBucket,
    period: UpdatePeriod,
    updated_at: Instant,
    effort: u32,
    descriptor: Rc<SimulatedDescriptor<()>>,
    uploads: u64,
}

impl CTorService {
    fn push(&mut self, sender: Sender, effort: u32, now: Instant) {
        self.serial += 1;
        self.period.effort_sum += u64::from(effort);
        self.queue.insert((Reverse(effort), self.serial), (sender, now));
        if self.queue.len() >= QUEUE_HIGH {
            let middle = *self.queue.keys().nth(QUEUE_HIGH / 2).expect("the queue is longer");
            self.queue.split_off(&middle);
            self.period.dropped_effort_max = self.period.dropped_effort_max.max(middle.0.0);
        }
    }

    fn update_effort(&mut self) {
        let UpdatePeriod { effort_sum, served, dropped_effort_max, had_backlog } =
            std::mem::take(&mut self.period);
        let is_first_paid = self.queue.keys().next().is_some_and(|key| key.0.0 >= self.effort);
        if dropped_effort_max > self.effort || had_backlog && is_first_paid {
            self.effort = (self.effort + 1).max((effort_sum / served.max(1)) as u32);
        } else if !had_backlog && self.queue.len() < QUEUE_LOW {
            self.effort = self.effort * 2 / 3;
        }
    }

    fn publish(&mut self, seed_expires: Instant) {
        let points = self.descriptor.points.clone();
        self.descriptor =
            Rc::new(SimulatedDescriptor { points, effort: self.effort, seed_expires });
        self.uploads += 1;
    }
}

impl FloodedService for CTorService {
    const NAME: &str = "C tor";

    fn new(now: Instant, _: u64) -> CTorService {
        let burst = POW_QUEUE_RATE_DEFAULT * POW_QUEUE_BURST_SECONDS;
        let seed_expires = now + Duration::from_secs(POW_SEED_SECONDS);
        CTorService {
            queue: BTreeMap::new(),
            serial: 0,
            turns: TokenBucket::new(TokenRate::per_second(POW_QUEUE_RATE_DEFAULT, burst), now),
            period: UpdatePeriod::default(),
            updated_at: now,
            effort: 0,
            descriptor: Rc::new(SimulatedDescriptor {
                points: vec![(); 3],
                effort: 0,
                seed_expires,
            }),
            uploads: 0,
        }
    }

    fn flood(&mut self, count: u64, effort: u32, is_solved: bool, now: Instant) {
        if effort > 0 && !is_solved {
            return;
        }
        // More than twice the rate keep the queue no fuller, and only slow the simulation down.
        let queued =
            if effort == 0 { count.min(u64::from(POW_QUEUE_RATE_DEFAULT) / 5) } else { count };
        (0..queued).for_each(|_| self.push(Sender::Attacker, effort, now));
    }

    fn step(&mut self, now: Instant) -> Vec<Sender> {
        let mut served = Vec::new();
        while self.turns.next_token_at(now) <= now
            && let Some((_, (sender, arrived))) = self.queue.pop_first()
        {
            if now <= arrived + WAIT_MAX {
                self.turns.reserve(now);
                served.push(sender);
            }
        }
        self.period.served += served.len() as u64;
        self.period.had_backlog |= self.queue.len() >= QUEUE_LOW;
        if now >= self.updated_at + UPDATE_PERIOD {
            self.updated_at = now;
            self.update_effort();
        }
        let SimulatedDescriptor { effort: published, seed_expires, .. } = *self.descriptor;
        if now >= seed_expires {
            self.publish(now + Duration::from_secs(POW_SEED_SECONDS));
        } else if 100 * u64::from(self.effort.abs_diff(published)) > 15 * u64::from(published) {
            self.publish(seed_expires);
        }
        served
    }

    fn changes(&self) -> PointChanges {
        PointChanges { uploads: self.uploads, ..PointChanges::default() }
    }
}

impl VisitedService for CTorService {
    type Point = ();

    fn descriptor(&self) -> &Rc<SimulatedDescriptor<()>> {
        &self.descriptor
    }

    fn is_open(&self, (): &(), _: Instant) -> bool {
        true
    }

    fn visit(&mut self, attempt: VisitAttempt, (): &(), effort: u32, now: Instant) {
        self.push(Sender::Honest(attempt), effort, now);
    }
}
