//! Turns the status's counters into the evidence of the last seconds. Does no I/O.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use rustbalance_status::sampler::{Counters as _, Sampler};
use rustbalance_status::{Bottleneck, FullStatus, InstanceStatus};
use rustbalance_types::histogram::Durations;

use super::links::LinkEvidence;
use crate::limits::bottleneck as limits;

/// What is counted for the whole process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Counted {
    Introductions,
    /// Introductions that found no room in a queue, or in memory.
    Dropped,
    Streams,
    PayloadBytes,
    LinkBytes,
    CreatesRefused,
    /// Rendezvous that were not begun because guards refuse circuits.
    Throttled,
    /// Rendezvous that were tried, and those of them that were slow or have failed.
    Rendezvous,
    SlowRendezvous,
    /// Streams that have had a first byte or have ended without one, and those of them that waited
    /// long for their backend, or got no answer.
    Requests,
    LateRequests,
    Unanswered,
    /// For each data core: the milliseconds that it has worked, the tasks whose wait was timed, and
    /// those of them that were late.
    BusyMs(u16),
    TimedTasks(u16),
    LateTasks(u16),
}

/// So many of so many.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Fraction {
    pub(super) part: u64,
    pub(super) whole: u64,
}

/// What the process has measured lately.
#[derive(Clone, Debug, Default)]
pub(super) struct Evidence {
    /// The time that `counts` and `links` cover.
    pub(super) span: Duration,
    pub(super) counts: BTreeMap<Counted, u64>,
    /// The links that were active or have had a CREATE, by their numbers.
    pub(super) links: BTreeMap<u64, LinkEvidence>,
    /// On a quiet service these reach further back than `span`, for enough samples.
    pub(super) late_requests: Fraction,
    pub(super) unanswered: Fraction,
    /// Only those since the last cause nearer than the relays.
    pub(super) slow_rendezvous: Fraction,
}

/// The latest intervals.
pub(super) struct EvidenceHistory {
    totals: Sampler<BTreeMap<Counted, u64>, { limits::INTERVALS_MAX + 1 }>,
    /// The links' samples in each interval of the window, the newest first.
    links: VecDeque<Vec<(u64, LinkEvidence)>>,
    /// The intervals since a cause was found that makes every rendezvous slow.
    since_nearer_cause: usize,
}

impl Fraction {
    pub(super) fn of(part: u64, whole: u64) -> Fraction {
        Fraction { part, whole }
    }

    /// Whether there is a part, and it is at least `percent` of the whole.
    pub(super) fn reaches(self, percent: u64) -> bool {
        self.part > 0 && u128::from(self.part) * 100 >= u128::from(self.whole) * u128::from(percent)
    }

    pub(super) fn percent(self) -> u64 {
        (self.part.saturating_mul(100) / self.whole.max(1)).min(100)
    }
}

impl Evidence {
    /// Returns the slow rendezvous within `span`, whatever has made them slow.
    pub(super) fn slow_rendezvous_now(&self) -> Fraction {
        Fraction::of(self.count(Counted::SlowRendezvous), self.count(Counted::Rendezvous))
    }

    pub(super) fn count(&self, counted: Counted) -> u64 {
        self.counts.get(&counted).copied().unwrap_or(0)
    }
}

impl EvidenceHistory {
    pub(super) fn new(status: &FullStatus, now: Instant) -> EvidenceHistory {
        EvidenceHistory {
            totals: Sampler::new(now, totals(status)),
            links: VecDeque::new(),
            since_nearer_cause: usize::MAX,
        }
    }

    /// Adds the interval that ends now. `links` has the samples of that interval.
    pub(super) fn add(
        &mut self,
        status: &FullStatus,
        mut links: Vec<(u64, LinkEvidence)>,
        now: Instant,
    ) {
        self.totals.note(now, totals(status));
        links.retain(|(_, link)| link.samples.count + link.samples.creates > 0);
        self.links.push_front(links);
        self.links.truncate(limits::WINDOW_INTERVALS);
        self.since_nearer_cause = self.since_nearer_cause.saturating_add(1);
    }

    /// Keeps the slow rendezvous that `cause` explains from counting against the relays later.
    pub(super) fn note_cause(&mut self, cause: Bottleneck) {
        use Bottleneck::{Core, Flood, Guard, Uplink};
        if matches!(cause, Core | Flood | Guard | Uplink) {
            self.since_nearer_cause = 0;
        }
    }

