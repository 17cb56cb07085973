//! Holds the status's counts to the visits that were made. A process here has the real registry,
//! instances and proxies, and no network. A failure prints its seed.

use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::io::{AsyncRead, AsyncWrite};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_config::ServiceConfig;
use rustbalance_onion::service::permit::Reason;
use rustbalance_onion::{InstanceEntry, Instances};
use rustbalance_proxy::config::{PortConfig, PortTarget};
use rustbalance_proxy::passed::PassedSockets;
use rustbalance_status::{FullStatus, RecentStatus};
use rustbalance_types::clock;
use rustbalance_types::stream::{CircuitId, ClientStream, EndReason, IncomingStream};
use serde_json::json;

use super::{RecentCounts, VisitSpan};
use crate::daemons::{DaemonOptions, Daemons};
use crate::limits::{RECENT_SAMPLE_SECONDS, RECENT_SAMPLES_MAX};
use crate::run_command::RunCommand;
use crate::services::registry::testing::{keys, settings};
use crate::services::registry::{Common, ServiceRegistry, ServiceShared};
use crate::traffic::listeners::Listeners;

const SEEDS: u64 = 8;
/// Each step takes a second, so a run lasts for more than two windows of five minutes.
const STEPS: u64 = 700;
const CORES: u16 = 4;

/// A client's stream to this virtual port. It asks for a page.
struct Request(u16);

#[async_trait]
impl IncomingStream for Request {
    type Stream = Request;

    fn virtual_port(&self) -> u16 {
        self.0
    }

    fn circuit_id(&self) -> CircuitId {
        CircuitId { instance: 0, serial: 1 }
    }

    async fn accept(self) -> io::Result<Request> {
        Ok(self)
    }

    async fn reject(self, _: EndReason) -> io::Result<()> {
        Ok(())
    }
}

impl ClientStream for Request {}

impl AsyncRead for Request {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        Poll::Ready(io::Read::read(&mut &b"GET / HTTP/1.0\r\n\r\n"[..], buffer))
    }
}

impl AsyncWrite for Request {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Served,
    /// The rendezvous has failed.
    Lost,
    /// The client has asked for a port that is not served.
    Refused,
}

struct Process {
    registry: Arc<ServiceRegistry>,
    recent: RecentCounts,
    /// The service's proxy and the instance of each introduction.
    introductions: Vec<(Arc<rustbalance_proxy::ServiceProxy>, Arc<InstanceEntry>)>,
    /// The addresses of the services, the oldest first.
    onions: Vec<String>,
}

impl Process {
    fn new(directory: &Path, now: Instant) -> Process {
        let instances = Arc::new(Instances::new(2, CORES));
        let common = Common { state_dir: directory.to_owned(), instances, ..Common::default() };
        let registry = Arc::new(ServiceRegistry::new(common));
        let daemons = Arc::new(Daemons::new(DaemonOptions::default(), &registry));
        let listeners = Arc::new(Listeners::new(1, PassedSockets::default(), &registry, &daemons));
        let recent = RecentCounts::new(&registry, &listeners);
        recent.note(&FullStatus::default(), now);
        Process { registry, recent, introductions: Vec::new(), onions: Vec::new() }
    }

    /// Begins a generation of the service with this key, as a reload does.
    fn renew(&mut self, key: &str, name: &str, has_pow: bool) {
        let keys = keys(&self.registry.common().state_dir, key);
        let onion = keys.onion_address().to_string();
        let mut older = self.registry.generations(&onion);
        older.retain(|generation| generation.command() < RunCommand::Drain);
        if older.is_empty() {
            self.onions.push(onion);
        }
        let ports = vec![PortConfig::new(80, PortTarget::Hello)];
        let mut config = ServiceConfig::new(settings(name, 3), ports);
        config.settings.pow.enabled = has_pow;
        self.registry.add(vec![self.registry.make(config, keys, older).expect("it has room")]);
    }

