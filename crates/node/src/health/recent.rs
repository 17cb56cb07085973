//! Turns the status's counters, which count from the start, into figures of the last five minutes.
//!
//! The control core stores a sample of the counters twice a minute. Each status is compared with
//! the oldest sample, so a single `rustbalance status` shows the same figures as the dashboard. The
//! data cores do no work for this.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustbalance_config::{DASHBOARD_SERVICE, DASHBOARD_SOCKET};
use rustbalance_status::failures::{instance_failures, service_failures, service_refusals};
use rustbalance_status::view::guard_links;
use rustbalance_status::{BackendStatus, FullStatus, RecentStatus, ServiceStatus};
use rustbalance_types::clock;
use rustbalance_types::histogram;
use rustbalance_types::sync::Mutex;

use crate::limits::{RECENT_RATE_SECONDS_MIN, RECENT_SAMPLE_SECONDS, RECENT_SAMPLES_MAX};

/// Names a counter, or the counts of a histogram. A `String` is a service's name, unless the
/// variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SampledCounter {
    Served(String),
    /// The failures of an instance, by its number.
    InstanceFailures(String, u16),
    /// One of the counts of [`service_failures`], by its index.
    ServiceFailures(String, usize),
    /// One of the counts of [`service_refusals`], by its index.
    ServiceRefusals(String, usize),
    RefusedForMemory,
    CreatesRefused,
    Abandoned,
    /// The times to a rendezvous of an instance, by its number.
    Rendezvous(String, u16),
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

/// The samples of the last five minutes. The control core writes them; any thread reads them.
#[derive(Debug, Default)]
pub(crate) struct RecentCounts {
    /// At most [`RECENT_SAMPLES_MAX`], oldest first.
    samples: Mutex<VecDeque<(Instant, CounterSample)>>,
}

impl RecentCounts {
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
        let samples = self.samples.lock();
        let increase = increase_since(&current, samples.front().map(|(_, oldest)| oldest));
        let mut recent = summary(&increase);
        recent.seconds =
            samples.front().map_or(0, |(at, _)| now.saturating_duration_since(*at).as_secs());
        let percentiles = |key: SampledCounter| histogram::percentiles(increase.get(&key)?);
        for service in &mut status.services {
            for backend in &mut service.backends {
                let name = backend_name(&service.name, backend);
                backend.recent_connect = percentiles(SampledCounter::Connect(name.clone()));
                backend.recent_first_byte = percentiles(SampledCounter::FirstByte(name));
            }
        }
        let services = status.services.iter().filter(|service| !is_dashboard(service));
        // RFC 3339 timestamps sort as text in the order of their times.
        recent.last_served_at = services.filter_map(|each| each.answers.last_at.clone()).max();
        status.recent = recent;
        let age_min = Duration::from_secs(RECENT_RATE_SECONDS_MIN);
        let base = samples.iter().rfind(|(at, _)| now.saturating_duration_since(*at) >= age_min);
        let Some((at, before)) = base else { return };
        let seconds = now.saturating_duration_since(*at).as_secs_f64();
        let increase = increase_since(&current, Some(before));
        for link in &mut status.links {
            let bytes = increase.get(&SampledCounter::Link(link.number));
            let rate = |index: usize| Some((*bytes?.get(index)? as f64 / seconds) as u64);
            link.bytes_in_per_second = rate(0);
            link.bytes_out_per_second = rate(1);
        }
        add_used_capacity(status, &increase, seconds);
    }

    fn note(&self, status: &FullStatus, now: Instant) {
        let current = sample(status);
        let mut samples = self.samples.lock();
        if samples.len() >= RECENT_SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back((now, current));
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

/// Whether this is the dashboard's own onion service, whose only client is the operator.
fn is_dashboard(service: &ServiceStatus) -> bool {
    service.name == DASHBOARD_SERVICE
        && service.backends.iter().any(|backend| backend.address.ends_with(DASHBOARD_SOCKET))
}

fn backend_name(service: &str, backend: &BackendStatus) -> String {
    format!("{service} {} {}", backend.virtual_port, backend.address)
}

/// Returns the counters of `status`.
fn sample(status: &FullStatus) -> CounterSample {
    let mut sample = CounterSample::new();
    sample.insert(SampledCounter::RefusedForMemory, vec![status.memory.refused_total]);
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
            let name = backend_name(&service.name, backend);
            let connects = backend.connect_times.counts.clone();
            sample.insert(SampledCounter::Connect(name.clone()), connects);
            sample.insert(SampledCounter::FirstByte(name), backend.first_byte_times.counts.clone());
        }
        if is_dashboard(service) {
            continue;
        }
        let name = || service.name.clone();
        sample.insert(SampledCounter::Served(name()), vec![service.answers.answered_total]);
        let failures = service_failures(status, service);
        for (index, count) in failures.into_iter().enumerate() {
            sample.insert(SampledCounter::ServiceFailures(name(), index), vec![count]);
        }
        for (index, count) in service_refusals(service).into_iter().enumerate() {
            sample.insert(SampledCounter::ServiceRefusals(name(), index), vec![count]);
        }
        for instance in &service.instances {
            let failures = vec![instance_failures(instance)];
            sample.insert(SampledCounter::InstanceFailures(name(), instance.id), failures);
            if let Some(times) = &instance.rendezvous_times {
                sample
                    .insert(SampledCounter::Rendezvous(name(), instance.id), times.counts.clone());
            }
        }
    }
    sample
}

