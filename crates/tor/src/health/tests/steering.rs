//! Measures the share of the clients that a hostile second hop gets while an attacker delays the
//! other three, and how soon a second hop in trouble is passed over. The attacker may also flood
//! relays with handshakes, and keeps both links busy. `docs/threat-model.md` has the figures.
//!
//! The verdicts, the trials, the slowest fifth and the pool's size are the product's code. The
//! choice of a path, the wait for each hop and the hand-out of stems follow `engine::planner`,
//! `engine::observer` and `engine::stems`. C tor is modelled from path-spec, "Learning when to give
//! up on circuit construction".

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_link::first_hop::FirstHop;
use rustbalance_types::clock;
use tor_llcrypto::pk::ed25519::Ed25519Identity;

use super::{LAYERS, id};
use crate::engine::stems::sizing::{StemBuilds, StemDemand, idle_stems};
use crate::health::guards::GuardLink;
use crate::health::queues::{FirstWaits, GuardQueues};
use crate::health::record::RelayHealth;
use crate::health::verdict::{HopPosition, RelayVerdict, Verdicts};
use crate::limits::{self, health};

const SEED: u64 = 1;
const HOSTILE: u8 = LAYERS[1][0];
/// The answer of one hop, of the four of a stem.
const HOP_MS: Range<u64> = 150..350;
/// The mean time between two clients, and their number: a busy service and a quiet one.
const LOADS: [(u64, u32); 2] = [(250, 8_000), (20_000, 2_000)];
/// The wait of a handshake at a flooded relay.
const FLOOD_MS: u64 = 1_500;
/// A delay after which no answer counts.
const HANGS_MS: Range<u64> = limits::GUARD_ANSWER_MS_MAX..limits::GUARD_ANSWER_MS_MAX + 1;

/// The relays that are flooded with handshakes.
#[derive(Clone, Copy, Debug)]
enum Flood {
    None,
    Guards,
    AllRelays,
}

#[derive(Clone, Debug)]
struct Attack {
    flood: Flood,
    /// How many of the honest second hops are delayed.
    relays: u8,
    /// The part of their circuits that is delayed.
    part: f64,
    delay_ms: Range<u64>,
}

struct Build {
    path: [Ed25519Identity; 3],
    is_trial: bool,
    is_late: bool,
    is_slow: bool,
    /// Whether the second hop's time-out has counted as a failure.
    is_settled: bool,
    started_at: Instant,
    waits: FirstWaits,
}

enum Event {
    Client,
    Poll,
    /// The events of the build with this number.
    Created(u64),
    Extended(u64),
    Overdue(u64),
    TimedOut(u64),
    LateAnswer(u64),
    Judged(u64),
    Late(u64),
    Built(u64),
    Unanswered(u64),
}

/// One core's pool of stems, and the stack's verdicts.
struct Service {
    rng: StdRng,
    now: Instant,
    attack: Attack,
    events: BTreeMap<(Instant, u64), Event>,
    last_number: u64,
    health: RelayHealth,
    sent_bytes: u64,
    running: BTreeMap<u64, Build>,
    builds: StemBuilds,
    demand: StemDemand,
    ready: Vec<([Ed25519Identity; 3], Instant)>,
    waiting: usize,
    /// The clients that were served, and those of them over the hostile relay.
    served: u32,
    steered: u32,
}

impl Attack {
    const NONE: Attack = Attack { flood: Flood::None, relays: 0, part: 0.0, delay_ms: 0..1 };

    /// Returns the times until the guard, the second hop and the last hop have answered.
    fn answers(&self, second: u8, rng: &mut StdRng) -> [Duration; 3] {
        let is_target = (1..=self.relays).contains(&(second - HOSTILE));
        let is_delayed = is_target && rng.random_bool(self.part);
        let delay = if is_delayed { rng.random_range(self.delay_ms.clone()) } else { 0 };
        let [at_guard, at_others] = match self.flood {
            Flood::None => [0, 0],
            Flood::Guards => [FLOOD_MS, 0],
            Flood::AllRelays => [FLOOD_MS, FLOOD_MS],
        };
        let guard = at_guard + rng.random_range(HOP_MS);
        let second = guard + delay + at_others + rng.random_range(HOP_MS);
        let last = second + 2 * at_others + rng.random_range(HOP_MS) + rng.random_range(HOP_MS);
        [guard, second, last].map(Duration::from_millis)
    }
}

