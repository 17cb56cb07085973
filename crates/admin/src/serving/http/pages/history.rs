//! What the status counted in each minute of the last hour, for the charts.
//!
//! [`History::note`] gets the status every few seconds and keeps the differences of its counters:
//! one column of numbers a minute, for the process and for each service, and the latest pace of
//! each instance. A counter that is smaller than before (its instance left, or came back) adds
//! nothing.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, SystemTime};

use crate::limits;
use crate::status::{CoreStatus, InstanceStatus, ProcessStatus, ServiceStatus};

/// What is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SeriesKind {
    /// Introductions that arrived.
    Introductions,
    /// Rendezvous that were built.
    Rendezvous,
    /// Requests of clients that were not served.
    Failures,
    /// Payload from clients.
    BytesIn,
    /// Payload to clients.
    BytesOut,
    /// Introductions that could not be decrypted.
    Invalid,
    /// Introductions and cookies that had been seen before.
    Replays,
    /// Client circuits that were closed to make room.
    Closed,
    /// Clients that named an overused rendezvous point.
    Overused,
    /// Circuits with a dropped cell, and padded answers of HSDirs.
    Signals,
    /// Times without a link, or with only failing circuits.
    Outages,
    /// Streams that were refused because their circuit is banned, or broke a limit.
    Refused,
}

/// Number of [`SeriesKind`]s.
const KINDS: usize = SeriesKind::Refused as usize + 1;

/// A number of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SeriesCounts([u64; KINDS]);

impl SeriesCounts {
    pub(super) fn of(&self, kind: SeriesKind) -> u64 {
        self.0[kind as usize]
    }

    fn with(mut self, kind: SeriesKind, number: u64) -> SeriesCounts {
        self.0[kind as usize] = number;
        self
    }

    fn add(&mut self, other: &SeriesCounts) {
        self.0.iter_mut().zip(other.0).for_each(|(sum, one)| *sum = sum.saturating_add(one));
    }

    /// What came since `before`; nothing for a counter that went back.
    fn since(&self, before: &SeriesCounts) -> SeriesCounts {
        SeriesCounts(std::array::from_fn(|kind| self.0[kind].saturating_sub(before.0[kind])))
    }
}

/// Minutes that are kept: those of the charts, and the one that has not ended.
const MINUTES_MAX: usize = limits::PAGES_HISTORY_MINUTES + 1;

/// The last hour, a column for each minute, the newest last.
#[derive(Clone, Debug, Default)]
pub(super) struct Series {
    /// At most [`MINUTES_MAX`].
    minutes: VecDeque<SeriesCounts>,
}

impl Series {
    /// Open `begun` new minutes, then add `counts` to the newest one.
    fn add(&mut self, counts: &SeriesCounts, begun: usize) {
        let begun = if self.minutes.is_empty() { 1 } else { begun };
        for _ in 0..begun.min(MINUTES_MAX) {
            if self.minutes.len() == MINUTES_MAX {
                self.minutes.pop_front();
            }
            self.minutes.push_back(SeriesCounts::default());
        }
        if let Some(newest) = self.minutes.back_mut() {
            newest.add(counts);
        }
    }

    /// The minutes that have ended, the newest last.
    pub(super) fn minutes(
        &self,
    ) -> impl DoubleEndedIterator<Item = &SeriesCounts> + ExactSizeIterator {
        self.minutes.range(..self.minutes.len().saturating_sub(1))
    }

    /// The number of this kind in the whole hour and the minute that has not ended.
    pub(super) fn sum(&self, kind: SeriesKind) -> u64 {
        self.minutes.iter().map(|minute| minute.of(kind)).sum()
    }

    /// The largest number of this kind in a minute that has ended.
    pub(super) fn peak(&self, kind: SeriesKind) -> u64 {
        self.minutes().map(|minute| minute.of(kind)).max().unwrap_or_default()
    }

    /// The number of this kind in the last minute that has ended.
    pub(super) fn last(&self, kind: SeriesKind) -> u64 {
        self.minutes().next_back().map_or(0, |minute| minute.of(kind))
    }

