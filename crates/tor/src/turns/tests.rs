//! Turns at given times: which requests get them, and when.

use std::time::{Duration, Instant};

use rustbalance_types::clock;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use super::{GuardAllowance, GuardShare, Purpose, TokenBucket, TokenRate, Turn, Turns};
use crate::{create_limit, limits};

/// A request that has to wait.
fn wait(turns: &mut Turns, purpose: Purpose, now: Instant) -> oneshot::Receiver<()> {
    match turns.ask(purpose, now, now) {
        Turn::Later(told) => told,
        other => panic!("{purpose:?}: {other:?}"),
    }
}

/// Turns with the back-off on; the first turn is taken.
fn backed_off(now: Instant) -> Turns {
    let mut turns = Turns::default();
    let pause = Duration::from_millis(limits::REFUSED_PAUSE_MS_MIN);
    turns.set_guard_pace(Some(TokenRate { burst: 1, interval: pause }), now);
    assert!(matches!(turns.ask(Purpose::Rendezvous, now, now), Turn::Now));
    turns
}

#[test]
fn polls_come_last_and_one_has_its_turn_after_so_many_others() {
    let start = clock::now();
    let mut turns = backed_off(start);
    let mut poll = wait(&mut turns, Purpose::Poll, start);
    let mut clients = vec![wait(&mut turns, Purpose::Rendezvous, start)];
    assert!(!turns.has_waiting_point_or_upload(), "neither has its turn before clients");
    let pause = Duration::from_millis(limits::REFUSED_PAUSE_MS_MIN);
    let mut before = 0;
    for turn in 1.. {
        turns.grant_due_turns(start + pause * turn);
        clients.push(wait(&mut turns, Purpose::Rendezvous, start + pause * turn));
        if poll.try_recv().is_ok() {
            break;
        }
        before += 1;
        assert!(before <= limits::TURNS_PER_POLL, "it starves");
    }
    assert_eq!(before, limits::TURNS_PER_POLL);
    let served = clients.iter_mut().filter_map(|told| told.try_recv().ok()).count();
    assert_eq!(served as u32, limits::TURNS_PER_POLL);
}

#[test]
fn points_come_first_then_uploads_each_in_order_then_the_newest_rendezvous() {
    let start = clock::now();
    let mut turns = backed_off(start);
    let pause = Duration::from_millis(limits::REFUSED_PAUSE_MS_MIN);
    // The requests of a loaded service that loses a point, in order.
    use Purpose::{Point, Rendezvous, Upload};
    let asked = [Rendezvous, Upload, Point, Rendezvous, Upload, Point];
    let mut waiting: Vec<_> =
        asked.iter().map(|purpose| wait(&mut turns, *purpose, start)).enumerate().collect();
    let mut had = Vec::new();
    for turn in 1..=5 {
        let at = start + pause * turn;
        turns.grant_due_turns(at - Duration::from_millis(1));
        assert!(waiting.iter_mut().all(|(_, told)| told.try_recv().is_err()), "too early");
        turns.grant_due_turns(at);
        let before = waiting.len();
        waiting.retain_mut(|(number, told)| {
            let told = told.try_recv().is_ok();
            if told {
                had.push(*number);
            }
            !told
        });
        assert_eq!(waiting.len() + 1, before, "one a pause");
    }
    assert_eq!(had, [2, 5, 1, 4, 3]);
}

#[test]
fn a_full_row_of_clients_drops_the_oldest_and_the_others_go_on() {
    let start = clock::now();
    let at = |ms: usize| start + Duration::from_millis(ms as u64);
    let mut turns = backed_off(start);
    let mut waiting: Vec<_> = (1..=limits::RENDEZVOUS_TURNS_MAX + 1)
        .map(|ms| wait(&mut turns, Purpose::Rendezvous, at(ms)))
        .collect();
    assert_eq!(waiting[0].try_recv(), Err(TryRecvError::Closed));
    assert_eq!(waiting[1].try_recv(), Err(TryRecvError::Empty));
    assert!(matches!(turns.ask(Purpose::Rendezvous, start, at(100)), Turn::Never), "it is older");
    let mut point = wait(&mut turns, Purpose::Point, at(100));
    // A request that is dropped costs no turn.
    waiting.pop();
    let pause = Duration::from_millis(limits::REFUSED_PAUSE_MS_MIN);
    turns.grant_due_turns(start + pause);
    point.try_recv().expect("the point is first");
    turns.grant_due_turns(start + 2 * pause);
    waiting.pop().expect("many wait").try_recv().expect("the newest is second");
}

