//! Hours of floods, in steps of 100 ms, against the real queue, effort, nonce memory, renewal,
//! store of points and pacing of uploads. Puzzles and circuits are only times.
//!
//! `RUSTBALANCE_TEST_FLOOD_MINUTES` sets the length of each flood, and `RUSTBALANCE_TEST_SEED` the
//! seed. The tests print each flood's figures; with a length, also those of a model of C tor.

mod c_tor;
mod clients;
mod cluster;
mod pulses;
mod search;
mod service;

use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_types::clock;

use self::c_tor::CTorService;
use self::clients::{Population, VisitedService};
use self::service::{Sender, SimulatedService};

const STEP: Duration = Duration::from_millis(100);
const STEPS_PER_SECOND: u64 = 10;
const VISITS_PER_SECOND: f64 = 2.0;
/// The time before the flood, in which clients get descriptors of effort 0.
const CALM_SECONDS: u64 = 300;
/// Introductions a second that an attacker can send.
const FLOOD_RATE: u64 = 20_000;
/// The effort that a core earns in a second.
const CORE_EFFORT: u64 = 200;
/// The effort a second of an attacker with 100 cores.
const FLOOD_BUDGET: u64 = 100 * CORE_EFFORT;

/// Introductions a second, their claimed effort, and whether they have solved the puzzle.
#[derive(Clone, Copy)]
struct Flood(u64, u32, bool);

const NO_FLOOD: Flood = Flood(0, 0, false);

/// A single process with proof of work, as a flood and the passing of time act on it.
trait FloodedService: VisitedService {
    const NAME: &str;

    fn new(now: Instant, seed: u64) -> Self;

    /// So many introductions of the attacker come.
    fn flood(&mut self, count: u64, effort: u32, is_solved: bool, now: Instant);

    /// Runs the service until `now`; returns the senders whose rendezvous begins.
    fn step(&mut self, now: Instant) -> Vec<Sender>;

    fn changes(&self) -> PointChanges;
}

/// Counts of the changes that HSDirs and relays have seen.
#[derive(Clone, Copy, Default)]
struct PointChanges {
    uploads: u64,
    renewals: u64,
    new_relays: u64,
}

/// The figures of one run, from the flood's beginning on.
#[derive(Debug)]
struct Outcome {
    served_in_30_s_percent: f64,
    wait_median_s: f64,
    wait_p99_s: f64,
    uploads_per_hour: f64,
    renewals_per_hour: f64,
    new_relays_per_hour: f64,
    effort_max: u32,
}

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("the variable is a number"))
}

fn seed() -> u64 {
    setting("RUSTBALANCE_TEST_SEED").unwrap_or(1)
}

fn flood_minutes(default: u64) -> u64 {
    setting("RUSTBALANCE_TEST_FLOOD_MINUTES").unwrap_or(default)
}

/// Runs a flood for so many `minutes`, unless the variable says otherwise. The flood is a function
/// of its second and of the effort at the HSDirs. Returns the figures of RustBalance.
fn compare(name: &str, minutes: u64, flood: impl Fn(u64, u32) -> Flood) -> Outcome {
    let minutes = flood_minutes(minutes);
    let floods = |step, effort| vec![flood(step / STEPS_PER_SECOND, effort)];
    let outcome = simulate::<SimulatedService>(minutes, floods);
    println!("{name}, seed {}, {minutes} min: {outcome:.1?}", seed());
    if setting("RUSTBALANCE_TEST_FLOOD_MINUTES").is_some() {
        let served = simulate::<CTorService>(minutes, floods).served_in_30_s_percent;
        println!("{name}: {} serves {served:.1} %", CTorService::NAME);
    }
    outcome
}

/// Runs an attack, whose `floods` are a function of its step and of the effort at the HSDirs. The
/// attacker always has the latest descriptor.
fn simulate<S: FloodedService>(
    minutes: u64,
    mut floods: impl FnMut(u64, u32) -> Vec<Flood>,
) -> Outcome {
    let seconds = 60 * minutes;
    let mut rng = StdRng::seed_from_u64(seed());
    let start = clock::now();
    let mut service = S::new(start, seed());
    let mut population =
        Population::new(VISITS_PER_SECOND, start + Duration::from_secs(CALM_SECONDS));
    let mut effort_max = 0;
    for step in 0..(CALM_SECONDS + seconds) * STEPS_PER_SECOND {
        let now = start + STEP * step as u32;
        let effort = service.descriptor().effort;
        effort_max = effort_max.max(effort);
        let attack_step = step.checked_sub(CALM_SECONDS * STEPS_PER_SECOND);
        // Honest introductions come at a random place among those of each flood.
        let mut rest = Vec::new();
        for Flood(rate, claimed, is_solved) in attack_step.map_or(vec![], |at| floods(at, effort)) {
            let count = (rate + rng.random_range(0..STEPS_PER_SECOND)) / STEPS_PER_SECOND;
            let before = rng.random_range(0..=count);
            service.flood(before, claimed, is_solved, now);
            rest.push((count - before, claimed, is_solved));
        }
        population.step(&mut service, now, &mut rng);
        for (count, claimed, is_solved) in rest {
            service.flood(count, claimed, is_solved, now);
        }
        for sender in service.step(now) {
            if let Sender::Honest(attempt) = sender {
                population.note_turn(attempt, now);
            }
        }
    }
    let mut waits = population.waits;
    waits.sort_unstable();
    let wait = |percent: usize| waits[waits.len() * percent / 100].as_secs_f64();
    let in_time = waits.partition_point(|wait| *wait <= Duration::from_secs(30));
    let per_hour = |count: u64| count as f64 * 3600.0 / seconds as f64;
    let changes = service.changes();
    Outcome {
        served_in_30_s_percent: 100.0 * in_time as f64 / waits.len() as f64,
        wait_median_s: wait(50),
        wait_p99_s: wait(99),
        uploads_per_hour: per_hour(changes.uploads),
        renewals_per_hour: per_hour(changes.renewals),
        new_relays_per_hour: per_hour(changes.new_relays),
        effort_max,
    }
}

