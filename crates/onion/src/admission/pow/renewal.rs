//! Decides when a flood makes the service renew its introduction points.
//!
//! C tor's client solves the proof-of-work puzzle with the effort in its cached descriptor. It
//! fetches a new descriptor only when all points of the cached one have closed. So when an effort
//! that was published earlier is no longer enough to be served, the service *renews* its points: it
//! replaces each by a point with new keys at the same relay. The old points close once HSDirs have
//! a descriptor with the new ones.
//!
//! A client with an old descriptor solves one puzzle for each closed point, and C tor before
//! 0.4.9.14 hangs after the first. So renewals are rare: one announces the effort 8, and one the
//! effort 200. Above that, the queue's lots give a client with an old effort its chance until its
//! seed expires.
//!
//! Hydra swaps a flooded instance for a standby. A renewal and a swap never run at once: after a
//! swap, the points of the other instances are renewed only if the flood continues, and during a
//! renewal Hydra swaps nothing.

use std::time::{Duration, Instant};

use super::effort::StuckClass;
use crate::limits::{
    POW_AFTER_SWAP_SECONDS, POW_EFFORT_MIN, POW_EFFORT_PAID, POW_RENEWAL_SECONDS_MIN,
    POW_SEED_OVERLAP_SECONDS, POW_SEED_SECONDS, POW_TRIAL_FALL_SECONDS,
};

/// The inputs of the decision, which are collected each time that the suggested effort is computed.
#[derive(Clone, Copy, Debug)]
pub(super) struct FloodSigns {
    /// The effort that descriptors suggest from now on.
    pub(super) suggested: u32,
    /// The stuck clients of this process's queue.
    pub(super) backlog: StuckClass,
    /// Whether HSDirs accept descriptors, and the last renewal is over.
    pub(super) can_renew: bool,
    /// When an instance was last replaced by a standby.
    pub(super) swapped_at: Option<Instant>,
}

/// The lowest effort that cached descriptors may suggest, and the time of the last renewal.
#[derive(Debug)]
pub(super) struct PointRenewal {
    /// The lowest effort that any descriptor with the current points and a valid seed has
    /// suggested, up to [`POW_EFFORT_PAID`]. Clients may have cached that descriptor.
    pub(super) cached_effort_min: u32,
    /// The suggested effort, up to [`POW_EFFORT_PAID`], and since when it has had that value.
    level: Option<(u32, Instant)>,
    /// When `cached_effort_min` last fell from [`POW_EFFORT_PAID`] to a lower effort above 0.
    fell_at: Option<Instant>,
    renewed_at: Option<Instant>,
}

impl PointRenewal {
    pub(super) fn new(cached_effort_min: u32) -> PointRenewal {
        PointRenewal { cached_effort_min, level: None, fell_at: None, renewed_at: None }
    }

    /// Whether to renew the points now. If so, records the renewal as begun.
    pub(super) fn is_due(&mut self, signs: FloodSigns, now: Instant) -> bool {
        let FloodSigns { suggested, backlog, can_renew, swapped_at } = signs;
        let level = suggested.min(POW_EFFORT_PAID);
        self.follow_level(level, now);
        let needed = match backlog {
            StuckClass::None => 0,
            StuckClass::Unpaid => POW_EFFORT_MIN,
            StuckClass::Paid => POW_EFFORT_PAID,
        };
        // A renewal helps if a cached descriptor lacks the effort that is needed against the stuck
        // clients, and the descriptor of today has it.
        let is_due = (self.cached_effort_min + 1..=level).contains(&needed)
            && can_renew
            && has_passed(self.renewed_at, POW_RENEWAL_SECONDS_MIN, now)
            && has_passed(swapped_at, POW_AFTER_SWAP_SECONDS, now);
        if is_due {
            self.cached_effort_min = level;
            self.renewed_at = Some(now);
        }
        is_due
    }

    /// Updates `cached_effort_min` for descriptors that suggest `level` from now on.
    fn follow_level(&mut self, level: u32, now: Instant) {
        self.level.take_if(|(last, _)| *last != level);
        let (_, since) = *self.level.get_or_insert((level, now));
        if level < self.cached_effort_min {
            self.fell_at = (self.cached_effort_min == POW_EFFORT_PAID && level > 0).then_some(now);
        }
        let have_lower_expired =
            has_passed(Some(since), POW_SEED_SECONDS + POW_SEED_OVERLAP_SECONDS, now);
        // If a flood takes a fall back at once, few clients have the lower effort. A renewal would
        // harm far more than it helps.
        let is_fall_undone =
            level == POW_EFFORT_PAID && !has_passed(self.fell_at, POW_TRIAL_FALL_SECONDS, now);
        if level < self.cached_effort_min || have_lower_expired || is_fall_undone {
            self.cached_effort_min = level;
        }
    }
}

/// Whether so many `seconds` have passed `since` an event, or there was no such event.
fn has_passed(since: Option<Instant>, seconds: u64, now: Instant) -> bool {
    since.is_none_or(|since| now >= since + Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use rustbalance_types::clock;

    use super::{Duration, FloodSigns, PointRenewal, StuckClass};

    #[test]
    fn points_are_renewed_once_for_each_level_that_cached_descriptors_lack() {
        let start = clock::now();
        let mut renewal = PointRenewal::new(0);
        for (second, suggested, backlog, can_renew, is_due, why) in [
            (0, 8, StuckClass::None, true, false, "another node is flooded"),
            (2, 8, StuckClass::Unpaid, false, false, "the key is locked"),
            (3, 8, StuckClass::Paid, true, false, "the effort is about to rise"),
            (4, 8, StuckClass::Unpaid, true, true, "the first flood"),
            (10, 200, StuckClass::Paid, true, false, "the least interval"),
            (34, 200, StuckClass::Unpaid, true, false, "a cached effort is enough"),
            (36, 200, StuckClass::Paid, true, true, "the flood pays"),
            (200, 10_000, StuckClass::Paid, true, false, "a cached effort has its chance"),
            (300, 8, StuckClass::None, true, false, "the hold ends"),
            (320, 200, StuckClass::Paid, true, false, "few have fetched the lower effort"),
            (400, 8, StuckClass::None, true, false, "the hold ends again"),
            (460, 200, StuckClass::Paid, true, true, "many may have fetched it"),
            (900, 0, StuckClass::None, true, false, "the flood is over"),
            (902, 8, StuckClass::Unpaid, true, true, "a second flood"),
            (1000, 500, StuckClass::None, true, false, "another node's flood pays"),
            (8200, 900, StuckClass::Paid, true, false, "the seeds of lower efforts have expired"),
        ] {
            let signs = FloodSigns { suggested, backlog, can_renew, swapped_at: None };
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
                    suggested: if *second < 100 { 0 } else { 8 },
                    backlog: if *second < congested_until {
                        StuckClass::Unpaid
                    } else {
                        StuckClass::None
                    },
                    can_renew: true,
                    swapped_at: Some(at(swapped)),
                };
                renewal.is_due(signs, at(*second))
            };
            assert_eq!((95..400).filter(is_due).collect::<Vec<_>>(), Vec::from_iter(due));
        }
    }
}
