//! A simulated service with the surroundings of its publisher: clock, rng, network, HSDirs.

mod ledger;
mod weather;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_types::clock;
use rustbalance_vault::{Credentials, MasterKey, ServiceKeys, Window};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tor_hscrypto::Subcredential;
use tor_hscrypto::pk::HsBlindId;
use tor_linkspec::{HasRelayIds as _, OwnedCircTarget};
use tor_netdir::NetDir;
use tor_netdir::testnet::construct_custom_netdir_with_params;
use tor_netdoc::doc::netstatus::{Lifetime, SharedRandVal};
use tor_netdoc::types::relay_flags::RelayFlag;

use self::ledger::{Apart, Ledger, Machine};
pub(super) use self::weather::{QUIET, STORM, Weather};
use crate::descriptor::hash_ring::live_rings;
use crate::descriptor::period::Period;
use crate::descriptor::tests::point_by;
use crate::publish::publisher::action::PublisherAction;
use crate::publish::publisher::announcement::Announcement;
use crate::publish::publisher::network_view::NetworkView;
use crate::publish::publisher::now::Now;
use crate::publish::publisher::probe_request::ProbeRequest;
use crate::publish::publisher::queued_upload::QueuedUpload;
use crate::publish::publisher::round::{DueUpload, Question, UploadDone, UploadEnd};
use crate::publish::publisher::verifier::{HsdirAnswer, QuestionId};
use crate::publish::publisher::{Publisher, PublisherEvent, PublisherOptions};
use crate::publish::{fence::Fence, history::Digest, hsdir::Held, revision::Revisions};
use crate::service::permit::Reason;
use crate::status::ServiceState;
use crate::{Service, ServiceSettings, limits};

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const MINUTE: Duration = Duration::from_secs(60);
pub(super) const HOUR: Duration = Duration::from_secs(3600);
pub(super) const DAY: Duration = Duration::from_secs(24 * 3600);

/// Instances of a process.
const INSTANCES: usize = 3;

/// One process that publishes, or has handed that over.
pub(super) struct Process {
    /// What its cores would share, if it had any.
    pub(super) service: Arc<Service>,
    /// The publisher.
    pub(super) publisher: Publisher,
    /// The counter of each period's last round.
    rounds: BTreeMap<u64, u64>,
}

/// What happens at a time.
enum Happening {
    /// An upload of a process may build its circuit, and then takes so long.
    UploadTurn(usize, QueuedUpload, Duration, OwnedSemaphorePermit),
    /// An upload of a process ends.
    Uploaded(usize, Box<DueUpload>, OwnedSemaphorePermit),
    /// An HSDir answers a process.
    Asked(usize, Box<Question>, QuestionId, OwnedSemaphorePermit),
    /// An HSDir answers a process that is alone.
    Probed(usize, ProbeRequest),
    /// A process has announced a round.
    Announced(usize, Announcement),
    /// Another node has the publish permit.
    Turn,
    /// A new directory comes.
    Hour,
    /// The points of an instance change.
    Points,
    /// Another process takes over.
    HandOver,
    /// The other process goes on, or dies.
    Settle,
    /// The directory becomes too old.
    Outage,
    /// There is a timely directory again.
    OutageOver,
}

/// A round that has begun.
pub(super) struct Begun {
    /// When, since the start.
    pub(super) at: Duration,
    /// The process.
    pub(super) process: usize,
    /// The time period.
    pub(super) period: u64,
    /// Whether it is the period's first.
    pub(super) first: bool,
}

/// What an HSDir holds of a blinded key.
#[derive(Clone)]
struct Kept {
    /// The descriptor's counter.
    revision: u64,
    /// Its name.
    digest: Digest,
}

