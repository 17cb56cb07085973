//! Simulates thousands of small clusters whose members die, sleep, are flooded, and lose contact.
//! The test checks two decisions of the leader: which member has the publish permit (the right to
//! upload descriptors), and the selection (the machines whose introduction points are published).
//!
//! Raft itself is not run. A command is committed if its proposer reaches the leader, and the
//! leader reaches more than half of the members. [`crate::raft`] has a simulation with the real
//! Raft, but each of its runs costs some hundred times as much.
//!
//! A simulated HSDir is the test's oracle: it accepts a descriptor only if the revision counter is
//! higher than that of the descriptor that it has.
//!
//! [`serving`] simulates machines that stay members but cannot serve.

mod serving;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_policy::roulette::{Level, Pool, Rules, Scheduler};

use crate::command::{Command, FencingToken, MemberId, Name32, Outcome, Written};
use crate::rotation::{HeldLease, Rotation, Times};
use crate::state::State;
use crate::state::tests::admit;

/// The time limits of the publish permit in the simulated clusters.
const TIMES: Times = Times { lease: Duration::from_secs(6), rotation: Duration::from_secs(20) };

/// The simulated time that passes in one step.
const STEP: Duration = Duration::from_millis(250);

/// How long a cluster runs while faults are injected.
const FAULT_PHASE: Duration = Duration::from_secs(90);
/// How long the cluster then runs without new faults.
const RECOVERY_PHASE: Duration = Duration::from_secs(40);

/// The blinded key of all descriptors.
const KEY: Name32 = Name32([7; 32]);

/// A member of a simulated cluster.
struct SimulatedMember {
    /// The replicated state, as far as the member has received the log.
    state: Arc<State>,
    /// The speed of the member's clock, in millionths of the true speed.
    clock_speed: u32,
    /// Until when the member is suspended, and neither sends nor receives.
    asleep_until: Duration,
    /// Until when the member's outgoing (index 0) and incoming (index 1) messages are lost.
    cut_until: [Duration; 2],
    /// Assigns the publish permit while this member leads.
    rotation: Rotation,
    /// Decides the selection while this member leads.
    scheduler: Scheduler,
    /// The member's own record of when its publish permit expires.
    permit: HeldLease,
    /// When the member next renews its permit (index 0), and when it next publishes (index 1).
    next_at: [Duration; 2],
}

/// A simulated cluster.
struct World {
    /// The source of all random choices.
    rng: StdRng,
    /// The true simulated time.
    now: Duration,
    /// The index of the log's last entry, and the state after that entry.
    log: (u64, Arc<State>),
    /// The leader, if there is one, and the last time at which a leader had a majority.
    leader: (Option<MemberId>, Duration),
    /// The members that are alive.
    members: BTreeMap<MemberId, SimulatedMember>,
    /// The rules for the selection.
    rules: Rules,
    /// Machines that are flooded, and until when.
    flooded: BTreeMap<Name32, Duration>,
    /// The number of the machine that joined last.
    last_machine: u8,
    /// The uploads under way, each with its arrival time, its revision counter, and the token of
    /// its publisher's permit. A later permit has a higher token.
    uploads: Vec<(Duration, u64, FencingToken)>,
    /// The revision counter and the permit's token of the descriptor that the HSDir has.
    at_hsdir: (u64, FencingToken),
    /// How many descriptors the HSDir has accepted.
    accepted: usize,
    /// When the publish permit was last assigned.
    assigned_at: Duration,
    /// The highest revision counter that a member was allowed to publish with.
    announced_counter: u64,
}

impl World {
    /// Creates a cluster of three to seven members.
    fn new(seed: u64) -> World {
        let mut world = World {
            rng: StdRng::seed_from_u64(seed),
            now: Duration::from_secs(100),
            log: (0, Arc::default()),
            leader: (None, Duration::ZERO),
            members: BTreeMap::new(),
            rules: rules(seed),
            flooded: BTreeMap::new(),
            last_machine: 0,
            uploads: Vec::new(),
            at_hsdir: (0, 0),
            accepted: 0,
            assigned_at: Duration::ZERO,
            announced_counter: 0,
        };
        let count = world.rng.random_range(3..=7);
        (0..count).for_each(|_| world.join());
        world
    }

