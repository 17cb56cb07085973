//! Thousands of small clusters over a log that is simply there: what members decide about who
//! publishes and which are published, while they die, sleep, are flooded, and lose each other.
//! [`crate::raft`] has a simulation with the real log, of which each run costs some hundred times
//! as much.
//!
//! The log takes a command when its author reaches the leader and the leader reaches more than half
//! of the members. An HSDir is the oracle, as there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_policy::roulette::{Level, Pool, Rules, Scheduler};

use crate::command::{Command, FencingToken, MemberId, Name32, Outcome, Written};
use crate::rotation::{Rotation, Tenure, Times};
use crate::state::State;
use crate::state::tests::admit;

/// How long things take in these clusters.
const TIMES: Times = Times { lease: Duration::from_secs(6), rotation: Duration::from_secs(20) };

/// Between two polls.
const STEP: Duration = Duration::from_millis(250);

/// How long a cluster is watched while things happen to it, and after that.
const TROUBLE: Duration = Duration::from_secs(90);
/// See [`TROUBLE`].
const PEACE: Duration = Duration::from_secs(40);

/// The blinded key of all descriptors.
const KEY: Name32 = Name32([7; 32]);

/// A member.
struct One {
    /// What it has taken in of the log.
    state: Arc<State>,
    /// How fast its clock goes, in millionths.
    pace: u32,
    /// Until when it sleeps, and hears no other member.
    asleep: Duration,
    /// Until when its messages are lost, and until when those to it are.
    cut: [Duration; 2],
    /// The leader's part.
    rotation: Rotation,
    /// The same, for the selection.
    scheduler: Scheduler,
    /// The publisher's part.
    tenure: Tenure,
    /// When it asks for a renewal, and when it publishes.
    next: [Duration; 2],
}

/// A simulated cluster.
struct World {
    /// What happens, and when.
    rng: StdRng,
    /// The time.
    now: Duration,
    /// The log's last entry, and what it has led to.
    log: (u64, Arc<State>),
    /// Which member leads, and since when none does.
    leader: (Option<MemberId>, Duration),
    /// Those that live.
    members: BTreeMap<MemberId, One>,
    /// Which machines are published.
    rules: Rules,
    /// Machines that are flooded, and until when.
    flooded: BTreeMap<Name32, Duration>,
    /// The next machine.
    machine: u8,
    /// Uploads under way: when they arrive, the counter, and the permit that they were made with.
    uploads: Vec<(Duration, u64, FencingToken)>,
    /// What the HSDir holds.
    held: (u64, FencingToken),
    /// How many descriptors it has taken.
    taken: usize,
    /// When the publish permit was given last.
    assigned: Duration,
    /// The highest counter that a member was allowed to publish with.
    announced: u64,
}

impl World {
    /// A cluster of so many members.
    fn new(seed: u64) -> World {
        let mut world = World {
            rng: StdRng::seed_from_u64(seed),
            now: Duration::from_secs(100),
            log: (0, Arc::default()),
            leader: (None, Duration::ZERO),
            members: BTreeMap::new(),
            rules: rules(seed),
            flooded: BTreeMap::new(),
            machine: 0,
            uploads: Vec::new(),
            held: (0, 0),
            taken: 0,
            assigned: Duration::ZERO,
            announced: 0,
        };
        let count = world.rng.random_range(3..=7);
        (0..count).for_each(|_| world.join());
        world
    }

    /// Take a command into the log.
    fn commit(&mut self, command: &Command) -> Outcome {
        let (index, state) = &mut self.log;
        *index += 1;
        Arc::make_mut(state).apply(*index, &Written::new(command).expect("it can be written"))
    }

    /// A new machine comes.
    fn join(&mut self) {
        self.machine += 1;
        let Outcome::Admitted(id) = self.commit(&admit(self.machine)) else { panic!("refused") };
        let one = One {
            state: Arc::clone(&self.log.1),
            pace: self.rng.random_range(999_000..1_001_000),
            asleep: Duration::ZERO,
            cut: [Duration::ZERO; 2],
            rotation: Rotation::new(TIMES),
            scheduler: Scheduler::new(self.rules),
            tenure: Tenure::default(),
            next: [Duration::ZERO; 2],
        };
        self.members.insert(id, one);
    }