    /// Takes a generation one step towards its end, as the control core does.
    fn retire(&mut self, generation: &Arc<ServiceShared>) {
        let all = self.registry.generations(&generation.onion);
        let serving = || all.iter().filter(|other| other.command() == RunCommand::Serve);
        if generation.command() != RunCommand::Serve {
            self.registry.remove(generation);
        } else if serving().count() == 1 {
            self.onions.retain(|onion| *onion != generation.onion);
            all.iter().for_each(|other| other.advance_to(RunCommand::Drain));
        } else if let Some(oldest) = serving().next() {
            oldest.service.permit.withhold(Reason::Replaced, None);
            oldest.advance_to(RunCommand::HandedOver);
        }
    }

    /// Adds or removes an instance.
    fn turbo(&self, rng: &mut SmallRng) {
        let instances = &self.registry.common().instances;
        let all = instances.all();
        if all.len() < rng.random_range(2..=usize::from(CORES)) {
            instances.add(0).expect("there is room");
        } else {
            let entry = all.choose(rng).expect("there are instances");
            instances.remove(entry.number).expect("it is listed");
        }
    }

    /// Makes a visit to any generation, at any instance.
    async fn visit(&mut self, rng: &mut SmallRng) -> Option<Outcome> {
        let shared = Arc::clone(self.registry.all().choose(rng)?);
        let local = Arc::clone(shared.service.table.local_instances().choose(rng)?);
        local.counters.note_introduction();
        self.introductions.push((Arc::clone(&shared.proxy), Arc::clone(&local.entry)));
        let outcome = *[Outcome::Served, Outcome::Lost, Outcome::Refused].choose(rng)?;
        let serve = |port| Arc::clone(&shared.proxy).serve(Request(port), &local.counters, 0);
        match outcome {
            Outcome::Served => _ = serve(80).await,
            Outcome::Refused => _ = serve(81).await,
            Outcome::Lost => local.counters.note_rendezvous_failed(),
        }
        Some(outcome)
    }

    fn figures(&self, now: Instant) -> RecentStatus {
        let mut status = FullStatus::default();
        self.recent.add_figures(&mut status, now);
        status.recent
    }

    /// Each service has its place, and each instance counts all its introductions.
    fn check_services(&self, seed: u64) {
        let served = self.registry.served_with_counts();
        let onions = Vec::from_iter(served.iter().map(|(shared, _)| shared.onion.clone()));
        assert_eq!(onions, self.onions, "seed {seed}");
        for (shared, counts) in served {
            for entry in self.registry.common().instances.all() {
                let made = self.introductions.iter().filter(|(proxy, instance)| {
                    Arc::ptr_eq(proxy, &shared.proxy) && Arc::ptr_eq(instance, &entry)
                });
                let counted = counts.instance(&entry).introductions_total;
                assert_eq!(counted, Some(made.count() as u64), "seed {seed}");
            }
        }
    }
}

/// The figures have every visit of the last 300 seconds, and none that is older than 330.
fn check_figures(recent: &RecentStatus, visits: &[(u64, Outcome)], step: u64, seed: u64) {
    let window = RECENT_SAMPLES_MAX as u64 * RECENT_SAMPLE_SECONDS;
    let figures = [
        (Outcome::Served, recent.served),
        (Outcome::Refused, recent.refused),
        (Outcome::Lost, recent.failed - recent.refused),
    ];
    for (outcome, counted) in figures {
        let made = |seconds| {
            visits.iter().filter(|(at, it)| *it == outcome && step - at < seconds).count() as u64
        };
        let expected = made(window - RECENT_SAMPLE_SECONDS)..=made(window);
        assert!(expected.contains(&counted), "seed {seed}, step {step}: {expected:?}, {recent:?}");
    }
    let covered = step.min(window - RECENT_SAMPLE_SECONDS)..=step.min(window);
    assert!(covered.contains(&recent.seconds), "seed {seed}, step {step}: {recent:?}");
    let was_served = visits.iter().any(|(_, outcome)| *outcome == Outcome::Served);
    assert_eq!(recent.last_served_at.is_some(), was_served, "seed {seed}, step {step}");
}

