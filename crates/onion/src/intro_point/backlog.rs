//! The queue of introductions that wait for decryption on one instance.
//!
//! The backlog returns the oldest introduction first, unless that one has waited for longer than
//! [`limits::INTRODUCTIONS_IN_ORDER_MS`]: then it returns the newest first. An introduction that
//! has waited for longer than [`limits::RENDEZVOUS_WAIT_MS_MAX`] is dropped.
//!
//! A full backlog drops the oldest introduction. Both kinds of drop are counted in
//! `queue_full_total`.
//!
//! This order is adaptive LIFO (Maurer, "Fail at Scale", ACM Queue 13(8), 2015). With strict FIFO,
//! an overloaded core would build circuits only to clients that have given up.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rustbalance_types::counters::InstanceCounters;
use rustbalance_types::sync::Mutex;
use tokio::sync::Notify;

use super::Introduction;
use super::load_factor::LoadFactor;
use crate::limits;

/// One instance's queue. The circuits of the instance's points add to it, and the instance's task
/// takes from it. The tasks of other instances take from it too, while it is long.
#[derive(Default)]
pub(crate) struct Backlog {
    /// The introductions, the oldest first.
    waiting: Mutex<VecDeque<Introduction>>,
    /// The length of `waiting`, for the cores that look for the longest backlog.
    length: AtomicUsize,
    /// The limit is the product of these two.
    waiting_max: usize,
    load_factor: LoadFactor,
    added: Notify,
    counters: Arc<InstanceCounters>,
}

impl Backlog {
    pub(crate) fn new(counters: &Arc<InstanceCounters>) -> Arc<Backlog> {
        Backlog::with_limit(limits::INTRODUCTIONS_WAITING_MAX, LoadFactor::default(), counters)
    }

    pub(crate) fn with_limit(
        waiting_max: usize,
        load_factor: LoadFactor,
        counters: &Arc<InstanceCounters>,
    ) -> Arc<Backlog> {
        // Reset the gauge: after a restart of the core, it still counts the previous backlog.
        counters.set_introductions_waiting(0);
        let counters = Arc::clone(counters);
        Arc::new(Backlog { waiting_max, load_factor, counters, ..Backlog::default() })
    }

    /// Adds an introduction that has just arrived. Never waits for room.
    pub(crate) fn add(&self, introduction: Introduction) {
        let mut waiting = self.waiting.lock();
        if waiting.len() >= self.waiting_max * self.load_factor.get() as usize {
            waiting.pop_front();
            self.counters.note_queue_full();
        }
        waiting.push_back(introduction);
        self.report_length(waiting.len());
        drop(waiting);
        self.added.notify_one();
    }

    /// Waits until an introduction is added. One that was added while no task waited is not missed,
    /// because `notify_one` stores a permit.
    pub(crate) async fn addition(&self) {
        self.added.notified().await;
    }

    /// Returns the number of queued introductions.
    pub(crate) fn waiting(&self) -> usize {
        self.length.load(Ordering::Relaxed)
    }

    pub(crate) fn counters(&self) -> &InstanceCounters {
        &self.counters
    }

    /// Removes and returns the introductions that are next at `now`, at most `count`.
    pub(crate) fn take(&self, count: usize, now: Instant) -> Vec<Introduction> {
        let is_older = |introduction: &Introduction, ms| {
            now.saturating_duration_since(introduction.arrived) > Duration::from_millis(ms)
        };
        let mut waiting = self.waiting.lock();
        while waiting
            .front()
            .is_some_and(|introduction| is_older(introduction, limits::RENDEZVOUS_WAIT_MS_MAX))
        {
            waiting.pop_front();
            self.counters.note_queue_full();
        }
        let mut taken = Vec::with_capacity(count.min(waiting.len()));
        while taken.len() < count
            && let Some(oldest) = waiting.front()
        {
            let is_behind = is_older(oldest, limits::INTRODUCTIONS_IN_ORDER_MS);
            taken.extend(if is_behind { waiting.pop_back() } else { waiting.pop_front() });
        }
        self.report_length(waiting.len());
        taken
    }

