//! Simulates clusters whose machines lose Tor, a backend or their disk, die, restart and are
//! upgraded. The test checks the cluster's invariant: **30 s after each event, the HSDirs list only
//! machines that serve, as many as are configured, and have the last change of clients.**
//!
//! The replicated state, the reading of reports, the permit, the failure timers and Roulette are
//! the real ones. A majority is always up, and commands are committed at once. The building of
//! descriptors is a model here. The crate `onion` simulates the real publisher, also without a
//! majority and at midnight.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_policy::roulette::failures::FailureTimers;
use rustbalance_policy::roulette::{Level, Pool, Rules, Scheduler};

use super::TIMES;
use crate::candidates::tests::offer;
use crate::candidates::{self, MachineSets};
use crate::command::{Command, FencingToken, MemberId, Name32, Outcome};
use crate::member::Serves;
use crate::protocol::{Report, Served, Unable};
use crate::rotation::Rotation;
use crate::state::State;
use crate::state::tests::{admit, again, apply};

/// The time within which the invariant has to hold again.
const INVARIANT_SECONDS: u64 = 30;
/// How long a machine takes to notice that it has lost Tor.
const NOTICE_TIME: Duration = Duration::from_secs(20);
const ELECTION_TIME: Duration = Duration::from_secs(2);
/// The events in one cluster.
const EVENTS: usize = 12;

/// What is wrong with a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MachineFault {
    /// It has lost Tor at this time.
    Tor(Duration),
    Backend,
    /// Its disk is full, which it notices when it is to publish.
    Disk {
        is_noticed: bool,
    },
    Dead,
    /// It is a new member, and has not reported its points yet.
    Starting,
}

/// The process of one machine.
struct SimulatedProcess {
    machine: Name32,
    member: MemberId,
    fault: Option<MachineFault>,
    scheduler: Scheduler,
    timers: FailureTimers,
}

impl SimulatedProcess {
    fn serves(&self) -> bool {
        matches!(self.fault, None | Some(MachineFault::Disk { .. }))
    }

    /// Its report and its services, as `components` makes them; `None` if it is dead.
    fn report(&self, now: Duration) -> Option<(Report, Serves)> {
        let served = |percent| vec![offer("a.onion", percent)];
        let (cannot_publish, services) = match self.fault {
            Some(MachineFault::Dead) => return None,
            Some(MachineFault::Tor(since)) if now >= since + NOTICE_TIME => {
                (Some(Unable::Offline), vec![Served { points: Vec::new(), ..offer("a.onion", 0) }])
            }
            Some(MachineFault::Backend) => (None, served(0)),
            Some(MachineFault::Disk { is_noticed: true }) => (Some(Unable::Disk), served(100)),
            Some(MachineFault::Starting) => (None, Vec::new()),
            _ => (None, served(100)),
        };
        Some((Report { cannot_publish, signs: 1, ..Report::default() }, Arc::new(services)))
    }
}

/// A cluster, and what the HSDirs have of it.
struct ServingWorld {
    rng: StdRng,
    now: Duration,
    rules: Rules,
    /// The number of machines.
    size: u8,
    state: State,
    /// The processes that are members, by the numbers of their machines.
    processes: BTreeMap<u8, SimulatedProcess>,
    /// The leader and its side of the permit.
    leader: Option<(MemberId, Rotation)>,
    /// When there last was a leader.
    led_at: Duration,
    /// The number of changes of clients that commands have accepted.
    changes: u64,
    /// The machines that the HSDirs list, and the number of changes that their descriptor has.
    at_hsdirs: (BTreeSet<Name32>, u64),
    /// The permit under which that descriptor was uploaded.
    uploaded_under: Option<FencingToken>,
    /// Every machine that was selected.
    seen: BTreeSet<Name32>,
    /// The most machines that could not serve at one time.
    down_max: usize,
}

impl ServingWorld {
    fn new(seed: u64) -> ServingWorld {
        let standby = |standby| Rules { standby, ..Rules::default() };
        let epoch = Duration::from_secs(120);
        let (size, rules) = match seed % 4 {
            0 => (3, Rules::default()),
            1 => (4, standby(1)),
            2 => (10, standby(7)),
            _ => (10, Rules { level: Level::Calm, draw: 3, epoch, ..Rules::default() }),
        };
        let mut world = ServingWorld {
            rng: StdRng::seed_from_u64(seed),
            now: Duration::from_secs(100),
            rules,
            size,
            state: State::default(),
            processes: BTreeMap::new(),
            leader: None,
            led_at: Duration::ZERO,
            changes: 0,
            at_hsdirs: (BTreeSet::new(), 0),
            uploaded_under: None,
            seen: BTreeSet::new(),
            down_max: 0,
        };
        for number in 1..=size {
            world.start(number, &admit(number), None);
        }
        world
    }

