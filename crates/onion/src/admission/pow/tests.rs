//! Real puzzles, from the descriptor to a core's queue.

mod simulation;
mod stored;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use futures::FutureExt as _;
use rustbalance_types::clock;
use rustbalance_types::name32::Name32;
use tor_bytes::Writeable as _;
use tor_cell::relaycell::hs::intro_payload::{IntroduceHandshakePayload, OnionKey};
use tor_cell::relaycell::hs::pow::ProofOfWork;
use tor_cell::relaycell::hs::pow::v1::ProofOfWorkV1;
use tor_checkable::Timebound as _;
use tor_hscrypto::pow::v1::{Instance, Seed, SolverInput};
use tor_linkspec::{CircTarget as _, OwnedCircTarget};
use tor_netdir::params::NetParameters;
use tor_netdir::testnet::construct_netdir;
use tor_netdir::testprovider::TestNetDirProvider;
use tor_netdoc::doc::hsdesc::pow::PowParams;

use super::{PowControl, PowDefence, Priority, SharedEffortQueue};
use crate::admission::accept::{accept, check_point};
use crate::admission::client::IntroductionError;
use crate::config::PowSettings;
use crate::descriptor::period::PeriodKeys;
use crate::descriptor::tests::{keys, point};
use crate::descriptor::{Offer, build};
use crate::intro_point::{Introduction, PointKeys};
use crate::limits::{POW_QUEUE_MIN, POW_SEED_OVERLAP_SECONDS, POW_SEED_SECONDS};
use crate::puzzle::{Puzzle, v1};
use crate::rendezvous::referral::Taken;
use crate::rendezvous_request::point::RendezvousPoint;
use crate::simulated_client::{introduce2, parse_introduce2};
use crate::{Service, ServiceSettings};

/// The time of the tests, in seconds since the epoch.
const START: u64 = 1_800_000_000;

/// A process of a service with proof of work.
struct PowProcess<'a> {
    /// The service.
    service: Arc<Service>,
    /// The control core's part.
    control: PowControl,
    /// The live period.
    period: &'a PeriodKeys,
    /// The directory.
    directory: TestNetDirProvider,
    /// The rendezvous point that clients name.
    relay: OwnedCircTarget,
    /// The monotonic clock.
    now: Instant,
}

