//! Tests the schedule of replacements, and simulates hours of load on the points of one machine to
//! count the visitors that wear loses.
//!
//! The limits of the points, the schedule of replacements, the pacing of rounds and the sets of the
//! descriptors are the product's. The visitors are a model of C tor's: each takes a random point of
//! its descriptor, skips closed points, and fetches the newest descriptor if all are closed. It is
//! lost if that has no open point either, or if it meets a full point that has not closed yet.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_types::clock;

use super::ReplacementSchedule;
use crate::descriptor::spread::{InstancePoints, SetLayout, spread};
use crate::intro_point::load_factor::LoadFactor;
use crate::limits::{self, WEAR_POLL_SECONDS as STEP_SECONDS};
use crate::publish::publisher::pacing::Pacing;

const INSTANCES: usize = 31;
const SECONDS: u64 = 12 * 3600;
/// The visitors of one step come in so many groups, each with one descriptor.
const GROUPS: u32 = 20;
/// The part of the visitors that hold a descriptor of the last three hours, not the newest.
const RETURNING: f64 = 0.5;
/// How long a point may stay open once it uses the reserve of its replay cache.
const CLOSING_SECONDS: u64 =
    (limits::POINTS_LINGERING_POLL_MS + limits::POINT_LEAVE_GAP_MS_MAX) / 1000;

struct Point {
    limit: u32,
    served: f64,
    /// The value of `served` before this step.
    served_before: f64,
    replaced_at: Option<Instant>,
    closes_at: u64,
}

struct LoadedService {
    load_factor: u32,
    points: Vec<Point>,
    /// For each holder, the points in its slots, and its lingering points, the oldest first.
    holders: Vec<([usize; 3], VecDeque<usize>)>,
    /// The second of each round, and its sets of points.
    rounds: Vec<(u64, Vec<Vec<usize>>)>,
    schedule: ReplacementSchedule,
    rng: StdRng,
}

impl LoadedService {
    fn new_point(&mut self) -> usize {
        let bounds = limits::INTRODUCTIONS_PER_POINT_MIN..=limits::INTRODUCTIONS_PER_POINT_MAX;
        let limit = self.rng.random_range(bounds) * self.load_factor;
        let closes_at = u64::MAX;
        self.points.push(Point {
            limit,
            served: 0.0,
            served_before: 0.0,
            replaced_at: None,
            closes_at,
        });
        self.points.len() - 1
    }

    fn publish(&mut self, second: u64) {
        let owner = |(instance, (slots, _)): (usize, &([usize; 3], _))| InstancePoints {
            instance,
            points: Arc::new(slots.to_vec()),
            share: 100,
        };
        let owners = Vec::from_iter(self.holders.iter().enumerate().map(owner));
        let points_max = limits::INTRO_POINTS_DEFAULT.into();
        let layout = SetLayout { replicas: 2, asked: 3, points_max, may_differ: true };
        let sets = spread(&owners, layout, |one, other| one == other).sets.into_iter();
        let sets = sets.map(|set| set.into_iter().map(|(_, point)| point).collect());
        self.rounds.push((second, sets.collect()));
    }

    /// Returns the open points of a descriptor that was fetched at `fetched`.
    fn open_points(&mut self, fetched: u64, second: u64) -> Vec<usize> {
        let round = self.rounds.partition_point(|(published, _)| *published <= fetched) - 1;
        let set = self.rounds[round].1.choose(&mut self.rng).expect("a round has a set");
        set.iter().copied().filter(|point| second < self.points[*point].closes_at).collect()
    }

    /// Lets `visitors` with one descriptor come; returns how many are lost.
    fn visit(&mut self, visitors: f64, second: u64) -> f64 {
        let age_max = if self.rng.random_bool(RETURNING) { 3 * 3600 } else { 0 };
        let fetched = second.saturating_sub(self.rng.random_range(0..=age_max));
        let mut open = self.open_points(fetched, second);
        if open.is_empty() {
            open = self.open_points(second, second);
        }
        let capacity = limits::INTRODUCTIONS_SEEN_MAX as f64 * f64::from(self.load_factor);
        let mut lost = visitors;
        for index in &open {
            let point = &mut self.points[*index];
            let served = (visitors / open.len() as f64).min(capacity - point.served);
            point.served += served;
            lost -= served;
            if point.served >= capacity - capacity / limits::SEEN_RESERVE_DIVISOR as f64 {
                point.closes_at = point.closes_at.min(second + CLOSING_SECONDS);
            }
        }
        lost
    }

    /// Replaces the points that are due; returns whether there was one.
    fn replace_worn(&mut self, second: u64, now: Instant) -> bool {
        let count = self.points.len();
        for (holder, slot) in (0..self.holders.len() * 3).map(|at| (at / 3, at % 3)) {
            let index = self.holders[holder].0[slot];
            let point = &mut self.points[index];
            let [left_before, left] = [point.served_before, point.served]
                .map(|served| point.limit.saturating_sub(served as u32));
            point.served_before = point.served;
            let is_watched = point.limit - left > point.limit / 100 * limits::WEAR_WATCHED_PERCENT;
            if is_watched && point.replaced_at.is_none() {
                point.replaced_at = self.schedule.reserve(left_before, left, now);
            }
            if left > 0 && point.replaced_at.is_none_or(|at| at > now) {
                continue;
            }
            point.closes_at = point.closes_at.min(second + limits::POINT_LINGER_SECONDS);
            self.holders[holder].0[slot] = self.new_point();
            let lingering = &mut self.holders[holder].1;
            lingering.retain(|point| second < self.points[*point].closes_at);
            if lingering.len() >= limits::POINTS_LINGERING_MAX
                && let Some(oldest) = lingering.pop_front()
            {
                self.points[oldest].closes_at = second;
            }
            lingering.push_back(index);
        }
        self.points.len() > count
    }
}