    /// The usual number of this kind in a minute: the median of those before the last few; `None`
    /// while there are too few to tell.
    pub(super) fn usual(&self, kind: SeriesKind) -> Option<u64> {
        let mut before: Vec<u64> =
            self.minutes().rev().skip(RECENT_MINUTES).map(|minute| minute.of(kind)).collect();
        before.sort_unstable();
        (before.len() >= USUAL_MINUTES_MIN).then(|| before[before.len() / 2])
    }
}

/// Minutes that are compared with the usual ones, and so are no part of them.
const RECENT_MINUTES: usize = 5;

/// Minutes that it takes to know what is usual.
const USUAL_MINUTES_MIN: usize = 10;

/// The latest pace of an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct InstanceRates {
    /// Payload from clients, in bytes a second.
    pub(super) bytes_in: Option<u64>,
    /// Payload to clients, in bytes a second.
    pub(super) bytes_out: Option<u64>,
    /// Share of a CPU's time, in percent.
    pub(super) cpu_percent: Option<u64>,
}

#[derive(Clone, Debug, Default)]
struct InstancePast {
    counted: SeriesCounts,
    /// The CPU time of its core, in milliseconds.
    cpu_ms: Option<u64>,
    /// Its pace since the time before.
    pace: InstanceRates,
}

#[derive(Clone, Debug, Default)]
struct ServicePast {
    series: Series,
    /// Its own counters, those of no instance.
    counted: Option<SeriesCounts>,
    instances: BTreeMap<u16, InstancePast>,
}

/// The last hour of the process and of its services.
#[derive(Debug, Default)]
pub struct History {
    /// When the status was last noted.
    noted_at: Option<SystemTime>,
    /// All services together, those that have gone as well.
    process: Series,
    /// The process's own counters.
    counted: Option<SeriesCounts>,
    /// Services by name: those of the last status.
    services: BTreeMap<String, ServicePast>,
}

impl History {
    /// A history that knows nothing yet.
    pub fn new() -> History {
        History::default()
    }

    /// Note the status at this time. The charts are right if this happens several times a minute.
    pub fn note(&mut self, at: SystemTime, status: &ProcessStatus) {
        let (begun, passed) = self.turn_to(at);
        let found = |check: &str| status.defence_total.get(check).copied().unwrap_or(0);
        let own = SeriesCounts::default()
            .with(SeriesKind::Closed, status.memory.circuits_closed_total)
            .with(SeriesKind::Overused, found("rendezvous_point"))
            .with(SeriesKind::Signals, found("dropped_cell") + found("hsdir_bytes"))
            .with(SeriesKind::Outages, found("no_link") + found("circuits_failing"));
        let mut gained = own.since(&self.counted.replace(own).unwrap_or(own));
        let mut before = std::mem::take(&mut self.services);
        for service in &status.services {
            if self.services.contains_key(&service.name) {
                continue;
            }
            let mut past = before.remove(&service.name).unwrap_or_default();
            let of_service = past.note(service, &status.cores, passed);
            past.series.add(&of_service, begun);
            gained.add(&of_service);
            self.services.insert(service.name.clone(), past);
        }
        self.process.add(&gained, begun);
    }

    /// Advance to `at`; returns how many minutes have begun, and how much time has passed. A clock
    /// that was set back begins no minute.
    fn turn_to(&mut self, at: SystemTime) -> (usize, Duration) {
        let Some(before) = self.noted_at.replace(at) else { return (1, Duration::ZERO) };
        let minute = |time: SystemTime| {
            time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs() / 60
        };
        let begun = minute(at).saturating_sub(minute(before));
        let passed = at.duration_since(before).unwrap_or_default();
        (usize::try_from(begun).unwrap_or(usize::MAX), passed)
    }

    pub(super) fn process(&self) -> &Series {
        &self.process
    }

    pub(super) fn service(&self, name: &str) -> Option<&Series> {
        self.services.get(name).map(|past| &past.series)
    }

