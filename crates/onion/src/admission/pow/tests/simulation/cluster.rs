//! Hydra, Roulette and proof of work together, in a cluster under a flood and ten visits a second.
//!
//! The detector, the swaps, the scheduler, the queues with their referrals, the efforts, the
//! renewals and the pacing are the real ones. A node has a fifth of a real one's default rate. Raft
//! commits at once, and circuits are only times. Unless a case says otherwise, a node is upgraded
//! in each flood, one dies as the publisher, and one is cut off. Roulette draws every five minutes.
//!
//! With `RUSTBALANCE_TEST_SEEDS`, further clusters run, and each case once for every 30 seeds.

mod attacker;
mod node;
mod world;

use std::time::{Duration, Instant};

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rustbalance_policy::limits::HYDRA_SWAPS_PER_HOUR_DEFAULT;
use rustbalance_policy::roulette::Rules;
use rustbalance_status::RouletteLevel;
use rustbalance_types::clock;

use self::attacker::{Aim, Content, SimulatedFlood};
use self::node::Presence;
use self::world::SimulatedCluster;
use super::clients::{Population, VisitedService as _};
use super::service::Sender;
use super::{STEP, STEPS_PER_SECOND, setting};

const VISITS_PER_SECOND: f64 = 10.0;
/// The time before the flood, in which returning clients get their descriptors.
const CALM_SECONDS: u64 = 120;
const FLOOD_SECONDS: u64 = 900;
const EPOCH_SECONDS: u64 = 300;

/// The size of a cluster, and how it chooses its published nodes.
#[derive(Clone, Copy, Debug)]
enum ClusterShape {
    /// So many nodes, with `draw = "auto"`.
    Roulette(usize),
    /// Three nodes without Roulette, of which one is a standby.
    Standby,
    /// So many nodes without Roulette or a standby, so that all are published.
    Plain(usize),
}

#[derive(Clone, Copy, Debug)]
struct FloodCase {
    shape: ClusterShape,
    aim: Aim,
    has_puzzle: bool,
    /// Whether the visitors can solve the puzzle.
    has_solvers: bool,
    /// Whether the busiest node is upgraded, cut off and killed. With Roulette, each of these hits
    /// three times as many visitors as without.
    has_failures: bool,
    seconds: u64,
}

/// The figures of one run, from the flood's beginning on.
#[derive(Debug, Default)]
struct ClusterOutcome {
    served_in_30_s_percent: f64,
    swaps: u64,
    epochs: u64,
    /// The longest time from a node's swap until it could be published again.
    stands_by_after_s: u64,
    /// Whether the effort at the HSDirs has fallen to 0 while the flood reached a node.
    has_dropped_puzzle: bool,
}

impl FloodCase {
    fn new(shape: ClusterShape, aim: Aim, has_puzzle: bool) -> FloodCase {
        let seconds = FLOOD_SECONDS;
        FloodCase { shape, aim, has_puzzle, has_solvers: true, has_failures: true, seconds }
    }

    fn cluster(self, is_auto: bool, seed: u64, now: Instant) -> SimulatedCluster {
        let (size, level, standby) = match self.shape {
            ClusterShape::Roulette(size) => (size, RouletteLevel::Calm, 1),
            ClusterShape::Standby => (3, RouletteLevel::Off, 1),
            ClusterShape::Plain(size) => (size, RouletteLevel::Off, 0),
        };
        let rules = Rules {
            level,
            draw: None,
            epoch: Duration::from_secs(EPOCH_SECONDS),
            standby,
            replaces: is_auto,
            swaps_per_hour: HYDRA_SWAPS_PER_HOUR_DEFAULT,
        };
        SimulatedCluster::new(size, rules, self.has_puzzle, seed, now)
    }

    /// Returns the percentage of visitors who are served within 30 s, as the mean of all seeds.
    fn served_percent(self, is_auto: bool) -> f64 {
        let first = setting("RUSTBALANCE_TEST_SEED").unwrap_or(1);
        let seeds = setting("RUSTBALANCE_TEST_SEEDS").map_or(1, |seeds| seeds.div_ceil(30));
        let served = (first..first + seeds).map(|seed| {
            let outcome = self.run(is_auto, seed);
            assert!(!is_auto || self.allows(&outcome), "{self:?}, seed {seed}: {outcome:?}");
            outcome.served_in_30_s_percent
        });
        served.sum::<f64>() / seeds as f64
    }

