//! Records the last hour of the process's counters, for the dashboard's charts.
//!
//! The status is passed to [`History::note`] once in each *interval* of a few seconds; each call is
//! a *sample*. The increase of each counter since the previous sample is added to the current
//! interval, for the whole process and for each service. The charts' minutes are counted back from
//! the newest interval, so none of them is incomplete. The latest rates of each instance are kept
//! too.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use rustbalance_status::failures::listener_failures;
use rustbalance_status::{CoreStatus, Engine, FullStatus, InstanceStatus, ServiceStatus};
use serde::{Deserialize, Serialize};

use super::node_history::{NodeCondition, NodeHistory, NodeRow};
use crate::{ProcessTotals, VisitTotals, limits};

/// The quantities that the history counts. An upgrade passes the counts on by position, so a new
/// kind goes to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SeriesKind {
    /// Introductions that arrived.
    Introductions,
    /// Rendezvous circuits that were built.
    Rendezvous,
    /// Introductions that led to no rendezvous, and streams that were refused or got no answer.
    Failures,
    /// Payload bytes from clients.
    BytesIn,
    /// Payload bytes to clients.
    BytesOut,
    /// Introductions that could not be decrypted.
    FailedDecryptions,
    /// Introductions and rendezvous cookies that had been seen before.
    Replays,
    /// Client circuits that were closed to free memory.
    ClosedForMemory,
    /// Uses of an overused rendezvous point: a relay that clients choose far more often than its
    /// consensus weight explains.
    OverusedRendezvous,
    /// Traffic that may be an attacker's signal to a guard: circuits with a useless cell, and
    /// oversized answers of HSDirs.
    GuardSignals,
    /// Periods without any link to a relay, or in which all circuits to clients failed.
    Outages,
    /// Streams that were refused because their circuit is banned, or broke a limit.
    RefusedStreams,
}

/// Number of [`SeriesKind`]s.
const KINDS: usize = SeriesKind::RefusedStreams as usize + 1;

/// One count for each [`SeriesKind`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SeriesCounts([u64; KINDS]);

impl SeriesCounts {
    fn of(totals: &VisitTotals) -> SeriesCounts {
        SeriesCounts::default()
            .with(SeriesKind::Introductions, totals.introductions)
            .with(SeriesKind::Rendezvous, totals.rendezvous)
            .with(SeriesKind::Failures, totals.failed)
            .with(SeriesKind::BytesIn, totals.bytes_in)
            .with(SeriesKind::BytesOut, totals.bytes_out)
            .with(SeriesKind::FailedDecryptions, totals.invalid_introductions)
            .with(SeriesKind::Replays, totals.replays)
            .with(SeriesKind::RefusedStreams, totals.refused_streams)
    }

    pub(super) fn get(&self, kind: SeriesKind) -> u64 {
        self.0[kind as usize]
    }

    fn with(mut self, kind: SeriesKind, number: u64) -> SeriesCounts {
        self.0[kind as usize] = number;
        self
    }

    fn add(&mut self, other: &SeriesCounts) {
        self.0.iter_mut().zip(other.0).for_each(|(sum, more)| *sum = sum.saturating_add(more));
    }

    /// Returns the increase of each count since `before`, or 0 where a count has decreased.
    fn since(&self, before: &SeriesCounts) -> SeriesCounts {
        SeriesCounts(std::array::from_fn(|kind| self.0[kind].saturating_sub(before.0[kind])))
    }
}

const INTERVALS_PER_MINUTE: u64 = 60 / limits::HTTP_HISTORY_INTERVAL_SECONDS;

/// Number of intervals that are kept.
const INTERVALS_MAX: u64 = limits::PAGES_HISTORY_MINUTES as u64 * INTERVALS_PER_MINUTE;

/// The counts of at most [`INTERVALS_MAX`] intervals, by the interval's number. An interval without
/// a count has no entry.
#[derive(Clone, Debug, Default)]
struct Intervals(BTreeMap<i64, SeriesCounts>);

/// The counts of some intervals, each after the number of intervals that have begun since.
type AgedCounts = Vec<(u64, Vec<u64>)>;

/// The counts that the old process of an upgrade passes to the new one.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PassedCounts {
    /// The number of intervals that the history covers.
    covered: u64,
    process: AgedCounts,
    services: BTreeMap<String, AgedCounts>,
}