/// The service and its surroundings.
pub(super) struct World {
    /// What happens.
    pub(super) weather: Weather,
    /// How long an upload waits for its circuit, where circuits are rationed.
    pub(super) turn_wait: Option<Duration>,
    /// Decides what happens, and is the publisher's rng as well.
    rng: StdRng,
    /// The time at the start.
    pub(super) start: Now,
    /// The time since the start.
    pub(super) at: Duration,
    /// Where files lie.
    pub(super) state: tempfile::TempDir,
    /// The service's identity.
    pub(super) keys: watch::Sender<Arc<ServiceKeys>>,
    /// Processes that run.
    pub(super) processes: BTreeMap<usize, Process>,
    /// How many processes were started.
    launched: usize,
    /// What is to happen, and when.
    to_come: BTreeMap<(Duration, u64), Happening>,
    /// Numbers the events.
    serial: u64,
    /// The publisher's view of the network.
    pub(super) view: NetworkView,
    /// Since when there is a directory.
    directory_since: Duration,
    /// What each HSDir holds, by its identity and the blinded key.
    held: BTreeMap<(String, [u8; 32]), Kept>,
    /// The counter of the last round of a blinded key.
    highest: BTreeMap<[u8; 32], u64>,
    /// What was uploaded under a counter of a blinded key, and when that began.
    pub(super) uploaded: BTreeMap<([u8; 32], u64), (Digest, Duration)>,
    /// Every round.
    pub(super) begun: Vec<Begun>,
    /// What nodes have announced, where there is a cluster.
    ledger: Option<Arc<Ledger>>,
    /// What has become of its nodes when they lost each other.
    pub(super) apart: Option<Apart>,
    /// How often each thing has happened.
    pub(super) counts: BTreeMap<&'static str, usize>,
}

/// The seed of this run: from the environment, as `scripts/test --long` gives a new one each time.
pub(super) fn seed() -> u64 {
    let given = std::env::var("RUSTBALANCE_TEST_SEED").ok().and_then(|seed| seed.parse().ok());
    let seed = given.unwrap_or(1);
    println!("RUSTBALANCE_TEST_SEED={seed}");
    seed
}

/// A random key.
fn master(rng: &mut StdRng) -> MasterKey {
    let mut secret: [u8; 64] = std::array::from_fn(|_| rng.random());
    (secret[0], secret[31]) = (secret[0] & 248, secret[31] & 63 | 64);
    let file = [b"== ed25519v1-secret: type0 ==\0\0\0".as_slice(), &secret].concat();
    MasterKey::from_tor_file_bytes(&file).expect("a key of tor's")
}

/// The name of a blinded key.
fn name(blinded: HsBlindId) -> [u8; 32] {
    *blinded.as_ref()
}

/// Whether two are the same.
fn is_same(one: &Subcredential, other: &Subcredential) -> bool {
    let (one, other): (&[u8; 32], &[u8; 32]) = (one.as_ref(), other.as_ref());
    one == other
}

/// The identity of a relay.
fn relay(hsdir: &OwnedCircTarget) -> String {
    hsdir.rsa_identity().map(ToString::to_string).expect("it has one")
}

/// The revision counter of a document.
fn counter(text: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix("revision-counter "));
    line.and_then(|line| line.parse().ok()).expect("every descriptor has one")
}

impl World {
    /// A service whose process has just started, at some hour of some day.
    pub(super) fn new(weather: Weather, seed: u64) -> World {
        let mut rng = StdRng::seed_from_u64(seed);
        let state = tempfile::tempdir().expect("a temporary directory can be made");
        let into = DAY * 20_000 + HOUR * rng.random_range(0..48) + MINUTE * 10;
        let start = Now { instant: clock::now(), wall: SystemTime::UNIX_EPOCH + into };
        let keys = watch::channel(Arc::new(ServiceKeys::from(master(&mut rng)))).0;
        let mut world = World {
            weather,
            turn_wait: None,
            rng,
            start,
            at: Duration::ZERO,
            state,
            keys,
            processes: BTreeMap::new(),
            launched: 0,
            to_come: BTreeMap::new(),
            serial: 0,
            view: NetworkView::default(),
            directory_since: Duration::ZERO,
            held: BTreeMap::new(),
            highest: BTreeMap::new(),
            uploaded: BTreeMap::new(),
            begun: Vec::new(),
            ledger: None,
            apart: None,
            counts: BTreeMap::new(),
        };
        world.view.netdir = Some(world.directory());
        world.plan(MINUTE * 51, Happening::Hour);
        world.plan_within(weather.points_change, Happening::Points);
        world.plan_within(weather.hand_overs, Happening::HandOver);
        world.plan_within(weather.outages, Happening::Outage);
        world.launch();
        world
    }

