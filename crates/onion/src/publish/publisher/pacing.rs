//! Decides when a round of uploads may begin. Changes are collected for a moment (the *debounce*).
//! After a burst of rounds, one round a minute may begin. Lost instances and nodes have a separate
//! allowance of two rounds a minute. Changes of the proof-of-work effort or of the authorized
//! clients have a third allowance, of four a minute.
//!
//! Knows nothing about descriptors; takes the time as an argument, so that a test can drive it.

use std::time::{Duration, Instant};

use rustbalance_types::timers::shortened;

use crate::limits;

/// A token bucket. Each round takes one token.
#[derive(Debug)]
struct Tokens {
    left: u32,
    max: u32,
    /// The time to regain one token.
    refill: Duration,
    /// When the last token was added.
    refilled: Instant,
}

impl Tokens {
    fn new(max: u32, refill_seconds: u64, now: Instant) -> Tokens {
        let refill = shortened(Duration::from_secs(refill_seconds));
        Tokens { left: max, max, refill, refilled: now }
    }

    fn refill(&mut self, now: Instant) {
        while self.left < self.max && self.refilled + self.refill <= now {
            self.left += 1;
            self.refilled += self.refill;
        }
        if self.left == self.max {
            self.refilled = now;
        }
    }

    /// Returns when a token is available, `now` at the earliest.
    fn next(&self, now: Instant) -> Instant {
        if self.left > 0 { now } else { (self.refilled + self.refill).max(now) }
    }
}

/// The bucket from which a round takes its token.
#[derive(Clone, Copy, Debug, Default)]
enum RoundAllowance {
    #[default]
    Changes,
    Losses,
    /// Changes of the effort or of the authorized clients.
    Access,
}

/// Decides when the next round begins.
#[derive(Debug)]
pub struct Pacing {
    changes: Tokens,
    /// For lost instances and nodes.
    losses: Tokens,
    /// For changes of the effort or of the authorized clients.
    access: Tokens,
    /// When the requested round may begin, if there is a request.
    due: Option<Instant>,
    /// The bucket that pays for the requested round.
    allowance: RoundAllowance,
}

const DEBOUNCE: Duration = Duration::from_millis(limits::PUBLISH_DEBOUNCE_MS);

impl Pacing {
    /// Starts with full buckets and no requested round.
    pub fn new(now: Instant) -> Pacing {
        let changes =
            Tokens::new(limits::PUBLISH_ROUNDS_BURST, limits::PUBLISH_ROUND_INTERVAL_SECONDS, now);
        let losses =
            Tokens::new(limits::LOSS_ROUNDS_BURST, limits::LOSS_ROUND_INTERVAL_SECONDS, now);
        let access =
            Tokens::new(limits::ACCESS_ROUNDS_BURST, limits::ACCESS_ROUND_INTERVAL_SECONDS, now);
        Pacing { changes, losses, access, due: None, allowance: RoundAllowance::Changes }
    }

    /// Requests a round. It begins after the debounce, or when the next token is available.
    pub fn want(&mut self, now: Instant) {
        self.refill(now);
        if self.due.is_none() {
            self.due = Some(self.changes.next(now).max(now + DEBOUNCE));
        }
    }

    /// Requests a round for a lost instance or node. It begins after the debounce, or when the next
    /// token for losses is available.
    pub fn want_soon(&mut self, now: Instant) {
        self.want_from(RoundAllowance::Losses, now);
    }

    /// Requests a round for a change of the effort or of the authorized clients. It begins after
    /// the debounce, or when the next token for such changes is available.
    pub(crate) fn want_for_access(&mut self, now: Instant) {
        self.want_from(RoundAllowance::Access, now);
    }

    /// Requests a round that takes a token of `allowance`, unless another bucket has one earlier.
    fn want_from(&mut self, allowance: RoundAllowance, now: Instant) {
        self.want(now);
        let soon = self.tokens(allowance).next(now).max(now + DEBOUNCE);
        if self.due.is_some_and(|due| soon <= due) {
            (self.due, self.allowance) = (Some(soon), allowance);
        }
    }

    fn tokens(&mut self, allowance: RoundAllowance) -> &mut Tokens {
        match allowance {
            RoundAllowance::Changes => &mut self.changes,
            RoundAllowance::Losses => &mut self.losses,
            RoundAllowance::Access => &mut self.access,
        }
    }

    /// Requests a round that ignores the rate limit, and begins after the debounce.
    pub fn want_now(&mut self, now: Instant) {
        let soon = now + DEBOUNCE;
        self.due = Some(self.due.map_or(soon, |due| due.min(soon)));
    }

    /// Requests a round that ignores the rate limit and the debounce.
    pub fn want_at_once(&mut self, now: Instant) {
        self.due = Some(now);
    }

    /// Returns when the requested round may begin.
    pub fn next_round(&self) -> Option<Instant> {
        self.due
    }

    /// Whether the requested round begins now. If so, clears the request and takes a token.
    pub fn take(&mut self, now: Instant) -> bool {
        self.refill(now);
        if self.due.is_none_or(|due| due > now) {
            return false;
        }
        self.due = None;
        let allowance = std::mem::take(&mut self.allowance);
        let tokens = self.tokens(allowance);
        tokens.left = tokens.left.saturating_sub(1);
        true
    }

    fn refill(&mut self, now: Instant) {
        self.changes.refill(now);
        self.losses.refill(now);
        self.access.refill(now);
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::Pacing;

    /// Requests rounds continuously for `seconds`; returns the second at which each begins.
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
    fn another_effort_waits_behind_no_change_and_uses_up_no_round_of_a_loss() {
        let start = Instant::now();
        let mut pacing = Pacing::new(start);
        assert_eq!(rounds(&mut pacing, start, 10).len(), 4);
        let at = |seconds| start + Duration::from_secs(seconds);
        for second in [10, 12, 14, 16] {
            pacing.want_for_access(at(second));
            assert!(pacing.take(at(second + 1)), "within the debounce");
        }
        pacing.want_for_access(at(18));
        assert_eq!(pacing.next_round(), Some(at(26)));
        pacing.want_soon(at(18));
        assert!(pacing.take(at(19)));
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
