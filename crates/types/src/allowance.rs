//! A rate limit: a burst, then one action at an interval, and a maximum for each hour. Takes the
//! time as an argument, so that a test can drive it.

use std::collections::VecDeque;
use std::time::Duration;

/// The rate limit of one action. Times are those of any monotonic clock.
#[derive(Clone, Debug)]
pub struct Allowance {
    /// Actions that may follow each other without a pause.
    burst: u32,
    /// The time between two actions after a burst.
    apart: Duration,
    /// The times of the actions of the last hour.
    recent: VecDeque<Duration>,
    /// When a whole burst is allowed again.
    rested: Duration,
}

impl Allowance {
    /// Allow `burst` actions at once, and then one every `apart`.
    pub fn new(burst: u32, apart: Duration) -> Allowance {
        Allowance { burst, apart, recent: VecDeque::new(), rested: Duration::ZERO }
    }

    /// Whether the action is allowed at `now`, with at most `per_hour` in an hour.
    pub fn may(&mut self, per_hour: u32, now: Duration) -> bool {
        let hour = Duration::from_secs(3600);
        self.recent.retain(|at| now.saturating_sub(*at) < hour);
        let few = self.recent.len() < per_hour as usize;
        few && self.rested.saturating_sub(now) <= self.apart * self.burst.saturating_sub(1)
    }

    /// Count an action at `now`.
    pub fn note(&mut self, now: Duration) {
        self.rested = self.rested.max(now) + self.apart;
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