    /// Append a command to the log, and apply it.
    fn commit(&mut self, command: &Command) -> Outcome {
        let (index, state) = &mut self.log;
        *index += 1;
        Arc::make_mut(state).apply(*index, &Written::new(command).expect("it can be written"))
    }

    /// Admit a new machine.
    fn join(&mut self) {
        self.last_machine += 1;
        let Outcome::Admitted(id) = self.commit(&admit(self.last_machine)) else {
            panic!("refused")
        };
        let member = SimulatedMember {
            state: Arc::clone(&self.log.1),
            clock_speed: self.rng.random_range(999_000..1_001_000),
            asleep_until: Duration::ZERO,
            cut_until: [Duration::ZERO; 2],
            rotation: Rotation::new(TIMES),
            scheduler: Scheduler::new(self.rules),
            permit: HeldLease::default(),
            next_at: [Duration::ZERO; 2],
        };
        self.members.insert(id, member);
    }

    /// Whether a message from `from` arrives at `to`.
    fn reaches(&self, from: MemberId, to: MemberId) -> bool {
        let (Some(sender), Some(receiver)) = (self.members.get(&from), self.members.get(&to))
        else {
            return false;
        };
        let is_awake = sender.asleep_until <= self.now && receiver.asleep_until <= self.now;
        is_awake
            && (from == to || sender.cut_until[0] <= self.now && receiver.cut_until[1] <= self.now)
    }

    /// Whether messages between two members arrive in both directions.
    fn are_connected(&self, first: MemberId, second: MemberId) -> bool {
        self.reaches(first, second) && self.reaches(second, first)
    }

    /// Whether `leader` is connected to more than half of the members, and so can commit commands.
    fn has_majority(&self, leader: MemberId) -> bool {
        let all = self.log.1.members();
        all.keys().filter(|id| self.are_connected(leader, **id)).count() * 2 > all.len()
    }

    /// Propose a command of the member `from`. Returns `None` if the command cannot be committed,
    /// or if it is committed and the answer is lost.
    fn propose(&mut self, from: MemberId, command: &Command) -> Option<Outcome> {
        let leader = self.leader.0.filter(|leader| self.are_connected(from, *leader))?;
        let outcome = self.has_majority(leader).then(|| self.commit(command))?;
        (!self.rng.random_bool(0.02)).then_some(outcome)
    }

    /// The time by a member's own clock.
    fn clock(&self, id: MemberId) -> Duration {
        self.now * self.members[&id].clock_speed / 1_000_000
    }

    /// If the leader has had no majority for a second, elect a random member that has one.
    fn elect(&mut self) {
        if self.leader.0.is_some_and(|leader| self.has_majority(leader)) {
            self.leader.1 = self.now;
            return;
        }
        self.leader.0 = None;
        if self.now - self.leader.1 > Duration::from_secs(1) {
            let able: Vec<_> =
                self.members.keys().copied().filter(|id| self.has_majority(*id)).collect();
            if !able.is_empty() {
                let next = able[self.rng.random_range(0..able.len())];
                self.leader = (Some(next), self.now);
                self.members.get_mut(&next).expect("it lives").rotation = Rotation::new(TIMES);
            }
        }
    }

