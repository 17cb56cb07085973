//! The token bucket behind the rate limits: it allows a burst, and then one action per interval.
//! The caller passes the time, so that a test can control it.
//!
//! The bucket stores no count, only the time at which it is full again (GCRA). The limits that
//! apply to every cell do not use this type. `proxy::gate` needs an atomic bucket that cores can
//! share, and `circuit` counts cells and bytes in bulk, with less memory for each of its buckets.

use std::time::{Duration, Instant};

/// A rate: `burst` tokens at once, and then one token per `interval`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenRate {
    /// The tokens in a new bucket. With 0, the bucket starts empty and holds at most one token.
    pub burst: u64,
    /// The time in which the bucket gains one token.
    pub interval: Duration,
}

impl TokenRate {
    /// Returns a rate of `rate` tokens per second. A `rate` or a `burst` of 0 counts as 1.
    pub fn per_second(rate: u32, burst: u32) -> TokenRate {
        TokenRate { burst: burst.max(1).into(), interval: Duration::from_secs(1) / rate.max(1) }
    }

    /// Returns the time in which an empty bucket fills.
    fn time_to_fill(self) -> Duration {
        self.interval.saturating_mul(u32::try_from(self.burst.max(1)).unwrap_or(u32::MAX))
    }
}

/// Limits actions to a [`TokenRate`], which is called the bucket's *pace*. Each action takes one
/// token.
#[derive(Clone, Debug)]
pub struct TokenBucket {
    pace: TokenRate,
    /// When the bucket is full again. Each token that is taken adds one interval.
    full_at: Instant,
}

impl TokenBucket {
    /// Creates a bucket that holds the whole burst.
    pub fn new(pace: TokenRate, now: Instant) -> TokenBucket {
        let full_at = if pace.burst == 0 { now + pace.interval } else { now };
        TokenBucket { pace, full_at }
    }

    /// Returns the current pace.
    pub fn pace(&self) -> TokenRate {
        self.pace
    }

    /// Changes the pace. The bucket keeps its tokens, up to the new burst, and loses any debt.
    pub fn set_pace(&mut self, pace: TokenRate, now: Instant) {
        if pace == self.pace {
            return;
        }
        // `gained` is the number of tokens in the bucket times the old interval. `kept` is the same
        // number of tokens times the new interval.
        let gained = self.pace.time_to_fill().saturating_sub(self.time_until_full(now));
        let kept_ns = (gained.as_nanos() * pace.interval.as_nanos())
            .checked_div(self.pace.interval.as_nanos())
            .and_then(|kept_ns| u64::try_from(kept_ns).ok());
        let kept = kept_ns.map_or(Duration::MAX, Duration::from_nanos);
        self.full_at = now + pace.time_to_fill().saturating_sub(kept);
        self.pace = pace;
    }

    /// Changes the interval. The bucket keeps its whole tokens, and gains the next token one new
    /// interval after it gained the last. So a growing back-off also prolongs the current wait.
    pub fn set_interval(&mut self, interval: Duration, now: Instant) {
        let gained = self.pace.time_to_fill().saturating_sub(self.time_until_full(now));
        let tokens = gained.as_nanos().checked_div(self.pace.interval.as_nanos());
        let tokens = tokens.and_then(|tokens| u32::try_from(tokens).ok()).unwrap_or(u32::MAX);
        let kept = interval * tokens + (gained - self.pace.interval * tokens);
        self.pace.interval = interval;
        self.full_at = now + self.pace.time_to_fill().saturating_sub(kept);
    }

    /// Returns when the bucket has a token, which is `now` at the earliest.
    pub fn next_token_at(&self, now: Instant) -> Instant {
        let with_one_more_taken = self.time_until_full(now) + self.pace.interval;
        now + with_one_more_taken.saturating_sub(self.pace.time_to_fill())
    }

    /// Takes a token if the bucket has one. An empty bucket stays as it is.
    pub fn take(&mut self, now: Instant) {
        if self.next_token_at(now) == now {
            self.reserve(now);
        }
    }

    /// Takes a token even if the bucket is empty. The bucket is then in debt, and all later tokens
    /// come one interval later.
    pub fn reserve(&mut self, now: Instant) {
        self.full_at = self.full_at.max(now) + self.pace.interval;
    }

    fn time_until_full(&self, now: Instant) -> Duration {
        self.full_at.saturating_duration_since(now)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::{TokenBucket, TokenRate};
    use crate::clock;

    const TENTH: Duration = Duration::from_millis(100);

    /// Takes all tokens, and returns their number.
    fn empty(bucket: &mut TokenBucket, now: Instant) -> usize {
        std::iter::from_fn(|| (bucket.next_token_at(now) == now).then(|| bucket.take(now))).count()
    }

    #[test]
    fn a_burst_then_one_token_per_interval_and_never_more_than_a_burst() {
        let now = clock::now();
        let mut bucket = TokenBucket::new(TokenRate::per_second(10, 3), now);
        assert_eq!(empty(&mut bucket, now), 3);
        assert_eq!(bucket.next_token_at(now), now + TENTH);
        assert_eq!(empty(&mut bucket, now + 2 * TENTH), 2);
        assert_eq!(empty(&mut bucket, now + 100 * TENTH), 3);
    }

    #[test]
    fn only_a_reservation_makes_a_debt() {
        let now = clock::now();
        let mut bucket = TokenBucket::new(TokenRate { burst: 0, interval: TENTH }, now);
        bucket.take(now);
        assert_eq!(bucket.next_token_at(now), now + TENTH);
        bucket.reserve(now);
        assert_eq!(bucket.next_token_at(now), now + 2 * TENTH);
        assert_eq!(empty(&mut bucket, now + 100 * TENTH), 1);
    }

    #[test]
    fn a_new_interval_keeps_whole_tokens_and_counts_from_the_last_token() {
        let start = clock::now();
        let mut bucket = TokenBucket::new(TokenRate::per_second(10, 3), start);
        assert_eq!(empty(&mut bucket, start), 3);
        let now = start + TENTH + TENTH / 2;
        bucket.set_interval(10 * TENTH, now);
        assert_eq!(empty(&mut bucket, now), 1);
        assert_eq!(bucket.next_token_at(now), start + 11 * TENTH);
    }

    #[test]
    fn a_change_of_the_pace_neither_refills_a_bucket_nor_leaves_a_debt() {
        let now = clock::now();
        let mut bucket = TokenBucket::new(TokenRate::per_second(100, 1000), now);
        bucket.set_pace(TokenRate::per_second(10, 10), now);
        assert_eq!(empty(&mut bucket, now), 10);
        bucket.set_pace(TokenRate::per_second(100, 1000), now);
        assert_eq!(empty(&mut bucket, now), 0);
        bucket.reserve(now);
        bucket.set_pace(TokenRate::per_second(10, 10), now);
        assert_eq!(bucket.next_token_at(now), now + TENTH);
    }
}
