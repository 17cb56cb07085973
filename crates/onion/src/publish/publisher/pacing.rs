//! Limits how often the publisher begins a round.
//!
//! A requested round first waits a moment for further changes (the *debounce*). It also needs a
//! token from one of three buckets, each of which allows a short burst:
//!
//! | bucket | cause of the round | tokens a minute |
//! |---|---|---|
//! | `changes` | any change | 1 |
//! | `losses` | an instance or a node was lost | 2 |
//! | `access` | the proof-of-work effort or the authorized clients have changed | 4 |
//!
//! This module takes the time as an argument, so that a test can drive it.

use std::time::{Duration, Instant};

use rustbalance_types::timers::shortened;
use rustbalance_types::token_bucket::{TokenBucket, TokenRate};

use crate::limits;

/// The bucket from which a round takes its token.
#[derive(Clone, Copy, Debug, Default)]
enum BucketKind {
    #[default]
    Changes,
    Losses,
    /// Changes of the effort or of the authorized clients.
    Access,
}

/// Decides when the next round begins.
#[derive(Debug)]
pub(crate) struct Pacing {
    changes: TokenBucket,
    /// For lost instances and nodes.
    losses: TokenBucket,
    /// For changes of the effort or of the authorized clients.
    access: TokenBucket,
    /// When the requested round may begin, if there is a request.
    due: Option<Instant>,
    /// The bucket from which the requested round takes its token.
    bucket: BucketKind,
}

const DEBOUNCE: Duration = Duration::from_millis(limits::PUBLISH_DEBOUNCE_MS);

impl Pacing {
    /// Starts with full buckets and no requested round.
    pub(crate) fn new(now: Instant) -> Pacing {
        let bucket = |burst: u32, interval_seconds| {
            let interval = shortened(Duration::from_secs(interval_seconds));
            TokenBucket::new(TokenRate { burst: burst.into(), interval }, now)
        };
        let changes = bucket(limits::PUBLISH_ROUNDS_BURST, limits::PUBLISH_ROUND_INTERVAL_SECONDS);
        let losses = bucket(limits::LOSS_ROUNDS_BURST, limits::LOSS_ROUND_INTERVAL_SECONDS);
        let access = bucket(limits::ACCESS_ROUNDS_BURST, limits::ACCESS_ROUND_INTERVAL_SECONDS);
        Pacing { changes, losses, access, due: None, bucket: BucketKind::Changes }
    }

    /// Requests a round. It begins after the debounce, or when the next token is available.
    pub(crate) fn want(&mut self, now: Instant) {
        if self.due.is_none() {
            self.due = Some(self.changes.next_token_at(now).max(now + DEBOUNCE));
        }
    }

    /// Requests a round for a lost instance or node. It begins after the debounce, or when the next
    /// token for losses is available.
    pub(crate) fn want_soon(&mut self, now: Instant) {
        self.want_from_bucket(BucketKind::Losses, now);
    }

    /// Requests a round for a change of the effort or of the authorized clients. It begins after
    /// the debounce, or when the next token for such changes is available.
    pub(crate) fn want_for_access(&mut self, now: Instant) {
        self.want_from_bucket(BucketKind::Access, now);
    }

    /// Requests a round that takes its token from `bucket`, unless another bucket lets the round
    /// begin earlier.
    fn want_from_bucket(&mut self, bucket: BucketKind, now: Instant) {
        self.want(now);
        let soon = self.tokens(bucket).next_token_at(now).max(now + DEBOUNCE);
        if self.due.is_some_and(|due| soon <= due) {
            self.due = Some(soon);
            self.bucket = bucket;
        }
    }

    fn tokens(&mut self, bucket: BucketKind) -> &mut TokenBucket {
        match bucket {
            BucketKind::Changes => &mut self.changes,
            BucketKind::Losses => &mut self.losses,
            BucketKind::Access => &mut self.access,
        }
    }

    /// Requests a round that ignores the rate limit, and begins after the debounce.
    pub(crate) fn want_now(&mut self, now: Instant) {
        let soon = now + DEBOUNCE;
        self.due = Some(self.due.map_or(soon, |due| due.min(soon)));
    }

    /// Requests a round that ignores the rate limit and the debounce.
    pub(crate) fn want_at_once(&mut self, now: Instant) {
        self.due = Some(now);
    }

    /// Returns when the requested round may begin.
    pub(crate) fn next_round(&self) -> Option<Instant> {
        self.due
    }

    /// Returns whether the requested round begins now. If so, clears the request and takes a token.
    pub(crate) fn take(&mut self, now: Instant) -> bool {
        if self.due.is_none_or(|due| due > now) {
            return false;
        }
        self.due = None;
        let bucket = std::mem::take(&mut self.bucket);
        self.tokens(bucket).take(now);
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use rustbalance_types::clock;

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
        let start = clock::now();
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
        let start = clock::now();
        let mut pacing = Pacing::new(start);
        pacing.want(start);
        assert!(!pacing.take(start + Duration::from_millis(900)));
        pacing.want(start + Duration::from_millis(950));
        assert!(pacing.take(start + Duration::from_millis(1000)));
        assert!(!pacing.take(start + Duration::from_secs(30)), "nothing is wanted any more");
    }

    #[test]
    fn an_instance_that_is_gone_does_not_wait_behind_other_changes() {
        let start = clock::now();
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
        let start = clock::now();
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
        let start = clock::now();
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
        let start = clock::now();
        let mut pacing = Pacing::new(start);
        let begun = rounds(&mut pacing, start, 10);
        assert_eq!(begun.len(), 4);
        let now = start + Duration::from_secs(10);
        pacing.want_now(now);
        assert!(pacing.take(now + Duration::from_secs(1)));
    }
}
