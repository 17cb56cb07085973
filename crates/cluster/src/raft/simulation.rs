//! Members in one thread, with a clock of their own, over a network that delays, loses and cuts:
//! the same seed gives the same run.
//!
//! The oracle is an HSDir: it takes a descriptor only with a higher counter than the one that it
//! holds, as HSDirs do.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{
    AsyncRuntime, ChangeMembers, Config, Instant as _, OptionalSend, Raft, RaftNetworkFactory,
    RaftNetworkV2,
};
use openraft_rt_sim::{SimInstant, SimRuntime};
use rand::rngs::{SmallRng, StdRng};
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::watch;

use super::Peer;
use super::engine::config;
use super::log::MemoryLog;
use super::machine::StateMachine;
use crate::command::{Command, FencingToken, MemberId, Name32, Outcome, Written};
use crate::pace::Pace;
use crate::rotation::{Rotation, Tenure, Times};
use crate::state::State;
use crate::state::tests::admit;

openraft::declare_raft_types!(
    /// [`super::Types`] on a simulated runtime.
    Types:
        D = Written,
        R = Outcome,
        NodeId = u64,
        Node = Peer,
        AsyncRuntime = SimRuntime,
);

/// Short, so that much happens in little time.
const TIMES: Times = Times { lease: Duration::from_secs(6), rotation: Duration::from_secs(20) };

/// A member's Raft.
type Member = Raft<Types, StateMachine<Types>>;

/// What all share.
#[derive(Default)]
struct World {
    /// Members that live.
    members: BTreeMap<MemberId, (Member, watch::Receiver<Arc<State>>)>,
    /// Ways that are cut, from and to.
    cut: BTreeSet<(MemberId, MemberId)>,
    /// What the HSDir holds: counter, and the permit with which it was published.
    held: (u64, FencingToken),
    /// How many descriptors it has taken.
    taken: usize,
    /// How many it has refused.
    refused: usize,
}

/// See [`World`].
#[derive(Clone, Default)]
struct Shared(Arc<Mutex<World>>);

impl Shared {
    /// This member's Raft, while it lives.
    fn member(&self, id: MemberId) -> Option<Member> {
        self.lock().members.get(&id).map(|(member, _)| member.clone())
    }

    /// All of it.
    fn lock(&self) -> MutexGuard<'_, World> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The way from a member to another.
struct MemberClient {
    /// All members.
    world: Shared,
    /// The sender.
    from: MemberId,
    /// The recipient.
    to: MemberId,
}

/// Makes them, for this member.
struct MemberClients(Shared, MemberId);

impl RaftNetworkFactory<Types> for MemberClients {
    type Network = MemberClient;

    async fn new_client(&mut self, to: u64, _: &Peer) -> MemberClient {
        MemberClient { world: self.0.clone(), from: self.1, to }
    }
}

impl MemberClient {
    /// One way of a question: it takes its time, and may be lost.
    async fn travel(&self, from: MemberId, to: MemberId) -> Result<(), Unreachable<Types>> {
        let (delay, is_lost) = {
            let mut random = SimRuntime::thread_rng();
            (random.random_range(1..20), random.random_bool(0.01))
        };
        SimRuntime::sleep(Duration::from_millis(delay)).await;
        match is_lost || self.world.lock().cut.contains(&(from, to)) {
            true => Err(Unreachable::from_string("it is lost")),
            false => Ok(()),
        }
    }

    /// Ask the other member.
    async fn ask<T, F: Future<Output = Option<T>>>(
        &self,
        question: impl FnOnce(Member) -> F,
    ) -> Result<T, Unreachable<Types>> {
        self.travel(self.from, self.to).await?;
        let member = self.world.member(self.to);
        let gone = || Unreachable::from_string("it is gone");
        let answer = question(member.ok_or_else(gone)?).await.ok_or_else(gone)?;
        self.travel(self.to, self.from).await?;
        Ok(answer)
    }
}

impl RaftNetworkV2<Types> for MemberClient {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        Ok(self.ask(|member| async move { member.append_entries(request).await.ok() }).await?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.ask(|member| async move { member.vote(request).await.ok() }).await?)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.ask(|member| async move { member.pre_vote(request).await.ok() }).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, Vec<u8>>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let install =
            |member: Member| async move { member.install_full_snapshot(vote, snapshot).await.ok() };
        Ok(self.ask(install).await?)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let transfer =
            |member: Member| async move { member.handle_transfer_leader(request).await.ok() };
        Ok(self.ask(transfer).await?)
    }
}

/// Time since the simulation began.
fn now() -> Duration {
    SimInstant::now().elapsed_since_start()
}