    pub(super) fn evidence(&self) -> Evidence {
        let mut evidence = Evidence::default();
        for (span, counts) in self.totals.intervals().take(limits::WINDOW_INTERVALS) {
            evidence.span += span;
            evidence.counts.add(&counts);
        }
        for (number, link) in self.links.iter().flatten() {
            let known = evidence.links.entry(*number);
            known.and_modify(|known| known.samples += link.samples).or_insert(*link);
        }
        evidence.late_requests = self.share(Counted::LateRequests, Counted::Requests, usize::MAX);
        evidence.unanswered = self.share(Counted::Unanswered, Counted::Requests, usize::MAX);
        let unexplained = self.since_nearer_cause.saturating_sub(limits::AFTERMATH_INTERVALS);
        evidence.slow_rendezvous =
            self.share(Counted::SlowRendezvous, Counted::Rendezvous, unexplained);
        evidence
    }

    /// Adds up the window, and older intervals until the whole has enough samples, but no more than
    /// `intervals_max`.
    fn share(&self, part: Counted, whole: Counted, intervals_max: usize) -> Fraction {
        let mut share = Fraction::default();
        for (age, (_, counts)) in self.totals.intervals().enumerate().take(intervals_max) {
            if age >= limits::WINDOW_INTERVALS && share.whole >= limits::SAMPLES_ENOUGH {
                break;
            }
            share.part += counts.get(&part).unwrap_or(&0);
            share.whole += counts.get(&whole).unwrap_or(&0);
        }
        share
    }
}

/// Returns the counters of `status`.
fn totals(status: &FullStatus) -> BTreeMap<Counted, u64> {
    let mut totals = BTreeMap::new();
    let mut add = |counted, count: u64| *totals.entry(counted).or_default() += count;
    let network = &status.network;
    add(Counted::LinkBytes, network.bytes_in_total + network.bytes_out_total);
    add(Counted::CreatesRefused, network.creates_refused_total);
    add(Counted::Dropped, status.memory.refused_total);
    for core in &status.cores {
        let Some(number) = core.core else { continue };
        add(Counted::BusyMs(number), core.busy_ms.unwrap_or(0));
        add(Counted::TimedTasks(number), core.lag.count());
        add(Counted::LateTasks(number), longer_than(&core.lag, limits::LAG_MS));
    }
    for service in status.services.iter().filter(|service| !service.dashboard) {
        let answers = &service.answers;
        add(Counted::Requests, answers.answered_total + answers.unanswered_total);
        add(Counted::LateRequests, answers.late_total);
        add(Counted::Unanswered, answers.unanswered_total);
        for backend in &service.backends {
            add(Counted::LateRequests, longer_than(&backend.connect_times, limits::SLOW_MS));
        }
        if let Some(pow) = &service.pow {
            add(Counted::Dropped, pow.trimmed_total + pow.expired_total + pow.dropped_total);
        }
        for instance in service.instances.iter().filter(|instance| instance.core.is_some()) {
            instance_totals(instance).into_iter().for_each(|(counted, count)| add(counted, count));
        }
    }
    totals
}

/// Returns the counters of an instance of this process.
fn instance_totals(instance: &InstanceStatus) -> [(Counted, u64); 7] {
    let count = |total: Option<u64>| total.unwrap_or(0);
    let throttled = count(instance.rendezvous_braked_total);
    let given_up = count(instance.rendezvous_given_up_total);
    let failed = count(instance.rendezvous_failed_total).saturating_sub(throttled + given_up);
    let times = instance.rendezvous_times.as_ref();
    let slow = times.map_or(0, |times| longer_than(times, limits::SLOW_MS));
    [
        (Counted::Introductions, count(instance.introductions_total)),
        (Counted::Dropped, count(instance.queue_full_total) + given_up),
        (Counted::Streams, count(instance.streams_total)),
        (Counted::PayloadBytes, count(instance.bytes_in_total) + count(instance.bytes_out_total)),
        (Counted::Throttled, throttled),
        (Counted::Rendezvous, times.map_or(0, Durations::count) + failed),
        (Counted::SlowRendezvous, slow + failed),
    ]
}

/// Returns how many of `durations` are above `bound_ms`, which is the bound of a bucket.
fn longer_than(durations: &Durations, bound_ms: u64) -> u64 {
    let shorter = durations.bounds_ms.iter().take_while(|bound| **bound <= bound_ms).count();
    durations.counts.iter().skip(shorter).sum()
}