impl Intervals {
    /// Adds `counts` to the interval that is `age` intervals before the `newest`, and forgets the
    /// intervals that are older than an hour.
    fn add(&mut self, counts: &SeriesCounts, age: u64, newest: i64) {
        if *counts != SeriesCounts::default() {
            self.0.entry(newest.saturating_sub_unsigned(age)).or_default().add(counts);
        }
        self.0.retain(|number, _| newest.abs_diff(*number) < INTERVALS_MAX);
    }

    fn take(&mut self, newest: i64) -> AgedCounts {
        let aged =
            |(number, counts): (i64, SeriesCounts)| (newest.abs_diff(number), counts.0.into());
        std::mem::take(&mut self.0).into_iter().map(aged).collect()
    }

    fn add_aged(&mut self, aged: AgedCounts, newest: i64) {
        for (age, numbers) in aged {
            let counts = std::array::from_fn(|kind| numbers.get(kind).copied().unwrap_or_default());
            self.add(&SeriesCounts(counts), age, newest);
        }
    }
}

/// The counts of each minute of the last hour, or since the history began.
#[derive(Clone, Debug)]
pub(super) struct Series {
    /// Oldest first. The last minute ends with the latest sample.
    minutes: Vec<SeriesCounts>,
}

impl Series {
    /// Returns the minutes, oldest first.
    pub(super) fn minutes(
        &self,
    ) -> impl DoubleEndedIterator<Item = &SeriesCounts> + ExactSizeIterator {
        self.minutes.iter()
    }

    /// Returns the total count of `kind` in the last hour.
    pub(super) fn sum(&self, kind: SeriesKind) -> u64 {
        self.minutes().map(|minute| minute.get(kind)).sum()
    }

    /// Returns the largest count of `kind` in any minute.
    pub(super) fn peak(&self, kind: SeriesKind) -> u64 {
        self.minutes().map(|minute| minute.get(kind)).max().unwrap_or_default()
    }

    /// Returns the count of `kind` in the last minute.
    pub(super) fn last_minute(&self, kind: SeriesKind) -> u64 {
        self.minutes.last().map_or(0, |minute| minute.get(kind))
    }

    /// Returns the usual count of `kind` in a minute: the median of the minutes, without
    /// the last [`RECENT_MINUTES`]. Returns `None` if fewer than [`USUAL_MINUTES_MIN`] remain.
    pub(super) fn usual(&self, kind: SeriesKind) -> Option<u64> {
        let mut counts: Vec<u64> =
            self.minutes().rev().skip(RECENT_MINUTES).map(|minute| minute.get(kind)).collect();
        counts.sort_unstable();
        (counts.len() >= USUAL_MINUTES_MIN).then(|| counts[counts.len() / 2])
    }
}

/// [`Series::usual`] leaves out this many of the newest minutes. The dashboard compares the last
/// minute with the usual count, and a flood that has just begun must not raise the usual count.
const RECENT_MINUTES: usize = 5;

/// Fewest minutes from which [`Series::usual`] takes a median.
const USUAL_MINUTES_MIN: usize = 10;

/// An instance's rates between the last two samples; `None` where a rate is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct InstanceRates {
    /// Payload from clients, in bytes a second.
    pub(super) bytes_in: Option<u64>,
    /// Payload to clients, in bytes a second.
    pub(super) bytes_out: Option<u64>,
    /// Share of a CPU's time, in percent.
    pub(super) cpu_percent: Option<u64>,
}

/// The latest sample of one instance.
#[derive(Clone, Debug, Default)]
struct InstanceSample {
    /// The instance's bytes since its start.
    bytes: SeriesCounts,
    /// The CPU time of the instance's core, in milliseconds.
    cpu_ms: Option<u64>,
    /// The rates since the sample before this one.
    rates: InstanceRates,
}

/// The history of one service.
#[derive(Clone, Debug, Default)]
struct ServiceHistory {
    intervals: Intervals,
    /// The latest values of the service's counters.
    counters: SeriesCounts,
    /// The latest sample of each instance, by instance id.
    instances: BTreeMap<u16, InstanceSample>,
}

/// The last hour of the process and of its services.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// The time of the latest sample.
    sampled_at: Option<SystemTime>,
    /// The number of the latest sample's interval. It never decreases, even if the clock does.
    newest: i64,
    /// The number of intervals since the first sample, including its own; an hour at most.
    covered: u64,
    /// The sum over the whole process. It includes services that have been removed since, and not
    /// the dashboard's own onion service.
    process: Intervals,
    /// The latest values of the process's counters.
    counters: SeriesCounts,
    /// The history of each service in the latest sample, by its onion address.
    services: BTreeMap<String, ServiceHistory>,
    /// The history of each node of the cluster.
    nodes: NodeHistory,
}