    fn commit(&mut self, command: &Command) -> Outcome {
        let index = self.state.last() + 1;
        let outcome = apply(&mut self.state, index, command);
        assert!(!matches!(outcome, Outcome::Refused(_)), "{command:?}: {outcome:?}");
        outcome
    }

    /// A new process of a machine becomes a member by the command `admission`.
    fn start(&mut self, number: u8, admission: &Command, fault: Option<MachineFault>) {
        let Outcome::Admitted(member) = self.commit(admission) else { panic!("no admission") };
        let process = SimulatedProcess {
            machine: Name32([number; 32]),
            member,
            fault,
            scheduler: Scheduler::new(self.rules),
            timers: FailureTimers::default(),
        };
        self.processes.insert(number, process);
    }

    fn set_fault(&mut self, number: u8, fault: Option<MachineFault>) {
        self.processes.get_mut(&number).expect("it is a member").fault = fault;
    }

    /// The numbers of the machines whose processes pass `test`.
    fn numbers(&self, test: impl Fn(&SimulatedProcess) -> bool) -> Vec<u8> {
        let passing = self.processes.iter().filter(|(_, process)| test(process));
        passing.map(|(number, _)| *number).collect()
    }

    fn pick(&mut self, numbers: &[u8]) -> u8 {
        numbers[self.rng.random_range(0..numbers.len())]
    }

    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            let mut reports = BTreeMap::new();
            let mut services = BTreeMap::new();
            for process in self.processes.values() {
                if let Some((report, list)) = process.report(self.now) {
                    reports.insert(process.member, report);
                    services.insert(process.member, list);
                }
            }
            let sets = MachineSets::new(&self.state, &reports, &services);
            self.elect(&reports);
            self.assign_permit(&reports, &services);
            self.select(&sets);
            self.publish(&sets);
        }
    }

    fn elect(&mut self, reports: &BTreeMap<MemberId, Report>) {
        self.leader.take_if(|(leader, _)| !reports.contains_key(&*leader));
        if self.leader.is_some() {
            self.led_at = self.now;
        } else if self.now >= self.led_at + ELECTION_TIME {
            let at = self.rng.random_range(0..reports.len());
            self.leader = reports.keys().nth(at).map(|id| (*id, Rotation::new(TIMES)));
        }
    }

    fn assign_permit(
        &mut self,
        reports: &BTreeMap<MemberId, Report>,
        services: &BTreeMap<MemberId, Serves>,
    ) {
        let Some((leader, rotation)) = &mut self.leader else { return };
        let (mut able, unable) = candidates::publishers(reports, |_| true);
        candidates::prefer_serving(&mut able, services);
        let decided =
            rotation.decide(self.now, &self.state, (&able, &unable), *leader, &mut self.rng);
        if let Some(command) = decided {
            self.commit(&command);
        }
    }

    /// Every process polls its timers and its scheduler, and the leader commits its decision.
    fn select(&mut self, sets: &MachineSets) {
        let leader = self.leader.as_ref().map(|(leader, _)| *leader);
        let selection = self.state.selection();
        let mut decided = None;
        for process in self.processes.values_mut() {
            if process.fault == Some(MachineFault::Dead) {
                continue;
            }
            let able = process.timers.poll(self.now, selection, sets.pool());
            if leader == Some(process.member) {
                let pool = Pool { able: &able, ..sets.pool() };
                decided = process.scheduler.decide(self.now, selection, pool, &mut self.rng);
            } else {
                process.scheduler.look(self.now, (selection, &sets.members), &mut self.rng);
            }
        }
        let expect = selection.changed;
        if let Some(naming) = decided {
            self.seen.extend(&naming.named);
            self.commit(&Command::Name { expect, naming });
        }
    }

    /// The publisher renews its permit, and uploads if it is new or something has changed.
    fn publish(&mut self, sets: &MachineSets) {
        let Some(lease) = self.state.publisher().filter(|_| self.leader.is_some()) else { return };
        let holder = self.numbers(|process| process.member == lease.holder)[0];
        let fault = self.processes[&holder].fault;
        if fault == Some(MachineFault::Dead) {
            return;
        }
        self.commit(&Command::Renew { token: lease.token });
        let selection = self.state.selection();
        let listed = sets.able.iter().filter(|machine| selection.names(**machine));
        let mut listed: BTreeSet<Name32> = listed.copied().collect();
        if listed.is_empty() {
            listed.clone_from(&self.at_hsdirs.0);
        }
        let descriptor = (listed, self.changes);
        if descriptor == self.at_hsdirs && self.uploaded_under == Some(lease.token) {
            return;
        }
        match fault {
            Some(MachineFault::Tor(_) | MachineFault::Starting) => {}
            Some(MachineFault::Disk { .. }) => {
                self.set_fault(holder, Some(MachineFault::Disk { is_noticed: true }));
            }
            _ => {
                self.at_hsdirs = descriptor;
                self.uploaded_under = Some(lease.token);
            }
        }
    }

    /// Gives a fault to a published machine, to the publisher or to the leader.
    fn inject_fault(&mut self) {
        let publisher = self.state.publisher().map(|lease| lease.holder);
        let leader = self.leader.as_ref().map(|(leader, _)| *leader);
        let targets = self.numbers(|process| {
            let has_role = [publisher, leader].contains(&Some(process.member));
            process.fault.is_none() && (has_role || self.at_hsdirs.0.contains(&process.machine))
        });
        let fault = match self.rng.random_range(0..4) {
            0 => MachineFault::Tor(self.now),
            1 => MachineFault::Backend,
            2 => MachineFault::Disk { is_noticed: false },
            _ => MachineFault::Dead,
        };
        if !targets.is_empty() {
            let number = self.pick(&targets);
            self.set_fault(number, Some(fault));
        }
        self.down_max = self.down_max.max(self.numbers(|process| !process.serves()).len());
    }

    /// A machine is out of the cluster for some seconds, and returns with a new process.
    fn replace_process(&mut self, number: u8, absent_seconds: u64) {
        let old = self.processes.remove(&number).expect("it is a member");
        self.commit(&Command::Remove { member: old.member });
        self.pass(absent_seconds);
        self.start(number, &again(number, &[]), Some(MachineFault::Starting));
        self.pass(1);
        self.set_fault(number, None);
        self.pass(1);
    }

    fn repair(&mut self, number: u8) {
        if self.processes[&number].fault == Some(MachineFault::Dead) {
            self.replace_process(number, 0);
        } else {
            self.set_fault(number, None);
        }
    }

    /// Upgrades or restarts each machine that has no fault, one after the other.
    fn roll(&mut self, absent_seconds: u64) {
        let before = self.state.selection().clone();
        for number in self.numbers(|process| process.fault.is_none()) {
            self.replace_process(number, absent_seconds);
        }
        let after = self.state.selection();
        assert!(after.epoch != before.epoch || after.named == before.named, "{before:?} {after:?}");
    }

    /// The backend of all machines fails and returns. The standbys have it two seconds longer, and
    /// get it back two seconds earlier.
    fn lose_shared_backend(&mut self) {
        let before = self.state.selection().clone();
        let published = self.numbers(|process| before.names(process.machine));
        let standbys = self.numbers(|process| !before.names(process.machine));
        let down = Some(MachineFault::Backend);
        for (numbers, fault, seconds) in [
            (&published, down, 2),
            (&standbys, down, INVARIANT_SECONDS),
            (&standbys, None, 2),
            (&published, None, 2),
        ] {
            for number in numbers {
                self.set_fault(*number, fault);
            }
            self.pass(seconds);
        }
        assert_eq!(self.state.selection().named, before.named);
    }

    /// One event happens, together with a change of clients.
    fn happen(&mut self) {
        self.changes += 1;
        let faulty = self.numbers(|process| process.fault.is_some());
        // A majority has to be up, and Roulette needs six machines that serve.
        let faults_max = usize::from((self.size - 1) / 2).min(3);
        let can_spare_one = faulty.is_empty() || self.size > 4;
        match self.rng.random_range(0..8) {
            0 if can_spare_one => self.roll(2),
            1 if can_spare_one => self.roll(8),
            2 if faulty.is_empty() && self.rules.level == Level::Off => self.lose_shared_backend(),
            choice if faulty.len() == faults_max || choice == 3 && !faulty.is_empty() => {
                let number = self.pick(&faulty);
                self.repair(number);
            }
            _ => self.inject_fault(),
        }
    }

    fn check(&self) {
        let (listed, changes) = &self.at_hsdirs;
        assert_eq!(*changes, self.changes, "a change is not published");
        let serving = self.numbers(SimulatedProcess::serves);
        assert!(listed.iter().all(|id| serving.contains(&id.0[0])), "{listed:?} {serving:?}");
        let is_off = self.rules.level == Level::Off;
        let wanted =
            if is_off { usize::from(self.size) - self.rules.standby } else { self.rules.draw };
        assert_eq!(listed.len(), wanted.min(serving.len()), "{listed:?} {serving:?}");
        assert!(!is_off || self.seen.len() <= wanted + self.down_max, "a standby is revealed");
    }
}

fn simulate(seed: u64) {
    let mut world = ServingWorld::new(seed);
    world.pass(2);
    for _ in 0..EVENTS {
        world.happen();
        world.pass(INVARIANT_SECONDS);
        world.check();
    }
}

/// There is one cluster for every 200 of `RUSTBALANCE_TEST_WORLDS`.
#[test]
fn while_one_node_serves_the_hsdirs_list_working_points_and_every_change() {
    let worlds = std::env::var("RUSTBALANCE_TEST_WORLDS").ok();
    let worlds: u64 = worlds.and_then(|text| text.parse().ok()).unwrap_or(2_000);
    for seed in 0..worlds.div_ceil(200) {
        let result = std::panic::catch_unwind(|| simulate(seed));
        result.unwrap_or_else(|_| panic!("seed {seed}"));
    }
}
