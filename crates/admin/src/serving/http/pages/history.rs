//! Records the last hour of the process's counters, minute by minute, for the dashboard's charts.
//!
//! The HTTP server passes the status to [`History::note`] every few seconds; each call is a
//! *sample*. The increase of each counter since the previous sample is added to the current minute,
//! for the whole process and for each service. The latest rates of each instance are kept too. A
//! counter that has decreased, for example because its instance was restarted, adds nothing.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, SystemTime};

use rustbalance_status::failures::{instance_failures, listener_failures, service_failures};
use rustbalance_status::{CoreStatus, FullStatus, InstanceStatus, ServiceStatus};

use super::node_history::{NodeCondition, NodeHistory, NodeRow};
use crate::limits;

/// The quantities that the history counts.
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

/// Number of minutes that are kept: the complete minutes of the charts, and the current minute.
const MINUTES_MAX: usize = limits::PAGES_HISTORY_MINUTES + 1;

/// The counts of each minute of the last hour.
#[derive(Clone, Debug, Default)]
pub(super) struct Series {
    /// At most [`MINUTES_MAX`] entries, oldest first. The last entry is the current minute.
    minutes: VecDeque<SeriesCounts>,
}

impl Series {
    /// Append `new_minutes` empty entries, then add `counts` to the newest minute.
    fn add(&mut self, counts: &SeriesCounts, new_minutes: usize) {
        let new_minutes = if self.minutes.is_empty() { 1 } else { new_minutes };
        for _ in 0..new_minutes.min(MINUTES_MAX) {
            if self.minutes.len() == MINUTES_MAX {
                self.minutes.pop_front();
            }
            self.minutes.push_back(SeriesCounts::default());
        }
        if let Some(newest) = self.minutes.back_mut() {
            newest.add(counts);
        }
    }

    /// Returns the complete minutes, oldest first.
    pub(super) fn minutes(
        &self,
    ) -> impl DoubleEndedIterator<Item = &SeriesCounts> + ExactSizeIterator {
        self.minutes.range(..self.minutes.len().saturating_sub(1))
    }

    /// Returns the total count of `kind` in the last hour, including the current minute.
    pub(super) fn sum(&self, kind: SeriesKind) -> u64 {
        self.minutes.iter().map(|minute| minute.get(kind)).sum()
    }

    /// Returns the largest count of `kind` in any complete minute.
    pub(super) fn peak(&self, kind: SeriesKind) -> u64 {
        self.minutes().map(|minute| minute.get(kind)).max().unwrap_or_default()
    }

    /// Returns the count of `kind` in the last complete minute.
    pub(super) fn last_minute(&self, kind: SeriesKind) -> u64 {
        self.minutes().next_back().map_or(0, |minute| minute.get(kind))
    }

    /// Returns the usual count of `kind` in a minute: the median of the complete minutes, without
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
    /// The values of the instance's counters.
    counters: SeriesCounts,
    /// The CPU time of the instance's core, in milliseconds.
    cpu_ms: Option<u64>,
    /// The rates since the sample before this one.
    rates: InstanceRates,
}

/// The history of one service.
#[derive(Clone, Debug, Default)]
struct ServiceHistory {
    series: Series,
    /// The latest values of the counters that belong to the service and not to an instance.
    counters: Option<SeriesCounts>,
    /// The latest sample of each instance, by instance id.
    instances: BTreeMap<u16, InstanceSample>,
}

/// The last hour of the process and of its services.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// The time of the latest sample.
    sampled_at: Option<SystemTime>,
    /// The sum over the whole process. It includes services that have been removed since.
    process: Series,
    /// The latest values of the counters that belong to the process and not to a service.
    counters: Option<SeriesCounts>,
    /// The history of each service in the latest sample, by service name.
    services: BTreeMap<String, ServiceHistory>,
    /// The history of each node of the cluster.
    nodes: NodeHistory,
}

impl History {
    /// Returns an empty history.
    pub(crate) fn new() -> History {
        History::default()
    }

    /// Record a sample: `status`, taken at the time `at`. Call this several times a minute, so that
    /// counts fall into the right minute.
    pub(crate) fn note(&mut self, at: SystemTime, status: &FullStatus) {
        let (new_minutes, elapsed) = self.advance_to(at);
        if let Some(cluster) = &status.cluster {
            self.nodes.record(cluster, new_minutes);
        }
        // `defence_total` counts the findings of each check for guard discovery attacks.
        let findings = |check: &str| status.defence_total.get(check).copied().unwrap_or(0);
        let current = SeriesCounts::default()
            .with(SeriesKind::Failures, status.memory.refused_total)
            .with(SeriesKind::ClosedForMemory, status.memory.circuits_closed_total)
            .with(SeriesKind::OverusedRendezvous, findings("rendezvous_point"))
            .with(SeriesKind::GuardSignals, findings("dropped_cell") + findings("hsdir_bytes"))
            .with(SeriesKind::Outages, findings("no_link") + findings("circuits_failing"));
        // The first sample is compared with itself, so it adds nothing.
        let before = self.counters.replace(current).unwrap_or(current);
        let mut increase = current.since(&before);
        let mut previous = std::mem::take(&mut self.services);
        for service in &status.services {
            if self.services.contains_key(&service.name) {
                continue;
            }
            let mut history = previous.remove(&service.name).unwrap_or_default();
            let failures = service_failures(service) + listener_failures(status, service);
            let service_increase = history.record(service, failures, &status.cores, elapsed);
            history.series.add(&service_increase, new_minutes);
            increase.add(&service_increase);
            self.services.insert(service.name.clone(), history);
        }
        self.process.add(&increase, new_minutes);
    }