/// Five clients a second for a minute, during an upgrade, and then none.
#[test]
fn no_turn_goes_to_a_client_that_has_left() {
    let (start, mut turns) = (clock::now(), Turns::default());
    turns.set_share(Some(GuardShare::Old(0)), start);
    let (mut waiting, mut waited) = (Vec::new(), Vec::new());
    for ms in (0..120_000).step_by(10) {
        let now = start + Duration::from_millis(ms);
        turns.grant_due_turns(now);
        if ms < 60_000 && ms % 200 == 0 {
            waiting.push((ms, wait(&mut turns, Purpose::Rendezvous, now)));
        }
        let served = waiting.extract_if(.., |(_, told)| told.try_recv().is_ok());
        waited.extend(served.map(|(arrived, _)| ms - arrived));
    }
    assert!(waited.len() as u64 >= 60_000 / limits::SHARE_PAUSE_MS_OLD, "{waited:?}");
    assert!(waited.iter().all(|ms| *ms < 3_000), "{waited:?}");
}

#[test]
fn a_client_every_three_seconds_is_served_between_the_uploads_of_an_upgrade() {
    let (start, mut turns) = (clock::now(), Turns::default());
    turns.set_share(Some(GuardShare::New(0)), start);
    let mut uploads: Vec<_> = (0..32).map(|_| wait(&mut turns, Purpose::Upload, start)).collect();
    let _polls: Vec<_> = (0..32).map(|_| wait(&mut turns, Purpose::Poll, start)).collect();
    let mut clients = Vec::new();
    for ms in (0..=3 * 32 * limits::SHARE_PAUSE_MS_NEW).step_by(100) {
        let now = start + Duration::from_millis(ms);
        turns.grant_due_turns(now);
        if ms % 3_000 == 100 && turns.has_waiting_point_or_upload() {
            clients.push(wait(&mut turns, Purpose::Rendezvous, now));
        }
    }
    assert!(clients.len() > 20, "{}", clients.len());
    assert!(clients.iter_mut().chain(&mut uploads).all(|told| told.try_recv().is_ok()));
}

#[test]
fn clients_delay_the_uploads_of_many_services_by_a_bounded_number_of_turns() {
    let (start, mut turns) = (clock::now(), Turns::default());
    turns.set_share(Some(GuardShare::New(0)), start);
    let _uploads: Vec<_> = (0..400).map(|_| wait(&mut turns, Purpose::Upload, start)).collect();
    let mut clients = Vec::new();
    for turn in 1..=400 + limits::UPLOADS_YIELDING_TO_CLIENTS_MAX as u64 {
        assert!(turns.has_waiting_point_or_upload());
        let now = start + Duration::from_millis(turn * limits::SHARE_PAUSE_MS_NEW);
        clients.push(wait(&mut turns, Purpose::Rendezvous, now - Duration::from_millis(1)));
        turns.grant_due_turns(now);
    }
    assert!(!turns.has_waiting_point_or_upload());
}

#[test]
fn a_longer_pause_gives_no_new_turn_and_the_end_of_the_pace_lets_all_go() {
    let start = clock::now();
    let mut turns = backed_off(start);
    let pause = Duration::from_millis(limits::REFUSED_PAUSE_MS_MAX);
    turns.set_guard_pace(Some(TokenRate { burst: 1, interval: pause }), start);
    assert_eq!(turns.next_turn_at(start), start + pause);
    let mut waiting: Vec<_> =
        (0..5).map(|_| wait(&mut turns, Purpose::Rendezvous, start)).collect();
    assert!(!turns.take_spare_turn(start) && turns.client_turns_free() == 0);
    turns.set_guard_pace(None, start);
    assert!(waiting.iter_mut().all(|told| told.try_recv().is_ok()));
}