impl History {
    /// Returns an empty history.
    #[cfg(test)]
    pub(crate) fn new() -> History {
        History::default()
    }

    /// Record a sample that was taken at the time `at`. All counters begin at 0, so the first
    /// sample adds everything that the process has counted.
    pub(crate) fn note(&mut self, at: SystemTime, status: &FullStatus, totals: &ProcessTotals) {
        let (new_minutes, elapsed) = self.advance_to(at);
        if let Some(cluster) = &status.cluster {
            self.nodes.record(cluster, new_minutes);
        }
        // `defence_total` counts the findings of each check for guard discovery attacks.
        let findings = |check: &str| status.defence_total.get(check).copied().unwrap_or(0);
        let current = SeriesCounts::of(&totals.process)
            .with(SeriesKind::ClosedForMemory, status.memory.circuits_closed_total)
            .with(SeriesKind::OverusedRendezvous, findings("rendezvous_point"))
            .with(SeriesKind::GuardSignals, findings("dropped_cell") + findings("hsdir_bytes"))
            .with(SeriesKind::Outages, findings("no_link") + findings("circuits_failing"));
        let mut increase = current.since(&std::mem::replace(&mut self.counters, current));
        self.services.retain(|onion, _| totals.services.contains_key(onion));
        let listed = BTreeMap::from_iter(status.services.iter().map(|each| (&each.onion, each)));
        for (onion, totals) in &totals.services {
            let history = self.services.entry(onion.clone()).or_default();
            let mut current = SeriesCounts::of(totals);
            let mut service_increase = SeriesCounts::default();
            if let Some(service) = listed.get(onion) {
                let failed = totals.failed + listener_failures(status, service);
                current = current.with(SeriesKind::Failures, failed);
                service_increase = history.record_instances(service, &status.cores, elapsed);
                increase.add(&service_increase);
            }
            service_increase
                .add(&current.since(&std::mem::replace(&mut history.counters, current)));
            history.intervals.add(&service_increase, 0, self.newest);
        }
        self.process.add(&increase, 0, self.newest);
    }

    /// Removes all counts, and returns them for [`Self::add_counts`] of another process.
    pub(crate) fn take_counts(&mut self) -> PassedCounts {
        let newest = self.newest;
        let services = self.services.iter_mut();
        let services = services.map(|(onion, each)| (onion.clone(), each.intervals.take(newest)));
        let services = services.filter(|(_, counts)| !counts.is_empty()).collect();
        PassedCounts { covered: self.covered, process: self.process.take(newest), services }
    }

    /// Adds the counts of the old process of an upgrade.
    pub(crate) fn add_counts(&mut self, counts: PassedCounts) {
        self.covered = self.covered.max(counts.covered).min(INTERVALS_MAX);
        self.process.add_aged(counts.process, self.newest);
        for (onion, aged) in counts.services {
            self.services.entry(onion).or_default().intervals.add_aged(aged, self.newest);
        }
    }

    /// Store `at` as the time of the latest sample. Returns how many minutes have begun since the
    /// previous sample, and the time since then. Both are zero if the clock was set back.
    fn advance_to(&mut self, at: SystemTime) -> (usize, Duration) {
        let before = self.sampled_at.replace(at).unwrap_or(at);
        let interval = |time| unix_seconds(time) / limits::HTTP_HISTORY_INTERVAL_SECONDS;
        let begun = interval(at).saturating_sub(interval(before)).min(INTERVALS_MAX);
        self.newest = self.newest.saturating_add_unsigned(begun);
        self.covered = (self.covered + begun).clamp(1, INTERVALS_MAX);
        (minutes_begun(before, at), at.duration_since(before).unwrap_or_default())
    }

    /// Adds intervals up to minutes.
    fn series(&self, intervals: &Intervals) -> Series {
        let length = self.covered.div_ceil(INTERVALS_PER_MINUTE) as usize;
        let mut minutes = vec![SeriesCounts::default(); length];
        for (number, counts) in &intervals.0 {
            let age = self.newest.abs_diff(*number) / INTERVALS_PER_MINUTE;
            if let Some(minute) = minutes.iter_mut().nth_back(age as usize) {
                minute.add(counts);
            }
        }
        Series { minutes }
    }