    /// Whether automatic Hydra has kept its bounds.
    fn allows(self, outcome: &ClusterOutcome) -> bool {
        let rotates = matches!(self.shape, ClusterShape::Roulette(_));
        // In a flood of all nodes, a swapped node keeps its points and stays flooded.
        (outcome.stands_by_after_s <= 60 || self.aim == Aim::AllNodes)
            && outcome.swaps <= HYDRA_SWAPS_PER_HOUR_DEFAULT.into()
            && (!rotates || outcome.epochs >= self.seconds / EPOCH_SECONDS)
            && !outcome.has_dropped_puzzle
    }

    fn run(self, is_auto: bool, seed: u64) -> ClusterOutcome {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut now = clock::now();
        let mut cluster = self.cluster(is_auto, seed, now);
        let mut population =
            Population::new(VISITS_PER_SECOND, now + Duration::from_secs(CALM_SECONDS));
        population.has_solvers = self.has_solvers;
        let mut flood = None;
        let mut rates = vec![0; cluster.nodes.len()];
        let mut outcome = ClusterOutcome::default();
        for second in 0..CALM_SECONDS + self.seconds {
            let had_puzzle = cluster.descriptor().effort > 0;
            cluster.poll(now);
            if let Some(second) = second.checked_sub(CALM_SECONDS) {
                let flood = flood.get_or_insert_with(|| SimulatedFlood::new(self.aim, &cluster));
                rates = flood.poll(&cluster, second, now);
                if self.has_failures {
                    disturb(&mut cluster, second, now);
                }
            }
            let is_flooded = self.aim != Aim::Surge && rates.iter().any(|rate| *rate > 0);
            outcome.has_dropped_puzzle |=
                is_flooded && had_puzzle && cluster.descriptor().effort == 0;
            outcome.stands_by_after_s =
                outcome.stands_by_after_s.max(longest_absence(&mut cluster, now));
            let content = flood.as_ref().map_or(Content::Invalid, |flood| flood.content);
            for step in 0..STEPS_PER_SECOND {
                now += STEP;
                population.step(&mut cluster, now, &mut rng);
                // Over the steps of a second, these add up to the rate.
                let counts: Vec<u64> =
                    rates.iter().map(|rate| (rate + step) / STEPS_PER_SECOND).collect();
                for sender in cluster.serve(&counts, content, now) {
                    if let Sender::Honest(attempt) = sender {
                        population.note_turn(attempt, now);
                    }
                }
            }
        }
        let in_time = population.waits.iter().filter(|wait| **wait <= Duration::from_secs(30));
        outcome.served_in_30_s_percent =
            100.0 * in_time.count() as f64 / population.waits.len() as f64;
        outcome.swaps = cluster.selection.swaps;
        outcome.epochs = cluster.selection.epoch;
        outcome
    }
}

/// Lets the event of this `second` of the flood happen, to the node with the most visitors in the
/// last ten seconds.
fn disturb(cluster: &mut SimulatedCluster, second: u64, now: Instant) {
    let absent = cluster.nodes.iter().position(|node| node.presence != Presence::Member);
    let busiest = (0..cluster.nodes.len()).max_by_key(|at| cluster.nodes[*at].visits);
    let node = &mut cluster.nodes[absent.or(busiest).expect("there are nodes")];
    match second {
        120 | 390 | 710 => cluster.nodes.iter_mut().for_each(|node| node.visits = 0),
        130 => node.presence = Presence::Upgrading,
        400 => node.presence = Presence::CutOff,
        460 => node.presence = Presence::Member,
        720 => node.presence = Presence::Dead,
        // The survivors close the dead node's points.
        740 => node.close_points(),
        132 | 800 => node.restart(now),
        _ => return,
    }
    if matches!(second, 400 | 720) {
        cluster.led_from = now + Duration::from_secs(4);
    }
}

