//! The proof-of-work priority queue, in which decrypted introductions wait to be served. All data
//! cores of a service share it. Methods take the time as an argument, so that a test can drive
//! them.
//!
//! A client is *paid* if it has a verified solution of the lowest effort that a descriptor in use
//! may suggest. All other clients are *unpaid*. They come last, and are subject to a second rate
//! limit, which is lowered during a flood.
//!
//! Clients leave the queue at a bounded rate, the highest [`Priority`] first. Among equal
//! priorities the oldest client leaves first, or the newest if the oldest has waited so long that
//! it is about to give up.
//!
//! In a cluster, clients that wait beyond the rate are *referred* to other nodes, and count against
//! the rate of the node that takes them. Once descriptors suggest an effort, an unpaid client needs
//! an unpaid turn of this node as well. So an unpaid flood gains nothing from the other nodes, and
//! a flood that pays for all turns of one node does not shut that node's unpaid clients out.
//!
//! A *turn* is one token of a rate limit: it lets one client leave. An atomic says whether the
//! queue is full, so cores refuse an unpaid flood without taking the lock.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::time::{Duration, Instant};

use rand::{Rng, RngExt as _};
use rustbalance_types::sync::Mutex;
use rustbalance_types::token_bucket::{TokenBucket, TokenRate};

use super::effort::{QueueLoad, StuckClass};
use crate::limits::{
    INTRODUCTIONS_IN_ORDER_MS, POW_CONGESTED_MS, POW_EFFORT_MAX, POW_EFFORT_MIN, POW_EFFORT_PAID,
    POW_QUEUE_MAX, POW_QUEUE_MIN, POW_REFERRAL_DIVISOR, POW_REFERRAL_PAUSE_MS,
    POW_UNPAID_RATE_DIVISOR, POW_WAIT_MS_MAX, REFERRAL_AGE_MS_MAX, REFERRALS_AT_ONCE,
};

/// A client's rank in the queue.
///
/// Paid clients draw lots: a client's rank is its effort divided by a random number from 0 to 1. So
/// its chance of a turn is proportional to its work. If the highest effort came first, an attacker
/// would shut every client out by paying 1 more than the descriptor suggests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Priority {
    lot: u32,
    effort: u32,
}

impl Priority {
    pub(super) const UNPAID: Priority = Priority { lot: 0, effort: 0 };
    /// The number of values that a lot is drawn from.
    const LOTS: u32 = 1 << 18;

    /// Draws the priority of a client that has proved `effort`. The solution must be spent by now,
    /// or its sender could bring it again for another lot.
    pub(super) fn draw(effort: u32, rng: &mut impl Rng) -> Priority {
        let effort = effort.min(POW_EFFORT_MAX);
        Priority { lot: effort * Self::LOTS / rng.random_range(1..=Self::LOTS), effort }
    }

    pub(super) fn is_paid(self) -> bool {
        self.effort > 0
    }

    pub(super) fn effort(self) -> u32 {
        self.effort
    }
}

const _: () = assert!(POW_EFFORT_MAX.checked_mul(Priority::LOTS).is_some());

/// An [`EffortQueue`] behind a lock, which all cores share.
pub(super) struct SharedEffortQueue<T> {
    queue: Mutex<EffortQueue<T>>,
    /// The lowest effort that counts as paid.
    paid_effort_min: AtomicU32,
    /// Written under the lock.
    is_full: AtomicBool,
    /// Unpaid clients that were refused because the queue was full.
    refused_total: AtomicU64,
}

impl<T> SharedEffortQueue<T> {
    /// Creates an empty queue that releases `rate` clients a second, and up to `burst` at once.
    pub(super) fn new(rate: u32, burst: u32, now: Instant) -> SharedEffortQueue<T> {
        SharedEffortQueue {
            queue: Mutex::new(EffortQueue::new(rate, burst, now)),
            paid_effort_min: AtomicU32::new(POW_EFFORT_MIN),
            is_full: AtomicBool::new(false),
            refused_total: AtomicU64::new(0),
        }
    }

    /// Whether a solution that claims `effort` makes its client a paid one, if it is right.
    pub(super) fn counts(&self, effort: u32) -> bool {
        effort >= self.paid_effort_min.load(Relaxed)
    }

    /// Sets the lowest effort that a descriptor in use may suggest. Cheaper solutions do not count,
    /// because a large attacker could fill the memory of nonces with them.
    pub(super) fn set_cached_effort_min(&self, effort: u32) {
        self.paid_effort_min.store(effort.clamp(POW_EFFORT_MIN, POW_EFFORT_PAID), Relaxed);
    }