impl Shared {
    /// A member comes; the first one founds the cluster.
    async fn start(&self, id: MemberId, seed: u64) -> Member {
        // With snapshots that come soon.
        let config = Config {
            snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(100),
            max_in_snapshot_log_to_keep: 20,
            ..config(Pace::LAN)
        };
        let config = Arc::new(config.validate().expect("it is right"));
        let (machine, state) = StateMachine::new();
        let lines = MemberClients(self.clone(), id);
        let raft =
            Raft::new(id, config, lines, MemoryLog::default(), machine).await.expect("it starts");
        self.lock().members.insert(id, (raft.clone(), state));
        drop(SimRuntime::spawn(lead(self.clone(), id, seed)));
        drop(SimRuntime::spawn(publish(self.clone(), id, seed)));
        raft
    }

    /// Have a command committed by the leader, asked from this member; `None` while there is none.
    async fn propose(&self, from: MemberId, command: &Command) -> Option<(u64, Outcome)> {
        let member = self.member(from)?;
        let leader = member.current_leader().await?;
        let written = Written::new(command).expect("it can be written");
        let line = MemberClient { world: self.clone(), from, to: leader };
        let write = |leader: Member| async move {
            let done = leader.client_write(written).await.ok()?;
            Some((done.log_id.index(), done.data))
        };
        match leader == from {
            true => write(member).await,
            false => line.ask(write).await.ok(),
        }
    }

    /// Whether this member lives, and what it knows.
    fn state(&self, id: MemberId) -> Option<Arc<State>> {
        self.lock().members.get(&id).map(|(_, state)| Arc::clone(&state.borrow()))
    }
}

/// The leader's part of a member: gives the publish permit to members that it hears.
async fn lead(world: Shared, id: MemberId, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed ^ id);
    let mut rotation = Rotation::new(TIMES);
    loop {
        SimRuntime::sleep(Duration::from_millis(500)).await;
        let Some(state) = world.state(id) else { return };
        let Some(member) = world.member(id) else { return };
        if !member.is_leader() {
            rotation = Rotation::new(TIMES);
            continue;
        }
        let heard = member.metrics().borrow_watched().heartbeat.clone().unwrap_or_default();
        let is_heard = |other: &MemberId| {
            let last = heard.get(other).copied().flatten();
            *other == id || last.is_some_and(|at| at.elapsed() < Duration::from_secs(2))
        };
        let able = state.members().keys().copied().filter(is_heard).collect();
        if let Some(command) =
            rotation.decide(now(), &state, (&able, &BTreeSet::new()), id, &mut rng)
        {
            world.propose(id, &command).await;
        }
    }
}

/// The publisher's part of a member: renews its permit, and uploads from time to time. An upload
/// may take longer than the permit lasts.
async fn publish(world: Shared, id: MemberId, seed: u64) {
    let mut rng = SmallRng::seed_from_u64(seed ^ id << 32);
    let mut tenure = Tenure::default();
    loop {
        SimRuntime::sleep(TIMES.lease / 3).await;
        let Some(state) = world.state(id) else { return };
        let Some(grant) = state.publisher().filter(|grant| grant.holder == id) else {
            tenure.lost();
            continue;
        };
        let asked = now();
        let renew = Command::Renew { token: grant.token };
        if let Some((_, Outcome::Done)) = world.propose(id, &renew).await {
            tenure.renewed(grant.token, asked, TIMES.lease);
        }
        let Some(token) = tenure.token(now()) else { continue };
        let key = Name32([7; 32]);
        let counter = state.published().of(key).map_or(0, |published| published.counter)
            + rng.random_range(1..5);
        let command = Command::Publish { token, key, counter, documents: Vec::new() };
        if let Some((_, Outcome::Done)) = world.propose(id, &command).await {
            let delay = Duration::from_millis(rng.random_range(10..9000));
            let world = world.clone();
            drop(SimRuntime::spawn(async move {
                SimRuntime::sleep(delay).await;
                upload(&world, counter, token);
            }));
        }
    }
}

/// The HSDir gets a descriptor.
fn upload(world: &Shared, counter: u64, token: FencingToken) {
    let mut world = world.lock();
    if counter <= world.held.0 {
        world.refused += 1;
        return;
    }
    assert!(token >= world.held.1, "an old publisher has replaced a newer one's descriptor");
    world.held = (counter, token);
    world.taken += 1;
}

