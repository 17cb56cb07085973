//! Honest days and floods.

mod attacks;

use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_types::clock;

use super::{Counts, Detector};
use crate::hydra::HydraConfig;
use crate::limits;

/// What comes in a second.
#[derive(Clone, Copy, Debug, Default)]
struct Second {
    /// Introductions.
    introductions: u64,
    /// Of these, those that make no sense.
    useless: u64,
    /// Of these, those that proof of work refuses.
    refused: u64,
    /// Rendezvous that fail, of those that are built for the others.
    failed: u64,
    /// Introductions that are dropped.
    dropped: u64,
    /// How busy the core is, in percent.
    busy: u64,
    /// Introductions that wait.
    waiting: u64,
}

/// An instance that is polled every second.
struct Instance {
    /// What is tested.
    detector: Detector,
    /// What was counted.
    counts: Counts,
    /// The thresholds.
    rules: HydraConfig,
    /// The time.
    now: Instant,
}

impl Instance {
    /// For which so many introductions a second are usual.
    fn new(baseline: f64) -> Instance {
        let (detector, now) = (Detector::new(baseline), clock::now());
        Instance { detector, counts: Counts::default(), rules: HydraConfig::default(), now }
    }

    /// A second passes; whether the instance is flooded then.
    fn pass(&mut self, second: Second) -> bool {
        let counts = &mut self.counts;
        counts.introductions += second.introductions;
        counts.useless += second.useless;
        counts.failed += second.failed;
        counts.rendezvous += second.introductions - second.useless - second.refused - second.failed;
        counts.dropped += second.dropped;
        counts.waiting = second.waiting;
        counts.busy += Duration::from_millis(second.busy * 10);
        self.now += Duration::from_secs(1);
        self.detector.poll(self.counts, self.now, &self.rules);
        self.detector.is_flooded()
    }

    /// The second, from 1, in which it is found to be flooded, if these come for a minute.
    fn flooded_after(&mut self, second: Second) -> Option<u64> {
        (1..=60).find(|_| self.pass(second))
    }
}

#[test]
fn every_flood_that_does_harm_is_found_within_seconds() {
    let flood = Second { introductions: 100, ..Second::default() };
    let floods = [
        (Second { useless: 60, ..flood }, 6),
        (Second { failed: 60, ..flood }, 10),
        (Second { dropped: 1, ..flood }, 6),
    ];
    for (flood, latest) in floods {
        // At any moment of the window in which harm is looked for.
        for quiet in (0..=limits::HYDRA_HARM_SECONDS_MAX + 1).chain([3600]) {
            let mut instance = Instance::new(0.0);
            let usual = Second { introductions: 2, ..Second::default() };
            assert!((0..quiet).all(|_| !instance.pass(usual)), "{flood:?}");
            let found = instance.flooded_after(flood).expect("it is a flood");
            assert!((5..=latest).contains(&found), "{flood:?} after {quiet} s: {found} s");
        }
    }
}

#[test]
fn a_flood_that_pauses_is_found_and_one_that_lasts_for_a_moment_is_none() {
    let flood = Second { introductions: 100, useless: 90, ..Second::default() };
    let usual = Second { introductions: 2, ..Second::default() };
    // So many seconds of each so many, and when it is found at the latest.
    for (on, of, latest) in [(3, 4, Some(10)), (2, 4, Some(20)), (1, 4, Some(120)), (1, 30, None)] {
        let mut instance = Instance::new(0.0);
        assert!((0..600).all(|_| !instance.pass(usual)));
        let second = |at: u64| if at % of < on { flood } else { usual };
        let found = (0..600).find(|at| instance.pass(second(*at)));
        let is_right = match (found, latest) {
            (Some(found), Some(latest)) => found <= latest,
            (found, latest) => found == latest,
        };
        assert!(is_right, "{on} of {of} s: {found:?}");
    }
}

#[test]
fn a_flood_after_a_rush_hour_is_found_as_soon() {
    let mut instance = Instance::new(0.0);
    let (usual, rush) = (Second { introductions: 2, ..<_>::default() }, 300);
    let rush = Second { introductions: rush, ..usual };
    for second in [[usual; 45].as_slice(), &[rush; 5], &[usual; 10]].concat() {
        assert!(!instance.pass(second));
    }
    let found = instance.flooded_after(Second { introductions: 100, useless: 90, ..usual });
    assert!(found.is_some_and(|found| found <= 6), "{found:?}");
}