    /// Whether the queue is full. If so, adds `clients` to the count of refused clients. Takes no
    /// lock.
    pub(super) fn refuses_unpaid(&self, clients: u64) -> bool {
        let is_full = self.is_full.load(Relaxed);
        if is_full {
            self.refused_total.fetch_add(clients, Relaxed);
        }
        is_full
    }

    /// Runs `work` on the locked queue.
    pub(super) fn with<R>(&self, work: impl FnOnce(&mut EffortQueue<T>) -> R) -> R {
        let mut queue = self.queue.lock();
        queue.refused_total = self.refused_total.load(Relaxed);
        let result = work(&mut queue);
        self.is_full.store(queue.lowest_if_full().is_some(), Relaxed);
        result
    }
}

/// The waiting clients, ordered by priority, and the rate limits at which they leave.
pub(super) struct EffortQueue<T> {
    /// The clients with their arrival times, by priority and serial number.
    by_priority: BTreeMap<(Priority, u64), (T, Instant)>,
    /// The clients' priorities, by arrival time and serial number.
    by_age: BTreeMap<(Instant, u64), Priority>,
    /// The last serial number.
    serial: u64,
    rate: u32,
    burst: u32,
    /// The upper bound of `rate` and `burst` during a tightening.
    rate_max: Option<u32>,
    /// The rate limit of all clients.
    turns: TokenBucket,
    /// The rate of unpaid clients while there is no flood: the initial value of `rate`.
    unpaid_rate: u32,
    /// The additional rate limit of unpaid clients.
    unpaid_turns: TokenBucket,
    /// Whether descriptors suggested an effort above 0 at the last [`Self::take_load`].
    is_effort_suggested: bool,
    /// No client is referred before this time, because the other nodes have refused one.
    refers_from: Instant,
    /// Counts of arrived and served clients since the last [`Self::take_load`].
    load: QueueLoad,
    /// The number of unpaid clients that were queued so far.
    unpaid_total: u64,
    /// The time of the last [`Self::take_load`], and the number of unpaid arrivals until then.
    load_since: (Instant, u64),
    /// A copy of `refused_total` of the [`SharedEffortQueue`].
    refused_total: u64,
    /// Queued clients that were dropped to make room for another.
    evicted_total: u64,
    /// Clients that were dropped because they had waited too long.
    pub(super) expired_total: u64,
}

impl<T> EffortQueue<T> {
    fn new(rate: u32, burst: u32, now: Instant) -> EffortQueue<T> {
        EffortQueue {
            by_priority: BTreeMap::new(),
            by_age: BTreeMap::new(),
            serial: 0,
            rate,
            burst,
            rate_max: None,
            turns: TokenBucket::new(TokenRate::per_second(rate, burst), now),
            unpaid_rate: rate,
            unpaid_turns: TokenBucket::new(TokenRate::per_second(rate, burst), now),
            is_effort_suggested: false,
            refers_from: now,
            load: QueueLoad::default(),
            unpaid_total: 0,
            load_since: (now, 0),
            refused_total: 0,
            evicted_total: 0,
            expired_total: 0,
        }
    }

    /// Adds a client. A full queue drops the oldest client among those with the lowest priority.
    pub(super) fn push(&mut self, client: T, priority: Priority, arrived: Instant) {
        self.load.paid_effort_sum += u64::from(priority.effort());
        self.unpaid_total += u64::from(!priority.is_paid());
        self.serial += 1;
        self.by_priority.insert((priority, self.serial), (client, arrived));
        self.by_age.insert((arrived, self.serial), priority);
        if self.waiting() > self.capacity()
            && let Some(((_, serial), (_, arrived))) = self.by_priority.pop_first()
        {
            self.by_age.remove(&(arrived, serial));
            self.evicted_total += 1;
        }
        // A full queue means a flood. Lower the rate of unpaid clients now, or they would get the
        // whole rate until the next `take_load`.
        if self.waiting() == self.capacity() {
            self.set_unpaid_limit(true, arrived);
        }
    }

    /// Returns the next client, if the rate allows one.
    pub(super) fn pop(&mut self, now: Instant) -> Option<T> {
        if self.next_turn(now)? > now {
            return None;
        }
        let (client, priority) = self.remove_best(now)?;
        self.turns.reserve(now);
        if !priority.is_paid() {
            self.unpaid_turns.reserve(now);
        }
        Some(client)
    }

