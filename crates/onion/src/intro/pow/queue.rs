//! The queue of decrypted introductions: the highest effort leaves first, of equal efforts the
//! oldest, at a bounded rate. Takes the time as an argument, so that a test can drive it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::effort::QueueLoad;
use crate::limits::{POW_CONGESTED_MS, POW_QUEUE_MAX, POW_WAIT_MS_MAX};

/// Clients by effort.
pub(super) struct EffortQueue<T> {
    /// The clients by effort and serial number; the last one is next.
    by_effort: BTreeMap<(u32, Reverse<u64>), (T, Instant)>,
    /// Their efforts by arrival and serial number.
    by_age: BTreeMap<(Instant, u64), u32>,
    serial: u64,
    /// The time that one client takes of the rate.
    interval: Duration,
    /// How far `paid_until` may be ahead: the burst.
    tolerance: Duration,
    /// Until when the rate is used up by the clients that have left.
    paid_until: Instant,
    /// What happened since [`Self::take_load`].
    load: QueueLoad,
    /// When that was called last.
    load_since: Instant,
    /// Clients that were dropped because the queue was full.
    pub(super) trimmed_total: u64,
    /// Clients that were dropped because they had waited too long.
    pub(super) expired_total: u64,
}

impl<T> EffortQueue<T> {
    /// An empty queue that `rate` clients leave in a second, and `burst` at once.
    pub(super) fn new(rate: u32, burst: u32, now: Instant) -> EffortQueue<T> {
        let interval = Duration::from_secs(1) / rate.max(1);
        EffortQueue {
            by_effort: BTreeMap::new(),
            by_age: BTreeMap::new(),
            serial: 0,
            interval,
            tolerance: interval * burst.saturating_sub(1),
            paid_until: now,
            load: QueueLoad::default(),
            load_since: now,
            trimmed_total: 0,
            expired_total: 0,
        }
    }

    /// Add a client while descriptors name the effort `suggested`. A full queue drops the newest of
    /// the lowest effort.
    pub(super) fn push(&mut self, client: T, effort: u32, suggested: u32, arrived: Instant) {
        if effort >= suggested {
            self.load.paying += 1;
            self.load.paid += u64::from(effort);
        }
        self.serial += 1;
        self.by_effort.insert((effort, Reverse(self.serial)), (client, arrived));
        self.by_age.insert((arrived, self.serial), effort);
        if self.by_effort.len() > POW_QUEUE_MAX
            && let Some(((_, Reverse(serial)), (_, arrived))) = self.by_effort.pop_first()
        {
            self.by_age.remove(&(arrived, serial));
            self.trimmed_total += 1;
        }
    }

    /// The next client, if the rate allows one. Clients that are not `wanted` are dropped on the
    /// way, and use none of the rate.
    pub(super) fn pop(&mut self, now: Instant, wanted: impl Fn(&T) -> bool) -> Option<T> {
        if self.next_turn(now)? > now {
            return None;
        }
        loop {
            let ((_, Reverse(serial)), (client, arrived)) = self.by_effort.pop_last()?;
            self.by_age.remove(&(arrived, serial));
            if wanted(&client) {
                self.paid_until = self.paid_until.max(now) + self.interval;
                self.load.served += 1;
                return Some(client);
            }
        }
    }

    /// When the rate allows the next client; `None` when none waits.
    pub(super) fn next_turn(&mut self, now: Instant) -> Option<Instant> {
        while let Some((serial, effort)) = self.take_expired(now) {
            self.by_effort.remove(&(effort, Reverse(serial)));
            self.expired_total += 1;
        }
        let ahead = self.paid_until.saturating_duration_since(now);
        (!self.by_effort.is_empty()).then(|| now + ahead.saturating_sub(self.tolerance))
    }

    /// What happened since the last call.
    pub(super) fn take_load(&mut self, now: Instant) -> QueueLoad {
        let is_congested = self.oldest_wait(now) > Duration::from_millis(POW_CONGESTED_MS)
            || self.waiting() == POW_QUEUE_MAX;
        let lasted = now.saturating_duration_since(std::mem::replace(&mut self.load_since, now));
        let allowed = lasted.div_duration_f64(self.interval) as u64;
        QueueLoad { allowed, is_congested, ..std::mem::take(&mut self.load) }
    }

    pub(super) fn waiting(&self) -> usize {
        self.by_effort.len()
    }

    /// Serial number and effort of the oldest client, if it has waited too long.
    fn take_expired(&mut self, now: Instant) -> Option<(u64, u32)> {
        if self.oldest_wait(now) <= Duration::from_millis(POW_WAIT_MS_MAX) {
            return None;
        }
        self.by_age.pop_first().map(|((_, serial), effort)| (serial, effort))
    }

    fn oldest_wait(&self, now: Instant) -> Duration {
        let oldest = self.by_age.first_key_value();
        oldest.map_or(Duration::ZERO, |((arrived, _), _)| now.saturating_duration_since(*arrived))
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::{EffortQueue, POW_QUEUE_MAX, POW_WAIT_MS_MAX};

    #[test]
    fn the_highest_effort_leaves_first_then_the_oldest_and_none_faster_than_the_rate() {
        let start = Instant::now();
        let mut queue = EffortQueue::new(2, 3, start);
        for (client, effort) in [0, 8, 0, 100, 8, 0].into_iter().enumerate() {
            queue.push(client, effort, 0, start);
        }
        let mut at = |ms| {
            let now = start + Duration::from_millis(ms);
            std::iter::from_fn(|| queue.pop(now, |client| *client != 4)).collect::<Vec<_>>()
        };
        assert_eq!(at(0), [3, 1, 0], "the client that is not wanted uses none of the burst");
        assert!(at(499).is_empty());
        assert_eq!(at(500), [2]);
        assert_eq!(queue.next_turn(start), Some(start + Duration::from_secs(1)));
    }

    #[test]
    fn a_full_queue_drops_the_lowest_effort_and_time_drops_the_oldest_of_any() {
        let start = Instant::now();
        let mut queue = EffortQueue::new(1, 1, start);
        queue.push("old", 900, 0, start);
        let soon = start + Duration::from_secs(1);
        (0..POW_QUEUE_MAX).for_each(|_| queue.push("flood", 0, 0, soon));
        queue.push("honest", 8, 0, soon);
        assert_eq!((queue.waiting(), queue.trimmed_total), (POW_QUEUE_MAX, 2));
        let late = start + Duration::from_millis(POW_WAIT_MS_MAX + 1);
        assert_eq!((queue.pop(late, |_| true), queue.expired_total), (Some("honest"), 1));
        assert_eq!(queue.next_turn(late + Duration::from_secs(1)), None);
        assert!(queue.by_age.is_empty());
    }
}