/// Returns the visitors lost in a million, and the number of points used, at `rate` visitors a
/// second.
fn simulate(holders: usize, load_factor: u32, rate: u32) -> (u64, usize) {
    let mut service = LoadedService {
        load_factor,
        points: Vec::new(),
        holders: Vec::new(),
        rounds: Vec::new(),
        schedule: ReplacementSchedule::default(),
        rng: StdRng::seed_from_u64(1),
    };
    for _ in 0..holders {
        let slots = [(); 3].map(|()| service.new_point());
        service.holders.push((slots, VecDeque::new()));
    }
    service.publish(0);
    let start = clock::now();
    let mut pacing = Pacing::new(start);
    let group = f64::from(rate) * STEP_SECONDS as f64 / f64::from(GROUPS);
    let mut lost = 0.0;
    for second in (0..SECONDS).step_by(STEP_SECONDS as usize) {
        let now = start + Duration::from_secs(second);
        lost += (0..GROUPS).map(|_| service.visit(group, second)).sum::<f64>();
        if service.replace_worn(second, now) {
            pacing.want(now);
        }
        if pacing.take(now) {
            service.publish(second);
        }
    }
    ((1e6 * lost / f64::from(rate) / SECONDS as f64).round() as u64, service.points.len())
}

#[test]
fn five_holders_lose_no_more_visitors_than_points_on_all_31_instances() {
    let load_factor = LoadFactor::default();
    load_factor.set(INSTANCES, 5);
    let mut unscaled_excess = 0;
    for rate in [250, 1000, 4000, 16_000] {
        let everywhere = simulate(INSTANCES, 1, rate);
        let unscaled = simulate(5, 1, rate);
        let default = simulate(5, load_factor.get(), rate);
        println!(
            "{rate} visitors a second, (lost in a million, points): 31 holders {everywhere:?}, \
             5 without the load factor {unscaled:?}, 5 with it {default:?}"
        );
        assert!(default.0 <= everywhere.0 && default.1 < everywhere.1, "at {rate} a second");
        unscaled_excess += unscaled.0.saturating_sub(everywhere.0);
    }
    assert!(unscaled_excess > 0, "the model shows what the load factor prevents");
}

/// Simulates 16 points that each get `rate` introductions a second, for `seconds`. Returns each
/// replacement: its second, and the seconds that the point had left.
fn replacements(rate: u32, seconds: u64, seed: u64) -> Vec<(u64, u32)> {
    let turns = ReplacementSchedule::default();
    let start = clock::now();
    let mut replaced = Vec::new();
    let mut rng = StdRng::seed_from_u64(seed);
    let mut new = || {
        let most = rng.random_range(
            limits::INTRODUCTIONS_PER_POINT_MIN..=limits::INTRODUCTIONS_PER_POINT_MAX,
        );
        (most, most, None)
    };
    let mut points = [(); 16].map(|()| new());
    for second in 0..seconds {
        let now = start + Duration::from_secs(second);
        for point in &mut points {
            let (most, left, turn) = point;
            *left = left.saturating_sub(rate);
            let is_watched = *most - *left > *most * limits::WEAR_WATCHED_PERCENT / 100;
            if is_watched && turn.is_none() && second % STEP_SECONDS == 0 {
                *turn = turns.reserve(*left + rate * STEP_SECONDS as u32, *left, now);
            }
            if *left == 0 || turn.is_some_and(|at| at <= now) {
                replaced.push((second, *left / rate));
                *point = new();
            }
        }
    }
    replaced
}

#[test]
fn a_flood_of_2000_a_second_has_points_replaced_early_and_a_part_in_each_minute() {
    for seed in 0..20 {
        let all = replacements(125, 3600, seed);
        let early = all.iter().filter(|(_, left)| *left > 0).count();
        assert!(early * 100 >= all.len() * 85, "{early} of {} with seed {seed}", all.len());
        let within_a_minute = |some: &[(u64, u32)]| some[some.len() - 1].0 < some[0].0 + 60;
        assert!(!all.windows(12).any(within_a_minute), "seed {seed}");
    }
}

#[test]
fn a_point_that_wears_slowly_serves_until_shortly_before_its_limit() {
    let all = replacements(1, 40_000, 1);
    assert!(all.len() >= 16 && all.iter().all(|(_, left)| (1..=120).contains(left)), "{all:?}");
    let schedule = ReplacementSchedule::default();
    assert_eq!(schedule.reserve(1, 1, clock::now()), None, "nobody comes");
}

#[test]
fn points_without_a_turn_leave_no_queue_behind() {
    let turns = ReplacementSchedule::default();
    let now = clock::now();
    let taken: Vec<_> = (0..1000).filter_map(|_| turns.reserve(2700, 2500, now)).collect();
    assert_eq!(taken, [0, 10, 20].map(|second| now + Duration::from_secs(second)));
}