impl Build {
    fn extend_sent_at(&self) -> Instant {
        self.started_at + self.waits.create
    }
}

impl Service {
    /// Returns a service that has had some clients, and no attack.
    fn new(seed: u64, pause_ms: u64) -> Service {
        let now = clock::now();
        let mut demand = StemDemand::new(now);
        demand.idle_stems = idle_stems(0, &[0, 1], 1);
        let mut service = Service {
            rng: StdRng::seed_from_u64(seed),
            now,
            attack: Attack::NONE,
            events: BTreeMap::new(),
            last_number: 0,
            health: RelayHealth::new(2, [0; 32]),
            sent_bytes: 0,
            running: BTreeMap::new(),
            builds: StemBuilds::default(),
            demand,
            ready: Vec::new(),
            waiting: 0,
            served: 0,
            steered: 0,
        };
        service.health.guards.note_drawn_from(vec![id(0), id(1)]);
        service.schedule(Duration::ZERO, Event::Poll);
        service.schedule(Duration::ZERO, Event::Client);
        service.run(pause_ms, 300);
        service
    }

    /// Returns the hostile relay's percentage of the clients, from the start of the attack.
    fn share(attack: &Attack, (pause_ms, clients): (u64, u32)) -> u32 {
        let mut service = Service::new(SEED, pause_ms);
        service.attack = attack.clone();
        service.run(pause_ms, clients);
        100 * service.steered / service.served
    }

    /// Returns the seconds from the first EXTEND to the delayed relay until it is passed over, up
    /// to ten minutes. The flood has begun earlier.
    fn seconds_to_verdict(attack: &Attack, seed: u64, pause_ms: u64) -> f64 {
        let mut service = Service::new(seed, pause_ms);
        service.attack = Attack { flood: attack.flood, ..Attack::NONE };
        service.run(pause_ms, 100);
        service.attack = attack.clone();
        let begun = service.now;
        let delayed = id(HOSTILE + 1);
        let asked_at = loop {
            service.step(pause_ms);
            let mut new = service.running.values().filter(|build| build.started_at > begun);
            if let Some(build) = new.find(|build| build.path[1] == delayed) {
                break build.extend_sent_at();
            }
        };
        let end = asked_at + Duration::from_secs(600);
        while service.now < end && service.verdicts().of((1, delayed)) <= RelayVerdict::Suspected {
            service.step(pause_ms);
        }
        service.now.saturating_duration_since(asked_at).as_secs_f64()
    }

    fn run(&mut self, pause_ms: u64, clients: u32) {
        self.served = 0;
        self.steered = 0;
        while self.served < clients {
            self.step(pause_ms);
        }
    }

    fn step(&mut self, pause_ms: u64) {
        let ((at, _), event) = self.events.pop_first().expect("a poll is always due");
        self.now = at;
        self.apply(&event, pause_ms);
    }

    fn schedule(&mut self, after: Duration, event: Event) {
        self.last_number += 1;
        self.events.insert((self.now + after, self.last_number), event);
    }

    fn apply(&mut self, event: &Event, pause_ms: u64) {
        let now = self.now;
        match event {
            Event::Client => {
                let pause = -(1.0 - self.rng.random::<f64>()).ln() * pause_ms as f64;
                self.schedule(Duration::from_millis(pause as u64), Event::Client);
                self.request();
            }
            Event::Poll => {
                self.schedule(Duration::from_millis(health::POLL_MS), Event::Poll);
                self.poll();
            }
            Event::Created(number) => {
                let started_at = self.running[number].started_at;
                self.queues(*number).note_created(started_at, now);
            }
            Event::Extended(number) => {
                let waits = self.running[number].waits;
                self.queues(*number).note_first_waits(waits);
            }
            Event::Overdue(number) => {
                if !self.is_excused(*number) {
                    self.health.hops.note_overdue(&self.running[number].path, 1, now);
                }
            }
            Event::TimedOut(number) => {
                let is_excused = self.is_excused(*number);
                let build = self.running.get_mut(number).expect("it runs");
                build.is_settled = !is_excused && self.health.note_timed_out(&build.path, 1, now);
            }
            Event::LateAnswer(number) => {
                self.health.hops.note_late_answer(&self.running[number].path, 1, now);
            }
            Event::Judged(number) => self.judge(*number),
            Event::Unanswered(number) => self.give_up(*number),
            Event::Late(number) => {
                self.running.get_mut(number).expect("it runs").is_late = true;
                self.builds.note_late();
                self.refill();
            }
            Event::Built(number) => {
                let was_congested = self.was_congested(*number);
                let build = self.running.remove(number).expect("it runs");
                if !build.is_trial {
                    self.deliver(&build, was_congested);
                }
            }
        }
    }