    /// The time.
    pub(super) fn now(&self) -> Now {
        Now { instant: self.start.instant + self.at, wall: self.start.wall + self.at }
    }

    /// The directory of this hour, with a shared random value of each day.
    pub(super) fn directory(&mut self) -> Arc<NetDir> {
        let since = self.now().wall.duration_since(SystemTime::UNIX_EPOCH).expect("it is later");
        let hours = since.as_secs() / HOUR.as_secs();
        let valid_after = SystemTime::UNIX_EPOCH + Duration::from_secs(hours * HOUR.as_secs());
        let lifetime = Lifetime::new(valid_after, valid_after + HOUR, valid_after + HOUR * 3);
        let day = hours / 24;
        let srv = |day: u64| {
            let value: [u8; 32] = std::array::from_fn(|at| (day >> (at % 8)) as u8);
            SharedRandVal::from(value)
        };
        let (rng, missing) = (&mut self.rng, self.weather.relays_missing);
        let netdir = construct_custom_netdir_with_params(
            |_, node, consensus| {
                consensus.shared_rand_prev(9, srv(day - 1), None);
                consensus.shared_rand_cur(9, srv(day), None);
                node.rs.add_flags(RelayFlag::HSDir);
                node.omit_rs = rng.random_range(0..1000) < missing;
            },
            std::iter::empty::<(&str, i32)>(),
            Some(lifetime.expect("its times are in order")),
        );
        let netdir = netdir.expect("it can be built").unwrap_if_sufficient();
        Arc::new(netdir.unwrap_or_else(|_| panic!("it has all it needs")))
    }

    /// Let this happen after so long.
    fn plan(&mut self, after: Duration, happening: Happening) {
        self.serial += 1;
        self.to_come.insert((self.at + after, self.serial), happening);
    }

    /// Let this happen at a random time within so long, if a time is given.
    fn plan_within(&mut self, longest: Option<Duration>, happening: Happening) {
        if let Some(longest) = longest {
            let share = self.rng.random_range(20..=100);
            self.plan(longest * share / 100, happening);
        }
    }

    /// Count an event of this kind.
    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    /// A new process: all its instances have points at once.
    fn launch(&mut self) {
        let number = self.launched;
        self.launched += 1;
        let theft = Duration::from_secs(limits::THEFT_CHECK_SECONDS_DEFAULT);
        let settings = ServiceSettings {
            theft_check_interval: Some(theft),
            ..ServiceSettings::for_tests("main")
        };
        let service = Service::for_tests(settings, INSTANCES, Vec::new(), Arc::default());
        // Nodes of a cluster are on machines of their own.
        let whose = if self.ledger.is_some() { number } else { 0 };
        let file = self.state.path().join(format!("revisions-{whose}.json"));
        let revisions = Revisions::load(&file, Default::default()).expect("the file is ours");
        let fence = self.ledger.clone().map(|all| Arc::new(Machine(all, number)) as Arc<dyn Fence>);
        let options = PublisherOptions { fence, ..Default::default() };
        let (publisher, _) =
            Publisher::new(Arc::clone(&service), self.keys.subscribe(), revisions, options);
        if self.ledger.is_some() {
            service.permit.withhold(Reason::NotDrawn, None);
        }
        self.processes.insert(number, Process { service, publisher, rounds: BTreeMap::new() });
        self.apply(number, PublisherEvent::Directory);
        for instance in 0..INSTANCES {
            self.set_points(number, instance, 3);
        }
    }

