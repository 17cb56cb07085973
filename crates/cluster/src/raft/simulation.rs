//! Tests Raft and the rotation of the publisher in a deterministic simulation. All members run in
//! one thread, with a simulated clock. Their network delays and loses messages, and is partitioned
//! at times. The same seed gives the same run.
//!
//! A simulated HSDir checks the result. Like a real one, it accepts a descriptor only if its
//! revision counter is higher than the stored one. It must never accept a descriptor from an older
//! publisher after one from a newer publisher.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::{Arc, MutexGuard};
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
use rustbalance_types::sync::Mutex;
use tokio::sync::watch;

use super::Peer;
use super::engine::config;
use super::log::MemoryLog;
use super::machine::StateMachine;
use crate::command::{Command, FencingToken, MemberId, Name32, Outcome, Written};
use crate::pace::Pace;
use crate::rotation::{HeldLease, Rotation, Times};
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

/// A short lease and rotation, so that the publisher changes often in a run.
const TIMES: Times = Times { lease: Duration::from_secs(6), rotation: Duration::from_secs(20) };

/// A member's Raft instance.
type Member = Raft<Types, StateMachine<Types>>;

/// The state of the simulation: the members, the network and the HSDir.
#[derive(Default)]
struct World {
    /// The running members, each with a receiver of its replicated state.
    members: BTreeMap<MemberId, (Member, watch::Receiver<Arc<State>>)>,
    /// The directions `(from, to)` in which the network drops all messages.
    cut: BTreeSet<(MemberId, MemberId)>,
    /// The HSDir's descriptor: its revision counter, and the number of its publisher's permit.
    descriptor: (u64, FencingToken),
    /// The number of descriptors that the HSDir has accepted.
    accepted: usize,
    /// The number of descriptors that the HSDir has refused.
    refused: usize,
}

/// A handle to the [`World`], shared by all tasks.
#[derive(Clone, Default)]
struct SharedWorld(Arc<Mutex<World>>);

impl SharedWorld {
    /// Returns the Raft instance of member `id`, if that member is running.
    fn member(&self, id: MemberId) -> Option<Member> {
        self.lock().members.get(&id).map(|(member, _)| member.clone())
    }

    fn lock(&self) -> MutexGuard<'_, World> {
        self.0.lock()
    }
}

/// A simulated connection from one member to another.
struct MemberClient {
    world: SharedWorld,
    /// The sender.
    from: MemberId,
    /// The recipient.
    to: MemberId,
}

/// Makes the [`MemberClient`]s of the member with this ID.
struct MemberClients(SharedWorld, MemberId);

impl RaftNetworkFactory<Types> for MemberClients {
    type Network = MemberClient;

    async fn new_client(&mut self, to: u64, _: &Peer) -> MemberClient {
        MemberClient { world: self.0.clone(), from: self.1, to }
    }
}

impl MemberClient {
    /// Simulates the transit of one message: waits for a random delay, and fails if it is lost.
    async fn travel(&self, from: MemberId, to: MemberId) -> Result<(), Unreachable<Types>> {
        let (delay, is_lost) = {
            let mut random = SimRuntime::thread_rng();
            (random.random_range(1..20), random.random_bool(0.01))
        };
        SimRuntime::sleep(Duration::from_millis(delay)).await;
        if is_lost || self.world.lock().cut.contains(&(from, to)) {
            Err(Unreachable::from_string("it is lost"))
        } else {
            Ok(())
        }
    }

    /// Simulates a request and its answer. `question` runs on the recipient's Raft instance.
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

impl SharedWorld {
    /// Starts the Raft instance of member `id`, and its tasks `lead` and `publish`.
    async fn start(&self, id: MemberId, seed: u64) -> Member {
        // Take snapshots often, so that short runs have some.
        let config = Config {
            snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(100),
            max_in_snapshot_log_to_keep: 20,
            ..config(Pace::LAN)
        };
        let config = Arc::new(config.validate().expect("it is right"));
        let (machine, state) = StateMachine::new();
        let network = MemberClients(self.clone(), id);
        let raft =
            Raft::new(id, config, network, MemoryLog::default(), machine).await.expect("it starts");
        self.lock().members.insert(id, (raft.clone(), state));
        drop(SimRuntime::spawn(lead(self.clone(), id, seed)));
        drop(SimRuntime::spawn(publish(self.clone(), id, seed)));
        raft
    }