/// Returns by how much each counter has grown. A counter that `before` lacks, or that has shrunk,
/// has begun at 0 since then.
fn increase_since(current: &CounterSample, before: Option<&CounterSample>) -> CounterSample {
    let mut increase = current.clone();
    for (key, counts) in &mut increase {
        let Some(old) = before.and_then(|before| before.get(key)) else { continue };
        if counts.iter().zip(old).all(|(count, old)| count >= old) {
            counts.iter_mut().zip(old).for_each(|(count, old)| *count -= *old);
        }
    }
    increase
}

/// Adds up the increases of all services and cores.
fn summary(increase: &CounterSample) -> RecentStatus {
    let mut recent = RecentStatus::default();
    let mut rendezvous: Vec<u64> = Vec::new();
    let mut lags = Vec::new();
    for (key, counts) in increase {
        let total: u64 = counts.iter().sum();
        match key {
            SampledCounter::Served(_) => recent.served += total,
            SampledCounter::InstanceFailures(..)
            | SampledCounter::ServiceFailures(..)
            | SampledCounter::RefusedForMemory => recent.failed += total,
            SampledCounter::ServiceRefusals(..) => recent.refused += total,
            SampledCounter::CreatesRefused => recent.creates_refused += total,
            SampledCounter::Abandoned => recent.abandoned += total,
            SampledCounter::Rendezvous(..) => {
                rendezvous.resize(rendezvous.len().max(counts.len()), 0);
                rendezvous.iter_mut().zip(counts).for_each(|(sum, count)| *sum += *count);
            }
            SampledCounter::Lag(_) => lags.push(histogram::percentiles(counts)),
            SampledCounter::Cpu(_)
            | SampledCounter::Link(_)
            | SampledCounter::Connect(_)
            | SampledCounter::FirstByte(_) => {}
        }
    }
    recent.rendezvous = histogram::percentiles(&rendezvous);
    recent.lag = lags.into_iter().flatten().max_by_key(|lag| lag.p99_ms.unwrap_or(u64::MAX));
    recent
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_status::FullStatus;
    use rustbalance_types::clock;
    use serde_json::json;

    use super::RecentCounts;
    use crate::limits::{RECENT_SAMPLE_SECONDS, RECENT_SAMPLES_MAX};

    /// A status with these counts of streams; the first bytes took 1 ms (`fast`) or 5 ms (`slow`).
    fn status(fast: u64, slow: u64, refused: u64) -> FullStatus {
        let times = json!({ "bounds_ms": [1, 2, 5], "counts": [fast, 0, slow, 0], "sum_ms": 0 });
        let instance = json!({ "id": 0, "engine": "arti", "state": "serving", "intro_points": 3,
            "streams_refused_total": refused, "rendezvous_times": times });
        let backend = json!({ "virtual": 80, "address": "127.0.0.1:1", "state": "up", "open": 0,
            "failed_total": 0, "first_byte_times": times });
        let service = json!({ "name": "main", "onion": "", "state": "ready", "summary": "",
            "instances": [instance], "descriptors": [], "backends": [backend],
            "answers": { "answered_total": fast + slow, "last_at": "2026-01-01T00:00:00Z" } });
        let link = json!({ "stack": 0, "guard": 1, "number": 1, "bytes_in_total": 0,
            "bytes_out_total": (fast + slow) * 300 });
        let status = json!({ "version": "1", "turbo": true, "io": "uring", "links": [link],
            "services": [service] });
        rustbalance_status::testing::status(status)
    }

    #[test]
    fn the_figures_are_those_since_the_oldest_sample_and_include_refused_streams() {
        let counts = RecentCounts::default();
        let mut now = clock::now();
        counts.note(&status(0, 0, 0), now);
        for _ in 0..RECENT_SAMPLES_MAX {
            counts.note(&status(1000, 0, 7), now);
            now += Duration::from_secs(RECENT_SAMPLE_SECONDS);
        }
        let mut latest = status(1000, 5, 22);
        counts.add_figures(&mut latest, now);
        let recent = &latest.recent;
        assert_eq!((recent.seconds, recent.served, recent.failed), (330, 5, 15));
        assert_eq!(recent.last_served_at.as_deref(), Some("2026-01-01T00:00:00Z"));
        assert_eq!(recent.rendezvous.and_then(|times| times.median_ms), Some(5));
        assert_eq!(latest.services[0].backends[0].recent_first_byte, recent.rendezvous);
        assert_eq!(latest.links[0].bytes_out_per_second, Some(50));
    }

    #[test]
    fn a_counter_that_has_begun_anew_counts_from_zero() {
        let counts = RecentCounts::default();
        let now = clock::now();
        counts.note(&status(1000, 0, 7), now);
        let mut latest = status(4, 0, 2);
        counts.add_figures(&mut latest, now);
        let recent = &latest.recent;
        assert_eq!((recent.served, recent.failed), (4, 2));
        assert_eq!(latest.links[0].bytes_out_per_second, None, "no time has passed");
    }
}