    /// An instance of a process has so many points, all of them new.
    pub(super) fn set_points(&mut self, process: usize, instance: usize, count: usize) {
        let mut points = Vec::new();
        for _ in 0..count {
            let relay = self.rng.random();
            points.push(point_by(relay, &mut self.rng));
        }
        let service = &self.processes[&process].service;
        service.table.set_points(&service.table.local_instances()[instance], points);
        self.apply(process, PublisherEvent::Points);
    }

    /// A process takes in an event; what it decides begins.
    fn apply(&mut self, number: usize, event: PublisherEvent) {
        let now = self.now();
        let Some(process) = self.processes.get_mut(&number) else { return };
        let actions = process.publisher.apply(event, now, &self.view, &mut self.rng);
        let mut begun = Vec::new();
        for live in &process.publisher.periods.live {
            let Some(round) = &live.round else { continue };
            let (period, revision) = (round.period, round.status().revision);
            let before = process.rounds.insert(period, revision);
            if before != Some(revision) {
                let key = name(live.period.blinded_id());
                let built = self.highest.insert(key, revision);
                // A node knows of another node's round only when that round is announced.
                let highest = self.ledger.as_ref().map_or(built, |all| all.counter(number, key));
                assert!(highest.max(before) < Some(revision), "{revision}: {highest:?} {before:?}");
                begun.push(Begun { at: self.at, process: number, period, first: before.is_none() });
            }
        }
        assert!(begun.is_empty() || self.view.netdir.is_some(), "there is no directory");
        if process.publisher.status.borrow().state == ServiceState::Degraded {
            self.count("degraded");
        }
        self.begun.extend(begun);
        for action in actions {
            self.begin(number, action);
        }
        self.heed_hsdirs(number);
    }

    /// Begin what a process has decided; it ends after a while.
    fn begin(&mut self, number: usize, action: PublisherAction) {
        let takes = Duration::from_millis(self.rng.random_range(200..20_000));
        let service = &self.processes[&number].service;
        let is_elsewhere = service.permit.is_elsewhere();
        assert!(
            matches!(action, PublisherAction::Probe(_)) || !is_elsewhere,
            "another process publishes"
        );
        match action {
            PublisherAction::Announce(announcement) => {
                self.plan(takes / 100, Happening::Announced(number, announcement));
            }
            PublisherAction::Probe(request) => self.begin_probe(number, request, takes),
            PublisherAction::Ask(question, id, slot) => {
                self.plan(takes, Happening::Asked(number, question, id, slot));
            }
            PublisherAction::Upload(queued, slot) => match self.turn_wait {
                Some(wait) => self.plan(wait, Happening::UploadTurn(number, queued, takes, slot)),
                None => self.begin_upload(number, queued.begin(), takes, slot),
            },
        }
    }

    fn begin_upload(
        &mut self,
        number: usize,
        attempt: DueUpload,
        takes: Duration,
        slot: OwnedSemaphorePermit,
    ) {
        let known = self.processes[&number].service.subcredentials.get();
        let is_known = known.iter().any(|one| is_same(one, &attempt.keys.subcredential));
        assert!(is_known, "the cores know it before its descriptor goes out");
        let (key, revision) = (name(attempt.keys.blinded), counter(&attempt.text));
        let digest = Digest::of(&attempt.text);
        let (first, _) = self.uploaded.entry((key, revision)).or_insert((digest, self.at));
        let is_its = *first == digest || self.apart.is_some();
        assert!(is_its, "the counter {revision} is used twice");
        self.plan(takes, Happening::Uploaded(number, Box::new(attempt), slot));
    }

