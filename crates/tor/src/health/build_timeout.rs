//! Finds the slowest fifth of the circuits through one guard, by their build times. C tor gives
//! these circuits up (path-spec, "Learning when to give up on circuit construction"), and so do we:
//! a circuit that was slow to build is slow for every cell of its client. `hops` keeps one
//! [`BuildTimeout`] for each guard.
//!
//! This rule favours nearby relays no more than C tor's rule does. However an attacker changes the
//! build times, at most one circuit in five is rejected, and the others are all treated alike.

use std::collections::VecDeque;
use std::time::Duration;

use crate::limits::health as limits;

/// The latest build times through one guard.
#[derive(Debug, Default)]
pub(super) struct BuildTimeout {
    /// The oldest first.
    latest: VecDeque<Duration>,
    /// The time that a fifth of the builds exceed, once there are enough builds.
    timeout: Option<Duration>,
    /// Builds since `timeout` was computed.
    new_builds: usize,
    /// Limits the share of rejections. Each build adds 1, and each rejection costs
    /// [`limits::REJECTED_ONE_OF`].
    credit: usize,
}

impl BuildTimeout {
    /// Returns whether a circuit that was built in `time` should be given up.
    pub(super) fn rejects(&mut self, time: Duration) -> bool {
        self.credit = (self.credit + 1).min(limits::REJECTED_ONE_OF * limits::REJECTED_BURST);
        let is_slow = self.timeout.is_some_and(|timeout| time > timeout);
        let is_rejected = is_slow && self.credit >= limits::REJECTED_ONE_OF;
        if is_rejected {
            self.credit -= limits::REJECTED_ONE_OF;
        }
        self.note(time);
        is_rejected
    }

    /// Records a build time, and computes `timeout` again once enough builds are new.
    fn note(&mut self, time: Duration) {
        if self.latest.len() >= limits::TIMEOUT_BUILDS_MAX {
            self.latest.pop_front();
        }
        self.latest.push_back(time);
        self.new_builds += 1;
        if self.new_builds < limits::TIMEOUT_BUILDS_MIN {
            return;
        }
        self.new_builds = 0;
        let mut times = Vec::from_iter(self.latest.iter().copied());
        // The n known times divide all times into n + 1 ranges, and the next build is equally
        // likely to fall into each. So a fifth of these ranges must lie above the timeout.
        let index = times.len() - (times.len() + 1) / limits::REJECTED_ONE_OF;
        let timeout = *times.select_nth_unstable(index).1;
        self.timeout = Some(timeout.max(Duration::from_millis(limits::TIMEOUT_MS_MIN)));
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::{BuildTimeout, Duration, limits};

    /// Returns those of the build times, in ms, that are rejected.
    fn rejected(times: impl Iterator<Item = u64>) -> Vec<u64> {
        let mut timeout = BuildTimeout::default();
        times.filter(|ms| timeout.rejects(Duration::from_millis(*ms))).collect()
    }

    #[test]
    fn nearly_all_of_the_slowest_fifth_are_rejected_and_no_fast_circuit() {
        let mut rng = StdRng::seed_from_u64(1);
        let rejected = rejected((0..10_000).map(|_| rng.random_range(500..1500)));
        assert!((1750..=2000).contains(&rejected.len()), "{}", rejected.len());
        assert!(rejected.iter().all(|ms| *ms > 1000));
        assert!(rejected.iter().filter(|ms| **ms >= 1400).count() > 900);
    }

    /// The verdict `Slow` of `hops` is needed for this case.
    #[test]
    fn the_timeout_alone_leaves_a_slow_second_hop_on_more_than_one_circuit_in_twenty() {
        let mut rng = StdRng::seed_from_u64(1);
        let build_ms = |_| rng.random_range(500..1500) + 3000 * u64::from(rng.random_ratio(1, 4));
        let mut timeout = BuildTimeout::default();
        let kept =
            (0..10_000).map(build_ms).filter(|ms| !timeout.rejects(Duration::from_millis(*ms)));
        let (slow, others): (Vec<u64>, Vec<u64>) = kept.partition(|ms| *ms > 3000);
        println!("{} of {} circuits are slow", slow.len(), slow.len() + others.len());
        assert!(19 * slow.len() > others.len());
    }

    #[test]
    fn builds_that_grow_ever_slower_lose_no_more_than_a_fifth() {
        assert_eq!(rejected(100..5100).len(), 1000);
    }

    #[test]
    fn nothing_is_rejected_among_the_first_builds_or_within_the_least_timeout() {
        assert_eq!(rejected((100..).take(limits::TIMEOUT_BUILDS_MIN)), [0; 0]);
        assert_eq!(rejected((0..=limits::TIMEOUT_MS_MIN).cycle().take(1000)), [0; 0]);
    }
}
