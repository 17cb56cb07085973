//! Decides when to replace an introduction point that *wears out*: one that nears the number of
//! introductions that a point may serve.
//!
//! A flood wears out all points of a descriptor within minutes, and publishing a new descriptor
//! takes up to a minute. So a point that will soon reach its limit is replaced early. The early
//! replacements of one service are scheduled some seconds apart. If a point wears slowly, or the
//! schedule has no free time before the point reaches its limit, the point is replaced at its
//! limit, as in C tor.

use std::time::{Duration, Instant};

use rustbalance_runtime as runtime;
use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;

use super::PointKeys;
use crate::limits::{WEAR_AHEAD_SECONDS, WEAR_GAP_SECONDS, WEAR_POLL_SECONDS};

/// The earliest time for the next early replacement among a service's points.
#[derive(Debug, Default)]
pub(crate) struct ReplacementSchedule(Mutex<Option<Instant>>);

impl ReplacementSchedule {
    /// Wait until the point with these keys is to be replaced.
    pub(crate) async fn wait_until_due(&self, keys: &PointKeys) {
        if keys.introductions_left() == 0 {
            return;
        }
        let early_replacement = async {
            keys.nearly_worn_out().await;
            loop {
                let left_before = keys.introductions_left();
                runtime::sleep(Duration::from_secs(WEAR_POLL_SECONDS)).await;
                let left = keys.introductions_left();
                if let Some(at) = self.reserve(left_before, left, clock::now()) {
                    return runtime::sleep_until(at).await;
                }
            }
        };
        tokio::select! {
            () = keys.worn_out.notified() => {}
            () = keys.replay_cache.full() => {}
            () = early_replacement => {}
        }
    }

    /// Reserves and returns a time at which to replace a point early. The point can serve `left`
    /// more introductions now, and could serve `left_before` at the previous poll. Returns `None`
    /// if, at that pace, the point is far from its limit, or reaches it before the next free time.
    fn reserve(&self, left_before: u32, left: u32, now: Instant) -> Option<Instant> {
        let time_to_limit =
            (Duration::from_secs(WEAR_POLL_SECONDS) * left).checked_div(left_before - left)?;
        let mut next_free = self.0.lock();
        let at = next_free.map_or(now, |free| free.max(now));
        let is_near_limit = time_to_limit <= Duration::from_secs(WEAR_AHEAD_SECONDS);
        if !is_near_limit || at >= now + time_to_limit {
            return None;
        }
        *next_free = Some(at + Duration::from_secs(WEAR_GAP_SECONDS));
        Some(at)
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};
    use rustbalance_types::clock;

    use super::{Duration, ReplacementSchedule, WEAR_POLL_SECONDS};
    use crate::limits::{
        INTRODUCTIONS_PER_POINT_MAX, INTRODUCTIONS_PER_POINT_MIN, WEAR_WATCHED_PERCENT,
    };

    /// Simulates 16 points that each get `rate` introductions a second, for `seconds`. Returns each
    /// replacement: its second, and the seconds that the point had left.
    fn replacements(rate: u32, seconds: u64, seed: u64) -> Vec<(u64, u32)> {
        let turns = ReplacementSchedule::default();
        let start = clock::now();
        let mut replaced = Vec::new();
        let mut rng = StdRng::seed_from_u64(seed);
        let mut new = || {
            let most = rng.random_range(INTRODUCTIONS_PER_POINT_MIN..=INTRODUCTIONS_PER_POINT_MAX);
            (most, most, None)
        };
        let mut points = [(); 16].map(|()| new());
        for second in 0..seconds {
            let now = start + Duration::from_secs(second);
            for point in &mut points {
                let (most, left, turn) = point;
                *left = left.saturating_sub(rate);
                let is_watched = *most - *left > *most * WEAR_WATCHED_PERCENT / 100;
                if is_watched && turn.is_none() && second % WEAR_POLL_SECONDS == 0 {
                    *turn = turns.reserve(*left + rate * WEAR_POLL_SECONDS as u32, *left, now);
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
}