    fn report_length(&self, length: usize) {
        self.length.store(length, Ordering::Relaxed);
        self.counters.set_introductions_waiting(length);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;
    use std::time::Duration;

    use futures::FutureExt as _;
    use rustbalance_types::clock;

    use super::{Backlog, Introduction};
    use crate::intro_point::PointKeys;
    use crate::limits::{
        INTRODUCTIONS_IN_ORDER_MS, INTRODUCTIONS_WAITING_MAX, RENDEZVOUS_WAIT_MS_MAX,
    };
    use crate::simulated_client::{introduce2, parse_introduce2};

    /// A backlog whose introductions are identified by their arrival, in milliseconds from its
    /// start.
    struct Timed {
        backlog: Arc<Backlog>,
        /// The introduction that all others copy; it arrived at the start.
        first: Introduction,
    }

    impl Timed {
        fn new() -> Timed {
            let keys = PointKeys::with_limit(1);
            let message =
                parse_introduce2(&introduce2(&keys, [1; 32].into(), b"")).expect("it is whole");
            let first = Introduction { keys, message, arrived: clock::now() };
            Timed { backlog: Backlog::new(&Arc::default()), first }
        }

        /// An introduction arrives.
        fn add(&self, ms: u64) {
            let Introduction { keys, message, arrived } = &self.first;
            let keys = Arc::clone(keys);
            let arrived = *arrived + Duration::from_millis(ms);
            self.backlog.add(Introduction { keys, message: message.clone(), arrived });
        }

        /// The arrival of the introduction that is next at this time.
        fn take(&self, ms: u64) -> Option<u64> {
            let next =
                self.backlog.take(1, self.first.arrived + Duration::from_millis(ms)).pop()?;
            (next.arrived - self.first.arrived).as_millis().try_into().ok()
        }

        /// How many introductions wait, and how many were dropped.
        fn counts(&self) -> (u64, u64) {
            let counters = &self.backlog.counters;
            (counters.introductions_waiting(), counters.queue_full_total())
        }
    }

    #[test]
    fn the_order_is_kept_until_the_core_is_behind_and_a_burst_loses_nothing() {
        let timed = Timed::new();
        (0..5).for_each(|ms| timed.add(ms));
        assert_eq!(timed.counts(), (5, 0));
        assert_eq!(timed.take(INTRODUCTIONS_IN_ORDER_MS), Some(0));
        assert_eq!(timed.take(INTRODUCTIONS_IN_ORDER_MS + 1), Some(1));
        let rest: Vec<u64> = std::iter::from_fn(|| timed.take(RENDEZVOUS_WAIT_MS_MAX)).collect();
        assert_eq!(rest, [4, 3, 2]);
        assert_eq!(timed.counts(), (0, 0));
    }

    #[test]
    fn introductions_whose_clients_have_given_up_are_dropped_at_once() {
        let timed = Timed::new();
        (0..5).for_each(|ms| timed.add(ms));
        assert_eq!(timed.take(RENDEZVOUS_WAIT_MS_MAX + 3), Some(4));
        assert_eq!(timed.counts(), (1, 3));
        assert_eq!(timed.take(RENDEZVOUS_WAIT_MS_MAX + 4), None);
        assert_eq!(timed.counts(), (0, 4));
    }

    #[test]
    fn a_full_backlog_drops_the_oldest() {
        let timed = Timed::new();
        let most = INTRODUCTIONS_WAITING_MAX as u64;
        (0..most + 2).for_each(|ms| timed.add(ms));
        assert_eq!(timed.counts(), (most, 2));
        assert_eq!(timed.take(most + 2), Some(2));
    }

    #[test]
    fn a_holders_backlog_has_the_room_of_the_instances_without_points_too() {
        let instances = crate::Instances::new(5, 10);
        let settings = crate::ServiceSettings::new("main");
        let limit = Some(crate::IntroInstances::OneDescriptor);
        let service = instances.create_service(settings, Vec::new(), Arc::default(), limit);
        let backlog = Backlog::with_limit(10, service.table.shared_load_factor(), &Arc::default());
        let timed = Timed { backlog, ..Timed::new() };
        (0..30).for_each(|ms| timed.add(ms));
        assert_eq!(timed.counts(), (10, 20));
        for core in 5..10 {
            instances.add(core).expect("the core exists");
        }
        (0..30).for_each(|ms| timed.add(ms));
        assert_eq!(timed.counts(), (20, 40));
    }

    #[test]
    fn in_a_flood_of_twice_what_a_core_takes_it_serves_clients_that_still_wait() {
        let timed = Timed::new();
        let mut longest = 0;
        for ms in (0..600_000).step_by(200) {
            timed.add(ms);
            timed.add(ms + 100);
            let arrived = timed.take(ms + 150).expect("two have just arrived");
            longest = longest.max(ms + 150 - arrived);
        }
        assert!(longest <= INTRODUCTIONS_IN_ORDER_MS, "{longest}");
        let (waiting, dropped) = timed.counts();
        assert_eq!((waiting, waiting + dropped), (RENDEZVOUS_WAIT_MS_MAX / 200, 3000));
    }

    #[test]
    fn an_addition_ends_the_wait() {
        let timed = Timed::new();
        let mut next = pin!(timed.backlog.addition());
        assert!((&mut next).now_or_never().is_none());
        timed.add(0);
        assert!(next.now_or_never().is_some());
    }
}