/// Checks the bounds that hold for every flood that clients can outbid.
fn holds(outcome: &Outcome) {
    assert!(outcome.served_in_30_s_percent >= 95.0 && outcome.wait_median_s <= 10.0, "{outcome:?}");
    assert!(outcome.wait_p99_s <= 60.0 && outcome.uploads_per_hour <= 120.0, "{outcome:?}");
    // Served clients wear points out: 250 a second replace 37 of them in an hour.
    assert!(
        outcome.renewals_per_hour <= 20.0 && outcome.new_relays_per_hour <= 45.0,
        "{outcome:?}"
    );
}

#[test]
fn without_a_flood_all_are_served_without_a_puzzle() {
    let outcome = compare("none", 30, |_, _| NO_FLOOD);
    assert_eq!((outcome.served_in_30_s_percent, outcome.effort_max), (100.0, 0));
}

#[test]
fn an_unpaid_flood_costs_clients_the_lowest_effort() {
    let outcome = compare("unpaid", 30, |_, _| Flood(FLOOD_RATE, 0, false));
    holds(&outcome);
    assert_eq!(outcome.effort_max, 8);
}

#[test]
fn forged_solutions_raise_no_effort_whether_they_claim_less_than_the_suggested_one_or_more() {
    let outcome = compare("forged", 30, |second, effort| match second / 300 % 3 {
        0 => Flood(FLOOD_RATE, 1, false),
        1 => Flood(FLOOD_RATE, effort.saturating_sub(1), false),
        _ => Flood(FLOOD_RATE, 10_000, false),
    });
    holds(&outcome);
    assert_eq!(outcome.effort_max, 8);
}

#[test]
fn a_flood_at_a_fixed_effort_is_outbid() {
    holds(&compare("fixed effort", 30, |_, _| Flood(FLOOD_BUDGET / 40, 40, true)));
}

#[test]
fn a_flood_that_follows_the_effort_is_outbid() {
    holds(&compare("following", 30, |_, effort| following(FLOOD_BUDGET, effort)));
}

#[test]
fn an_unpaid_flood_in_pulses_shuts_few_clients_out() {
    let pulse = Flood(FLOOD_RATE, 0, false);
    holds(&compare("pulsed", 180, |second, _| if is_in_pulse(second) { pulse } else { NO_FLOOD }));
}

#[test]
fn a_paying_flood_in_pulses_shuts_few_clients_out() {
    holds(&compare("pulsed, following", 180, |second, effort| {
        if is_in_pulse(second) { following(FLOOD_BUDGET, effort) } else { NO_FLOOD }
    }));
}

#[test]
fn a_flood_that_outbids_the_clients_shuts_them_out_and_causes_few_renewals() {
    let outcome = compare("outbidding", 30, |_, _| Flood(300, 10_000, true));
    assert!(outcome.served_in_30_s_percent < 95.0 && outcome.renewals_per_hour <= 4.0);
}

#[test]
fn paying_1_more_than_the_suggested_effort_shuts_visitors_out_only_by_c_tors_rule() {
    let floods = |_, effort| vec![Flood(260, effort + 1, true)];
    let ours = simulate::<SimulatedService>(20, floods);
    let peer = simulate::<CTorService>(20, floods);
    assert!(ours.served_in_30_s_percent >= 95.0, "{ours:?}");
    assert!(peer.served_in_30_s_percent < 50.0 && peer.effort_max > 0, "{peer:?}");
}

#[test]
fn a_flood_of_1000_cores_raises_the_effort_to_its_price() {
    let outcome = compare("1,000 cores", 60, |_, effort| following(10 * FLOOD_BUDGET, effort));
    assert!(outcome.served_in_30_s_percent >= 75.0 && outcome.effort_max > 400, "{outcome:?}");
}

/// Whether a pulse of one minute runs. The pauses are of 2 to 24 minutes, so some outlast each
/// hold.
fn is_in_pulse(second: u64) -> bool {
    [0, 3, 9, 19, 35].contains(&(second / 60 % 60))
}

/// Returns the flood of an attacker who spends so much effort a second at the suggested one.
fn following(budget: u64, effort: u32) -> Flood {
    Flood((budget / u64::from(effort.max(1))).min(FLOOD_RATE), effort, true)
}