/// Returns for how many seconds a swapped node has not stood by, unless it has left the cluster.
fn longest_absence(cluster: &mut SimulatedCluster, now: Instant) -> u64 {
    let SimulatedCluster { nodes, swapped, .. } = cluster;
    swapped.retain(|(at, _)| nodes[*at].presence == Presence::Member);
    swapped.retain(|(at, _)| !nodes[*at].offers_points() || nodes[*at].reports_flood());
    swapped.iter().map(|(_, at)| (now - *at).as_secs()).max().unwrap_or(0)
}

/// Runs each flood against `manual` and against `auto`.
fn compare(has_puzzle: bool) {
    use Aim::{AllNodes, Following, OldDescriptor, OneNode, Surge};
    let mut shapes = vec![ClusterShape::Roulette(3)];
    if setting("RUSTBALANCE_TEST_SEEDS").is_some() {
        shapes.extend([ClusterShape::Roulette(6), ClusterShape::Standby, ClusterShape::Plain(3)]);
    }
    let mut worse = Vec::new();
    for shape in shapes {
        let paying = Aim::Paying { cores: 100 };
        for aim in [OneNode, OldDescriptor, Following(5), Following(60), AllNodes, Surge, paying] {
            let case = FloodCase::new(shape, aim, has_puzzle);
            let [manual, auto] = [false, true].map(|is_auto| case.served_percent(is_auto));
            println!("{case:?}: manual serves {manual:.1} %, auto {auto:.1} %");
            worse.extend((auto < manual - 1.0).then_some(case));
        }
    }
    assert!(worse.is_empty(), "{worse:?}");
}

#[test]
fn without_the_puzzle_auto_serves_as_many_as_manual() {
    compare(false);
}

#[test]
fn with_the_puzzle_auto_serves_as_many_as_manual() {
    compare(true);
}

#[test]
fn only_auto_escapes_a_flood_that_overwhelms_one_node_and_stays_on_the_old_descriptor() {
    let shape = ClusterShape::Roulette(3);
    let case = FloodCase { seconds: 120, ..FloodCase::new(shape, Aim::OldDescriptor, false) };
    let [manual, auto] = [false, true].map(|is_auto| case.served_percent(is_auto));
    println!("in the first two minutes, manual serves {manual:.1} %, auto {auto:.1} %");
    assert!(manual < 95.0 && auto >= 95.0);
}

/// Returns the percentages of visitors who are served without Hydra and Roulette, and with both.
fn plain_and_defended(case: FloodCase) -> [f64; 2] {
    let plain = FloodCase { shape: ClusterShape::Plain(3), ..case }.served_percent(false);
    let defended = case.served_percent(true);
    println!("{case:?}: {plain:.1} % without Hydra and Roulette, {defended:.1} % with them");
    [plain, defended]
}

#[test]
fn pulses_that_only_cause_swaps_cost_hardly_a_visitor() {
    let case = FloodCase::new(ClusterShape::Roulette(3), Aim::Pulses, false);
    assert!(case.run(true, 1).swaps > 0, "the pulses are too weak");
    let [plain, defended] = plain_and_defended(case);
    assert!(defended >= plain - 1.0);
}

/// With 70 and 100 cores, the flood pays for all turns of one node, but not for those of three.
#[test]
fn in_a_flood_that_pays_and_follows_hydra_and_roulette_serve_as_many_as_a_plain_cluster() {
    for (cores, has_solvers) in [(15, true), (100, true), (300, true), (70, false), (100, false)] {
        let case = FloodCase::new(ClusterShape::Roulette(3), Aim::Paying { cores }, true);
        let [plain, defended] =
            plain_and_defended(FloodCase { has_solvers, has_failures: false, ..case });
        assert!(defended >= plain - 0.5);
    }
}

#[test]
fn while_visitors_pay_for_each_closed_point_pulses_cause_no_swap() {
    let case = FloodCase::new(ClusterShape::Roulette(6), Aim::PayingThenPulses, true);
    let [manual, auto] = [false, true].map(|is_auto| case.run(is_auto, 1));
    println!("manual: {manual:?}\nauto: {auto:?}");
    assert!(auto.swaps == 0 && auto.served_in_30_s_percent >= manual.served_in_30_s_percent);
}