/// A member comes, as another one lets it in, in place of those that are gone.
async fn join(world: &Shared, by: MemberId, machine: u8, gone: &[MemberId], seed: u64) {
    for member in gone {
        while world.propose(by, &Command::Remove { member: *member }).await.is_none() {
            SimRuntime::sleep(Duration::from_millis(100)).await;
        }
    }
    let id = loop {
        match world.propose(by, &admit(machine)).await {
            Some((_, Outcome::Admitted(id))) => break id,
            // Committed, and the answer was lost.
            Some((_, Outcome::Refused(_))) => {
                let state = world.state(by).expect("it lives");
                let of_it = |one: &Name32| *one == Name32([machine; 32]);
                let mut members = state.members().iter();
                break *members.find(|(_, one)| of_it(&one.machine)).expect("it was let in").0;
            }
            _ => SimRuntime::sleep(Duration::from_millis(100)).await,
        }
    };
    world.start(id, seed).await;
    loop {
        let Some(member) = world.member(by) else { return };
        let leader = member.current_leader().await;
        let leader = leader.and_then(|leader| world.member(leader));
        if let Some(leader) = leader
            && leader.add_learner(id, Peer::default(), true).await.is_ok()
        {
            let mut voters: BTreeSet<MemberId> = leader.voter_ids().collect();
            voters.retain(|voter| !gone.contains(voter));
            voters.insert(id);
            let change = ChangeMembers::ReplaceAllVoters(voters);
            if leader.change_membership(change, false).await.is_ok() {
                return;
            }
        }
        SimRuntime::sleep(Duration::from_millis(100)).await;
    }
}

/// Kill a member: nothing of it comes back.
async fn kill(world: &Shared, id: MemberId) {
    let gone = world.lock().members.remove(&id);
    if let Some((member, _)) = gone {
        let _ = member.shutdown().await;
    }
}

/// Some minutes of five members, to which so many things happen: some die and are replaced, and
/// ways are cut.
async fn live(seed: u64, troubles: usize) -> (usize, usize, (u64, FencingToken)) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let world = Shared::default();
    let founder = world.start(0, seed).await;
    founder.initialize(BTreeMap::from([(0, Peer::default())])).await.expect("it is the first");
    SimRuntime::sleep(Duration::from_secs(3)).await;
    let mut machines = 0..=255;
    for machine in machines.by_ref().take(4) {
        join(&world, 0, machine, &[], seed).await;
    }
    for _ in 0..troubles {
        SimRuntime::sleep(Duration::from_secs(rng.random_range(5..40))).await;
        let ids: Vec<MemberId> = world.lock().members.keys().copied().collect();
        let one = ids[rng.random_range(0..ids.len())];
        match rng.random_range(0..3) {
            0 => {
                kill(&world, one).await;
                let by = *ids.iter().find(|id| **id != one).expect("five live");
                let machine = machines.next().expect("few die");
                join(&world, by, machine, &[one], seed).await;
            }
            1 => {
                // What it says, what others say to it, or both.
                let [says, hears] =
                    [[true, false], [false, true], [true; 2]][rng.random_range(0..3)];
                let others = ids.iter().filter(|id| **id != one);
                let ways = others.flat_map(|other| [((one, *other), says), ((*other, one), hears)]);
                let cut = ways.filter(|(_, is_cut)| *is_cut).map(|(way, _)| way);
                world.lock().cut = cut.collect();
                SimRuntime::sleep(Duration::from_secs(rng.random_range(1..20))).await;
                world.lock().cut.clear();
            }
            _ => {}
        }
    }
    SimRuntime::sleep(Duration::from_secs(30)).await;
    let before = world.lock().taken;
    SimRuntime::sleep(Duration::from_secs(30)).await;
    let world = world.lock();
    assert!(world.taken > before, "somebody publishes");
    let leaders = world.members.values().filter(|(member, _)| member.is_leader());
    assert_eq!(leaders.count(), 1);
    (world.taken, world.refused, world.held)
}

/// One run with so many troubles, and everything that the runtime has done in it.
fn run(
    seed: u64,
    troubles: usize,
    record: bool,
) -> ((usize, usize, (u64, FencingToken)), Vec<String>) {
    let mut runtime = SimRuntime::with_seed(seed);
    runtime.record_trace(record);
    let end = runtime.block_on(live(seed, troubles));
    (end, runtime.take_trace())
}

#[test]
fn a_seed_gives_one_run() {
    let (first, second) = (run(3, 2, true), run(3, 2, true));
    assert_eq!(first.0, second.0);
    let apart = first.1.iter().zip(&second.1).position(|(one, other)| one != other);
    assert_eq!(apart, None, "of {} steps", first.1.len());
    assert_ne!(run(4, 2, false).0, first.0);
}

/// Runs as many seeds as `RUSTBALANCE_TEST_SEEDS` says; each takes some seconds.
#[test]
fn whoever_dies_or_is_cut_off_counters_rise_and_no_old_publisher_wins() {
    let seeds = std::env::var("RUSTBALANCE_TEST_SEEDS")
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(4);
    let (mut taken, mut refused) = (0, 0);
    for seed in 0..seeds {
        let run = std::panic::catch_unwind(|| run(seed, 8, false).0);
        let end = run.unwrap_or_else(|_| panic!("seed {seed}"));
        (taken, refused) = (taken + end.0, refused + end.1);
    }
    assert!(refused > 0, "some uploads came late, of {taken}");
}