    /// Sends a command from member `from` to the leader. Returns its log index and outcome, or
    /// `None` if there is no leader or the request fails.
    async fn propose(&self, from: MemberId, command: &Command) -> Option<(u64, Outcome)> {
        let member = self.member(from)?;
        let leader = member.current_leader().await?;
        let written = Written::new(command).expect("it can be written");
        let client = MemberClient { world: self.clone(), from, to: leader };
        let write = |leader: Member| async move {
            let done = leader.client_write(written).await.ok()?;
            Some((done.log_id.index(), done.data))
        };
        if leader == from { write(member).await } else { client.ask(write).await.ok() }
    }

    /// Returns the replicated state as member `id` knows it, if that member is running.
    fn state(&self, id: MemberId) -> Option<Arc<State>> {
        self.lock().members.get(&id).map(|(_, state)| Arc::clone(&state.borrow()))
    }
}

/// Whenever member `id` is the leader, assigns the permit to publish descriptors. The candidates
/// are the members that answer its heartbeats.
async fn lead(world: SharedWorld, id: MemberId, seed: u64) {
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

/// Whenever member `id` has the permit to publish, renews it and uploads a descriptor. An upload
/// may reach the HSDir after the permit has expired.
async fn publish(world: SharedWorld, id: MemberId, seed: u64) {
    let mut rng = SmallRng::seed_from_u64(seed ^ id << 32);
    let mut lease = HeldLease::default();
    loop {
        SimRuntime::sleep(TIMES.lease / 3).await;
        let Some(state) = world.state(id) else { return };
        let Some(grant) = state.publisher().filter(|grant| grant.holder == id) else {
            lease.lost();
            continue;
        };
        let asked_at = now();
        let renew = Command::Renew { token: grant.token };
        if let Some((_, Outcome::Done)) = world.propose(id, &renew).await {
            lease.renewed(grant.token, asked_at, TIMES.lease);
        }
        let Some(token) = lease.token(now()) else { continue };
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

/// Delivers a descriptor to the HSDir. `token` is the number of its publisher's permit.
fn upload(world: &SharedWorld, counter: u64, token: FencingToken) {
    let mut world = world.lock();
    if counter <= world.descriptor.0 {
        world.refused += 1;
        return;
    }
    assert!(token >= world.descriptor.1, "an old publisher has replaced a newer one's descriptor");
    world.descriptor = (counter, token);
    world.accepted += 1;
}

/// Removes the members in `gone`, then admits `machine` as a new member and makes it a voter.
/// Member `by` proposes the commands.
async fn join(world: &SharedWorld, by: MemberId, machine: u8, gone: &[MemberId], seed: u64) {
    for member in gone {
        while world.propose(by, &Command::Remove { member: *member }).await.is_none() {
            SimRuntime::sleep(Duration::from_millis(100)).await;
        }
    }
    let id = loop {
        match world.propose(by, &admit(machine)).await {
            Some((_, Outcome::Admitted(id))) => break id,
            // An earlier attempt was committed, and its answer was lost.
            Some((_, Outcome::Refused(_))) => {
                let state = world.state(by).expect("it lives");
                let is_joiner = |key: &Name32| *key == Name32([machine; 32]);
                let mut members = state.members().iter();
                let joiner = members.find(|(_, member)| is_joiner(&member.machine));
                break *joiner.expect("it was let in").0;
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

/// Stops a member for good, as in a crash.
async fn kill(world: &SharedWorld, id: MemberId) {
    let gone = world.lock().members.remove(&id);
    if let Some((member, _)) = gone {
        let _ = member.shutdown().await;
    }
}

/// Simulates five members through `steps` random steps. In each step a member is killed and
/// replaced, or is cut off for a while, or nothing happens.
///
/// Returns how many descriptors the HSDir has accepted and refused, and its last descriptor.
async fn simulate(seed: u64, steps: usize) -> (usize, usize, (u64, FencingToken)) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let world = SharedWorld::default();
    let founder = world.start(0, seed).await;
    founder.initialize(BTreeMap::from([(0, Peer::default())])).await.expect("it is the first");
    SimRuntime::sleep(Duration::from_secs(3)).await;
    let mut machines = 0..=255;
    for machine in machines.by_ref().take(4) {
        join(&world, 0, machine, &[], seed).await;
    }
    for _ in 0..steps {
        SimRuntime::sleep(Duration::from_secs(rng.random_range(5..40))).await;
        let ids: Vec<MemberId> = world.lock().members.keys().copied().collect();
        let victim = ids[rng.random_range(0..ids.len())];
        match rng.random_range(0..3) {
            0 => {
                kill(&world, victim).await;
                let by = *ids.iter().find(|id| **id != victim).expect("five live");
                let machine = machines.next().expect("few die");
                join(&world, by, machine, &[victim], seed).await;
            }
            1 => {
                // Drop the victim's outgoing messages, its incoming messages, or both.
                let [outgoing, incoming] =
                    [[true, false], [false, true], [true; 2]][rng.random_range(0..3)];
                let others = ids.iter().filter(|id| **id != victim);
                let directions = others
                    .flat_map(|other| [((victim, *other), outgoing), ((*other, victim), incoming)]);
                let cut = directions.filter(|(_, is_cut)| *is_cut).map(|(direction, _)| direction);
                world.lock().cut = cut.collect();
                SimRuntime::sleep(Duration::from_secs(rng.random_range(1..20))).await;
                world.lock().cut.clear();
            }
            _ => {}
        }
    }
    SimRuntime::sleep(Duration::from_secs(30)).await;
    let before = world.lock().accepted;
    SimRuntime::sleep(Duration::from_secs(30)).await;
    let world = world.lock();
    assert!(world.accepted > before, "somebody publishes");
    let leaders = world.members.values().filter(|(member, _)| member.is_leader());
    assert_eq!(leaders.count(), 1);
    (world.accepted, world.refused, world.descriptor)
}

/// Runs [`simulate`] with this seed. Returns its result, and the runtime's trace if `record` is
/// set.
fn run(
    seed: u64,
    steps: usize,
    record: bool,
) -> ((usize, usize, (u64, FencingToken)), Vec<String>) {
    let mut runtime = SimRuntime::with_seed(seed);
    runtime.record_trace(record);
    let end = runtime.block_on(simulate(seed, steps));
    (end, runtime.take_trace())
}

#[test]
fn a_seed_gives_one_run() {
    let (first, second) = (run(3, 2, true), run(3, 2, true));
    assert_eq!(first.0, second.0);
    let divergence = first.1.iter().zip(&second.1).position(|(left, right)| left != right);
    assert_eq!(divergence, None, "of {} steps", first.1.len());
    assert_ne!(run(4, 2, false).0, first.0);
}

/// Runs as many seeds as `RUSTBALANCE_TEST_SEEDS` says; each takes some seconds.
#[test]
fn no_old_publisher_replaces_a_newer_descriptor_despite_crashes_and_partitions() {
    let seeds = std::env::var("RUSTBALANCE_TEST_SEEDS")
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(4);
    let (mut accepted, mut refused) = (0, 0);
    for seed in 0..seeds {
        let run = std::panic::catch_unwind(|| run(seed, 8, false).0);
        let end = run.unwrap_or_else(|_| panic!("seed {seed}"));
        (accepted, refused) = (accepted + end.0, refused + end.1);
    }
    assert!(refused > 0, "some uploads came late, of {accepted}");
}