    /// Returns when the next client may be referred; `None` if no such client waits. A tightening
    /// protects the application, so it lets no client go to another node.
    pub(super) fn next_referral(&self, now: Instant) -> Option<Instant> {
        let ((highest, _), (_, arrived)) = self.by_priority.last_key_value()?;
        // A client that grows too old on its way would be served here, without a turn.
        if has_waited(*arrived, REFERRAL_AGE_MS_MAX / 2, now) {
            return None;
        }
        let mut at = self.refers_from;
        if self.needs_unpaid_turn(*highest) {
            at = at.max(self.unpaid_turns.next_token_at(now));
        }
        self.rate_max.is_none().then_some(at)
    }

    /// Returns the next client for another node, while so many are `pending` already. Refused
    /// clients return and use up this node's turns, so few are on their way at a time.
    pub(super) fn pop_referral(&mut self, pending: usize, now: Instant) -> Option<T> {
        let pending_max = REFERRALS_AT_ONCE.min(self.rate.div_ceil(POW_REFERRAL_DIVISOR) as usize);
        self.next_turn(now)?;
        if pending >= pending_max || self.next_referral(now)? > now {
            return None;
        }
        self.load.allowed_by_rate += 1;
        let (client, priority) = self.remove_best(now)?;
        if self.needs_unpaid_turn(priority) {
            self.unpaid_turns.reserve(now);
        }
        Some(client)
    }

    /// Whether a client's referral counts against this node's rate of unpaid clients.
    fn needs_unpaid_turn(&self, priority: Priority) -> bool {
        self.is_effort_suggested && !priority.is_paid()
    }

    /// Records that no node has taken a referred client, so that this node serves it.
    pub(super) fn note_referral_refused(&mut self, now: Instant) {
        self.turns.reserve(now);
        self.load.allowed_by_rate = self.load.allowed_by_rate.saturating_sub(1);
        self.refers_from = now + Duration::from_millis(POW_REFERRAL_PAUSE_MS);
    }

    /// Takes a turn for a client of another node, unless there is none or a paid client waits here.
    pub(super) fn take_spare_turn(&mut self, now: Instant) -> bool {
        let is_needed = self.by_priority.last_key_value().is_some_and(|(key, _)| key.0.is_paid());
        if is_needed || self.turns.next_token_at(now) > now {
            return false;
        }
        self.turns.reserve(now);
        self.load.served += 1;
        true
    }

    fn remove_best(&mut self, now: Instant) -> Option<(T, Priority)> {
        let (&newest, _) = self.by_priority.last_key_value()?;
        let (&oldest, (_, arrived)) = self.by_priority.range((newest.0, 0)..).next()?;
        // `newest` and `oldest` both have the highest priority. If the oldest client is about to
        // give up, serve the newest.
        let is_behind = has_waited(*arrived, INTRODUCTIONS_IN_ORDER_MS, now);
        let (priority, serial) = if is_behind { newest } else { oldest };
        let (client, arrived) = self.by_priority.remove(&(priority, serial))?;
        self.by_age.remove(&(arrived, serial));
        self.load.served += 1;
        Some((client, priority))
    }

    /// Drops the clients that have waited too long. Returns when the rate allows the next client to
    /// leave; `None` if no client waits.
    pub(super) fn next_turn(&mut self, now: Instant) -> Option<Instant> {
        while let Some(oldest) = self.by_age.first_entry()
            && has_waited(oldest.key().0, POW_WAIT_MS_MAX, now)
        {
            let ((_, serial), priority) = oldest.remove_entry();
            self.by_priority.remove(&(priority, serial));
            self.expired_total += 1;
        }
        let ((highest, _), _) = self.by_priority.last_key_value()?;
        let turn = self.turns.next_token_at(now);
        Some(if highest.is_paid() { turn } else { turn.max(self.unpaid_turns.next_token_at(now)) })
    }

    /// Returns the load statistics since the last call, and sets the rate of unpaid clients from
    /// them. `suggested` is the effort that descriptors suggest.
    pub(super) fn take_load(&mut self, suggested: u32, now: Instant) -> QueueLoad {
        let unpaid = self.unpaid_total + self.refused_total;
        let (since, unpaid_before) = std::mem::replace(&mut self.load_since, (now, unpaid));
        let lasted = now.saturating_duration_since(since);
        let turns = |rate: u32| (lasted.as_secs_f64() * f64::from(rate)) as u64;
        let load = std::mem::take(&mut self.load);
        self.is_effort_suggested = suggested > 0;
        self.set_unpaid_limit(unpaid - unpaid_before > turns(self.unpaid_rate), now);
        let late =
            self.by_age.iter().take_while(|((at, _), _)| has_waited(*at, POW_CONGESTED_MS, now));
        let backlog = match late.map(|(_, priority)| *priority).chain(self.lowest_if_full()).max() {
            Some(stuck) if stuck.is_paid() && load.served > 0 => StuckClass::Paid,
            Some(_) => StuckClass::Unpaid,
            None => StuckClass::None,
        };
        let allowed_by_rate = load.allowed_by_rate + turns(self.rate());
        QueueLoad { lasted, allowed_by_rate, backlog, ..load }
    }