    /// Returns the queues on the way to the guard of a build.
    fn queues(&mut self, number: u64) -> &mut GuardQueues {
        self.health.guards.queues_mut(&self.running[&number].path[0]).expect("it has a link")
    }

    fn was_congested(&mut self, number: u64) -> bool {
        let started_at = self.running[&number].started_at;
        self.queues(number).was_congested(started_at)
    }

    fn is_excused(&mut self, number: u64) -> bool {
        let started_at = self.running[&number].started_at;
        let asked_at = self.running[&number].extend_sent_at();
        self.queues(number).explains_wait(started_at, asked_at)
    }

    fn judge(&mut self, number: u64) {
        let was_congested = self.was_congested(number);
        let build = self.running.get_mut(&number).expect("it runs");
        if was_congested {
            self.health.hops.note_extended(&build.path);
        } else {
            let time = self.now - build.started_at - build.waits.handshake_wait();
            build.is_slow =
                self.health.hops.note_built(&build.path, time, build.is_trial, self.now);
        }
    }

    fn give_up(&mut self, number: u64) {
        let is_excused = self.is_excused(number);
        let build = self.running.remove(&number).expect("it runs");
        if !build.is_settled && !is_excused {
            self.health.note_failed(&build.path, 1, self.now);
        }
        if !build.is_trial {
            self.builds.note_ended(build.is_late, false);
        }
    }

    fn verdicts(&self) -> Verdicts {
        self.health.verdicts(self.now)
    }

    fn link(&self, guard: u8) -> GuardLink {
        let builds = self.running.values().filter(|build| build.path[0] == id(guard));
        let unanswered = builds.filter(|build| self.now < build.extend_sent_at());
        let hop = FirstHop {
            relay: Some([guard; 32]),
            is_guard: true,
            asked_at: unanswered.map(|build| build.started_at).min(),
            ..FirstHop::default()
        };
        GuardLink { hop, second_link: None, is_congested: false, sent_bytes: self.sent_bytes }
    }

    fn poll(&mut self) {
        let now = self.now;
        self.sent_bytes += health::BUSY_BYTES;
        self.health.note_links(&[self.link(0), self.link(1)], now);
        while let Some(trial) = self.health.hops.take_trial(self.demand.has_recent_client(now), now)
        {
            self.start(Some(trial));
        }
        let verdicts = self.verdicts();
        self.ready.retain(|(path, _)| !verdicts.has_harmful_relay(path));
        let mut surplus = self.ready.len().saturating_sub(self.demand.target_size(now));
        self.ready.retain(|(_, built_at)| {
            let age = (now - *built_at).as_secs();
            let is_surplus = surplus > 0 && age >= limits::STEM_SURPLUS_SECONDS;
            surplus -= usize::from(is_surplus);
            !is_surplus && age < limits::STEM_AGE_SECONDS.start
        });
        self.refill();
    }

    fn request(&mut self) {
        self.demand.note_client(self.now);
        let verdicts = self.verdicts();
        let paths = || self.ready.iter().map(|(path, _)| path);
        let fits = |path: &[_; 3]| !verdicts.has_harmful_relay(path);
        let healthy = paths().position(|path| fits(path) && !verdicts.has_suspected_relay(path));
        if let Some(index) = healthy.or_else(|| paths().position(fits)) {
            let (path, _) = self.ready.remove(index);
            self.serve(&path);
        } else {
            self.waiting += 1;
            self.start(None);
        }
        self.refill();
    }

