//! Turns the status's counters, which count from the start, into figures of the last five minutes.
//!
//! The control core stores a sample of the counters twice a minute. Each status is compared with
//! the oldest sample, so a single `rustbalance status` shows the same figures as the dashboard. The
//! data cores do no work for this.
//!
//! The visits are sampled as one sum for the process, which no reload and no change of Turbo
//! lowers. After an upgrade, the old process's visits are added until they are five minutes old.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustbalance_admin::SeriesKind;
use rustbalance_status::sampler::{Counters as _, Sampler};
use rustbalance_status::view::guard_links;
use rustbalance_status::{BackendStatus, FullStatus, RecentStatus};
use rustbalance_types::clock;
use rustbalance_types::histogram;
use rustbalance_types::sync::Mutex;
use serde::{Deserialize, Serialize};

use crate::limits::{RECENT_RATE_SECONDS_MIN, RECENT_SAMPLE_SECONDS, RECENT_SAMPLES_MAX};
use crate::services::registry::ServiceRegistry;
use crate::services::visits::VisitCounts;
use crate::traffic::listeners::Listeners;

/// Names a counter, or the counts of a histogram.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SampledCounter {
    CreatesRefused,
    Abandoned,
    /// The lag of a data core, by its number.
    Lag(u16),
    /// The milliseconds of CPU time of a data core, by its number.
    Cpu(u16),
    /// The bytes that a link has received and sent, by its number.
    Link(u64),
    /// A backend's times to connect, by [`backend_name`].
    Connect(String),
    /// A backend's times to the first byte, by [`backend_name`].
    FirstByte(String),
}

/// The values of all counters at one time.
type CounterSample = BTreeMap<SampledCounter, Vec<u64>>;

/// The counters and the visits since the start, at one time.
struct RecentSample {
    counters: CounterSample,
    visits: VisitCounts,
}

/// The visits between two samples, or since the last one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct VisitSpan {
    /// How long ago the span began.
    age_ms: u64,
    visits: VisitCounts,
}

/// The samples of the last five minutes. The control core writes them; any thread reads them.
pub(crate) struct RecentCounts {
    registry: Arc<ServiceRegistry>,
    listeners: Arc<Listeners>,
    /// `None` before the first sample.
    sampler: Mutex<Option<Sampler<RecentSample, RECENT_SAMPLES_MAX>>>,
    /// The spans that the old process of an upgrade has sent last, and when they arrived.
    inherited: Mutex<Option<(Instant, Vec<VisitSpan>)>>,
}

impl RecentCounts {
    pub(crate) fn new(registry: &Arc<ServiceRegistry>, listeners: &Arc<Listeners>) -> RecentCounts {
        RecentCounts {
            registry: Arc::clone(registry),
            listeners: Arc::clone(listeners),
            sampler: Mutex::default(),
            inherited: Mutex::default(),
        }
    }

    /// Stores a sample of `status()` at each interval, for as long as the future is polled.
    pub(crate) async fn watch(self: Arc<Self>, status: impl Fn() -> FullStatus) {
        loop {
            self.note(&status(), clock::now());
            tokio::time::sleep(Duration::from_secs(RECENT_SAMPLE_SECONDS)).await;
        }
    }

    /// Sets `recent` in `status`, the recent times of its backends, the rates of its links, and how
    /// much of its capacity is used.
    pub(crate) fn add_figures(&self, status: &mut FullStatus, now: Instant) {
        let current = sample(status);
        let spans = self.visit_spans(now);
        let sampler = self.sampler.lock();
        let samples = || sampler.iter().flat_map(Sampler::samples);
        let increase = match samples().last() {
            Some((_, oldest)) => current.since(&oldest.counters),
            None => current.clone(),
        };
        status.recent = summary(&increase, &spans);
        let percentiles = |key: SampledCounter| histogram::percentiles(increase.get(&key)?);
        for service in &mut status.services {
            for backend in &mut service.backends {
                let name = backend_name(&service.onion, backend);
                backend.recent_connect = percentiles(SampledCounter::Connect(name.clone()));
                backend.recent_first_byte = percentiles(SampledCounter::FirstByte(name));
            }
        }
        let age_min = Duration::from_secs(RECENT_RATE_SECONDS_MIN);
        let base = samples().find(|(at, _)| now.saturating_duration_since(*at) >= age_min);
        let Some((at, before)) = base else { return };
        let seconds = now.saturating_duration_since(at).as_secs_f64();
        let increase = current.since(&before.counters);
        for link in &mut status.links {
            let bytes = increase.get(&SampledCounter::Link(link.number));
            let rate = |index: usize| Some((*bytes?.get(index)? as f64 / seconds) as u64);
            link.bytes_in_per_second = rate(0);
            link.bytes_out_per_second = rate(1);
        }
        add_used_capacity(status, &increase, seconds);
    }

    /// Returns the visits of the last five minutes, of this process and of those that it has
    /// replaced. This process's spans come first, the newest first.
    pub(crate) fn visit_spans(&self, now: Instant) -> Vec<VisitSpan> {
        let age_ms = |at: Instant| now.saturating_duration_since(at).as_millis() as u64;
        let mut spans = Vec::new();
        // Under the lock no sample can come that is newer than `end`.
        let sampler = self.sampler.lock();
        let mut end = &self.visits();
        for (at, RecentSample { visits, .. }) in sampler.iter().flat_map(Sampler::samples) {
            spans.push(VisitSpan { age_ms: age_ms(at), visits: end.since(visits) });
            end = visits;
        }
        if let Some((arrived, inherited)) = &*self.inherited.lock() {
            let age_ms_max = RECENT_SAMPLES_MAX as u64 * RECENT_SAMPLE_SECONDS * 1000;
            for mut span in inherited.iter().cloned() {
                span.age_ms = span.age_ms.saturating_add(age_ms(*arrived));
                if span.age_ms <= age_ms_max {
                    spans.push(span);
                } else if let Some(newest) = spans.first_mut() {
                    // Only the time of the last visit outlasts the five minutes.
                    let last_served_at = span.visits.last_served_at;
                    newest.visits.add(&VisitCounts { last_served_at, ..VisitCounts::default() });
                }
            }
        }
        spans
    }

