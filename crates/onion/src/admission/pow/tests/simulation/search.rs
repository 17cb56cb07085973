//! Searches for the load with which an attacker of so many cores shuts the most visitors out. The
//! search begins with the loads that are known to do harm, and mutates the worst that it has seen.
//!
//! `RUSTBALANCE_TEST_MUTATIONS` sets the number of mutations for each size of attacker, and
//! `RUSTBALANCE_TEST_SEED` their seed. With that number, the model of C tor gets a search too.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::c_tor::CTorService;
use super::pulses::{Pulses, SavingAttacker};
use super::service::SimulatedService;
use super::{
    CALM_SECONDS, CORE_EFFORT, FLOOD_RATE, FloodedService, STEPS_PER_SECOND, flood_minutes, seed,
    setting, simulate,
};
use crate::limits::{POW_EFFORT_MAX, POW_EFFORT_MIN, POW_SEED_SECONDS};

/// Long enough for two new seeds.
const MINUTES: u64 = 240;
const MUTATIONS_DEFAULT: u64 = 1;
/// A mutation begins with one of so many of the worst loads.
const PARENTS: usize = 4;
const SERIES_MAX: usize = 4;
const SECOND: u64 = STEPS_PER_SECOND;
const SEED: u64 = POW_SEED_SECONDS * SECOND;
const SOLVED: Pulses = Pulses { is_solved: true, ..Pulses::STEADY };

/// Returns loads that have done harm to some rule for the effort.
fn known_loads(cores: u64) -> Vec<Vec<Pulses>> {
    let budget = cores * CORE_EFFORT;
    let forged = Pulses { period: 360 * SECOND, length: 2 * SECOND, effort: 7, ..Pulses::STEADY };
    vec![
        // Saved solutions at once, so that one moment sets the effort.
        vec![Pulses {
            delay: 5,
            period: 1200 * SECOND,
            length: 2,
            rate: 16_350,
            effort: (budget * 11 / 30) as u32,
            ..SOLVED
        }],
        vec![Pulses { period: SEED, length: 25, rate: 2016, effort: 250, ..SOLVED }, forged],
        // Just more than the queue's rate, and just above the effort.
        vec![Pulses { rate: 260, effort: 1, percent: 100, ..SOLVED }],
        renewals_and_lots(budget),
    ]
}

/// Returns a load that forces each renewal when the most clients hold a puzzle, and spends the rest
/// of `budget` on the lots.
fn renewals_and_lots(budget: u64) -> Vec<Pulses> {
    let burst = Pulses { period: SEED, length: 10 * SECOND, rate: 1000, ..SOLVED };
    let lots = Pulses { rate: 300, effort: 1000, ..SOLVED };
    vec![
        Pulses { suggested_max: 0, length: 420 * SECOND, ..Pulses::STEADY },
        Pulses { suggested_max: POW_EFFORT_MIN, delay: 7700 * SECOND, effort: 8, ..burst },
        Pulses { delay: 7800 * SECOND, period: 600 * SECOND, length: budget / 40, ..lots },
    ]
}

/// Returns `value` changed by a factor of up to four either way, or now and then any value up to
/// `max`. Small values are as likely as large ones.
fn varied(value: u64, max: u64, rng: &mut StdRng) -> u64 {
    let varied = if rng.random_bool(0.2) {
        (max as f64 + 1.0).powf(rng.random_range(0.0..1.1))
    } else {
        (value + 1) as f64 * 4.0_f64.powf(rng.random_range(-1.0..1.0_f64).powi(3))
    };
    (varied.round() as u64).saturating_sub(1).min(max)
}

fn mutate(pulses: &mut Pulses, rng: &mut StdRng) {
    let effort_max = u64::from(POW_EFFORT_MAX);
    match rng.random_range(0..8) {
        0 => pulses.suggested_max = varied(pulses.suggested_max.into(), effort_max, rng) as u32,
        1 => pulses.delay = varied(pulses.delay, 3 * SEED, rng),
        2 => pulses.period = varied(pulses.period, 3 * SEED, rng),
        3 => pulses.length = varied(pulses.length, SEED, rng),
        4 => pulses.rate = varied(pulses.rate, FLOOD_RATE, rng),
        5 => pulses.effort = varied(pulses.effort.into(), effort_max, rng) as u32,
        6 => pulses.percent = varied(pulses.percent.into(), 2000, rng) as u32,
        _ => pulses.is_solved = !pulses.is_solved,
    }
}

/// Returns one of the worst of the `tried` loads, changed. It may gain a series of another load.
fn mutated(tried: &[(f64, Vec<Pulses>)], rng: &mut StdRng) -> Vec<Pulses> {
    let mut load = tried[rng.random_range(0..PARENTS.min(tried.len()))].1.clone();
    if rng.random_bool(0.25) {
        let (_, other) = &tried[rng.random_range(0..tried.len())];
        load.insert(0, other[rng.random_range(0..other.len())]);
        if load.len() > SERIES_MAX {
            load.remove(rng.random_range(1..load.len()));
        }
    }
    for _ in 0..rng.random_range(1..=3) {
        let series = rng.random_range(0..load.len());
        mutate(&mut load[series], rng);
    }
    load
}

fn served_percent<S: FloodedService>(cores: u64, load: &[Pulses]) -> f64 {
    let mut attacker = SavingAttacker::new(cores, load);
    let floods = |step, suggested| attacker.step(step, step + CALM_SECONDS * SECOND, suggested);
    simulate::<S>(flood_minutes(MINUTES), floods).served_in_30_s_percent
}

/// Returns the percentage of visitors that are served under the worst load that was found.
fn search<S: FloodedService>(cores: u64, mutations: u64) -> f64 {
    let mut rng = StdRng::seed_from_u64(seed());
    let tried_with = |load: Vec<Pulses>| (served_percent::<S>(cores, &load), load);
    let mut tried: Vec<_> = known_loads(cores).into_iter().map(tried_with).collect();
    let known: Vec<f64> = tried.iter().map(|(served, _)| *served).collect();
    tried.sort_by(|one, other| one.0.total_cmp(&other.0));
    for _ in 0..mutations {
        let (served, load) = tried_with(mutated(&tried, &mut rng));
        tried.insert(tried.partition_point(|(known, _)| *known < served), (served, load));
    }
    let (served, load) = &tried[0];
    println!("{}, {cores} cores, seed {}: {known:.1?} % under the known loads", S::NAME, seed());
    println!("{served:.1} % under the worst after {mutations} mutations: {load:#?}");
    *served
}

fn assert_most_are_served(cores: u64) {
    let mutations = setting("RUSTBALANCE_TEST_MUTATIONS");
    if let Some(mutations) = mutations {
        search::<CTorService>(cores, mutations);
    }
    assert!(search::<SimulatedService>(cores, mutations.unwrap_or(MUTATIONS_DEFAULT)) >= 85.0);
}

#[test]
fn no_load_of_one_core_shuts_many_visitors_out() {
    assert_most_are_served(1);
}

#[test]
fn no_load_of_15_cores_shuts_many_visitors_out() {
    assert_most_are_served(15);
}

#[test]
fn no_load_of_100_cores_shuts_many_visitors_out() {
    assert_most_are_served(100);
}
