//! An attacker who knows the detector and its baseline can neither *steer* it, which keeps an
//! instance flooded with little traffic, nor *blind* it to a flood.
//!
//! Each search mutates the worst load that it has found so far. `RUSTBALANCE_TEST_SEED` sets the
//! first seed, and `RUSTBALANCE_TEST_SEEDS` adds a search for every 30 seeds.

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{Instance, Second};

const LOAD_SECONDS: usize = 3600;
const MUTATIONS: u32 = 200;
/// The most introductions that the attacker can send in a second.
const RATE_MAX: u64 = 20_000;
/// The instance drops the introductions beyond this rate.
const CAPACITY: u64 = 2_000;
const QUIET: Second = served(2);
/// The flood that must not be hidden.
const FLOOD: Second = Kind::Invalid.added_to(QUIET, 300);

const fn served(introductions: u64) -> Second {
    Second { introductions, useless: 0, refused: 0, failed: 0, dropped: 0, busy: 0, waiting: 0 }
}

/// The fate of the attacker's introductions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Invalid,
    /// Proof of work refuses them, so they do no harm.
    Refused,
    /// Their rendezvous points do not answer.
    Failing,
    Served,
}

impl Kind {
    const ALL: [Kind; 4] = [Kind::Invalid, Kind::Refused, Kind::Failing, Kind::Served];

    const fn added_to(self, mut second: Second, count: u64) -> Second {
        second.introductions += count;
        match self {
            Kind::Invalid => second.useless += count,
            Kind::Refused => second.refused += count,
            Kind::Failing => second.failed += count,
            Kind::Served => {}
        }
        second
    }
}

#[derive(Clone, Copy, Debug)]
struct Burst {
    kind: Kind,
    /// The rate, in percent of the detector's current threshold. Just below 100, it is a ramp.
    threshold_percent: u64,
    seconds: usize,
    pause_seconds: usize,
}

impl Burst {
    fn random(rng: &mut SmallRng) -> Burst {
        Burst {
            kind: Kind::ALL[rng.random_range(0..Kind::ALL.len())],
            threshold_percent: 10_f64.powf(rng.random_range(1.0..4.5)) as u64,
            seconds: 10_f64.powf(rng.random_range(0.0..3.0)) as usize,
            pause_seconds: 10_f64.powf(rng.random_range(-0.5..3.0)) as usize,
        }
    }

    fn mutate(&mut self, rng: &mut SmallRng) {
        let other = Burst::random(rng);
        let factor = 2_f64.powf(rng.random_range(-1.0..1.0));
        match rng.random_range(0..5) {
            0 => self.kind = other.kind,
            1 => self.threshold_percent = (self.threshold_percent as f64 * factor) as u64,
            2 => self.seconds = (self.seconds as f64 * factor).round() as usize,
            3 => self.pause_seconds = (self.pause_seconds as f64 * factor).round() as usize,
            _ => *self = other,
        }
    }

    /// Returns the burst's rate against this instance, now.
    fn rate(self, instance: &Instance) -> u64 {
        let usual = instance.detector.baseline().max(instance.rules.rate_floor.into());
        let threshold = usual * f64::from(instance.rules.rate_factor);
        RATE_MAX.min(threshold as u64 * self.threshold_percent / 100)
    }
}

/// An opening burst, and two more that take turns.
#[derive(Clone, Copy, Debug)]
struct Load([Burst; 3]);

impl Load {
    /// Returns the burst of each second, or `None` in a pause.
    fn seconds(self) -> impl Iterator<Item = Option<Burst>> {
        let [opening, first, second] = self.0;
        let bursts = [opening].into_iter().chain([first, second].into_iter().cycle());
        let seconds = bursts.flat_map(|burst| {
            let pause = std::iter::repeat_n(None, burst.pause_seconds);
            std::iter::repeat_n(Some(burst), burst.seconds).chain(pause)
        });
        seconds.take(LOAD_SECONDS)
    }
}

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("the variable is a number"))
}

/// Returns the highest `gain` of any load that the searches find.
fn search(name: &str, gain: impl Fn(Load) -> f64) -> f64 {
    let first = setting("RUSTBALANCE_TEST_SEED").unwrap_or(1);
    let seeds = 3 + setting("RUSTBALANCE_TEST_SEEDS").unwrap_or(0) / 30;
    let mut highest = 0.0_f64;
    for seed in first..first + seeds {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut worst = Load(std::array::from_fn(|_| Burst::random(&mut rng)));
        let mut worst_gain = gain(worst);
        for _ in 0..MUTATIONS {
            let mut load = worst;
            for _ in 0..rng.random_range(1..=3) {
                load.0[rng.random_range(0..3)].mutate(&mut rng);
            }
            let load_gain = gain(load);
            if load_gain >= worst_gain {
                worst = load;
                worst_gain = load_gain;
            }
        }
        println!("{name}, seed {seed}: {worst_gain:.3} by {worst:?}");
        highest = highest.max(worst_gain);
    }
    highest
}

