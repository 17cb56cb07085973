//! When a flood makes the service replace its introduction points.
//!
//! C tor's client keeps the effort of the descriptor that it holds, and fetches another only when
//! all points of that one have closed. So the points close once a puzzle is needed. Each new point
//! is one more relay that sees a circuit of the service, so an attacker can cause this only rarely.
//!
//! One flood causes one decision. Where Hydra has just replaced an instance, the other points stay
//! unless the flood outlasts that; and Hydra swaps nothing while all points are being replaced.

use std::time::{Duration, Instant};

use crate::limits::{POW_AFTER_SWAP_SECONDS, POW_RENEWAL_SECONDS_MIN};

/// What is known of a flood.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FloodSigns {
    /// The effort that descriptors suggest.
    pub(crate) effort: u32,
    /// Whether introductions wait long in this process.
    pub(crate) is_congested: bool,
    /// When an instance was last replaced by a standby.
    pub(crate) swapped_at: Option<Instant>,
}

/// What was suggested, and when the points were replaced for it.
#[derive(Debug, Default)]
pub(crate) struct PointRenewal {
    /// Whether the last effort was 0.
    was_zero: bool,
    /// When the effort left 0, as long as clients may have descriptors from before.
    owed_since: Option<Instant>,
    at: Option<Instant>,
}

impl PointRenewal {
    /// Whether to replace the points now.
    pub(crate) fn is_due(&mut self, signs: FloodSigns, now: Instant) -> bool {
        let FloodSigns { effort, is_congested, swapped_at } = signs;
        let pause = Duration::from_secs(POW_RENEWAL_SECONDS_MIN);
        if std::mem::replace(&mut self.was_zero, effort == 0) || effort == 0 {
            let is_allowed = self.at.is_none_or(|at| now >= at + pause);
            self.owed_since = (effort > 0 && is_allowed).then_some(now);
        }
        let Some(since) = self.owed_since else { return false };
        let helped_at = swapped_at.map(|at| at + Duration::from_secs(POW_AFTER_SWAP_SECONDS));
        let is_due = helped_at.is_none_or(|at| at <= since || at <= now && is_congested);
        if is_due {
            (self.at, self.owed_since) = (Some(now), None);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, FloodSigns, Instant, PointRenewal};

    #[test]
    fn points_are_replaced_once_for_a_flood_and_once_in_two_hours() {
        let (mut renewal, start) = (PointRenewal::default(), Instant::now());
        let efforts =
            [(0, 8), (1, 0), (2, 8), (3, 64), (4, 0), (5, 8), (130, 8), (131, 0), (132, 8)];
        let is_due = |&(minute, effort): &(u64, u32)| {
            let signs = FloodSigns { effort, is_congested: false, swapped_at: None };
            renewal.is_due(signs, start + Duration::from_secs(60 * minute))
        };
        assert_eq!(efforts.into_iter().filter(is_due).collect::<Vec<_>>(), [(2, 8), (132, 8)]);
    }

    #[test]
    fn after_a_swap_only_a_flood_that_goes_on_has_the_other_points_replaced() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        // The effort leaves 0 in second 100.
        for (swapped, congested_until, due) in
            [(95, 120, None), (95, 300, Some(140)), (10, 120, Some(100))]
        {
            let mut renewal = PointRenewal::default();
            let is_due = |second: &u64| {
                let (effort, is_congested) = (u32::from(*second >= 100), *second < congested_until);
                let signs = FloodSigns { effort, is_congested, swapped_at: Some(at(swapped)) };
                renewal.is_due(signs, at(*second))
            };
            assert_eq!((95..400).filter(is_due).collect::<Vec<_>>(), Vec::from_iter(due));
        }
    }
}
