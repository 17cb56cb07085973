//! Machines that lose each other, in simulated time: whatever happens to them, they are one cluster
//! again once all live and see each other, and two clusters never publish as if each were alone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use super::{MostWaiting, Step, decide, is_better};
use crate::command::{Command, MemberId, Name32, Outcome, Written};
use crate::files::StoredMembership;
use crate::limits::{
    CLUSTER_ISLAND_SECONDS_DEFAULT, CLUSTER_MOST_WAITING_MS, CLUSTER_OTHERS_SECONDS,
    CLUSTER_VOTER_SILENCE_SECONDS, VOTERS_MAX,
};
use crate::link::ClusterId;
use crate::member::Founding;
use crate::protocol::MeetAnswer;
use crate::raft::engine::next_voters;
use crate::state::{MemberRecord, State};
use crate::ticket::PeerEndpoint;

/// A member that was not heard for so many seconds is none any more.
const EVICT: u64 = 100;
/// Machines that wait for so many seconds go on without the others.
const REFOUND: u64 = 60;
/// Machines that are more than half of all go on after so many seconds.
const MOST_WAITING: u64 = CLUSTER_MOST_WAITING_MS / 1000;
/// In so many seconds, all that see each other are one cluster.
const HEAL: u64 = 2 * REFOUND;

/// Where a machine is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// It is switched off.
    Down,
    /// It looks for others.
    Gathers,
    /// It is this member of this cluster.
    Member(ClusterId, MemberId),
}

/// A machine.
struct Machine {
    /// What it has written down.
    kept: StoredMembership,
    /// Where it is.
    stage: Stage,
    /// Since when; for a member: since when it has heard less than half of those that vote.
    since: Option<u64>,
    /// For how long it has seen most machines look for others.
    most_waiting: MostWaiting,
}

/// A cluster: its log is the same wherever it has a leader.
struct Cluster {
    /// What its members agree on.
    state: State,
    /// Entries of its log.
    index: u64,
    /// Those that vote.
    voters: BTreeSet<MemberId>,
    /// Where its log says so.
    votes_since: u64,
    /// When each member was heard last.
    heard: BTreeMap<MemberId, u64>,
}

/// All of it.
struct World {
    /// Seconds.
    now: u64,
    /// The machines.
    machines: BTreeMap<Name32, Machine>,
    /// The clusters that were ever founded.
    clusters: BTreeMap<ClusterId, Cluster>,
    /// Ways that are cut, from and to.
    cut: BTreeSet<(Name32, Name32)>,
    /// The seed's.
    rng: SmallRng,
    /// What has happened, for who reads a failure.
    story: Vec<String>,
}

impl Cluster {
    /// Have something committed.
    fn commit(&mut self, command: &Command) -> Outcome {
        self.index += 1;
        self.state.apply(self.index, &Written::new(command).expect("it can be written"))
    }
}

/// The machine's name for the operator.
fn called(machine: Name32) -> String {
    format!("node-{}", machine.0[0])
}

impl World {
    /// So many machines that were one cluster, and are all started anew.
    fn new(count: u8, seed: u64) -> World {
        let names: Vec<Name32> = (1..=count).map(|number| Name32([number; 32])).collect();
        let endpoint = |machine: &Name32| PeerEndpoint { machine: *machine, addresses: Vec::new() };
        let kept = StoredMembership {
            cluster: ClusterId::default(),
            changed: 0,
            doors: names.iter().map(endpoint).collect(),
            known: Vec::new(),
            voters: names.iter().take(VOTERS_MAX).copied().collect(),
            names: Vec::new(),
            lost: Vec::new(),
        };
        let machine = || Machine {
            kept: kept.clone(),
            stage: Stage::Gathers,
            since: None,
            most_waiting: MostWaiting::default(),
        };
        World {
            now: 0,
            machines: names.into_iter().map(|name| (name, machine())).collect(),
            clusters: BTreeMap::new(),
            cut: BTreeSet::new(),
            rng: SmallRng::seed_from_u64(seed),
            story: Vec::new(),
        }
    }

