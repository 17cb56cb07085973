//! The events of `steady`, and their seeded order.

use std::ops::RangeInclusive;
use std::time::Duration;

use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

/// Seconds from the end of an event to the next event.
const PAUSE_SECONDS: RangeInclusive<u64> = 15..=30;

/// Something that happens to one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Event {
    /// `rustbalance upgrade`
    Upgrade,
    /// SIGHUP with a changed setting of the service
    Reload,
    /// SIGTERM, and a start when the process has ended
    Restart,
    /// SIGKILL and a start
    Kill,
    /// `turbo set` with two more instances, then `turbo reset`
    Turbo,
    /// `hydra swap`
    Swap,
    /// All links take 3 s each way, for 10 s
    Stall,
    /// `client remove`; always the first event of a private service, and never repeated
    #[value(skip)]
    Remove,
}

impl Event {
    /// Returns its name in results.
    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// An entry of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub event: Event,
    /// The node that it happens to.
    pub node: usize,
    /// From its end to the next step.
    pub pause: Duration,
}

/// Returns `count` steps. They form passes, each of which has every event once.
pub(crate) fn seeded(seed: u64, events: &[Event], nodes: usize, count: usize) -> Vec<Step> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut pass = Vec::new();
    let step = || {
        if pass.is_empty() {
            pass = events.to_vec();
            pass.shuffle(&mut rng);
        }
        let pause = Duration::from_secs(rng.random_range(PAUSE_SECONDS));
        Some(Step { event: pass.pop()?, node: rng.random_range(0..nodes), pause })
    };
    std::iter::from_fn(step).take(count).collect()
}

/// Returns a number of steps whose pauses alone fill `duration`.
pub(crate) fn steps_to_fill(duration: Duration) -> usize {
    duration.as_secs().div_ceil(*PAUSE_SECONDS.start()) as usize
}

#[cfg(test)]
mod tests {
    use super::{Event, ValueEnum as _, seeded};

    #[test]
    fn the_seed_decides_a_schedule_and_each_pass_has_every_event() {
        let events = Event::value_variants();
        let schedule = |seed| seeded(seed, events, 3, 4 * events.len());
        assert_eq!(schedule(1), schedule(1));
        assert_ne!(schedule(1), schedule(2));
        for pass in schedule(1).chunks(events.len()) {
            assert!(events.iter().all(|event| pass.iter().any(|step| step.event == *event)));
        }
        assert_eq!(seeded(1, &[], 1, 5), []);
    }
}