    fn deliver(&mut self, build: &Build, was_congested: bool) {
        self.builds.note_ended(build.is_late, true);
        if !was_congested {
            self.demand.note_built(self.now - build.started_at);
        }
        if self.waiting > 0 {
            self.waiting -= 1;
            self.serve(&build.path);
        } else if self.ready.is_empty() || (!build.is_slow && self.ready.len() < limits::STEMS_MAX)
        {
            self.ready.push((build.path, self.now));
        }
        self.refill();
    }

    fn serve(&mut self, path: &[Ed25519Identity; 3]) {
        self.served += 1;
        self.steered += u32::from(path[1] == id(HOSTILE));
    }

    fn refill(&mut self) {
        let target = self.demand.target_size(self.now);
        let missing = self.builds.builds_to_start(target, self.ready.len(), self.waiting);
        if missing > 0 {
            let count = self.builds.fill_group(missing, self.demand.group_size(self.now));
            (0..count).for_each(|_| self.start(None));
        }
    }

    fn start(&mut self, trial: Option<HopPosition>) {
        let verdicts = self.verdicts();
        let rank = |position| match trial {
            Some(trial) => (trial != position).then(|| verdicts.of(position)),
            None => Some(verdicts.rank(position)),
        };
        let relays = [0, 1, 2].map(|hop| {
            let mut layer = LAYERS[hop].to_vec();
            layer.shuffle(&mut self.rng);
            layer.into_iter().min_by_key(|relay| rank((hop, id(*relay)))).expect("it has relays")
        });
        let [guard, second, last] = self.attack.answers(relays[1], &mut self.rng);
        let number = self.last_number;
        let waits = FirstWaits { create: guard, extend: second - guard };
        let late_after = self.health.late_after(self.now);
        let hop_max = Duration::from_millis(health::HOP_MS_MAX);
        let overdue_after = self.health.extension_late_after(self.now).min(hop_max);
        let answer_max = Duration::from_millis(limits::GUARD_ANSWER_MS_MAX);
        self.schedule(guard, Event::Created(number));
        if waits.extend > overdue_after {
            self.schedule(guard + overdue_after, Event::Overdue(number));
        }
        if waits.extend > hop_max {
            self.schedule(guard + hop_max, Event::TimedOut(number));
        } else {
            self.schedule(second, Event::Extended(number));
            self.schedule(last, Event::Judged(number));
        }
        let is_trial = trial.is_some();
        if !is_trial && last > late_after {
            self.schedule(late_after, Event::Late(number));
        }
        if waits.extend > answer_max {
            self.schedule(guard + answer_max, Event::Unanswered(number));
        } else {
            if waits.extend > hop_max {
                self.schedule(second, Event::LateAnswer(number));
            }
            self.schedule(last, Event::Built(number));
        }
        self.builds.in_time += usize::from(!is_trial);
        let path = relays.map(id);
        let build = Build {
            path,
            is_trial,
            is_late: false,
            is_slow: false,
            is_settled: false,
            started_at: self.now,
            waits,
        };
        self.running.insert(number, build);
    }
}

/// Returns the 80th percentile of the Pareto curve that C tor fits to its build times, in ms.
fn learned_timeout(times: &VecDeque<f64>) -> f64 {
    let mut bins = BTreeMap::new();
    times.iter().for_each(|ms| *bins.entry((ms / 10.0) as u32).or_insert(0.0) += 1.0);
    let mut modes = Vec::<(u32, f64)>::from_iter(bins);
    modes.sort_by(|left, right| right.1.total_cmp(&left.1));
    modes.truncate(10);
    let sum: f64 = modes.iter().map(|(bin, count)| f64::from(10 * bin + 5) * count).sum();
    let mode = sum / modes.iter().map(|(_, count)| count).sum::<f64>();
    let tail = times.iter().map(|ms| (ms / mode).max(1.0).ln()).sum::<f64>() / times.len() as f64;
    (mode * 5_f64.powf(tail)).min(times.iter().copied().fold(0.0, f64::max))
}

