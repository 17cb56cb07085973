//! Computes the rate at which clients leave the proof-of-work queue, for `queue_rate = "auto"`.

use std::time::Duration;

use crate::limits::{POW_AUTO_BUILD_SECONDS_MAX, POW_AUTO_RATE_MAX, POW_AUTO_RATE_MIN};

/// The counts of rendezvous on all cores, in the interval between two updates of the rate.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Completions {
    /// The length of the interval.
    pub(super) lasted: Duration,
    /// Clients that left the queue.
    pub(super) begun: u64,
    /// Clients whose circuit was built.
    pub(super) completed: u64,
    /// Clients that were refused by the rate limit on circuits through a guard, or whose circuit a
    /// core gave up building to make room for a newer client.
    pub(super) lost: u64,
    /// Circuits that are still being built at the end of the interval.
    pub(super) building: u64,
}

/// Returns the next rate for `queue_rate = "auto"`. If circuits are built slowly or many clients
/// are lost, the rate falls to that of completed circuits. Otherwise it rises by a quarter,
/// provided that clients use most of the current `rate`. `path_count` is the number of independent
/// paths to clients: guard sets or, in single onion mode, instances.
pub(super) fn next_auto_rate(rate: u32, path_count: u32, completions: Completions) -> u32 {
    let Completions { lasted, begun, completed, lost, building } = completions;
    let per_second = |count: u64| count as f64 / lasted.as_secs_f64();
    // By Little's law, building a circuit takes `building / completion_rate` seconds.
    let completion_rate = per_second(completed).max(POW_AUTO_RATE_MIN.into());
    let is_slow = building as f64 > completion_rate * POW_AUTO_BUILD_SECONDS_MAX as f64;
    let next = if is_slow || 10 * lost > completed {
        rate.min(per_second(completed) as u32)
    } else if per_second(begun) >= 0.8 * f64::from(rate) {
        rate + rate / 4
    } else {
        rate
    };
    next.clamp(POW_AUTO_RATE_MIN, POW_AUTO_RATE_MAX * path_count.max(1))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Completions, POW_AUTO_RATE_MAX, POW_AUTO_RATE_MIN, next_auto_rate};

    /// Returns the rate after each of 100 updates, and the longest queue at guards that complete
    /// `capacity` circuits a second, while clients come at the rate of `demand`.
    fn rates(capacity: u64, demand: u64) -> (Vec<u32>, u64) {
        let mut rate = 250;
        let mut building = 0;
        let mut building_max = 0;
        let update = |_| {
            let begun = 2 * demand.min(rate.into());
            let completed = (building + begun).min(2 * capacity);
            building = building + begun - completed;
            building_max = building_max.max(building);
            let lasted = Duration::from_secs(2);
            let completions = Completions { lasted, begun, completed, lost: 0, building };
            rate = next_auto_rate(rate, 1, completions);
            rate
        };
        ((0..100).map(update).collect(), building_max)
    }

    #[test]
    fn the_automatic_rate_follows_the_guards_between_its_bounds() {
        assert_eq!(rates(5000, 20_000).0[99], POW_AUTO_RATE_MAX);
        assert_eq!(rates(5000, 10).0[99], 250, "a rate that is not used does not rise");
        assert_eq!(rates(20, 20_000).0[99], POW_AUTO_RATE_MIN);
        for capacity in [400, 700] {
            let (rates, building_max) = rates(capacity, 20_000);
            let mean = rates[20..].iter().map(|rate| u64::from(*rate)).sum::<u64>() / 80;
            assert!(mean.abs_diff(capacity) <= capacity / 20, "{rates:?}");
            assert!(building_max <= 5 * capacity, "{building_max} of {capacity}");
        }
    }

    #[test]
    fn each_set_of_guards_or_single_onion_instance_raises_the_upper_bound() {
        let used_fully = |rate: u32| {
            let begun = rate.into();
            Completions {
                lasted: Duration::from_secs(1),
                begun,
                completed: begun,
                lost: 0,
                building: 0,
            }
        };
        let highest = |carriers| {
            (0..100).fold(250, |rate, _| next_auto_rate(rate, carriers, used_fully(rate)))
        };
        assert_eq!([0, 1, 4, 16].map(highest), [1000, 1000, 4000, 16_000]);
        assert_eq!(next_auto_rate(16_000, 2, used_fully(16_000)), 2000, "instances were removed");
    }

    #[test]
    fn clients_that_guards_or_cores_lose_lower_the_automatic_rate() {
        let lasted = Duration::from_secs(2);
        let completions =
            Completions { lasted, begun: 1600, completed: 800, lost: 800, building: 0 };
        assert_eq!(next_auto_rate(800, 1, completions), 400);
    }
}
