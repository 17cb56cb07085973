//! A pool in virtual time.

use std::time::{Duration, Instant};

use rustbalance_types::clock;

use super::{BackendPool, PoolChoice, PoolCircuit, StreamWait};

impl PoolCircuit for () {
    fn is_open(&self) -> bool {
        true
    }
}

struct TimedPool {
    pool: BackendPool<()>,
    now: Instant,
}

impl TimedPool {
    fn new() -> TimedPool {
        let now = clock::now();
        let mut timed = TimedPool { pool: BackendPool::new(now), now };
        timed.pool.circuits_max = 16;
        assert_eq!(timed.build(), 1);
        timed
    }

    /// Builds all circuits that are wanted, and returns their number.
    fn build(&mut self) -> usize {
        let mut built = 0;
        self.pool.judge(self.now);
        while self.pool.wants_attempt(0, self.now) {
            self.pool.add((), self.now + Duration::from_secs(500), self.now);
            built += 1;
        }
        built
    }

    fn begin(&mut self, wait: StreamWait) -> Option<u64> {
        self.pool.waiting += 1;
        self.pool.judge(self.now);
        let choice = self.pool.take(&[], wait, self.now);
        self.pool.waiting -= 1;
        if let PoolChoice::Taken(taken) = choice { Some(taken.serial) } else { None }
    }

    fn open(&mut self, wait: StreamWait) -> Option<u64> {
        let serial = self.begin(wait)?;
        self.pool.note_answer(serial, Some(Duration::from_millis(500)), self.now);
        Some(serial)
    }

    /// Lets time pass, and returns the number of circuits that are closed then.
    fn pass(&mut self, seconds: u64) -> usize {
        self.now += Duration::from_secs(seconds);
        self.pool.review(self.now).len()
    }
}

#[test]
fn circuits_double_with_the_streams_up_to_a_bound() {
    let mut timed = TimedPool::new();
    let mut sizes = Vec::new();
    for streams in 1..=1000 {
        timed.open(StreamWait::NotYet).expect("a circuit has room");
        if timed.build() > 0 {
            sizes.push((streams, timed.pool.circuits.len()));
        }
    }
    assert_eq!(sizes, [(2, 2), (4, 4), (8, 8), (16, 16)]);
    assert!(timed.pool.circuits.iter().all(|pooled| (62..=63).contains(&pooled.streams)));
}

#[test]
fn a_browser_never_waits_and_a_burst_waits_for_circuits_of_its_own() {
    let mut timed = TimedPool::new();
    let burst = Vec::from_iter((0..7).map(|_| timed.open(StreamWait::NotYet).is_some()));
    assert_eq!(burst, [true, true, true, true, true, true, false]);
    timed.pool.waiting = 9;
    timed.pool.add((), timed.now + Duration::from_secs(500), timed.now);
    assert_eq!(timed.open(StreamWait::Briefly), Some(2));
    timed.pool.waiting = 8;
    assert_eq!(timed.open(StreamWait::Briefly), None);
    assert_eq!(timed.open(StreamWait::TooLong), Some(2));
}

#[test]
fn a_silent_circuit_is_replaced_and_closed_unless_the_service_is_heard() {
    for is_heard in [false, true] {
        let mut timed = TimedPool::new();
        let serial = timed.begin(StreamWait::NotYet).expect("there is a circuit");
        assert_eq!((timed.pass(2), timed.build()), (0, 0));
        timed.pass(1);
        assert!(!timed.pool.has_circuit(timed.now) && timed.begin(StreamWait::TooLong).is_none());
        assert_eq!(timed.build(), 1);
        timed.pass(56);
        timed.pool.note_cells(serial, Some(is_heard.into()), timed.now);
        assert_eq!(timed.pass(1), usize::from(!is_heard));
    }
}

#[test]
fn an_outdated_circuit_serves_until_it_is_replaced_and_outlives_its_streams() {
    let mut timed = TimedPool::new();
    timed.pass(500);
    assert_eq!(timed.open(StreamWait::NotYet), Some(1));
    assert_eq!(timed.build(), 1);
    assert_eq!(timed.pass(100), 0);
    timed.pool.release(1, timed.now);
    assert_eq!(timed.open(StreamWait::NotYet), Some(2));
    assert_eq!([timed.pass(59), timed.pass(1)], [0, 1]);
}

#[test]
fn streams_that_never_end_cannot_pile_circuits_up() {
    let mut timed = TimedPool::new();
    for _ in 0..20 {
        for _ in 0..20 {
            timed.open(StreamWait::TooLong).expect("a circuit is usable");
            timed.build();
        }
        timed.pass(500);
    }
    assert_eq!(timed.pool.circuits.len(), 32);
    // The older half gets no stream, and makes room as its streams end.
    let oldest = timed.pool.circuits[0].serial;
    assert!((0..500).all(|_| timed.open(StreamWait::NotYet) >= Some(oldest + 16)));
    (0..timed.pool.circuits[0].streams).for_each(|_| timed.pool.release(oldest, timed.now));
    assert_eq!((timed.pass(60), timed.build()), (1, 1));
}

#[test]
fn idle_circuits_do_not_hide_that_the_backend_has_frozen() {
    let mut timed = TimedPool::new();
    let streams = Vec::from_iter((0..16).filter_map(|_| timed.open(StreamWait::TooLong)));
    assert_eq!(timed.build(), 15);
    streams.into_iter().for_each(|serial| timed.pool.release(serial, timed.now));
    timed.pass(1);
    let mut tried = vec![timed.begin(StreamWait::NotYet).expect("there is a circuit")];
    timed.pass(3);
    assert!(timed.pool.wants_attempt(0, timed.now) && !timed.pool.has_circuit(timed.now));
    tried.extend(timed.begin(StreamWait::TooLong));
    assert_eq!(timed.pool.take(&tried, StreamWait::TooLong, timed.now), PoolChoice::None);
    assert!(timed.build() > 0 && timed.begin(StreamWait::NotYet) > Some(16));
}

#[test]
fn a_pool_without_streams_ends() {
    let mut timed = TimedPool::new();
    assert_eq!((timed.pass(500), timed.build(), timed.pass(1)), (0, 1, 1));
    assert_eq!((timed.pass(498), timed.build(), timed.pool.is_ended), (0, 0, false));
    assert_eq!((timed.pass(1), timed.build(), timed.pool.is_ended), (1, 0, true));
}