    /// Act as the leader `id`: replace a dead member with a new machine, and assign the publish
    /// permit if that is due.
    fn lead(&mut self, id: MemberId) {
        let dead = self.log.1.members().keys().find(|id| !self.members.contains_key(id)).copied();
        if let Some(member) = dead {
            self.commit(&Command::Remove { member });
            self.join();
        }
        let (state, clock) = (Arc::clone(&self.log.1), self.clock(id));
        let able: BTreeSet<MemberId> = state
            .members()
            .keys()
            .copied()
            .filter(|other| self.are_connected(id, *other))
            .collect();
        let member = self.members.get_mut(&id).expect("it lives");
        let unable = BTreeSet::new();
        let decided = member.rotation.decide(clock, &state, (&able, &unable), id, &mut self.rng);
        let Some(command) = decided else { return };
        let before = state.publisher();
        self.commit(&command);
        // A permit that is assigned early was not renewed in time. It must then already have
        // expired by its previous holder's own clock.
        let was_early = self.now - self.assigned_at < TIMES.rotation - Duration::from_secs(1);
        if let Some(lease) = before.filter(|lease| was_early && lease.holder != id)
            && self.members.contains_key(&lease.holder)
        {
            let holder_clock = self.clock(lease.holder);
            let token = self.members[&lease.holder].permit.token(holder_clock);
            assert_ne!(token, Some(lease.token), "two members may publish");
        }
        self.assigned_at = self.now;
    }

    /// Act as the leader `id`: change the selection if that is due.
    fn update_selection(&mut self, id: MemberId) {
        let (state, clock) = (Arc::clone(&self.log.1), self.clock(id));
        let members = state.members().values().map(|member| member.machine).collect();
        let heard = state.members().iter().filter(|(other, _)| self.are_connected(id, **other));
        let able: BTreeSet<Name32> = heard.map(|(_, member)| member.machine).collect();
        self.flooded.retain(|_, until| *until > self.now);
        let flooded = self.flooded.keys().copied().collect();
        let points = BTreeMap::new();
        let pool = Pool {
            members: &members,
            able: &able,
            ready: &able,
            flooded: &flooded,
            points: &points,
        };
        let member = self.members.get_mut(&id).expect("it lives");
        let decided = member.scheduler.decide(clock, state.selection(), pool, &mut self.rng);
        // `naming` is the new selection, and `named` lists its machines.
        let Some(naming) = decided else { return };
        let is_found =
            naming.named.is_empty() || naming.named.iter().any(|machine| able.contains(machine));
        assert!(is_found, "clients find no machine that lives: {naming:?} {able:?}");
        let command = Command::Name { expect: state.selection().changed, naming };
        assert_eq!(self.commit(&command), Outcome::Done);
    }

    /// A member renews its publish permit, and publishes. An upload may take longer than the
    /// permit lasts.
    fn publish(&mut self, id: MemberId) {
        let (clock, member) = (self.clock(id), self.members.get_mut(&id).expect("it lives"));
        let Some(lease) = member.state.publisher().filter(|lease| lease.holder == id) else {
            return member.permit.lost();
        };
        let [renews, publishes] = member.next_at.map(|at| at <= self.now);
        if renews {
            member.next_at[0] = self.now + TIMES.lease / 3;
            let renewed = self.propose(id, &Command::Renew { token: lease.token });
            if renewed == Some(Outcome::Done) {
                let member = self.members.get_mut(&id).expect("it lives");
                member.permit.renewed(lease.token, clock, TIMES.lease);
            }
        }
        let member = self.members.get_mut(&id).expect("it lives");
        let Some(token) = member.permit.token(clock).filter(|_| publishes) else { return };
        member.next_at[1] = self.now + Duration::from_secs(3);
        let last = member.state.published().of(KEY).map_or(0, |published| published.counter);
        let counter = last + self.rng.random_range(1..5);
        let command = Command::Publish { token, key: KEY, counter, documents: Vec::new() };
        if self.propose(id, &command) == Some(Outcome::Done) {
            assert!(counter > self.announced_counter, "HSDirs would refuse it");
            self.announced_counter = counter;
            let delay = Duration::from_millis(self.rng.random_range(10..9000));
            self.uploads.push((self.now + delay, counter, token));
        }
    }

