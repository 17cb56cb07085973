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
use rustbalance_status::sampler::{Counters as _, Sampler};
use rustbalance_status::{CoreStatus, Engine, FullStatus, ServiceStatus};
use serde::{Deserialize, Serialize};

use super::node_history::{NodeCondition, NodeHistory, NodeRow};
use crate::{ProcessTotals, SeriesCounts, SeriesKind, limits};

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

/// What is sampled of each instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum InstanceTotal {
    BytesIn,
    BytesOut,
    /// The CPU time of the instance's core.
    CpuMs,
}

/// The last two samples, by the time since the Unix epoch. All counters begin at 0.
type WallSampler<S> = Sampler<S, 2, Duration>;

/// The history of one service.
#[derive(Clone, Debug, Default)]
struct ServiceHistory {
    intervals: Intervals,
    totals: WallSampler<SeriesCounts>,
    /// The known totals of each instance, by its id.
    instances: WallSampler<BTreeMap<(u16, InstanceTotal), u64>>,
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
    totals: WallSampler<SeriesCounts>,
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
        let (new_minutes, at) = (self.advance_to(at), unix_time(at));
        if let Some(cluster) = &status.cluster {
            self.nodes.record(cluster, new_minutes);
        }
        // `defence_total` counts the findings of each check for guard discovery attacks.
        let findings = |check: &str| status.defence_total.get(check).copied().unwrap_or(0);
        let current = totals
            .process
            .plus(SeriesKind::ClosedForMemory, status.memory.circuits_closed_total)
            .plus(SeriesKind::OverusedRendezvous, findings("rendezvous_point"))
            .plus(SeriesKind::GuardSignals, findings("dropped_cell") + findings("hsdir_bytes"))
            .plus(SeriesKind::Outages, findings("no_link") + findings("circuits_failing"));
        let mut increase = self.totals.advance(at, current);
        self.services.retain(|onion, _| totals.services.contains_key(onion));
        let listed = BTreeMap::from_iter(status.services.iter().map(|each| (&each.onion, each)));
        for (onion, totals) in &totals.services {
            let history = self.services.entry(onion.clone()).or_default();
            let mut current = *totals;
            let mut service_increase = SeriesCounts::default();
            if let Some(service) = listed.get(onion) {
                current = current.plus(SeriesKind::Failures, listener_failures(status, service));
                service_increase = history.record_instances(service, &status.cores, at);
                increase.add(&service_increase);
            }
            service_increase.add(&history.totals.advance(at, current));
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
    /// previous sample: none if the clock was set back.
    fn advance_to(&mut self, at: SystemTime) -> usize {
        let before = self.sampled_at.replace(at).unwrap_or(at);
        let interval = |time| unix_time(time).as_secs() / limits::HTTP_HISTORY_INTERVAL_SECONDS;
        let begun = interval(at).saturating_sub(interval(before)).min(INTERVALS_MAX);
        self.newest = self.newest.saturating_add_unsigned(begun);
        self.covered = (self.covered + begun).clamp(1, INTERVALS_MAX);
        minutes_begun(before, at)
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
        let rate = |total: InstanceTotal| {
            let instances = &self.services.get(onion)?.instances;
            Some(instances.rate(|totals| totals.get(&(instance, total)).copied())? as u64)
        };
        InstanceRates {
            bytes_in: rate(InstanceTotal::BytesIn),
            bytes_out: rate(InstanceTotal::BytesOut),
            cpu_percent: rate(InstanceTotal::CpuMs).map(|ms| (ms / 10).min(100)),
        }
    }
}

/// Returns the number of whole minutes since the Unix epoch.
pub(super) fn unix_minute(time: SystemTime) -> u64 {
    unix_time(time).as_secs() / 60
}

fn unix_time(time: SystemTime) -> Duration {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

/// Returns how many minutes have begun after `before`, up to `at`.
fn minutes_begun(before: SystemTime, at: SystemTime) -> usize {
    usize::try_from(unix_minute(at).saturating_sub(unix_minute(before))).unwrap_or(usize::MAX)
}

impl ServiceHistory {
    /// Record a sample of the service's instances. Returns the bytes of its C tor daemons since the
    /// previous one, which are in no [`ProcessTotals`].
    fn record_instances(
        &mut self,
        service: &ServiceStatus,
        cores: &[CoreStatus],
        at: Duration,
    ) -> SeriesCounts {
        let totals = service.instances.iter().flat_map(|instance| {
            let core = cores.iter().find(|core| core.core.is_some() && core.core == instance.core);
            [
                ((instance.id, InstanceTotal::BytesIn), instance.bytes_in_total),
                ((instance.id, InstanceTotal::BytesOut), instance.bytes_out_total),
                ((instance.id, InstanceTotal::CpuMs), core.and_then(|core| core.cpu_ms)),
            ]
        });
        let known = totals.filter_map(|(key, total)| Some((key, total?)));
        let increase = self.instances.advance(at, known.collect());
        let daemons = || service.instances.iter().filter(|each| each.engine == Engine::Ctor);
        let sum = |total: InstanceTotal| -> u64 {
            daemons().filter_map(|daemon| increase.get(&(daemon.id, total))).sum()
        };
        SeriesCounts::default()
            .plus(SeriesKind::BytesIn, sum(InstanceTotal::BytesIn))
            .plus(SeriesKind::BytesOut, sum(InstanceTotal::BytesOut))
    }
}

#[cfg(test)]
mod tests;