    /// An upload reaches its HSDir, or does not. As in C tor, an HSDir refuses a counter that is
    /// not higher than that of what it holds.
    fn upload(&mut self, attempt: &DueUpload) -> UploadEnd {
        let drawn = self.rng.random_range(0..100);
        if drawn < self.weather.uploads_fail {
            self.count("failed uploads");
            return UploadEnd::Failed;
        }
        let place = (relay(&attempt.hsdir), name(attempt.keys.blinded));
        let revision = counter(&attempt.text);
        let digest = Digest::of(&attempt.text);
        let before = self.held.get(&place).cloned();
        if let Some(before) = before.filter(|before| before.revision >= revision) {
            // A newer descriptor overtook the upload, or the receipt of the first attempt was lost.
            self.count("refusals");
            return UploadEnd::Refused(Some((attempt.keys.blinded, before.into())));
        }
        self.held.insert(place, Kept { revision, digest });
        if drawn < self.weather.uploads_fail + self.weather.receipts_lost {
            self.count("lost receipts");
            return UploadEnd::NoReceipt(None);
        }
        self.count("uploads");
        UploadEnd::Accepted
    }

    /// Apply an event now.
    fn happen(&mut self, happening: Happening) {
        match happening {
            Happening::Probed(process, probe_request) => self.answer_probe(process, &probe_request),
            Happening::Announced(process, announcement) => self.announce(process, announcement),
            Happening::Turn => self.take_turns(),
            Happening::UploadTurn(process, queued, takes, slot) => {
                self.begin_upload(process, queued.begin(), takes, slot);
            }
            Happening::Uploaded(process, attempt, slot) => {
                let end = self.upload(&attempt);
                drop(slot);
                let error = Some("it did not come to that".to_owned());
                self.apply(
                    process,
                    PublisherEvent::UploadEnded(UploadDone { id: attempt.id, end, error }),
                );
            }
            Happening::Asked(process, question, id, slot) => {
                self.count("answers");
                let place = (question.position.relay.clone(), name(question.keys.blinded));
                let held = self.held.get(&place).cloned();
                let held = held.map_or(Held::Nothing, |kept| Held::Descriptor(kept.into()));
                drop(slot);
                self.apply(process, PublisherEvent::Answer(HsdirAnswer { id, held }));
            }
            Happening::Hour => {
                self.count("hours");
                self.check_hsdirs();
                self.plan(HOUR, Happening::Hour);
                if self.view.netdir.is_some() {
                    self.view.netdir = Some(self.directory());
                    self.apply_all(|| PublisherEvent::Directory);
                }
            }
            Happening::Points => self.change_points(),
            Happening::HandOver | Happening::Settle => self.hand_over(),
            Happening::Outage => {
                self.count("outages");
                self.view.netdir = None;
                self.view.unreachable = Some("no route".to_owned());
                self.plan_within(Some(HOUR / 2), Happening::OutageOver);
            }
            Happening::OutageOver => {
                self.view =
                    NetworkView { netdir: Some(self.directory()), ..NetworkView::default() };
                self.directory_since = self.at;
                self.apply_all(|| PublisherEvent::Directory);
                self.plan_within(self.weather.outages, Happening::Outage);
            }
        }
    }

    /// The service has credentials alone from now on, for so many periods from the current one on.
    pub(super) fn derive(&mut self, master: &ServiceKeys, periods: u32) -> Window {
        self.derive_from(master, self.now().wall, periods)
    }

    /// See [`World::derive`]; from the period of this time on.
    pub(super) fn derive_from(
        &mut self,
        master: &ServiceKeys,
        from: SystemTime,
        periods: u32,
    ) -> Window {
        let ServiceKeys::Master(master) = master else { panic!("this is no master key") };
        let window = Window::new(from, periods, 1440, 720).expect("it is in range");
        let credentials = Credentials::derive(master, window).expect("any key can be blinded");
        self.keys.send_replace(Arc::new(ServiceKeys::Credentials(credentials)));
        self.apply_all(|| PublisherEvent::Keys);
        window
    }

    /// Every process takes in an event.
    pub(super) fn apply_all(&mut self, event: impl Fn() -> PublisherEvent) {
        for process in self.processes.keys().copied().collect::<Vec<_>>() {
            self.apply(process, event());
        }
    }