    /// Returns a node's condition in each minute of the hour up to `now`, oldest first.
    pub(super) fn node_minutes(
        &self,
        row: &NodeRow<'_>,
        now: SystemTime,
    ) -> Vec<Option<NodeCondition>> {
        self.nodes.minutes(row, self.sampled_at.map_or(0, |at| minutes_begun(at, now))).into()
    }

    /// Returns the last hour of the whole process.
    pub(super) fn process_series(&self) -> Series {
        self.series(&self.process)
    }

    /// Returns the last hour of the service with this address.
    pub(super) fn service_series(&self, onion: &str) -> Option<Series> {
        self.services.get(onion).map(|history| self.series(&history.intervals))
    }

    /// Returns the latest rates of an instance of the service with this address.
    pub(super) fn instance_rates(&self, onion: &str, instance: u16) -> InstanceRates {
        let sample = self.services.get(onion).and_then(|found| found.instances.get(&instance));
        sample.map(|sample| sample.rates).unwrap_or_default()
    }
}

/// Returns the number of whole minutes since the Unix epoch.
pub(super) fn unix_minute(time: SystemTime) -> u64 {
    unix_seconds(time) / 60
}

fn unix_seconds(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// Returns how many minutes have begun after `before`, up to `at`.
fn minutes_begun(before: SystemTime, at: SystemTime) -> usize {
    usize::try_from(unix_minute(at).saturating_sub(unix_minute(before))).unwrap_or(usize::MAX)
}

impl ServiceHistory {
    /// Record a sample of the service's instances, taken `elapsed` after the previous sample.
    /// Returns the bytes of its C tor daemons since then, which are in no [`VisitTotals`].
    fn record_instances(
        &mut self,
        service: &ServiceStatus,
        cores: &[CoreStatus],
        elapsed: Duration,
    ) -> SeriesCounts {
        let mut increase = SeriesCounts::default();
        let mut previous = std::mem::take(&mut self.instances);
        for instance in &service.instances {
            let before = previous.remove(&instance.id);
            let runs_instance =
                |core: &&CoreStatus| core.core.is_some() && core.core == instance.core;
            let cpu_ms = cores.iter().find(runs_instance).and_then(|core| core.cpu_ms);
            let sample = InstanceSample::new(before.as_ref(), instance, cpu_ms, elapsed);
            if instance.engine == Engine::Ctor {
                increase.add(&sample.bytes.since(&before.unwrap_or_default().bytes));
            }
            self.instances.insert(instance.id, sample);
        }
        increase
    }
}

impl InstanceSample {
    /// Returns a sample of `instance`, taken `elapsed` after the sample `before`.
    fn new(
        before: Option<&InstanceSample>,
        instance: &InstanceStatus,
        cpu_ms: Option<u64>,
        elapsed: Duration,
    ) -> InstanceSample {
        let bytes = SeriesCounts::default()
            .with(SeriesKind::BytesIn, instance.bytes_in_total.unwrap_or_default())
            .with(SeriesKind::BytesOut, instance.bytes_out_total.unwrap_or_default());
        let Some(before) = before else {
            return InstanceSample { bytes, cpu_ms, rates: InstanceRates::default() };
        };
        let delta = bytes.since(&before.bytes);
        let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        // Converts `number`, counted during `elapsed`, to a rate per `unit_ms` milliseconds.
        let rate = |unit_ms: u64, number: u64| {
            let scaled = u128::from(number) * u128::from(unit_ms);
            u64::try_from(scaled.checked_div(u128::from(elapsed_ms))?).ok()
        };
        let byte_rate = |total: Option<u64>, kind| total.and_then(|_| rate(1000, delta.get(kind)));
        let busy_ms = cpu_ms.zip(before.cpu_ms).map(|(now, before)| now.saturating_sub(before));
        let rates = InstanceRates {
            bytes_in: byte_rate(instance.bytes_in_total, SeriesKind::BytesIn),
            bytes_out: byte_rate(instance.bytes_out_total, SeriesKind::BytesOut),
            cpu_percent: busy_ms.and_then(|busy| rate(100, busy)).map(|share| share.min(100)),
        };
        InstanceSample { bytes, cpu_ms, rates }
    }
}

#[cfg(test)]
mod tests;
