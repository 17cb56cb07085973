//! Decides when to fetch a remote instance's descriptor again: soon after a change or a failure,
//! and less and less often while nothing changes. It reads no clock: the caller reports the result
//! of each fetch, and gets the next wait.

use std::time::Duration;

use rand::RngExt as _;

use crate::limits;

/// After a fetch that found no change, the wait grows by this percentage of the difference between
/// it and the longest wait.
const WAIT_GROWTH_PERCENT: u32 = 30;

/// Decides how long to wait for the next fetch.
#[derive(Debug)]
pub(super) struct Timing {
    /// The shortest wait after a successful fetch.
    interval_min: Duration,
    /// The longest wait.
    interval_max: Duration,
    /// The wait that was returned last.
    wait: Duration,
    /// The number of fetches that have failed in a row.
    failures: u32,
}

impl Timing {
    pub(super) fn new(interval_min: Duration, interval_max: Duration) -> Timing {
        let interval_max = interval_max.max(interval_min);
        Timing { interval_min, interval_max, wait: interval_min, failures: 0 }
    }

    /// Records a successful fetch, and returns the wait until the next one. `has_changed` says
    /// whether the instance's introduction points have changed.
    pub(super) fn note_success(&mut self, has_changed: bool) -> Duration {
        self.failures = 0;
        if has_changed {
            self.wait = self.interval_min;
        } else {
            let headroom = self.interval_max.saturating_sub(self.wait);
            self.wait += headroom * WAIT_GROWTH_PERCENT / 100;
        }
        self.wait
    }

    /// Records a failed fetch, and returns the wait until the next one. An instance that has just
    /// started has no descriptor for a moment, so the first waits are short.
    pub(super) fn note_failure(&mut self) -> Duration {
        let first_wait = Duration::from_secs(limits::REMOTE_RETRY_SECONDS_MIN);
        self.wait = first_wait.saturating_mul(1 << self.failures.min(16)).min(self.interval_min);
        self.failures = self.failures.saturating_add(1);
        self.wait
    }

    pub(super) fn failures(&self) -> u32 {
        self.failures
    }
}

/// Shortens `wait` by a random amount of up to a tenth, so that an observer cannot predict the
/// exact time of the next request.
pub(super) fn jittered(wait: Duration) -> Duration {
    wait - wait.mul_f64(rand::rng().random_range(0.0..0.1))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Timing, jittered};

    /// Waits of a minute to ten.
    fn timing() -> Timing {
        Timing::new(Duration::from_secs(60), Duration::from_secs(600))
    }

    #[test]
    fn calm_makes_it_seldom_and_news_often() {
        let mut timing = timing();
        let mut before = Duration::ZERO;
        for _ in 0..10 {
            let wait = timing.note_success(false);
            assert!(wait > before && wait <= Duration::from_secs(600), "{wait:?}");
            before = wait;
        }
        assert!(before > Duration::from_secs(570), "{before:?}");
        assert_eq!(timing.note_success(true), Duration::from_secs(60));
    }

    #[test]
    fn failures_are_followed_by_ever_longer_waits_up_to_the_floor() {
        let mut timing = timing();
        let waits: Vec<u64> = (0..6).map(|_| timing.note_failure().as_secs()).collect();
        assert_eq!(waits, [5, 10, 20, 40, 60, 60]);
        assert_eq!(timing.failures(), 6);
        timing.note_success(true);
        assert_eq!((timing.failures(), timing.note_failure().as_secs()), (0, 5));
        let mut quick = Timing::new(Duration::from_secs(2), Duration::from_secs(1));
        assert_eq!((quick.note_failure().as_secs(), quick.note_success(false).as_secs()), (2, 2));
    }

    #[test]
    fn a_wait_is_never_longer_than_it_was_meant_to_be() {
        let wait = Duration::from_secs(60);
        for _ in 0..1000 {
            let drawn = jittered(wait);
            assert!(drawn <= wait && drawn >= Duration::from_secs(54), "{drawn:?}");
        }
    }
}
