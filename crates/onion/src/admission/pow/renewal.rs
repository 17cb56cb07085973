//! Decides when a flood makes the service renew its introduction points.
//!
//! C tor's client solves the proof-of-work puzzle with the effort in its cached descriptor. It
//! fetches a new descriptor only when all points of the cached one have closed. So when an effort
//! that was published earlier is no longer enough to be served, the service *renews* its points: it
//! replaces each by a point with new keys at the same relay. The old points close once HSDirs have
//! a descriptor with the new ones.
//!
//! Hydra swaps a flooded instance for a standby. A renewal and a swap never run at once: after a
//! swap, the points of the other instances are renewed only if the flood continues, and during a
//! renewal Hydra swaps nothing.

use std::time::{Duration, Instant};

use crate::limits::{POW_AFTER_SWAP_SECONDS, POW_RENEWAL_SECONDS_MIN};

/// The inputs of the decision, which are collected each time that the suggested effort is computed.
#[derive(Clone, Copy, Debug)]
pub(super) struct FloodSigns {
    /// The effort that descriptors suggest from now on.
    pub(super) suggested: u32,
    /// The highest effort among the *stuck* clients of this process's queue. A client is stuck if
    /// it has waited long, or has the lowest priority in a full queue.
    pub(super) stuck_effort_max: Option<u32>,
    /// Whether HSDirs accept descriptors, and the last renewal is over.
    pub(super) can_renew: bool,
    /// When an instance was last replaced by a standby.
    pub(super) swapped_at: Option<Instant>,
}

/// The lowest effort that cached descriptors may suggest, and the time of the last renewal.
#[derive(Debug)]
pub(super) struct PointRenewal {
    /// The lowest effort that any descriptor with the current points has suggested. Clients may
    /// have cached that descriptor.
    pub(super) cached_effort_min: u32,
    renewed_at: Option<Instant>,
}

impl PointRenewal {
    pub(super) fn new(cached_effort_min: u32) -> PointRenewal {
        PointRenewal { cached_effort_min, renewed_at: None }
    }

    /// Whether to renew the points now. If so, records the renewal as begun.
    pub(super) fn is_due(&mut self, signs: FloodSigns, now: Instant) -> bool {
        let FloodSigns { suggested, stuck_effort_max, can_renew, swapped_at } = signs;
        let has_passed = |since: Option<Instant>, seconds| {
            since.is_none_or(|since| now >= since + Duration::from_secs(seconds))
        };
        self.cached_effort_min = self.cached_effort_min.min(suggested);
        // A renewal helps if the effort of a cached descriptor does not get a client ahead of the
        // stuck clients, but the effort that is suggested now does.
        let is_due = stuck_effort_max
            .is_some_and(|effort| (self.cached_effort_min..suggested).contains(&effort))
            && can_renew
            && has_passed(self.renewed_at, POW_RENEWAL_SECONDS_MIN)
            && has_passed(swapped_at, POW_AFTER_SWAP_SECONDS);
        if is_due {
            *self = PointRenewal { cached_effort_min: suggested, renewed_at: Some(now) };
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use rustbalance_types::clock;

    use super::{Duration, FloodSigns, PointRenewal};

    #[test]
    fn points_are_renewed_whenever_a_held_effort_is_outbid_and_a_new_descriptor_helps() {
        let start = clock::now();
        let mut renewal = PointRenewal::new(0);
        for (second, suggested, stuck_effort_max, can_renew, is_due, why) in [
            (0, 8, None, true, false, "another node is flooded"),
            (2, 8, Some(0), false, false, "the key is locked"),
            (4, 8, Some(0), true, true, "the first flood"),
            (10, 150, Some(100), true, false, "the least interval"),
            (34, 150, Some(100), true, true, "the flood pays"),
            (99, 150, Some(100), true, false, "all descriptors name more"),
            (200, 10_000, Some(10_000), true, false, "no effort gets in"),
            (900, 0, None, true, false, "the flood is over"),
            (902, 8, Some(0), true, true, "a second flood"),
        ] {
            let signs = FloodSigns { suggested, stuck_effort_max, can_renew, swapped_at: None };
            assert_eq!(renewal.is_due(signs, start + Duration::from_secs(second)), is_due, "{why}");
        }
    }

    #[test]
    fn after_a_swap_only_a_flood_that_goes_on_has_the_other_points_renewed() {
        let start = clock::now();
        let at = |second| start + Duration::from_secs(second);
        // The effort leaves 0 in second 100.
        for (swapped, congested_until, due) in
            [(95, 120, None), (95, 300, Some(140)), (10, 120, Some(100))]
        {
            let mut renewal = PointRenewal::new(0);
            let is_due = |second: &u64| {
                let signs = FloodSigns {
                    suggested: u32::from(*second >= 100),
                    stuck_effort_max: (*second < congested_until).then_some(0),
                    can_renew: true,
                    swapped_at: Some(at(swapped)),
                };
                renewal.is_due(signs, at(*second))
            };
            assert_eq!((95..400).filter(is_due).collect::<Vec<_>>(), Vec::from_iter(due));
        }
    }
}