    /// Whether what one member says arrives at another one.
    fn reaches(&self, from: MemberId, to: MemberId) -> bool {
        let (Some(one), Some(other)) = (self.members.get(&from), self.members.get(&to)) else {
            return false;
        };
        let is_awake = one.asleep <= self.now && other.asleep <= self.now;
        is_awake && (from == to || one.cut[0] <= self.now && other.cut[1] <= self.now)
    }

    /// Whether two members can ask each other.
    fn talk(&self, one: MemberId, other: MemberId) -> bool {
        self.reaches(one, other) && self.reaches(other, one)
    }

    /// Whether this member can have a command committed.
    fn has_majority(&self, leader: MemberId) -> bool {
        let all = self.log.1.members();
        all.keys().filter(|id| self.talk(leader, **id)).count() * 2 > all.len()
    }

    /// Have a command committed; `None` if that is not possible, or if the answer is lost.
    fn propose(&mut self, from: MemberId, command: &Command) -> Option<Outcome> {
        let leader = self.leader.0.filter(|leader| self.talk(from, *leader))?;
        let outcome = self.has_majority(leader).then(|| self.commit(command))?;
        (!self.rng.random_bool(0.02)).then_some(outcome)
    }

    /// What the clock of a member says.
    fn clock(&self, id: MemberId) -> Duration {
        self.now * self.members[&id].pace / 1_000_000
    }

    /// The member with the most votes leads, a second after the one before has lost them.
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

    /// The leader gives the publish permit to a member that can use it, and lets another machine
    /// in for one that is dead.
    fn lead(&mut self, id: MemberId) {
        let dead = self.log.1.members().keys().find(|id| !self.members.contains_key(id)).copied();
        if let Some(member) = dead {
            self.commit(&Command::Remove { member });
            self.join();
        }
        let (state, clock) = (Arc::clone(&self.log.1), self.clock(id));
        let able: BTreeSet<MemberId> =
            state.members().keys().copied().filter(|other| self.talk(id, *other)).collect();
        let one = self.members.get_mut(&id).expect("it lives");
        let nobody = BTreeSet::new();
        let decided = one.rotation.decide(clock, &state, (&able, &nobody), id, &mut self.rng);
        let Some(command) = decided else { return };
        let before = state.publisher();
        self.commit(&command);
        // Taken away for its silence: by its own clock, its time was over before.
        let was_early = self.now - self.assigned < TIMES.rotation - Duration::from_secs(1);
        if let Some(grant) = before.filter(|grant| was_early && grant.holder != id)
            && self.members.contains_key(&grant.holder)
        {
            let theirs = self.clock(grant.holder);
            let held = self.members[&grant.holder].tenure.token(theirs);
            assert_ne!(held, Some(grant.token), "two members may publish");
        }
        self.assigned = self.now;
    }

    /// The leader changes the selection.
    fn name(&mut self, id: MemberId) {
        let (state, clock) = (Arc::clone(&self.log.1), self.clock(id));
        let members = state.members().values().map(|one| one.machine).collect();
        let heard = state.members().iter().filter(|(other, _)| self.talk(id, **other));
        let able: BTreeSet<Name32> = heard.map(|(_, one)| one.machine).collect();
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
        let one = self.members.get_mut(&id).expect("it lives");
        let decided = one.scheduler.decide(clock, state.naming(), pool, &mut self.rng);
        let Some(naming) = decided else { return };
        let is_found = naming.named.is_empty() || naming.named.iter().any(|one| able.contains(one));
        assert!(is_found, "clients find no machine that lives: {naming:?} {able:?}");
        let command = Command::Name { expect: state.naming().changed, naming };
        assert_eq!(self.commit(&command), Outcome::Done);
    }

    /// A member renews its publish permit, and publishes. An upload may take longer than the
    /// permit lasts.
    fn publish(&mut self, id: MemberId) {
        let (clock, one) = (self.clock(id), self.members.get_mut(&id).expect("it lives"));
        let Some(grant) = one.state.publisher().filter(|grant| grant.holder == id) else {
            return one.tenure.lost();
        };
        let [renews, publishes] = one.next.map(|at| at <= self.now);
        if renews {
            one.next[0] = self.now + TIMES.lease / 3;
            let renewed = self.propose(id, &Command::Renew { token: grant.token });
            if renewed == Some(Outcome::Done) {
                let one = self.members.get_mut(&id).expect("it lives");
                one.tenure.renewed(grant.token, clock, TIMES.lease);
            }
        }
        let one = self.members.get_mut(&id).expect("it lives");
        let Some(token) = one.tenure.token(clock).filter(|_| publishes) else { return };
        one.next[1] = self.now + Duration::from_secs(3);
        let last = one.state.published().of(KEY).map_or(0, |published| published.counter);
        let counter = last + self.rng.random_range(1..5);
        let command = Command::Publish { token, key: KEY, counter, documents: Vec::new() };
        if self.propose(id, &command) == Some(Outcome::Done) {
            assert!(counter > self.announced, "HSDirs would refuse it");
            self.announced = counter;
            let late = Duration::from_millis(self.rng.random_range(10..9000));
            self.uploads.push((self.now + late, counter, token));
        }
    }