/// Circuits that this share allows from `from` on, if each is asked for as soon as possible.
fn greedy(pace: &mut TokenBucket, from: Instant, seconds: u64) -> Vec<Instant> {
    let mut at = from;
    let end = from + Duration::from_secs(seconds);
    std::iter::from_fn(|| {
        at = at.max(pace.next_token_at(at));
        (at < end).then(|| pace.take(at))?;
        Some(at)
    })
    .collect()
}

#[test]
fn two_processes_that_share_a_guard_stay_below_what_it_allows() {
    for limit in create_limit::tests::examples() {
        let start = clock::now();
        let burst = (limit.burst() - limits::GUARD_CREATES_RESERVE) / 2;
        let [mut old, mut new] = [GuardShare::Old(burst), GuardShare::New(burst)].map(|share| {
            TokenBucket::new(TokenRate { burst, interval: share.pause(limit) }, start)
        });
        let mut asked = greedy(&mut old, start, 60);
        asked.extend(greedy(&mut new, start, 60));
        assert!(asked.iter().filter(|at| **at == start).count() as u64 == 2 * burst, "at once");
        let settled = start + Duration::from_secs(60);
        old.set_interval(GuardShare::Leaving.pause(limit), settled);
        new.set_interval(GuardShare::Serving.pause(limit), settled);
        asked.extend(greedy(&mut old, settled, 60));
        asked.extend(greedy(&mut new, settled, 60));
        asked.sort();
        let mut guard = GuardAllowance::new(limit, start);
        let least = (1..).zip(&asked).map(|(number, at)| {
            guard.update(number, limit, *at);
            guard.circuits_left()
        });
        assert!(least.min() >= Some(limits::GUARD_CREATES_RESERVE - 1), "some were refused");
        // Circuits are allowed up to the end.
        let last = asked.last().expect("some were asked for");
        assert!(*last > settled + Duration::from_secs(50));
        assert!(asked.len() as u64 > 100 * limit.per_second(), "{}", asked.len());
    }
}

#[test]
fn a_share_that_has_begun_follows_the_consensus() {
    let start = clock::now();
    let mut turns = Turns::default();
    turns.set_share(Some(GuardShare::New(0)), start);
    let waits = create_limit::tests::examples().map(|limit| {
        turns.set_create_limit(limit, start);
        (turns.next_turn_at(start) - start).as_millis()
    });
    assert_eq!(waits, [1400, 2800, 933]);
}

#[test]
fn what_a_guard_allows_comes_back_and_is_not_known_after_another_process() {
    let start = clock::now();
    let at = |seconds| start + Duration::from_secs(seconds);
    let [limit, stricter, _] = create_limit::tests::examples();
    let mut allowance = GuardAllowance::new(limit, start);
    allowance.update(50, limit, start);
    assert_eq!(allowance.circuits_left(), limits::GUARD_CREATES_BURST - 50);
    allowance.update(50, limit, at(5));
    assert_eq!(allowance.circuits_left(), 20);
    allowance.update(1_000, limit, at(6));
    assert_eq!(allowance.circuits_left(), 0);
    allowance.update(1_000, limit, at(600));
    assert_eq!(allowance.circuits_left(), limits::GUARD_CREATES_BURST);
    allowance.note_shared();
    assert_eq!(allowance.circuits_left(), limits::GUARD_CREATES_RESERVE);
    allowance.update(1_000, stricter, at(605));
    assert_eq!(allowance.circuits_left(), 15);
    allowance.update(1_000, stricter, at(700));
    assert_eq!(allowance.circuits_left(), 30);
}

#[test]
fn a_share_that_ends_lets_all_go_that_wait() {
    let start = clock::now();
    let mut turns = Turns::default();
    turns.set_share(Some(GuardShare::Old(1)), start);
    assert!(matches!(turns.ask(Purpose::Rendezvous, start, start), Turn::Now));
    let mut waiting: Vec<_> =
        (0..5).map(|_| wait(&mut turns, Purpose::Rendezvous, start)).collect();
    turns.set_share(None, start);
    assert!(waiting.iter_mut().all(|told| told.try_recv().is_ok()));
}
