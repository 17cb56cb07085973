//! When a round of uploads may begin: changes are collected for a moment, a few rounds may follow
//! each other directly, then one a minute. Lost instances and nodes have rounds of their own, two a
//! minute. Knows nothing about descriptors; takes the time as an argument, so that a test can drive
//! it.

use std::time::{Duration, Instant};

use crate::limits;

/// Rounds that may begin without waiting; they come back one after another.
#[derive(Debug)]
struct Tokens {
    /// How many are left.
    left: u32,
    /// How many there are at most.
    max: u32,
    /// The time in which one comes back.
    refill: Duration,
    /// When the last one came.
    refilled: Instant,
}

impl Tokens {
    /// All are left.
    fn new(max: u32, refill_seconds: u64, now: Instant) -> Tokens {
        let refill = limits::shortened(Duration::from_secs(refill_seconds));
        Tokens { left: max, max, refill, refilled: now }
    }

    /// Give back those that time has brought.
    fn refill(&mut self, now: Instant) {
        while self.left < self.max && self.refilled + self.refill <= now {
            self.left += 1;
            self.refilled += self.refill;
        }
        if self.left == self.max {
            self.refilled = now;
        }
    }

    /// When there is one.
    fn next(&self, now: Instant) -> Instant {
        if self.left > 0 { now } else { (self.refilled + self.refill).max(now) }
    }
}

/// Decides when the next round begins.
#[derive(Debug)]
pub struct Pacing {
    /// For changes.
    changes: Tokens,
    /// For instances and nodes that are gone.
    losses: Tokens,
    /// When the wanted round may begin, if one is wanted.
    due: Option<Instant>,
    /// Whether it begins then because something is gone.
    is_for_loss: bool,
}

/// How long changes are collected.
const DEBOUNCE: Duration = Duration::from_millis(limits::PUBLISH_DEBOUNCE_MS);

impl Pacing {
    /// Nothing is wanted, and the burst is there to be used.
    pub fn new(now: Instant) -> Pacing {
        let changes =
            Tokens::new(limits::PUBLISH_ROUNDS_BURST, limits::PUBLISH_ROUND_INTERVAL_SECONDS, now);
        let losses =
            Tokens::new(limits::LOSS_ROUNDS_BURST, limits::LOSS_ROUND_INTERVAL_SECONDS, now);
        Pacing { changes, losses, due: None, is_for_loss: false }
    }

    /// A round is wanted: it begins after the debounce, or when the next token comes.
    pub fn want(&mut self, now: Instant) {
        self.refill(now);
        if self.due.is_none() {
            self.due = Some(self.changes.next(now).max(now + DEBOUNCE));
        }
    }

    /// A round is wanted because an instance or a node is lost: it begins after the debounce, or
    /// when the next token for losses comes.
    pub fn want_soon(&mut self, now: Instant) {
        self.want(now);
        let soon = self.losses.next(now).max(now + DEBOUNCE);
        if self.due.is_some_and(|due| soon <= due) {
            self.due = Some(soon);
            self.is_for_loss = true;
        }
    }

    /// A round is wanted regardless of the rate: it begins after the debounce.
    pub fn want_now(&mut self, now: Instant) {
        let soon = now + DEBOUNCE;
        self.due = Some(self.due.map_or(soon, |due| due.min(soon)));
    }

    /// A round is wanted regardless of the rate, and begins at once.
    pub fn want_at_once(&mut self, now: Instant) {
        self.due = Some(now);
    }

    /// When the wanted round may begin.
    pub fn next_round(&self) -> Option<Instant> {
        self.due
    }

    /// Whether the wanted round begins now. It is then no longer wanted.
    pub fn take(&mut self, now: Instant) -> bool {
        self.refill(now);
        if self.due.is_none_or(|due| due > now) {
            return false;
        }
        self.due = None;
        let is_for_loss = std::mem::take(&mut self.is_for_loss);
        let tokens = if is_for_loss { &mut self.losses } else { &mut self.changes };
        tokens.left = tokens.left.saturating_sub(1);
        true
    }

    /// Give back the tokens that time has brought.
    fn refill(&mut self, now: Instant) {
        self.changes.refill(now);
        self.losses.refill(now);
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::Pacing;

    /// Want a round all the time for `seconds`; how many begin, and when.
    fn rounds(pacing: &mut Pacing, start: Instant, seconds: u64) -> Vec<f32> {
        let mut begun = Vec::new();
        for tenth in 0..seconds * 10 {
            let now = start + Duration::from_millis(tenth * 100);
            pacing.want(now);
            if pacing.take(now) {
                begun.push(now.duration_since(start).as_secs_f32());
            }
        }
        begun
    }

    #[test]
    fn a_burst_of_four_and_then_one_a_minute() {
        let start = Instant::now();
        let begun = rounds(&mut Pacing::new(start), start, 600);
        let early = begun.iter().filter(|at| **at < 10.0).count();
        assert_eq!(early, 4, "{begun:?}");
        for pair in begun[3..].windows(2) {
            assert!(pair[1] - pair[0] >= 50.0, "{begun:?}");
        }
        assert!((12..=15).contains(&begun.len()), "{begun:?}");
    }

    #[test]
    fn changes_are_collected_for_a_second() {
        let start = Instant::now();
        let mut pacing = Pacing::new(start);
        pacing.want(start);
        assert!(!pacing.take(start + Duration::from_millis(900)));
        pacing.want(start + Duration::from_millis(950));
        assert!(pacing.take(start + Duration::from_millis(1000)));
        assert!(!pacing.take(start + Duration::from_secs(30)), "nothing is wanted any more");
    }

    #[test]
    fn an_instance_that_is_gone_does_not_wait_behind_other_changes() {
        let start = Instant::now();
        let mut pacing = Pacing::new(start);
        assert_eq!(rounds(&mut pacing, start, 10).len(), 4);
        // A change waits for its minute; then an instance dies.
        let mut now = start + Duration::from_secs(10);
        for _ in 0..3 {
            pacing.want_soon(now);
            assert!(pacing.take(now + Duration::from_secs(1)), "within the debounce");
            now += Duration::from_secs(2);
        }
        // An instance that dies again and again waits for tokens as well.
        pacing.want_soon(now);
        assert!(!pacing.take(now + Duration::from_secs(20)));
        assert!(pacing.take(now + Duration::from_secs(30)));
    }

    #[test]
    fn losses_each_half_minute_use_up_no_round_of_a_change() {
        let start = Instant::now();
        let mut pacing = Pacing::new(start);
        let mut now = start;
        for _ in 0..40 {
            pacing.want_soon(now);
            assert!(pacing.take(now + Duration::from_secs(1)), "within the debounce");
            now += Duration::from_secs(30);
        }
        assert_eq!(rounds(&mut pacing, now, 10).len(), 4);
    }

    #[test]
    fn when_every_point_is_gone_the_rate_does_not_hold() {
        let start = Instant::now();
        let mut pacing = Pacing::new(start);
        let begun = rounds(&mut pacing, start, 10);
        assert_eq!(begun.len(), 4);
        let now = start + Duration::from_secs(10);
        pacing.want_now(now);
        assert!(pacing.take(now + Duration::from_secs(1)));
    }
}