#[test]
fn a_core_that_cannot_keep_up_is_harmed() {
    let mut instance = Instance::new(0.0);
    let mut found = None;
    for second in 1..=60 {
        let busy = Second { introductions: 100, busy: 99, waiting: second * 10, ..<_>::default() };
        if instance.pass(busy) {
            found.get_or_insert(second);
        }
    }
    assert!(found.is_some_and(|second| second <= 10), "{found:?}");
    // As busy, and it keeps up.
    let steady = Second { introductions: 100, busy: 99, waiting: 10, ..Second::default() };
    for quiet in 0..=limits::HYDRA_HARM_SECONDS_MAX + 1 {
        let mut instance = Instance::new(0.0);
        let usual = Second { introductions: 2, busy: 5, ..Second::default() };
        assert!((0..quiet).all(|_| !instance.pass(usual)));
        assert_eq!(instance.flooded_after(steady), None, "after {quiet} quiet seconds");
    }
}

#[test]
fn many_clients_are_no_flood_and_nonsense_without_many_is_none_either() {
    let mut instance = Instance::new(5.0);
    let rush = Second { introductions: 20 * 40, failed: 100, useless: 9, ..Second::default() };
    assert!((0..3600).all(|_| !instance.pass(rush)));
    assert!(instance.detector.baseline() > 300.0, "what is usual follows");
    let mut instance = Instance::new(5.0);
    let replays = Second { introductions: 30, useless: 30, ..Second::default() };
    assert!((0..3600).all(|_| !instance.pass(replays)));
}

#[test]
fn a_flood_is_over_five_minutes_after_it_and_changes_nothing_of_what_is_usual() {
    let mut instance = Instance::new(0.0);
    let usual = Second { introductions: 10, ..Second::default() };
    assert!((0..7200).all(|_| !instance.pass(usual)));
    let before = instance.detector.baseline();
    let flood = Second { introductions: 500, useless: 490, ..Second::default() };
    assert!(instance.flooded_after(flood).is_some());
    assert!((0..7200).all(|_| instance.pass(flood)));
    let (after, most) = (instance.detector.baseline(), before * 1.2);
    assert!(after < most, "{before} {after}");
    // Honest clients have become more meanwhile.
    let more = Second { introductions: 200, ..usual };
    let over = (1..1000).find(|_| !instance.pass(more)).expect("it ends");
    let healed = limits::HYDRA_RECOVERY_SECONDS;
    assert!((healed..=healed + limits::HYDRA_HARM_SECONDS_MAX + 1).contains(&over), "{over}");
}

#[test]
fn the_highest_factor_that_a_half_life_allows_still_finds_a_flood() {
    let flood = Second { introductions: 100_000, failed: 60_000, ..Second::default() };
    for half_life in [300, 1800, 10_000] {
        let mut instance = Instance::new(0.0);
        instance.rules.half_life = Duration::from_secs(half_life);
        instance.rules.rate_factor = (half_life / (2 * instance.rules.hold.as_secs())) as u32;
        assert!(instance.flooded_after(flood).is_some(), "{half_life}");
        let mut honest = Instance { rules: instance.rules, ..Instance::new(0.0) };
        let usual = Second { introductions: 10, ..Second::default() };
        assert!((0..half_life).all(|_| !honest.pass(usual)));
        assert!((4.9..5.1).contains(&honest.detector.baseline()), "half of it is usual");
    }
}

#[test]
fn the_thresholds_of_harm_are_those_of_the_configuration() {
    let found = |rules: HydraConfig, second: &dyn Fn(u64) -> Second| {
        let mut instance = Instance { rules, ..Instance::new(0.0) };
        (1..=20).any(|at| instance.pass(second(at)))
    };
    let (rules, many) =
        (HydraConfig::default(), Second { introductions: 100, ..Second::default() });
    let busy = |at: u64| Second { busy: 80, waiting: at * 10, ..many };
    assert!(!found(rules, &busy) && found(HydraConfig { busy_percent: 75, ..rules }, &busy));
    let fails = |_| Second { failed: 60, ..many };
    assert!(
        found(rules, &fails) && !found(HydraConfig { rendezvous_floor: 5000, ..rules }, &fails)
    );
}