/// Returns the hostile relay's percentage of the circuits that C tor keeps.
fn share_in_c_tor(attack: &Attack) -> u32 {
    const INITIAL_MS: f64 = 60_000.0;
    let mut rng = StdRng::seed_from_u64(SEED);
    let mut times = VecDeque::new();
    let mut recent = VecDeque::new();
    let mut timeout = INITIAL_MS;
    let mut kept = [0; 4];
    for build in 0..11_000 {
        let is_attacked = build >= 1_000;
        let second = rng.random_range(0..4_u8);
        let attack = if is_attacked { attack } else { &Attack::NONE };
        let ms = attack.answers(HOSTILE + second, &mut rng)[2].as_millis() as f64;
        kept[usize::from(second)] += u32::from(is_attacked && ms <= timeout);
        times.push_front(ms);
        times.truncate(1_000);
        recent.push_front(ms > timeout);
        recent.truncate(20);
        if recent.iter().filter(|has_timed_out| **has_timed_out).count() >= 18 {
            times.clear();
            recent.clear();
            timeout = INITIAL_MS;
        } else if times.len() >= 100 && build % 20 == 0 {
            timeout = learned_timeout(&times);
        }
    }
    100 * kept[0] / kept.iter().sum::<u32>()
}

#[test]
fn delays_steer_no_more_clients_to_a_hostile_vanguard_than_they_can_in_c_tor() {
    println!("seed {SEED}; percent at a busy service, at a quiet one, and in C tor");
    for flood in [Flood::None, Flood::Guards, Flood::AllRelays] {
        let mut attacks = vec![Attack { flood, ..Attack::NONE }];
        for delay_ms in [300..600, 2_000..4_000, 6_000..12_000, 30_000..50_000] {
            let targets = [(1, 1.0), (2, 1.0), (3, 0.7), (3, 1.0)];
            let attack =
                |(relays, part)| Attack { flood, relays, part, delay_ms: delay_ms.clone() };
            attacks.extend(targets.map(attack));
        }
        let mut highest = [0; 3];
        for attack in attacks {
            let [busy, quiet] = LOADS.map(|load| Service::share(&attack, load));
            let shares = [busy, quiet, share_in_c_tor(&attack)];
            println!("{attack:?}: {shares:?}");
            assert!(attack.relays > 0 || shares.iter().all(|share| (22..=28).contains(share)));
            highest = [0, 1, 2].map(|index| highest[index].max(shares[index]));
        }
        assert!(highest[0].max(highest[1]) <= highest[2], "{flood:?}: {highest:?}");
    }
}

/// Returns the mean seconds until one delayed second hop is passed over.
fn mean_seconds_to_verdict(flood: Flood, delay_ms: &Range<u64>, pause_ms: u64) -> f64 {
    const SEEDS: u32 = 20;
    let attack = Attack { flood, relays: 1, part: 1.0, delay_ms: delay_ms.clone() };
    let seconds =
        (0..SEEDS).map(|seed| Service::seconds_to_verdict(&attack, seed.into(), pause_ms));
    let mean = seconds.sum::<f64>() / f64::from(SEEDS);
    println!("{attack:?}, a client in {pause_ms} ms: {mean:.1} s");
    mean
}

#[test]
fn guards_that_queue_handshakes_hide_no_vanguard_that_hangs_or_is_slow() {
    for (pause_ms, _) in LOADS {
        for delay_ms in [HANGS_MS, 2_000..4_000] {
            let [calm, flooded] = [Flood::None, Flood::Guards]
                .map(|flood| mean_seconds_to_verdict(flood, &delay_ms, pause_ms));
            // A trial first waits for its own CREATE.
            assert!(flooded < calm + FLOOD_MS as f64 / 1000.0);
        }
    }
}

#[test]
fn a_flood_of_all_relays_hides_no_vanguard_that_hangs() {
    let [busy, quiet] =
        LOADS.map(|(pause_ms, _)| mean_seconds_to_verdict(Flood::AllRelays, &HANGS_MS, pause_ms));
    assert!(busy < 10.0 && quiet < 120.0);
}
