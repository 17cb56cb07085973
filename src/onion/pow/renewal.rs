//! When a flood makes the service replace its introduction points.
//!
//! C tor's client keeps the effort of the descriptor that it holds, and fetches another only when
//! all points of that one have closed. So the points close once a puzzle is needed. Each new point
//! is one more relay that sees a circuit of the service, so an attacker can cause this only rarely.

use std::time::{Duration, Instant};

use crate::limits::POW_RENEWAL_SECONDS_MIN;

/// What was suggested, and when the points were replaced for it.
#[derive(Debug, Default)]
pub(in crate::onion) struct PointRenewal {
    /// Whether the last effort was 0. A process that starts amid a flood has new points anyway.
    was_zero: bool,
    /// When the points were last replaced.
    at: Option<Instant>,
}

impl PointRenewal {
    /// Descriptors suggest this effort now; returns whether to replace the points.
    pub(in crate::onion) fn is_due(&mut self, effort: u32, now: Instant) -> bool {
        let has_begun = std::mem::replace(&mut self.was_zero, effort == 0) && effort > 0;
        let pause = Duration::from_secs(POW_RENEWAL_SECONDS_MIN);
        let is_due = has_begun && self.at.is_none_or(|at| now >= at + pause);
        if is_due {
            self.at = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, PointRenewal};

    #[test]
    fn points_are_replaced_once_for_a_flood_and_once_in_two_hours() {
        let (mut renewal, start) = (PointRenewal::default(), Instant::now());
        let efforts =
            [(0, 8), (1, 0), (2, 8), (3, 64), (4, 0), (5, 8), (130, 8), (131, 0), (132, 8)];
        let is_due = |&(minute, effort): &(u64, u32)| {
            renewal.is_due(effort, start + Duration::from_secs(60 * minute))
        };
        assert_eq!(efforts.into_iter().filter(is_due).collect::<Vec<_>>(), [(2, 8), (132, 8)]);
    }
}