impl<'a> PowProcess<'a> {
    /// One that has no seed yet, and keeps its nonces below `state`.
    fn new(period: &'a PeriodKeys, state: &Path) -> PowProcess<'a> {
        let pow = PowSettings { enabled: true, queue_rate: Some(10), queue_burst: 10 };
        let settings = ServiceSettings { pow, ..ServiceSettings::for_tests("main") };
        let service = Service::for_tests(settings, 1, Vec::new(), Arc::default());
        service.table.local_instances()[0].set_alive(true);
        service.subcredentials.set(vec![period.public.subcredential]);
        let netdir = construct_netdir().unwrap_if_sufficient();
        let netdir = netdir.unwrap_or_else(|_| panic!("it has all it needs"));
        let relay = OwnedCircTarget::from_circ_target(&netdir.relays().next().expect("a relay"));
        let control = PowControl::new("main", state.join("pow-main"), crate::FileMask::default());
        PowProcess { service, control, period, directory: netdir.into(), relay, now: clock::now() }
    }

    /// Its defence.
    fn pow(&self) -> &PowDefence {
        self.service.pow.as_ref().expect("it is on")
    }

    /// A second passes, and the wall clock says this; returns the period's puzzle.
    fn poll(&mut self, seconds: u64) -> Puzzle {
        self.now += Duration::from_secs(1);
        let pow = self.service.pow.as_ref().expect("it is on");
        self.control.poll(
            &self.service.settings,
            &self.service.table,
            pow,
            true,
            self.now,
            seconds,
        );
        let puzzles = self.control.puzzles(pow, [self.period].into_iter(), self.now, seconds);
        puzzles[0].expect("the period has credentials")
    }

    /// A solution with this effort.
    fn solve(&self, puzzle: &Puzzle, effort: u32) -> ProofOfWorkV1 {
        let instance = Instance::new(self.period.public.blinded.id(), Seed::from(puzzle.seed));
        let solved = SolverInput::new(instance, effort.into()).solve(&mut rand::rng()).run();
        let solved = solved.expect("the solver runs");
        let (nonce, bytes) = (solved.nonce().clone(), solved.proof_to_bytes());
        ProofOfWorkV1::new(nonce, solved.effort(), solved.seed_head(), bytes)
    }

    /// What a client with this cookie writes.
    fn payload(&self, cookie: u8, proof: Option<&ProofOfWorkV1>) -> IntroduceHandshakePayload {
        let key = OnionKey::NtorOnionKey(*self.relay.ntor_onion_key());
        let specifiers = self.relay.linkspecs().expect("it has an address");
        let proof = proof.cloned().map(ProofOfWork::V1);
        IntroduceHandshakePayload::new([cookie; 20].into(), key, specifiers, proof)
    }

    /// Its introduction, through a point of its own.
    fn introduction(&self, cookie: u8, proof: Option<&ProofOfWorkV1>) -> Introduction {
        let (keys, mut plaintext) = (PointKeys::generate(), Vec::new());
        self.payload(cookie, proof).write_onto(&mut plaintext).expect("it can be encoded");
        let body = introduce2(&keys, self.period.public.subcredential, &plaintext);
        Introduction {
            keys,
            message: parse_introduce2(&body).expect("it is whole"),
            arrived: self.now,
        }
    }

    /// That introduction comes.
    fn accept(&self, cookie: u8, proof: Option<&ProofOfWorkV1>) -> Result<(), IntroductionError> {
        self.accept_introduction(&self.introduction(cookie, proof))
    }

    fn accept_introduction(&self, introduction: &Introduction) -> Result<(), IntroductionError> {
        let check = |_: &RendezvousPoint| unreachable!("a rendezvous point is checked at its turn");
        accept(self.service.acceptor(), 0, &check, std::slice::from_ref(introduction), self.now)[0]
    }

    /// The effort that a solution counts as; `None` when it is refused.
    fn effort(&self, proof: &ProofOfWorkV1) -> Option<u32> {
        let claimed = v1::proof(&self.payload(0, Some(proof))).expect("the payload has a solution");
        self.pow().verify(&claimed).ok().map(Option::unwrap_or_default)
    }

    /// The cookies of the clients that the core gets now, in their order.
    fn served(&self) -> Vec<u8> {
        self.served_of(usize::MAX)
    }

    /// The same while the guards have so many turns.
    fn served_of(&self, guard_turns: usize) -> Vec<u8> {
        let check = |point: &RendezvousPoint| check_point(point, &self.directory, false);
        self.pow().dispatch_queued(&self.service.dispatcher, &check, guard_turns, self.now);
        let locals = self.service.table.local_instances();
        let requests = std::iter::from_fn(|| locals[0].rendezvous.try_recv());
        requests.map(|request| <[u8; 20]>::from(request.cookie)[0]).collect()
    }
}

/// A directory for files.
fn state() -> tempfile::TempDir {
    tempfile::tempdir().expect("a temporary directory can be made")
}

/// The same solution, with another claim.
fn claiming(proof: &ProofOfWorkV1, effort: u32) -> ProofOfWorkV1 {
    ProofOfWorkV1::new(proof.nonce().clone(), effort.into(), proof.seed_head(), *proof.solution())
}

#[test]
fn a_client_reads_the_puzzle_and_the_highest_effort_of_all_nodes() {
    let (mut period, state) = (keys(), state());
    let mut process = PowProcess::new(&period, state.path());
    process.pow().set_others_effort(77);
    let puzzle = process.poll(START);
    drop(process);
    period.puzzle = Some(puzzle);
    let (offer, params) = (Offer { congestion_control: None }, NetParameters::default());
    let (points, now) = ([(0, point(1))], clock::wall());
    let built = build(&period, &points, 1, &offer, &params, now, &mut rand::rng());
    let read = period.read_keys().decrypt(built.expect("it is built").text());
    let read = read.expect("it is ours").dangerously_assume_timely();
    let [PowParams::V1(params)] = read.pow_params() else { panic!("there is one line") };
    let (seed, bounds) = params.seed().clone().dangerously_into_parts();
    assert_eq!((seed, u32::from(params.suggested_effort())), (Seed::from(puzzle.seed), 77));
    let expires = SystemTime::UNIX_EPOCH + Duration::from_secs(puzzle.expires_seconds);
    assert_eq!(bounds.end(), Some(expires));
}

#[test]
fn paid_clients_are_served_first_and_wrong_or_replayed_solutions_are_refused() {
    let (period, state) = (keys(), state());
    let mut process = PowProcess::new(&period, state.path());
    let puzzle = process.poll(START);
    let [low, high, retry] = [8, 12, 10].map(|effort| process.solve(&puzzle, effort));
    // A wrong solution does not use up the nonce of the right one.
    for claim in [13, u32::MAX] {
        let wrong = process.accept(9, Some(&claiming(&high, claim)));
        assert!(matches!(wrong, Err(IntroductionError::WrongSolution)));
    }
    let clients = [(1, None), (2, None), (3, Some(&low)), (4, Some(&high)), (2, Some(&retry))];
    for (cookie, proof) in clients {
        process.accept(cookie, proof).expect("it is queued");
    }
    assert!(matches!(process.accept(5, Some(&high)), Err(IntroductionError::Replay)));
    assert!(process.service.is_busy(), "a drain waits for them");
    let mut served = process.served();
    served[..3].sort_unstable();
    assert_eq!(served, [2, 3, 4, 1], "a client that tries again is served once");
    let status = process.pow().status();
    assert_eq!((status.verified_total, status.invalid_total, status.replayed_total), (3, 2, 1));
}

#[test]
fn clients_beyond_the_rate_go_to_another_node_within_that_nodes_rate() {
    let (period, state) = (keys(), state());
    let [busy, idle] = [(); 2].map(|()| PowProcess::new(&period, state.path()));
    let referred = || busy.service.next_referrals(32).now_or_never().unwrap_or_default();
    (0..20).for_each(|cookie| busy.accept(cookie, None).expect("it is queued"));
    assert_eq!((busy.served().len(), referred().len()), (10, 0), "there is no other node");
    busy.service.referrals.open(true);
    assert!(busy.served().is_empty());
    let [first, second] = referred().try_into().expect("two are on their way at a time");
    assert_eq!(idle.service.take_referral(&first), Taken::Served);
    // The other node uses up its turns, also those of the time that this test takes.
    while idle.pow().take_spare_turn(idle.now + Duration::from_hours(1)) {}
    assert_eq!(idle.service.take_referral(&second), Taken::Unable);
    busy.service.take_back(&second);
    assert_eq!((busy.served(), referred().len()), (vec![11], 0), "the others wait here");
}

#[test]
fn a_client_that_is_too_old_for_another_node_waits_for_its_turn() {
    let now = clock::now();
    SharedEffortQueue::new(8, 8, now).with(|queue| {
        (0..2).for_each(|client| queue.push(client, Priority::UNPAID, now));
        assert!(queue.pop_referral(0, now).is_some());
        assert!(queue.pop_referral(0, now + Duration::from_secs(11)).is_none());
    });
}

#[test]
fn the_effort_of_a_node_that_has_left_is_held_for_some_minutes() {
    let (period, state) = (keys(), state());
    let mut process = PowProcess::new(&period, state.path());
    let [upgraded, dead] = [1, 2].map(|machine| Name32([machine; 32]));
    process.pow().set_peer_efforts([(upgraded, 500), (dead, 200)].into(), process.now);
    for _ in 0..5 {
        process.pow().set_peer_efforts([].into(), process.now);
        process.poll(START);
        assert_eq!(process.pow().suggested_effort(), 500);
    }
    let mut efforts = Vec::new();
    for _ in 0..2000 {
        process.pow().set_peer_efforts([(upgraded, 0)].into(), process.now);
        efforts.push(process.pow().suggested_effort());
        process.poll(START);
    }
    assert_eq!(efforts[900], 200);
    efforts.dedup();
    assert_eq!(efforts, [200, 8, 0]);
}

#[test]
fn a_solution_works_once_across_processes_and_restarts_also_after_a_torn_write() {
    let (period, state) = (keys(), state());
    let [mut old, mut new] = [(); 2].map(|()| PowProcess::new(&period, state.path()));
    let puzzle = old.poll(START);
    assert!(new.poll(START) == puzzle, "both have the same seed");
    let [first, last] = [(); 2].map(|()| old.solve(&puzzle, 1));
    assert_eq!(old.effort(&first), Some(1));
    old.poll(START);
    new.poll(START);
    assert_eq!(new.effort(&first), None);
    let file = std::fs::read_dir(state.path().join("pow-main")).expect("it is there").next();
    let file = file.expect("there is one").expect("it is listed").path();
    let torn = [std::fs::read(&file).expect("it is ours"), vec![7; 3]].concat();
    std::fs::write(&file, torn).expect("it is ours");
    assert_eq!(new.effort(&last), Some(1));
    drop((old, new));
    let mut next = PowProcess::new(&period, state.path());
    next.poll(START + 5);
    assert_eq!((next.effort(&first), next.effort(&last)), (None, None));
    next.poll(START + 2 * POW_SEED_SECONDS);
    assert!(!file.exists(), "the file goes with its seed");
}

#[test]
fn seeds_rotate_before_they_expire_and_an_unknown_one_counts_as_no_solution() {
    let (period, other, state) = (keys(), keys(), state());
    let mut process = PowProcess::new(&period, state.path());
    let first = process.poll(START);
    assert!(PowProcess::new(&other, state.path()).poll(START).seed != first.seed);
    let rotation = first.expires_seconds - POW_SEED_OVERLAP_SECONDS;
    assert!(process.poll(rotation - 1) == first);
    let mut ahead = PowProcess::new(&period, state.path());
    let second = ahead.poll(rotation);
    assert!(second.seed != first.seed);
    assert_eq!(second.expires_seconds, first.expires_seconds + POW_SEED_SECONDS);
    assert_eq!(process.effort(&process.solve(&second, 1)), Some(1), "another clock is ahead");
    process.poll(rotation + POW_SEED_SECONDS - 1);
    assert_eq!(process.effort(&process.solve(&first, 1)), Some(1));
    process.poll(rotation + POW_SEED_SECONDS);
    assert_eq!(process.effort(&process.solve(&first, 1)), Some(0));
    let locked = PowProcess::new(&period, state.path());
    locked.accept(1, Some(&locked.solve(&second, 8))).expect("it is queued");
    assert_eq!((locked.served(), locked.pow().status().invalid_total), (vec![1], 1));
}

#[test]
fn a_cheap_solution_counts_as_none_and_a_paid_one_is_spent_in_a_full_queue_too() {
    let (period, state) = (keys(), state());
    let mut process = PowProcess::new(&period, state.path());
    let puzzle = process.poll(START);
    let [cheap, paid] = [2, 8].map(|effort| process.solve(&puzzle, effort));
    for (cookie, proof) in [(1, None), (2, Some(&claiming(&cheap, 7))), (3, Some(&cheap))] {
        process.accept(cookie, proof).expect("it is queued");
    }
    let unpaid = process.introduction(4, None);
    (0..POW_QUEUE_MIN).for_each(|_| process.accept_introduction(&unpaid).expect("it is no error"));
    process.accept(5, Some(&paid)).expect("it is queued");
    assert!(matches!(process.accept(6, Some(&paid)), Err(IntroductionError::Replay)));
    let status = process.pow().status();
    assert_eq!((status.verified_total, status.invalid_total, status.replayed_total), (1, 0, 1));
    assert_eq!(process.served(), [5, 2, 3, 4], "the oldest has made room");
}

#[test]
fn while_guards_ration_circuits_clients_wait_here_by_effort() {
    let (period, state) = (keys(), state());
    let mut process = PowProcess::new(&period, state.path());
    let puzzle = process.poll(START);
    (1..4).for_each(|cookie| process.accept(cookie, None).expect("it is queued"));
    assert_eq!([0, 1].map(|turns| process.served_of(turns)), [vec![], vec![1]]);
    process.accept(9, Some(&process.solve(&puzzle, 8))).expect("it is queued");
    assert_eq!(process.served_of(1), [9]);
}

#[test]
fn a_refused_message_wears_nothing_and_is_served_once_however_often_it_comes_again() {
    let (period, state) = (keys(), state());
    let mut process = PowProcess::new(&period, state.path());
    let message = process.introduction(1, None);
    let unworn = message.keys.introductions_left();
    for _ in 0..POW_QUEUE_MIN + 5 {
        process.accept_introduction(&message).expect("it is queued or refused");
    }
    assert_eq!(
        (process.pow().status().trimmed_total, message.keys.introductions_left()),
        (5, unworn)
    );
    let unknown = ProofOfWorkV1::new([0; 16].into(), 9999.into(), [0; 4].into(), [0; 16]);
    assert!(matches!(process.pow().admit(&process.payload(2, Some(&unknown))), Ok(None)));
    assert_eq!(process.served(), [1]);
    // As after a failed rendezvous.
    process.service.dispatcher.cookies.forget(&[1; 20]);
    process.now += Duration::from_secs(1);
    assert!(process.served().is_empty() && process.pow().waiting() < POW_QUEUE_MIN - 10);
    assert!(matches!(process.accept_introduction(&message), Err(IntroductionError::Replay)));
    assert_eq!(message.keys.introductions_left(), unworn - 1);
}

#[test]
fn the_next_process_begins_with_the_effort_unless_that_is_old() {
    let (period, state) = (keys(), state());
    let mut flooded = PowProcess::new(&period, state.path());
    flooded.service.table.point_store().activate();
    (0..20).for_each(|cookie| flooded.accept(cookie, None).expect("it is queued"));
    let efforts = [(); 3].map(|()| flooded.poll(START).effort);
    assert_eq!(efforts, [0, 0, 8]);
    let next = |seconds| PowProcess::new(&period, state.path()).poll(seconds).effort;
    assert_eq!([next(START + 60), next(START + 3600)], [8, 0]);
    std::fs::write(state.path().join("pow-main/effort.json"), "{\"effort\":").expect("it is ours");
    assert_eq!(next(START), 0);
}

#[test]
fn a_client_that_cannot_bring_the_next_turn_forward_wakes_no_core() {
    use futures::FutureExt as _;
    let (period, state) = (keys(), state());
    let mut process = PowProcess::new(&period, state.path());
    let puzzle = process.poll(START);
    let wakes = |cookie, proof: Option<&ProofOfWorkV1>| {
        assert!(process.accept(cookie, proof).is_ok());
        process.pow().client_queued.notified().now_or_never().is_some()
    };
    assert!((0..10).all(|cookie| wakes(cookie, None)), "the burst has a turn for each");
    assert_eq!(process.served().len(), 10);
    assert!(wakes(10, None), "no core has a timer while the queue is empty");
    assert!(!wakes(11, None));
    assert!(wakes(12, Some(&process.solve(&puzzle, 8))));
}