    /// Note that this happens.
    fn tell(&mut self, what: std::fmt::Arguments<'_>) {
        self.story.push(format!("{}: {what}", self.now));
    }

    /// Whether one machine gets answers from another one.
    fn reaches(&self, one: Name32, other: Name32) -> bool {
        self.machines[&other].stage != Stage::Down
            && !self.cut.contains(&(one, other))
            && !self.cut.contains(&(other, one))
    }

    /// Whether a member hears more than half of those that vote.
    fn has_quorum(&self, of: ClusterId, machine: Name32) -> bool {
        let cluster = &self.clusters[&of];
        let is_heard = |voter: &&MemberId| {
            let there = cluster.state.members().get(voter).map(|member| member.machine);
            there.is_some_and(|there| {
                self.machines[&there].stage == Stage::Member(of, **voter)
                    && (there == machine || self.reaches(machine, there))
            })
        };
        cluster.voters.iter().filter(is_heard).count() > cluster.voters.len() / 2
    }

    /// What a machine answers to this one.
    fn meet(&self, asks: Name32, machine: Name32) -> Option<MeetAnswer> {
        if !self.reaches(asks, machine) {
            return None;
        }
        let one = &self.machines[&machine];
        match one.stage {
            Stage::Down => None,
            Stage::Gathers => {
                let is_known = one.kept.doors.iter().any(|endpoint| endpoint.machine == asks);
                let (cluster, changed) = (one.kept.cluster, one.kept.changed);
                is_known.then_some(MeetAnswer::Waits { cluster, changed })
            }
            Stage::Member(cluster, _) if !self.has_quorum(cluster, machine) => {
                Some(MeetAnswer::Nothing)
            }
            Stage::Member(cluster, _) => {
                let state = &self.clusters[&cluster].state;
                let members = state.members().len() as u64;
                if state.is_known(asks) {
                    Some(MeetAnswer::Member { cluster, members })
                } else {
                    Some(MeetAnswer::Stranger(cluster))
                }
            }
        }
    }

    /// The machine is somewhere else from now on.
    fn go(&mut self, machine: Name32, stage: Stage) {
        let text = match stage {
            Stage::Member(cluster, id) => format!("member {id} of {}", cluster[0]),
            other => format!("{other:?}"),
        };
        self.tell(format_args!("{} {text}", called(machine)));
        let one = self.machines.get_mut(&machine).expect("it is there");
        (one.stage, one.since) = (stage, (stage == Stage::Gathers).then_some(self.now));
        one.most_waiting = MostWaiting::default();
    }

    /// A second of a machine that looks for others.
    fn rediscover(&mut self, machine: Name32) {
        let one = &self.machines[&machine];
        let others = one.kept.doors.iter().filter(|endpoint| endpoint.machine != machine);
        let met: Vec<(&PeerEndpoint, MeetAnswer)> = others
            .filter_map(|endpoint| Some((endpoint, self.meet(machine, endpoint.machine)?)))
            .collect();
        let mut most_waiting = MostWaiting { since: one.most_waiting.since };
        let waited = most_waiting.update(&one.kept, &met, Duration::from_secs(self.now));
        let is_over = one.since.is_some_and(|since| self.now >= since + REFOUND)
            || waited.as_secs() >= MOST_WAITING;
        match decide(machine, &one.kept, &met, is_over) {
            None => {
                self.machines.get_mut(&machine).expect("it is there").most_waiting = most_waiting;
            }
            Some(Step::StayOutside) => panic!("none was evicted: {met:?}"),
            Some(Step::Join(endpoint)) => {
                let Stage::Member(cluster, _) = self.machines[&endpoint.machine].stage else {
                    panic!("a member has answered");
                };
                self.join(machine, cluster);
            }
            Some(Step::Found(founding)) => self.found(machine, founding),
        }
    }