    /// Something happens to some member.
    fn trouble(&mut self) {
        let ids: Vec<MemberId> = self.members.keys().copied().collect();
        let id = ids[self.rng.random_range(0..ids.len())];
        let until = self.now + Duration::from_secs(self.rng.random_range(1..20));
        let one = self.members.get_mut(&id).expect("it lives");
        match self.rng.random_range(0..6) {
            0 => one.asleep = until,
            1 => one.cut = [until; 2],
            2 => one.cut[0] = until,
            3 => one.cut[1] = until,
            4 => drop(self.flooded.insert(self.log.1.members()[&id].machine, until)),
            _ => drop(self.members.remove(&id)),
        }
    }

    /// Some time passes.
    fn step(&mut self) {
        self.now += STEP;
        self.elect();
        let ids: Vec<MemberId> = self.members.keys().copied().collect();
        for id in ids {
            if self.members[&id].asleep > self.now {
                continue;
            }
            // Most of the time the log arrives at once.
            let hears = self.leader.0.is_some_and(|leader| self.talk(leader, id));
            if hears && self.rng.random_bool(0.9) {
                self.members.get_mut(&id).expect("it lives").state = Arc::clone(&self.log.1);
            }
            if self.leader.0 == Some(id) && self.now.as_millis().is_multiple_of(500) {
                self.lead(id);
                self.name(id);
            }
            self.publish(id);
        }
        let (now, mut uploads) = (self.now, std::mem::take(&mut self.uploads));
        for (_, counter, token) in uploads.extract_if(.., |(at, ..)| *at <= now) {
            if counter > self.held.0 {
                assert!(token >= self.held.1, "an old publisher has replaced a newer one's");
                self.held = (counter, token);
                self.taken += 1;
            }
        }
        self.uploads = uploads;
    }
}

/// Which machines are published: all, all but one that stands by, or some that are drawn.
fn rules(seed: u64) -> Rules {
    let (replaces, swaps_per_hour, epoch) = (true, 12, Duration::from_secs(10));
    match seed % 3 {
        0 => Rules::default(),
        1 => Rules { standby: 1, replaces, swaps_per_hour, ..Rules::default() },
        _ => Rules { level: Level::Calm, draw: 2, epoch, standby: 0, replaces, swaps_per_hour },
    }
}

/// One cluster; how many descriptors the HSDir has taken.
fn live(seed: u64) -> usize {
    let mut world = World::new(seed);
    let end = world.now + TROUBLE;
    while world.now < end {
        world.step();
        // A majority has to live after it, or no machine could be let in.
        let living = world.members.len() * 2 > world.log.1.members().len() + 2;
        if living && world.rng.random_bool(0.02) {
            world.trouble();
        }
    }
    let (taken, end) = (world.taken, world.now + PEACE);
    while world.now < end {
        world.step();
    }
    assert!(world.taken > taken, "nobody publishes after the trouble");
    let (named, members) = (&world.log.1.naming().named, world.log.1.members());
    let lives = |one: &Name32| members.values().any(|member| member.machine == *one);
    assert!(named.iter().all(lives), "descriptors name a machine that is gone: {named:?}");
    world.taken
}

/// Proves that no member is replaced for its silence while it may publish, that no old descriptor
/// follows a newer one, and that clients find a machine that lives, whether all are published or
/// some stand by. Lives through as many clusters as `RUSTBALANCE_TEST_WORLDS` says.
#[test]
fn in_thousands_of_clusters_one_member_publishes_at_a_time() {
    let worlds = std::env::var("RUSTBALANCE_TEST_WORLDS").ok();
    let worlds = worlds.and_then(|text| text.parse().ok()).unwrap_or(2_000);
    for seed in 0..worlds {
        let lived = std::panic::catch_unwind(|| live(seed));
        lived.unwrap_or_else(|_| panic!("seed {seed}"));
    }
}