    /// Inject a random fault: a member sleeps, loses messages, is flooded, or dies.
    fn inject_fault(&mut self) {
        let ids: Vec<MemberId> = self.members.keys().copied().collect();
        let id = ids[self.rng.random_range(0..ids.len())];
        let until = self.now + Duration::from_secs(self.rng.random_range(1..20));
        let member = self.members.get_mut(&id).expect("it lives");
        match self.rng.random_range(0..6) {
            0 => member.asleep_until = until,
            1 => member.cut_until = [until; 2],
            2 => member.cut_until[0] = until,
            3 => member.cut_until[1] = until,
            4 => drop(self.flooded.insert(self.log.1.members()[&id].machine, until)),
            _ => drop(self.members.remove(&id)),
        }
    }

    /// Advance the time by [`STEP`]: every member that is awake acts, and due uploads arrive.
    fn step(&mut self) {
        self.now += STEP;
        self.elect();
        let ids: Vec<MemberId> = self.members.keys().copied().collect();
        for id in ids {
            if self.members[&id].asleep_until > self.now {
                continue;
            }
            // A member that is connected to the leader receives the log in nine steps out of ten.
            let hears_leader = self.leader.0.is_some_and(|leader| self.are_connected(leader, id));
            if hears_leader && self.rng.random_bool(0.9) {
                self.members.get_mut(&id).expect("it lives").state = Arc::clone(&self.log.1);
            }
            if self.leader.0 == Some(id) && self.now.as_millis().is_multiple_of(500) {
                self.lead(id);
                self.update_selection(id);
            }
            self.publish(id);
        }
        let (now, mut uploads) = (self.now, std::mem::take(&mut self.uploads));
        for (_, counter, token) in uploads.extract_if(.., |(at, ..)| *at <= now) {
            if counter > self.at_hsdir.0 {
                assert!(token >= self.at_hsdir.1, "an old publisher has replaced a newer one's");
                self.at_hsdir = (counter, token);
                self.accepted += 1;
            }
        }
        self.uploads = uploads;
    }
}

/// The rules for the selection. Depending on `seed`, they publish all machines, all but one
/// standby, or two machines that are drawn anew every ten seconds.
fn rules(seed: u64) -> Rules {
    let (replaces, swaps_per_hour, epoch) = (true, 12, Duration::from_secs(10));
    match seed % 3 {
        0 => Rules::default(),
        1 => Rules { standby: 1, replaces, swaps_per_hour, ..Rules::default() },
        _ => Rules { level: Level::Calm, draw: 2, epoch, standby: 0, replaces, swaps_per_hour },
    }
}

/// Simulates one cluster, and returns how many descriptors the HSDir has accepted.
fn simulate(seed: u64) -> usize {
    let mut world = World::new(seed);
    let end = world.now + FAULT_PHASE;
    while world.now < end {
        world.step();
        // A majority has to survive the fault, or no new machine could be admitted.
        let can_lose_member = world.members.len() * 2 > world.log.1.members().len() + 2;
        if can_lose_member && world.rng.random_bool(0.02) {
            world.inject_fault();
        }
    }
    let (accepted, end) = (world.accepted, world.now + RECOVERY_PHASE);
    while world.now < end {
        world.step();
    }
    assert!(world.accepted > accepted, "nobody publishes after the trouble");
    let (named, members) = (&world.log.1.selection().named, world.log.1.members());
    let is_member = |machine: &Name32| members.values().any(|member| member.machine == *machine);
    assert!(named.iter().all(is_member), "descriptors name a machine that is gone: {named:?}");
    world.accepted
}

/// Checks in each cluster that:
///
/// * a silent publisher is not replaced while its permit is still valid by its own clock;
/// * the HSDir never replaces a descriptor with that of an earlier publisher;
/// * every new selection has a living machine, which clients can find.
///
/// `RUSTBALANCE_TEST_WORLDS` sets the number of clusters.
#[test]
fn in_thousands_of_clusters_one_member_publishes_at_a_time() {
    let worlds = std::env::var("RUSTBALANCE_TEST_WORLDS").ok();
    let worlds = worlds.and_then(|text| text.parse().ok()).unwrap_or(2_000);
    for seed in 0..worlds {
        let result = std::panic::catch_unwind(|| simulate(seed));
        result.unwrap_or_else(|_| panic!("seed {seed}"));
    }
}