    pub(super) fn rate(&self) -> u32 {
        self.tightened(self.rate)
    }

    pub(super) fn untightened_rate(&self) -> u32 {
        self.rate
    }

    pub(super) fn set_rate_max(&mut self, rate_max: Option<u32>, now: Instant) {
        self.rate_max = rate_max;
        self.set_rate(self.rate, now);
    }

    fn tightened(&self, clients: u32) -> u32 {
        self.rate_max.map_or(clients, |max| max.min(clients))
    }

    /// Changes the overall rate. The rate of unpaid clients stays as it is.
    pub(super) fn set_rate(&mut self, rate: u32, now: Instant) {
        self.rate = rate;
        self.turns.set_pace(TokenRate::per_second(self.rate(), self.tightened(self.burst)), now);
    }

    pub(super) fn waiting(&self) -> usize {
        self.by_priority.len()
    }

    /// Clients that were refused or dropped because the queue was full.
    pub(super) fn trimmed_total(&self) -> u64 {
        self.refused_total + self.evicted_total
    }

    /// Sets the rate limit of unpaid clients. While descriptors suggest an effort, the burst of
    /// these clients is reduced, and during a flood their rate is reduced too.
    fn set_unpaid_limit(&mut self, is_flooded: bool, now: Instant) {
        let reduced = self.unpaid_rate.div_ceil(POW_UNPAID_RATE_DIVISOR);
        let rate = if self.is_effort_suggested && is_flooded { reduced } else { self.unpaid_rate };
        let burst = if self.is_effort_suggested { reduced } else { self.burst };
        self.unpaid_turns.set_pace(TokenRate::per_second(rate, burst), now);
    }

    /// Returns the most clients that the queue holds: as many as the rate lets leave within the
    /// longest wait. A longer queue would only add work under the lock.
    fn capacity(&self) -> usize {
        let turns = u64::from(self.rate()) * POW_WAIT_MS_MAX / 1000;
        usize::try_from(turns).unwrap_or(usize::MAX).clamp(POW_QUEUE_MIN, POW_QUEUE_MAX)
    }

    /// Returns the lowest priority in the queue; `None` unless the queue is full.
    fn lowest_if_full(&self) -> Option<Priority> {
        let ((lowest, _), _) = self.by_priority.first_key_value()?;
        (self.waiting() >= self.capacity()).then_some(*lowest)
    }
}