    /// Store `at` as the time of the latest sample. Returns how many minutes have begun since the
    /// previous sample, and the time since then. Both are zero if the clock was set back.
    fn advance_to(&mut self, at: SystemTime) -> (usize, Duration) {
        let Some(before) = self.sampled_at.replace(at) else { return (1, Duration::ZERO) };
        (minutes_begun(before, at), at.duration_since(before).unwrap_or_default())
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
    pub(super) fn process_series(&self) -> &Series {
        &self.process
    }

    /// Returns the last hour of the service with this name.
    pub(super) fn service_series(&self, name: &str) -> Option<&Series> {
        self.services.get(name).map(|history| &history.series)
    }

    /// Returns the latest rates of an instance of a service.
    pub(super) fn instance_rates(&self, service: &str, instance: u16) -> InstanceRates {
        let sample = self.services.get(service).and_then(|found| found.instances.get(&instance));
        sample.map(|sample| sample.rates).unwrap_or_default()
    }
}

/// Returns the number of whole minutes since the Unix epoch.
pub(super) fn unix_minute(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs() / 60
}

/// Returns how many minutes have begun after `before`, up to `at`.
fn minutes_begun(before: SystemTime, at: SystemTime) -> usize {
    usize::try_from(unix_minute(at).saturating_sub(unix_minute(before))).unwrap_or(usize::MAX)
}

impl ServiceHistory {
    /// Record a sample of the service, taken `elapsed` after the previous sample. Returns the
    /// increase of the counters of the service and its instances. `failures` is the number of the
    /// service's failures that belong to no instance.
    fn record(
        &mut self,
        service: &ServiceStatus,
        failures: u64,
        cores: &[CoreStatus],
        elapsed: Duration,
    ) -> SeriesCounts {
        let circuits = &service.circuits;
        let refused = [
            circuits.refused_streams_total,
            circuits.refused_rate_total,
            circuits.refused_banned_total,
            circuits.ended_bytes_total,
        ];
        let current = SeriesCounts::default()
            .with(SeriesKind::RefusedStreams, refused.iter().sum())
            .with(SeriesKind::Failures, failures);
        let before = self.counters.replace(current).unwrap_or(current);
        let mut increase = current.since(&before);
        let mut previous = std::mem::take(&mut self.instances);
        for instance in &service.instances {
            let before = previous.remove(&instance.id);
            let runs_instance =
                |core: &&CoreStatus| core.core.is_some() && core.core == instance.core;
            let cpu_ms = cores.iter().find(runs_instance).and_then(|core| core.cpu_ms);
            let sample = InstanceSample::new(before.as_ref(), instance, cpu_ms, elapsed);
            // An instance's first sample adds nothing: it may have been counting for a long time.
            if let Some(before) = before {
                increase.add(&sample.counters.since(&before.counters));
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
        let counters = instance_counters(instance);
        let Some(before) = before else {
            return InstanceSample { counters, cpu_ms, rates: InstanceRates::default() };
        };
        let delta = counters.since(&before.counters);
        let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        // Converts `number`, counted during `elapsed`, to a rate per `unit_ms` milliseconds.
        let rate = |unit_ms: u64, number: u64| {
            let scaled = u128::from(number) * u128::from(unit_ms);
            u64::try_from(scaled.checked_div(u128::from(elapsed_ms))?).ok()
        };
        let bytes = |total: Option<u64>, kind| total.and_then(|_| rate(1000, delta.get(kind)));
        let busy_ms = cpu_ms.zip(before.cpu_ms).map(|(now, before)| now.saturating_sub(before));
        let rates = InstanceRates {
            bytes_in: bytes(instance.bytes_in_total, SeriesKind::BytesIn),
            bytes_out: bytes(instance.bytes_out_total, SeriesKind::BytesOut),
            cpu_percent: busy_ms.and_then(|busy| rate(100, busy)).map(|share| share.min(100)),
        };
        InstanceSample { counters, cpu_ms, rates }
    }
}

/// Returns the values of an instance's counters, by kind.
fn instance_counters(instance: &InstanceStatus) -> SeriesCounts {
    let sum = |parts: &[Option<u64>]| parts.iter().flatten().sum();
    SeriesCounts::default()
        .with(SeriesKind::Introductions, sum(&[instance.introductions_total]))
        .with(SeriesKind::Rendezvous, sum(&[instance.rendezvous_total]))
        .with(SeriesKind::Failures, instance_failures(instance))
        .with(SeriesKind::BytesIn, sum(&[instance.bytes_in_total]))
        .with(SeriesKind::BytesOut, sum(&[instance.bytes_out_total]))
        .with(SeriesKind::FailedDecryptions, sum(&[instance.introductions_invalid_total]))
        .with(SeriesKind::Replays, sum(&[instance.replays_refused_total]))
}

#[cfg(test)]
mod tests;