#[tokio::test]
async fn the_counts_agree_with_the_visits_across_reloads_turbo_and_upgrades() {
    for seed in 0..SEEDS {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let directory = tempfile::tempdir().expect("a temporary directory");
        let start = clock::now();
        let mut process = Process::new(directory.path(), start);
        let (mut old, mut visits) = (None::<Process>, Vec::new());
        for step in 1..=STEPS {
            let now = start + Duration::from_secs(step);
            let mut visit = None;
            match rng.random_range(0..200) {
                0 => {
                    let new = Process::new(directory.path(), now);
                    old = Some(std::mem::replace(&mut process, new));
                }
                1..4 => old = None,
                4..16 => {
                    let key = ["a", "b", "c"].choose(rng).expect("there are keys");
                    let name = format!("{key}{}", rng.random_range(0..2));
                    process.renew(key, &name, rng.random());
                }
                16..36 => {
                    if let Some(generation) = process.registry.all().choose(rng) {
                        process.retire(generation);
                    }
                }
                36..50 => process.turbo(rng),
                50..90 => visit = old.as_mut().unwrap_or(&mut process).visit(rng).await,
                _ => visit = process.visit(rng).await,
            }
            visits.extend(visit.map(|outcome| (step, outcome)));
            for each in old.iter().chain([&process]) {
                let last = each.recent.sampler.lock().as_ref().map_or(now, |it| it.latest_at);
                if (now - last).as_secs() == RECENT_SAMPLE_SECONDS {
                    each.recent.note(&FullStatus::default(), now);
                }
            }
            if let Some(old) = &old {
                let line = json!(old.recent.visit_spans(now));
                process.recent.inherit(serde_json::from_value(line).expect("it has spans"), now);
            }
            process.check_services(seed);
            check_figures(&process.figures(now), &visits, step, seed);
        }
        assert!(visits.len() > 100, "seed {seed} has made only {} visits", visits.len());
    }
}

/// A status with these counts of streams; the first bytes took 1 ms (`fast`) or 5 ms (`slow`).
fn status(name: &str, fast: u64, slow: u64) -> FullStatus {
    let times = json!({ "bounds_ms": [1, 2, 5], "counts": [fast, 0, slow, 0], "sum_ms": 0 });
    let backend = json!({ "virtual": 80, "address": "127.0.0.1:1", "first_byte_times": times });
    let link = json!({ "number": 1, "bytes_out_total": (fast + slow) * 300 });
    let service = json!({ "name": name, "backends": [backend] });
    rustbalance_status::testing::status(json!({ "links": [link], "services": [service] }))
}

fn median_ms(status: &FullStatus) -> Option<u64> {
    status.services[0].backends[0].recent_first_byte?.median_ms
}

#[test]
fn times_and_rates_are_those_since_a_sample_also_of_a_renamed_service() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut now = clock::now();
    let counts = Process::new(directory.path(), now).recent;
    for _ in 0..RECENT_SAMPLES_MAX {
        counts.note(&status("main", 1000, 0), now);
        now += Duration::from_secs(RECENT_SAMPLE_SECONDS);
    }
    let mut latest = status("renamed", 1000, 5);
    counts.add_figures(&mut latest, now);
    assert_eq!((latest.recent.seconds, median_ms(&latest)), (330, Some(5)));
    assert_eq!(latest.links[0].bytes_out_per_second, Some(50));

    // A backend that was removed and added again counts from zero.
    let mut latest = status("main", 4, 0);
    counts.add_figures(&mut latest, now);
    assert_eq!(median_ms(&latest), Some(1));
}

/// The span is one of the release 0.6.0, which may be the other process of an upgrade.
#[test]
fn the_visits_of_a_release_are_read_and_written_unchanged() {
    let totals = json!({
        "introductions": 1, "invalid_introductions": 2, "replays": 3, "rendezvous": 4, "failed": 5,
        "refused_streams": 6, "bytes_in": 7, "bytes_out": 8,
    });
    let visits = json!({
        "served": 9, "totals": totals, "refused": 10, "rendezvous": [11, 12],
        "last_served_at": "2027-01-01T00:00:00Z",
    });
    let released = json!({ "age_ms": 13, "visits": visits });
    let span: VisitSpan =
        serde_json::from_value(released.clone()).expect("the release's span parses");
    assert_eq!(serde_json::to_value(span).expect("a span is JSON"), released);
}
