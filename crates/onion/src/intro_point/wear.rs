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
mod tests;