    /// A machine founds its cluster anew.
    fn found(&mut self, machine: Name32, founding: Founding) {
        let Founding { known, members_min, lost } = founding;
        let (name, addresses, weight) = (called(machine), Vec::new(), 1);
        let found = Command::Found { machine, name, addresses, weight, known, members_min, lost };
        let (voters, heard) = (BTreeSet::from([0]), BTreeMap::from([(0, self.now)]));
        let mut cluster =
            Cluster { state: State::default(), index: 0, voters, votes_since: 0, heard };
        assert_eq!(cluster.commit(&found), Outcome::Admitted(0));
        let id: ClusterId = self.rng.random();
        self.clusters.insert(id, cluster);
        self.go(machine, Stage::Member(id, 0));
    }

    /// A machine is let in.
    fn join(&mut self, machine: Name32, id: ClusterId) {
        let cluster = self.clusters.get_mut(&id).expect("it is there");
        let members = cluster.state.members().iter();
        let before = members.filter(|(_, one)| one.machine == machine).map(|(id, _)| *id).collect();
        let (name, addresses, weight) = (called(machine), Vec::new(), 1);
        let (ticket, replaces) = (None, before);
        let admit = Command::Admit { machine, name, addresses, weight, ticket, replaces };
        let Outcome::Admitted(member) = cluster.commit(&admit) else { panic!("it is known") };
        cluster.heard.insert(member, self.now);
        self.go(machine, Stage::Member(id, member));
    }

    /// A second of a member.
    fn be_member(&mut self, machine: Name32, id: ClusterId) {
        if !self.has_quorum(id, machine) {
            let since =
                self.machines.get_mut(&machine).expect("it is there").since.get_or_insert(self.now);
            if self.now >= *since + CLUSTER_ISLAND_SECONDS_DEFAULT {
                self.go(machine, Stage::Gathers);
            }
            return;
        }
        let cluster = &self.clusters[&id];
        let machines: BTreeSet<Name32> =
            cluster.state.members().values().map(|one| one.machine).collect();
        self.machines.get_mut(&machine).expect("it is there").since = None;
        if !machines.contains(&machine) {
            self.go(machine, Stage::Gathers);
            return;
        }
        let ours = (id, machines.len() as u64);
        let looks = self.rng.random_ratio(1, u32::try_from(CLUSTER_OTHERS_SECONDS).expect("ten"));
        let mut away = self.machines.keys().filter(|other| !machines.contains(*other));
        let finds =
            |other: &Name32| self.meet(machine, *other).is_some_and(|met| is_better(&met, ours));
        if looks && away.any(finds) {
            self.go(machine, Stage::Gathers);
        }
    }

    /// These members write down what they know of their cluster.
    fn keep(&mut self, id: ClusterId, members: &BTreeSet<MemberId>) {
        let cluster = &self.clusters[&id];
        if cluster.state.lacks_members() {
            return;
        }
        let voters = cluster.voters.iter().filter_map(|id| cluster.state.members().get(id));
        let voters: Vec<Name32> = voters.map(|member| member.machine).collect();
        for member in members.iter().filter_map(|id| cluster.state.members().get(id)) {
            let one = self.machines.get_mut(&member.machine).expect("it is there");
            one.kept = StoredMembership {
                cluster: id,
                changed: cluster.state.changed().max(cluster.votes_since),
                doors: one.kept.doors.clone(),
                known: cluster.state.known().collect(),
                voters: voters.clone(),
                names: Vec::new(),
                lost: cluster.state.lost().to_vec(),
            };
        }
    }