    /// The latest pace of an instance of a service.
    pub(super) fn pace(&self, service: &str, instance: u16) -> InstanceRates {
        let past = self.services.get(service).and_then(|past| past.instances.get(&instance));
        past.map(|past| past.pace).unwrap_or_default()
    }
}

impl ServicePast {
    /// Note the service's status, `passed` after the last one; returns what it has counted since.
    fn note(
        &mut self,
        now: &ServiceStatus,
        cores: &[CoreStatus],
        passed: Duration,
    ) -> SeriesCounts {
        let limits = &now.circuits;
        let refused = [
            limits.refused_streams_total,
            limits.refused_rate_total,
            limits.refused_banned_total,
            limits.ended_bytes_total,
        ];
        let own = SeriesCounts::default().with(SeriesKind::Refused, refused.iter().sum());
        let mut gained = own.since(&self.counted.replace(own).unwrap_or(own));
        let mut before = std::mem::take(&mut self.instances);
        for instance in &now.instances {
            let past = before.remove(&instance.id);
            let is_its = |core: &&CoreStatus| core.core.is_some() && core.core == instance.core;
            let cpu_ms = cores.iter().find(is_its).and_then(|core| core.cpu_ms);
            let past = InstancePast::after(past.as_ref(), instance, cpu_ms, passed, &mut gained);
            self.instances.insert(instance.id, past);
        }
        gained
    }
}

impl InstancePast {
    /// The record of an instance, `passed` after `before`; what it has counted since is added to
    /// `gained`. A new instance adds nothing: its counters may be older than this process's view.
    fn after(
        before: Option<&InstancePast>,
        now: &InstanceStatus,
        cpu_ms: Option<u64>,
        passed: Duration,
        gained: &mut SeriesCounts,
    ) -> InstancePast {
        let counted = counts(now);
        let Some(before) = before else {
            return InstancePast { counted, cpu_ms, pace: InstanceRates::default() };
        };
        let since = counted.since(&before.counted);
        gained.add(&since);
        let passed_ms = u64::try_from(passed.as_millis()).unwrap_or(u64::MAX);
        let in_a = |unit: u64, number: u64| {
            (u128::from(number) * u128::from(unit)).checked_div(u128::from(passed_ms))
        };
        let in_a = |unit, number| in_a(unit, number).and_then(|pace| u64::try_from(pace).ok());
        let bytes = |total: Option<u64>, kind| total.and_then(|_| in_a(1000, since.of(kind)));
        let busy_ms = cpu_ms.zip(before.cpu_ms).map(|(now, before)| now.saturating_sub(before));
        let pace = InstanceRates {
            bytes_in: bytes(now.bytes_in_total, SeriesKind::BytesIn),
            bytes_out: bytes(now.bytes_out_total, SeriesKind::BytesOut),
            cpu_percent: busy_ms.and_then(|busy| in_a(100, busy)).map(|share| share.min(100)),
        };
        InstancePast { counted, cpu_ms, pace }
    }
}

/// The counters of an instance, by kind.
fn counts(now: &InstanceStatus) -> SeriesCounts {
    let sum = |parts: &[Option<u64>]| parts.iter().flatten().sum();
    let failures = [
        now.rendezvous_failed_total,
        now.queue_full_total,
        now.introductions_no_directory_total,
        now.introductions_panicked_total,
    ];
    SeriesCounts::default()
        .with(SeriesKind::Introductions, sum(&[now.introductions_total]))
        .with(SeriesKind::Rendezvous, sum(&[now.rendezvous_total]))
        .with(SeriesKind::Failures, sum(&failures))
        .with(SeriesKind::BytesIn, sum(&[now.bytes_in_total]))
        .with(SeriesKind::BytesOut, sum(&[now.bytes_out_total]))
        .with(SeriesKind::Invalid, sum(&[now.introductions_invalid_total]))
        .with(SeriesKind::Replays, sum(&[now.replays_refused_total]))
}

#[cfg(test)]
mod tests;
