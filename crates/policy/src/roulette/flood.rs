//! Finds out whether a flood of the cluster stays on its first descriptor, or *follows* to the
//! machines that are published later.
//!
//! Swapping machines and closing their points ends a flood that stays. Against one that follows it
//! only does harm: returning visitors are safest at the old points, and would be sent after the
//! flood.

use std::collections::BTreeSet;
use std::time::Duration;

use rustbalance_types::name32::Name32;

use super::selection::Selection;
use crate::limits::{HYDRA_FLOOD_PAUSE_SECONDS, HYDRA_FOLLOW_SECONDS};

/// A flood of published machines.
#[derive(Debug)]
pub(super) struct PublishedFlood {
    /// The machines that have been published since the flood began.
    first_targets: Vec<Name32>,
    /// When the first of them left the selection.
    moved_at: Option<Duration>,
    /// Whether a machine that was published later is flooded too, or was.
    pub(super) follows: bool,
    /// When a published machine was last flooded.
    seen_at: Duration,
}

impl PublishedFlood {
    /// Returns the flood that is under way at `now`, given that of the last poll.
    pub(super) fn poll(
        before: Option<PublishedFlood>,
        now: Duration,
        selection: &Selection,
        flooded: &BTreeSet<Name32>,
    ) -> Option<PublishedFlood> {
        let pause = Duration::from_secs(HYDRA_FLOOD_PAUSE_SECONDS);
        let mut targets = selection.published.iter().filter(|id| flooded.contains(id));
        let Some(mut flood) = before.filter(|flood| now < flood.seen_at + pause) else {
            targets.next()?;
            let first_targets = selection.published.clone();
            return Some(PublishedFlood {
                first_targets,
                moved_at: None,
                follows: false,
                seen_at: now,
            });
        };
        if flood.first_targets.iter().any(|id| !selection.publishes(*id)) {
            flood.first_targets.retain(|id| selection.publishes(*id));
            flood.moved_at.get_or_insert(now);
        }
        for target in targets {
            flood.seen_at = now;
            flood.follows |= !flood.first_targets.contains(target);
        }
        Some(flood)
    }

    /// Whether the flood has had the time to follow, and has not.
    pub(super) fn stays(&self, now: Duration) -> bool {
        let wait = Duration::from_secs(HYDRA_FOLLOW_SECONDS);
        !self.follows && self.moved_at.is_some_and(|at| now >= at + wait)
    }
}