    /// A second of the one that leads a cluster, if one does: who votes, who is gone, and who
    /// publishes.
    fn lead(&mut self, id: ClusterId) {
        let members = self.clusters[&id].state.members().clone();
        let is_there = |(member, one): &(&MemberId, &MemberRecord)| {
            self.machines[&one.machine].stage == Stage::Member(id, **member)
        };
        let there = members.iter().filter(is_there);
        let Some(leader) = there.map(|(_, one)| one.machine).find(|one| self.has_quorum(id, *one))
        else {
            return;
        };
        let is_heard = |(member, one): &(&MemberId, &MemberRecord)| {
            is_there(&(*member, *one))
                && (one.machine == leader || self.reaches(leader, one.machine))
        };
        let heard: BTreeSet<MemberId> =
            members.iter().filter(is_heard).map(|(member, _)| *member).collect();
        let (now, cluster) = (self.now, self.clusters.get_mut(&id).expect("it is there"));
        cluster.heard.extend(heard.iter().map(|member| (*member, now)));
        let gone = |member: &MemberId| now >= cluster.heard.get(member).map_or(0, |at| at + EVICT);
        for member in members.keys().filter(|member| gone(member)).copied().collect::<Vec<_>>() {
            cluster.commit(&Command::Remove { member });
            self.story.push(format!("{now}: {} without member {member}", id[0]));
        }
        let mut voters = cluster.voters.clone();
        voters.retain(|voter| cluster.state.members().contains_key(voter));
        let able = heard.iter().filter(|member| !voters.contains(member)).copied().collect();
        let is_silent = |voter: &&MemberId| {
            now >= cluster.heard.get(*voter).map_or(0, |at| at + CLUSTER_VOTER_SILENCE_SECONDS)
        };
        let silent = voters.iter().filter(is_silent).copied().collect();
        let voters = next_voters(voters, &able, &silent);
        if voters != cluster.voters {
            cluster.index += 1;
            (cluster.voters, cluster.votes_since) = (voters, cluster.index);
        }
        if cluster.voters.len() >= cluster.state.members_min()
            && cluster.state.publisher().is_none()
        {
            let to = *cluster.state.members().keys().next().expect("one leads");
            cluster.commit(&Command::Assign { expect: None, to });
        }
        // A change of those that vote needs more than half of them.
        self.keep(id, &heard);
    }

    /// A second.
    fn pass(&mut self) {
        self.now += 1;
        let mut all: Vec<Name32> = self.machines.keys().copied().collect();
        all.shuffle(&mut self.rng);
        for machine in all {
            match self.machines[&machine].stage {
                Stage::Down => {}
                Stage::Gathers => self.rediscover(machine),
                Stage::Member(cluster, _) => self.be_member(machine, cluster),
            }
        }
        self.clusters.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| self.lead(id));
        let publish = self.clusters.iter().filter(|(id, cluster)| {
            let mut machines = cluster.state.members().values().map(|one| one.machine);
            cluster.state.publisher().is_some()
                && cluster.state.lost().is_empty()
                && machines.any(|one| {
                    matches!(self.machines[&one].stage, Stage::Member(of, _) if of == **id)
                        && self.has_quorum(**id, one)
                })
        });
        let publish: Vec<&ClusterId> = publish.map(|(id, _)| id).collect();
        assert!(publish.len() <= 1, "{publish:?} publish\n{}", self.story.join("\n"));
    }

    /// Something happens.
    fn trouble(&mut self) {
        let all: Vec<Name32> = self.machines.keys().copied().collect();
        let one = *all.choose(&mut self.rng).expect("there are some");
        match self.rng.random_range(0..5) {
            0 => self.go(one, Stage::Down),
            1 if self.machines[&one].stage == Stage::Down => self.go(one, Stage::Gathers),
            2 => {
                let side: BTreeSet<Name32> =
                    all.iter().filter(|_| self.rng.random()).copied().collect();
                let ways = all.iter().flat_map(|from| all.iter().map(move |to| (*from, *to)));
                self.cut =
                    ways.filter(|(from, to)| side.contains(from) != side.contains(to)).collect();
            }
            3 => {
                let other = *all.choose(&mut self.rng).expect("there are some");
                self.cut.insert((one, other));
            }
            _ => self.cut.clear(),
        }
        let cut: Vec<(u8, u8)> = self.cut.iter().map(|(from, to)| (from.0[0], to.0[0])).collect();
        self.tell(format_args!("cut {cut:?}"));
    }

    /// A member stops in order: it gives up its vote, and does not write that down.
    fn stop(&mut self, machine: Name32) {
        let Stage::Member(id, member) = self.machines[&machine].stage else {
            panic!("it is a member");
        };
        let cluster = self.clusters.get_mut(&id).expect("it is there");
        cluster.commit(&Command::Remove { member });
        cluster.voters.remove(&member);
        self.go(machine, Stage::Down);
    }

    /// All machines run and see each other, until they are one cluster.
    fn heal(&mut self) {
        self.cut.clear();
        let down = self.machines.iter().filter(|(_, one)| one.stage == Stage::Down);
        for machine in down.map(|(name, _)| *name).collect::<Vec<_>>() {
            self.go(machine, Stage::Gathers);
        }
        let healed = (0..HEAL).find(|_| {
            self.pass();
            self.whole().is_some()
        });
        let stages: Vec<&Stage> = self.machines.values().map(|one| &one.stage).collect();
        assert!(healed.is_some(), "{stages:?}\n{}", self.story.join("\n"));
    }

    /// The cluster of all machines, if there is one.
    fn whole(&self) -> Option<ClusterId> {
        let mut clusters = self.machines.values().map(|one| match one.stage {
            Stage::Member(cluster, _) => Some(cluster),
            _ => None,
        });
        let first = clusters.next()??;
        let is_whole = clusters.all(|other| other == Some(first))
            && self.clusters[&first].state.lost().is_empty();
        is_whole.then_some(first)
    }
}