    /// An instance gets other points, or none for a while. The first instance keeps its points, so
    /// that clients always know one that works: otherwise the rate of rounds has no bound.
    fn change_points(&mut self) {
        self.count("changes of points");
        let processes: Vec<usize> = self.processes.keys().copied().collect();
        let process = processes[self.rng.random_range(0..processes.len())];
        let instance = self.rng.random_range(1..INSTANCES);
        let count = self.rng.random_range(0..4);
        self.set_points(process, instance, count);
        // Some changes come close together.
        match self.rng.random_range(0..4) {
            0 => self.plan_within(self.weather.points_change, Happening::Points),
            _ => self.plan_within(Some(SECOND * 20), Happening::Points),
        }
        // Now and then a quiet time.
        if self.counts["changes of points"].is_multiple_of(30) {
            self.to_come.retain(|_, one| !matches!(one, Happening::Points));
            let longest = self.weather.points_change.map(|longest| longest * 4);
            self.plan_within(longest, Happening::Points);
        }
    }

    /// Another process takes over; or, after that, goes on or dies.
    fn hand_over(&mut self) {
        let (&old, first) = self.processes.first_key_value().expect("one runs");
        let Some((&new, _)) = self.processes.iter().nth(1) else {
            first.service.permit.withhold(Reason::HandedOver, None);
            self.count("hand-overs");
            self.apply(old, PublisherEvent::Tick);
            self.launch();
            return self.plan_within(Some(HOUR), Happening::Settle);
        };
        if self.rng.random() {
            self.count("successions");
            self.processes.remove(&old);
        } else {
            self.count("returns");
            self.processes.remove(&new);
            self.processes[&old].service.permit.clear(Reason::HandedOver);
            self.apply(old, PublisherEvent::Tick);
        }
        self.plan_within(self.weather.hand_overs, Happening::HandOver);
    }

    /// Check that every HSDir of every live period holds a descriptor that has not expired.
    fn check_hsdirs(&self) {
        let Some(netdir) = &self.view.netdir else { return };
        if self.view.proof_of_fast_clock.is_some() || self.at - self.directory_since < HOUR / 2 {
            return;
        }
        let longest = Duration::from_secs(u64::from(limits::DESCRIPTOR_LIFETIME_MINUTES) * 60);
        for ring in live_rings(netdir) {
            let period = Period::derive(&self.keys.borrow(), ring).expect("any key can be blinded");
            if period.keys.credentials.is_err() {
                continue;
            }
            let key = name(period.blinded_id());
            for hsdir in period.hsdirs(netdir).expect("it is live") {
                let held = self.held.get(&(relay(&hsdir), key));
                let held = held.unwrap_or_else(|| panic!("an HSDir has nothing at {:?}", self.at));
                let (_, began) = self.uploaded[&(key, held.revision)];
                let age = self.at - began;
                assert!(age < longest, "a descriptor is {age:?} old at {:?}", self.at);
            }
        }
    }

    /// Let exactly this time pass, from event to event.
    pub(super) fn pass(&mut self, span: Duration) {
        let end = self.at + span;
        let (mut last, mut turns) = (Duration::MAX, 0);
        loop {
            let now = self.now().instant;
            let due = |(number, process): (&usize, &Process)| {
                let at = process.publisher.next_due(now, &self.view)?;
                Some((at.saturating_duration_since(self.start.instant).max(self.at), *number))
            };
            let due = self.processes.iter().filter_map(due).min();
            let (next, _) = *self.to_come.first_key_value().expect("another hour comes").0;
            self.at = due.map_or(next, |(at, _)| at.min(next));
            if self.at > end {
                self.at = end;
                break;
            }
            turns = if self.at == last { turns + 1 } else { 0 };
            assert!(turns < 1000, "it wakes again and again at {:?}", self.at);
            last = self.at;
            match due {
                Some((at, process)) if at < next => self.apply(process, PublisherEvent::Tick),
                _ => {
                    let (_, happening) = self.to_come.pop_first().expect("it is there");
                    self.happen(happening);
                }
            }
        }
        for process in self.processes.values() {
            assert!(process.publisher.verifier.alarm().is_none(), "it takes its own for foreign");
        }
        println!("{:?}: {} rounds, {:?}", self.at, self.begun.len(), self.counts);
    }
}