/// Clocks that jump change nothing: only the time since the last poll counts. A machine that was
/// asleep finds at once what has come meanwhile.
#[test]
fn what_has_come_while_the_machine_slept_is_no_flood() {
    let usual = Second { introductions: 2, ..Second::default() };
    // The system's clock for durations may have gone on, or not.
    for slept in [Duration::ZERO, Duration::from_secs(3600)] {
        let mut instance = Instance::new(0.0);
        assert!((0..600).all(|_| !instance.pass(usual)));
        instance.now += slept;
        let before = instance.detector.baseline();
        let late = Second { introductions: 7200, useless: 5000, dropped: 100, ..usual };
        assert!(!instance.pass(late), "after {slept:?}");
        assert!((0..600).all(|_| !instance.pass(usual)), "after {slept:?}");
        assert!(instance.detector.baseline() < before + 10.0);
    }
}

#[test]
fn what_is_usual_is_known_from_the_instance_whose_place_is_taken() {
    let busy = Second { introductions: 100, useless: 60, ..Second::default() };
    let mut successor = Instance::new(0.0);
    successor.detector.raise_baseline(50.0);
    assert_eq!(successor.flooded_after(busy), None);
}

#[test]
fn with_proof_of_work_failing_rendezvous_are_no_harm_and_with_an_effort_only_overload_is() {
    let many = Second { introductions: 100, ..Second::default() };
    for (second, are_floods) in [
        (Second { failed: 100, ..many }, [true, false, false]),
        (Second { useless: 100, ..many }, [true, true, false]),
        (Second { dropped: 1, ..many }, [true, true, true]),
    ] {
        let found = [None, Some(0), Some(8)].map(|effort| {
            let mut instance = Instance::new(0.0);
            instance.counts.suggested_effort = effort;
            instance.flooded_after(second).is_some()
        });
        assert_eq!(found, are_floods, "{second:?}");
    }
}

#[test]
fn hours_in_which_no_client_can_be_served_are_no_flood() {
    let mut instance = Instance::new(100.0);
    let outage = Second { introductions: 100, failed: 100, ..Second::default() };
    assert!((0..4 * 3600).all(|_| !instance.pass(outage)));
}

#[test]
fn no_honest_day_is_a_flood() {
    let days =
        std::env::var("RUSTBALANCE_TEST_DAYS").map_or(20, |text| text.parse().expect("days"));
    let mut rng = SmallRng::seed_from_u64(1);
    for day in 0..days {
        let mut instance = Instance::new(0.0);
        // From a hidden page to a large shop; at some hour everybody comes at once.
        let quiet = 10_f64.powf(rng.random_range(-2.0..2.0));
        let (rush, times) = (rng.random_range(0..23) * 3600, rng.random_range(1.0..30.0));
        // Introductions that make no sense, and rendezvous points that do not answer.
        let (nonsense, fails) = (rng.random_range(0.0..0.05), rng.random_range(0.0..0.3));
        for second in 0..24 * 3600 {
            let is_rush = (rush..rush + 3600).contains(&second);
            let mean = if is_rush { quiet * times } else { quiet };
            let count = (mean + rng.random_range(-2.0..2.0) * mean.sqrt()).max(0.0);
            let mut some = |part: f64, of: u64| {
                let expected = of as f64 * part;
                (expected + rng.random_range(0.0..1.0)) as u64
            };
            let introductions = count as u64;
            // At some hours little comes, and all of it is nonsense.
            let nonsense = if !is_rush && second / 3600 % 7 == 3 { 1.0 } else { nonsense };
            let useless = some(nonsense, introductions).min(introductions);
            let failed = some(fails, introductions - useless).min(introductions - useless);
            let busy = if is_rush { 80 } else { 5 };
            let waiting = introductions / 10;
            let second = Second { introductions, useless, failed, busy, waiting, ..<_>::default() };
            assert!(!instance.pass(second), "day {day}: {second:?}");
        }
    }
}

#[test]
fn introductions_that_pile_up_are_harm_also_under_a_cpu_quota() {
    for (left_waiting, is_flood) in [(60, true), (10, false)] {
        let mut instance = Instance::new(0.0);
        let second = |at: u64| Second {
            introductions: 100,
            busy: 20,
            waiting: at * left_waiting,
            ..<_>::default()
        };
        assert_eq!((1..=10).any(|at| instance.pass(second(at))), is_flood, "{left_waiting}");
    }
}