fn has_waited(arrived: Instant, ms: u64, now: Instant) -> bool {
    now.saturating_duration_since(arrived) > Duration::from_millis(ms)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use rand::SeedableRng as _;
    use rand::rngs::StdRng;
    use rustbalance_types::clock;

    use super::{POW_QUEUE_MIN, POW_WAIT_MS_MAX, Priority, SharedEffortQueue, StuckClass};

    fn paid(effort: u32) -> Priority {
        Priority::draw(effort, &mut rand::rng())
    }

    fn drain<T>(queue: &SharedEffortQueue<T>, now: Instant) -> Vec<T> {
        std::iter::from_fn(|| queue.with(|queue| queue.pop(now))).collect()
    }

    #[test]
    fn paid_clients_leave_first_and_then_the_oldest_unless_its_client_is_about_to_leave() {
        let start = clock::now();
        let queue = SharedEffortQueue::new(2, 3, start);
        for (client, effort) in [0, 8, 0, 100, 8, 0, 0].into_iter().enumerate() {
            queue.with(|queue| queue.push(client, paid(effort), start));
        }
        let at = |ms| drain(&queue, start + Duration::from_millis(ms));
        let mut first = at(0);
        first.sort_unstable();
        assert_eq!(first, [1, 3, 4]);
        assert!(at(499).is_empty());
        assert_eq!(at(500), [0]);
        assert_eq!(at(2001), [6, 5, 2]);
    }

    #[test]
    fn the_chance_of_a_turn_is_proportional_to_the_effort() {
        let now = clock::now();
        let queue = SharedEffortQueue::new(1400, 1400, now);
        let mut rng = StdRng::seed_from_u64(1);
        let efforts = [200, 201, 1000];
        for effort in efforts.repeat(4000) {
            queue.with(|queue| queue.push(effort, Priority::draw(effort, &mut rng), now));
        }
        let served = drain(&queue, now);
        for effort in efforts {
            let count = served.iter().filter(|served| **served == effort).count();
            assert!(count.abs_diff(effort as usize) < 40, "{count} of effort {effort}");
        }
    }

    #[test]
    fn a_full_queue_refuses_unpaid_clients_without_its_lock_and_counts_all_paid_work() {
        let start = clock::now();
        let queue = SharedEffortQueue::new(1, 1, start);
        let lowest = Priority { lot: 8, effort: 8 };
        queue.with(|queue| (0..=POW_QUEUE_MIN).for_each(|_| queue.push("flood", lowest, start)));
        let soon = start + Duration::from_secs(1);
        queue.with(|locked| {
            assert!(queue.refuses_unpaid(3));
            locked.push("honest", paid(500), soon);
        });
        let counts = queue.with(|queue| (queue.waiting(), queue.trimmed_total()));
        assert_eq!(counts, (POW_QUEUE_MIN, 5));
        let load = queue.with(|queue| queue.take_load(8, soon));
        assert_eq!(load.paid_effort_sum, 8 * (POW_QUEUE_MIN as u64 + 1) + 500);
        assert_eq!(load.backlog, StuckClass::Unpaid, "no effort helps while no client is served");
        assert_eq!(drain(&queue, start + Duration::from_millis(POW_WAIT_MS_MAX + 1)), ["honest"]);
        let counts = queue.with(|queue| (queue.by_age.len(), queue.expired_total));
        assert_eq!(counts, (0, POW_QUEUE_MIN as u64 - 1));
        assert!(!queue.refuses_unpaid(1));
    }

    #[test]
    fn a_solution_counts_if_a_descriptor_in_use_may_have_suggested_its_effort() {
        let queue = SharedEffortQueue::<()>::new(1, 1, clock::now());
        for (cached, lowest) in [(0, 8), (8, 8), (50, 50), (200, 200), (5000, 200)] {
            queue.set_cached_effort_min(cached);
            assert!(queue.counts(lowest) && !queue.counts(lowest - 1), "{cached}");
        }
    }

    #[test]
    fn with_an_effort_unpaid_clients_are_referred_only_within_this_nodes_unpaid_rate() {
        for (suggested, referred) in [(0, 500), (8, 20)] {
            let start = clock::now();
            let now = start + Duration::from_secs(1);
            SharedEffortQueue::new(100, 100, start).with(|queue| {
                (0..100).for_each(|_| queue.push(true, paid(8), start));
                (0..500).for_each(|_| queue.push(false, Priority::UNPAID, start));
                queue.take_load(suggested, now);
                assert_eq!(std::iter::from_fn(|| queue.pop(now)).collect::<Vec<_>>(), [true; 100]);
                assert_eq!(std::iter::from_fn(|| queue.pop_referral(0, now)).count(), referred);
            });
        }
    }

    /// Returns how many clients of each kind are served in the last of some seconds, with a rate of
    /// 100 that is then set to `rate`.
    fn served(rate: u32, suggested: u32, paying: usize, unpaid: usize) -> [usize; 2] {
        let start = clock::now();
        let queue = SharedEffortQueue::new(100, 100, start);
        queue.with(|queue| queue.set_rate(rate, start));
        let mut served = Vec::new();
        for tenth in 1..=50 {
            let now = start + Duration::from_millis(100 * tenth);
            queue.with(|queue| {
                (0..paying / 10).for_each(|_| queue.push(true, paid(8), now));
                (0..unpaid / 10).for_each(|_| queue.push(false, Priority::UNPAID, now));
            });
            served.extend(drain(&queue, now).into_iter().filter(|_| tenth > 40));
            if tenth % 10 == 0 {
                queue.with(|queue| queue.take_load(suggested, now));
            }
        }
        [true, false].map(|kind| served.iter().filter(|paid| **paid == kind).count())
    }

    #[test]
    fn unpaid_clients_get_a_fifth_of_the_rate_in_a_flood_and_never_more_than_the_first_rate() {
        assert_eq!(served(100, 8, 50, 500), [50, 20]);
        assert_eq!(served(100, 8, 10, 80), [10, 80], "they are no flood");
        assert_eq!(served(100, 0, 0, 500), [0, 100], "no puzzle is published");
        assert_eq!(served(1000, 0, 600, 500), [600, 100]);
    }
}