    /// Replaces the visits of the old process with `spans`, which it has sent just `now`.
    #[cfg(any(feature = "admin", test))]
    pub(crate) fn inherit(&self, mut spans: Vec<VisitSpan>, now: Instant) {
        spans.truncate(crate::limits::RECENT_OLD_SPANS_MAX);
        *self.inherited.lock() = Some((now, spans));
    }

    fn note(&self, status: &FullStatus, at: Instant) {
        let (counters, visits) = (sample(status), self.visits());
        match &mut *self.sampler.lock() {
            Some(sampler) => sampler.note(at, RecentSample { counters, visits }),
            sampler @ None => {
                // A listener may have had clients before the first sample.
                let visits = VisitCounts::default();
                *sampler = Some(Sampler::new(at, RecentSample { counters, visits }));
            }
        }
    }

    /// Returns the visits to this process since its start.
    pub(crate) fn visits(&self) -> VisitCounts {
        let mut visits = self.registry.visits();
        visits.totals = (visits.totals)
            .plus(SeriesKind::Failures, self.listeners.streams_refused_total())
            .plus(SeriesKind::Failures, self.registry.common().overload.refused_total());
        visits
    }
}

/// Sets the used parts of cores and relays. The counters have grown by `increase` in `seconds`, and
/// the links have their rates.
fn add_used_capacity(status: &mut FullStatus, increase: &CounterSample, seconds: f64) {
    let Some(capacity) = &mut status.capacity else { return };
    let of_cores = increase.iter().filter(|(key, _)| matches!(key, SampledCounter::Cpu(_)));
    let cpu_ms = of_cores.flat_map(|(_, counts)| counts).copied();
    // Instances that share their CPUs can fill them while no single one is busy.
    let per_cpu = cpu_ms.clone().sum::<u64>() / u64::from(status.turbo_status.cores.max(1));
    let busiest_ms = cpu_ms.max().map(|ms| ms.max(per_cpu));
    capacity.cores_used_percent = busiest_ms.map(|ms| (ms as f64 / seconds / 10.0) as u64);
    let links = || guard_links(&status.links);
    let sent: u64 = links().filter_map(|link| link.bytes_out_per_second).sum();
    let received: u64 = links().filter_map(|link| link.bytes_in_per_second).sum();
    // A relay passes on the bytes of both directions, and each counts against its bandwidth.
    let bits = (sent + received) as f64 * 8.0;
    capacity.relays_used_percent =
        capacity.relays_mbit.map(|mbit| (bits / 1e4 / mbit as f64) as u64);
}

/// Names a backend by its service's address, which a reload cannot change.
fn backend_name(onion: &str, backend: &BackendStatus) -> String {
    format!("{onion} {} {}", backend.virtual_port, backend.address)
}

/// Returns the counters of `status`.
fn sample(status: &FullStatus) -> CounterSample {
    let mut sample = CounterSample::new();
    sample.insert(SampledCounter::CreatesRefused, vec![status.network.creates_refused_total]);
    sample.insert(SampledCounter::Abandoned, vec![status.answers_abandoned_total]);
    for core in &status.cores {
        if let Some(number) = core.core {
            sample.insert(SampledCounter::Lag(number), core.lag.counts.clone());
            sample.extend(core.cpu_ms.map(|ms| (SampledCounter::Cpu(number), vec![ms])));
        }
    }
    for link in &status.links {
        let bytes = vec![link.bytes_in_total, link.bytes_out_total];
        sample.insert(SampledCounter::Link(link.number), bytes);
    }
    for service in &status.services {
        for backend in &service.backends {
            let name = backend_name(&service.onion, backend);
            let connects = backend.connect_times.counts.clone();
            sample.insert(SampledCounter::Connect(name.clone()), connects);
            sample.insert(SampledCounter::FirstByte(name), backend.first_byte_times.counts.clone());
        }
    }
    sample
}

/// Adds up the visits of all spans, and the increases of the other counters.
fn summary(increase: &CounterSample, spans: &[VisitSpan]) -> RecentStatus {
    let mut visits = VisitCounts::default();
    spans.iter().for_each(|span| visits.add(&span.visits));
    let mut recent = RecentStatus::default();
    recent.seconds = spans.iter().map(|span| span.age_ms / 1000).max().unwrap_or(0);
    recent.served = visits.served;
    recent.failed = visits.totals.get(SeriesKind::Failures);
    recent.refused = visits.refused;
    recent.rendezvous = histogram::percentiles(&visits.rendezvous);
    recent.last_served_at = visits.last_served_at;
    let mut lags = Vec::new();
    for (key, counts) in increase {
        let total: u64 = counts.iter().sum();
        match key {
            SampledCounter::CreatesRefused => recent.creates_refused += total,
            SampledCounter::Abandoned => recent.abandoned += total,
            SampledCounter::Lag(_) => lags.push(histogram::percentiles(counts)),
            SampledCounter::Cpu(_)
            | SampledCounter::Link(_)
            | SampledCounter::Connect(_)
            | SampledCounter::FirstByte(_) => {}
        }
    }
    recent.lag = lags.into_iter().flatten().max_by_key(|lag| lag.p99_ms.unwrap_or(u64::MAX));
    recent
}

#[cfg(test)]
mod tests;
