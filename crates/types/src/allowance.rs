//! A rate limit for an action, such as replacing a flooded instance. It allows a burst, then one
//! action per interval, and never more than a maximum per hour. The caller passes the time, so that
//! a test can control it.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::clock;
use crate::token_bucket::{TokenBucket, TokenRate};

/// The rate limit of one kind of action. Each `now` is the time since any fixed instant, by a
/// monotonic clock.
#[derive(Clone, Debug)]
pub struct Allowance {
    /// The bucket takes instants, so each `now` is added to this arbitrary instant.
    origin: Instant,
    bucket: TokenBucket,
    /// The times of the actions of the last hour.
    recent: VecDeque<Duration>,
}

impl Allowance {
    /// Allow `burst` actions at once, and then one every `interval`.
    pub fn new(burst: u32, interval: Duration) -> Allowance {
        let origin = clock::now();
        let bucket = TokenBucket::new(TokenRate { burst: burst.max(1).into(), interval }, origin);
        Allowance { origin, bucket, recent: VecDeque::new() }
    }

    /// Whether the action is allowed at `now`, given a maximum of `per_hour` actions in an hour.
    /// This does not count the action; [`Allowance::note`] does.
    pub fn may(&mut self, per_hour: u32, now: Duration) -> bool {
        let hour = Duration::from_secs(3600);
        self.recent.retain(|at| now.saturating_sub(*at) < hour);
        let is_below_hourly_max = self.recent.len() < per_hour as usize;
        let instant = self.origin + now;
        let has_token = self.bucket.next_token_at(instant) == instant;
        is_below_hourly_max && has_token
    }

    /// Count an action at `now`.
    pub fn note(&mut self, now: Duration) {
        self.bucket.reserve(self.origin + now);
        self.recent.push_back(now);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Allowance;

    #[test]
    fn a_burst_then_one_a_minute_and_so_many_an_hour() {
        let mut allowance = Allowance::new(2, Duration::from_secs(60));
        let mut done = Vec::new();
        for second in 0..7200 {
            let now = Duration::from_secs(second);
            if allowance.may(12, now) {
                allowance.note(now);
                done.push(second);
            }
        }
        let minutes: Vec<u64> = (1..11).map(|minute| minute * 60).collect();
        assert_eq!(done[..12], [&[0, 0][..1], &[1], &minutes].concat());
        assert_eq!((done[12], done.len()), (3600, 24));
    }
}