/// Returns for how many seconds each introduction of `load` keeps the instance flooded.
fn flooded_seconds_per_introduction(mut instance: Instance, honest: Second, load: Load) -> f64 {
    let mut sent = 0;
    let mut flooded_seconds = 0;
    for burst in load.seconds() {
        let second =
            burst.map_or(honest, |burst| burst.kind.added_to(honest, burst.rate(&instance)));
        sent += second.introductions - honest.introductions;
        flooded_seconds += u32::from(instance.pass(second));
    }
    f64::from(flooded_seconds) / sent.max(1) as f64
}

/// Returns the highest baseline that `load` gives a quiet instance, if only `served_seconds` of the
/// load are served.
fn highest_baseline(load: Load, mut served_seconds: u32) -> f64 {
    let mut instance = Instance::new(5.0);
    let mut highest = 0.0_f64;
    for burst in load.seconds() {
        let burst = burst.filter(|burst| burst.kind != Kind::Served || served_seconds > 0);
        served_seconds -= u32::from(burst.is_some_and(|burst| burst.kind == Kind::Served));
        instance
            .pass(burst.map_or(QUIET, |burst| burst.kind.added_to(QUIET, burst.rate(&instance))));
        highest = highest.max(instance.detector.baseline());
    }
    highest
}

/// Returns the share of the time in which `load` overwhelms a quiet instance without being
/// detected. None of its introductions is served.
fn hidden_overload_share(load: Load) -> f64 {
    let mut instance = Instance::new(0.0);
    let mut hidden_seconds = 0;
    for burst in load.seconds() {
        let burst = burst.filter(|burst| burst.kind != Kind::Served);
        let second = burst.map_or(QUIET, |burst| burst.kind.added_to(QUIET, burst.rate(&instance)));
        let dropped = second.introductions.saturating_sub(CAPACITY);
        let is_flooded = instance.pass(Second { dropped, ..second });
        hidden_seconds += u32::from(dropped > 0 && !is_flooded);
    }
    f64::from(hidden_seconds) / LOAD_SECONDS as f64
}

#[test]
fn a_trickle_does_not_prolong_a_flood() {
    let mut instance = Instance::new(0.0);
    assert!(instance.flooded_after(Kind::Invalid.added_to(served(0), 45)).is_some());
    let trickle = |at| Kind::Invalid.added_to(served(0), if at % 280 == 0 { 70 } else { 0 });
    let flooded_seconds = (1..3600).filter(|at| instance.pass(trickle(*at))).count();
    assert!(flooded_seconds <= 30, "{flooded_seconds}");
}

#[test]
fn a_minute_of_harmless_introductions_hides_no_flood() {
    for pause_minutes in [0, 1, 37] {
        let mut instance = Instance::new(0.0);
        assert!((0..60).all(|_| !instance.pass(served(5000))));
        assert!((0..pause_minutes * 60).all(|_| !instance.pass(QUIET)));
        assert!(instance.flooded_after(FLOOD).is_some(), "after {pause_minutes} minutes");
    }
}

#[test]
fn keeping_an_instance_flooded_takes_more_than_the_rate_that_is_always_normal() {
    for (name, baseline, honest) in [
        ("a quiet instance", 2.0, QUIET),
        ("a busy instance at its first start", 0.0, served(100)),
        ("the successor of a busy instance", 100.0, served(100)),
    ] {
        let gain = |load| flooded_seconds_per_introduction(Instance::new(baseline), honest, load);
        let rate = 1.0 / search(name, gain);
        println!("{name} stays flooded for {rate:.1} introductions a second");
        assert!(rate > Instance::new(0.0).rules.rate_floor.into(), "{name}: {rate}");
    }
}

#[test]
fn no_ramp_raises_the_threshold_unless_its_clients_are_served() {
    let floor = f64::from(Instance::new(0.0).rules.rate_floor);
    let unserved = search("never served", |load| highest_baseline(load, 0));
    let served = search("served for a minute", |load| highest_baseline(load, 60));
    assert!(unserved <= floor && served <= 1.2 * floor, "{unserved}, {served}");
}

#[test]
fn hiding_a_flood_takes_more_than_ten_minutes_of_served_clients() {
    let mut instance = Instance::new(5.0);
    let hides = |instance: &Instance| {
        let mut copy = Instance { detector: instance.detector.clone(), ..*instance };
        copy.flooded_after(FLOOD).is_none()
    };
    let minutes = (1..60).find(|_| {
        assert!((0..60).all(|_| !instance.pass(served(CAPACITY))));
        hides(&instance)
    });
    println!("a flood is hidden after {minutes:?} minutes");
    assert!(minutes.is_some_and(|minutes| minutes > 10), "{minutes:?}");
}

#[test]
fn pulses_that_escape_detection_leave_three_quarters_of_the_time_free() {
    let share = search("hidden overload", hidden_overload_share);
    assert!(share <= 0.25, "{share}");
}