/// Some minutes of machines that die, come back and lose each other, until all are well; returns
/// how many clusters there were.
fn live(seed: u64) -> usize {
    let count = 2 + u8::try_from(seed % 6).expect("it is small");
    let mut world = World::new(count, seed);
    for _ in 0..20 {
        (0..world.rng.random_range(1..60)).for_each(|_| world.pass());
        world.trouble();
    }
    world.heal();
    world.clusters.len()
}

/// Most machines stop one after the other, so that only the rest vote. The rest then die, or are
/// cut off and go on publishing. The stopped machines start again, and cannot tell which it is.
fn stop_most_and_lose_the_rest(seed: u64) {
    let count = 3 + u8::try_from(seed % 5).expect("it is small");
    let mut world = World::new(count, seed);
    world.heal();
    world.pass();
    let mut all: Vec<Name32> = world.machines.keys().copied().collect();
    all.shuffle(&mut world.rng);
    let (stopped, rest) = all.split_at(world.rng.random_range(all.len() / 2 + 1..all.len()));
    for machine in stopped {
        world.stop(*machine);
        (0..world.rng.random_range(1..5)).for_each(|_| world.pass());
    }
    let do_rest_die: bool = world.rng.random();
    for machine in rest {
        if do_rest_die {
            world.go(*machine, Stage::Down);
        } else {
            world.cut.extend(stopped.iter().map(|other| (*machine, *other)));
        }
    }
    stopped.iter().for_each(|machine| world.go(*machine, Stage::Gathers));
    (0..MOST_WAITING + 5).for_each(|_| world.pass());
    let story = world.story.join("\n");
    let Stage::Member(id, _) = world.machines[&stopped[0]].stage else { panic!("{story}") };
    assert!(stopped.iter().all(|machine| world.has_quorum(id, *machine)), "{story}");
    let state = &world.clusters[&id].state;
    assert_eq!((state.members().len(), state.lost().len()), (stopped.len(), rest.len()), "{story}");
    world.heal();
}

/// Seeds that failed: while members had not written down who votes when they lost the others, and
/// while a machine that was no member at that time did not count as lost.
const REMEMBERED: [u64; 2] = [65, 491];

/// Runs as many seeds as `RUSTBALANCE_TEST_PARTINGS` says.
#[test]
fn machines_that_lose_each_other_are_one_cluster_again() {
    let seeds = std::env::var("RUSTBALANCE_TEST_PARTINGS").ok().and_then(|text| text.parse().ok());
    let mut clusters = 0;
    for seed in (0..seeds.unwrap_or(300)).chain(REMEMBERED) {
        let run = std::panic::catch_unwind(|| live(seed));
        clusters += run.unwrap_or_else(|_| panic!("seed {seed}"));
    }
    assert!(clusters > 600, "they lose each other: {clusters}");
}

#[test]
fn most_machines_soon_have_a_majority_and_never_publish_beside_the_last_voters() {
    for seed in 0..40 {
        let run = std::panic::catch_unwind(|| stop_most_and_lose_the_rest(seed));
        run.unwrap_or_else(|_| panic!("seed {seed}"));
    }
}
