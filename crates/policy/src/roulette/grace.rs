//! Decides what happens to a node's introduction points when Roulette, which rotates the published
//! nodes, stops publishing them. A node's *turn* is the time for which it is published. After its
//! turn, the node either keeps its points for the next turn, or *retires* them: it sets up fresh
//! points, and closes the old ones after a *grace period*.
//!
//! The points are retired only once HSDirs have accepted descriptors without them
//! ([`Visibility::Left`]). `node::cluster` polls one [`Grace`] for each service.

use std::time::Duration;

use rustbalance_status::RouletteLevel;

use crate::limits;
use crate::roulette::{Rules, Selection};

/// Whether clients that fetch a descriptor find this node in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visibility {
    /// The node is selected.
    Selected,
    /// The node is not selected, but HSDirs may still have descriptors with its points.
    Leaving,
    /// HSDirs have accepted descriptors without the node's points.
    Left,
}

/// Decides when one service retires its points.
#[derive(Clone, Debug)]
pub struct Grace {
    rules: Rules,
    /// Whether a node keeps its points for its next turn (the setting `reuse_points`).
    reuses_points: bool,
    /// The grace period that the operator has set (`grace_s`); `None` selects the default.
    configured_grace: Option<Duration>,
    /// Whether this node was published since its points were last retired.
    was_published: bool,
}

impl Grace {
    /// Creates the state from the settings of `[cluster.roulette]`.
    pub fn new(rules: Rules, reuses_points: bool, configured_grace: Option<Duration>) -> Grace {
        Grace { rules, reuses_points, configured_grace, was_published: false }
    }

    /// Record that this process has taken over published points from an earlier process. The node's
    /// turn may have ended meanwhile.
    pub fn note_published(&mut self) {
        self.was_published = true;
    }

    /// Returns the grace period if this node's points are to be retired now, which happens once
    /// after each turn. `members` is the size of the cluster.
    pub fn poll(
        &mut self,
        visibility: Visibility,
        selection: &Selection,
        members: usize,
    ) -> Option<Duration> {
        self.was_published |= visibility == Visibility::Selected;
        let (level, Some(epoch_length)) = self.rules.level(selection) else { return None };
        // Estimate the time until the next turn; `rules.draw` nodes are published in each epoch
        // (the time between two rotations). Points are reused only if they can live until the next
        // turn.
        let next_turn_seconds =
            epoch_length.as_secs() * (members / self.rules.draw_among(members)) as u64;
        let is_reused =
            self.reuses_points && next_turn_seconds < limits::POINT_LIFETIME_SECONDS_MAX;
        if is_reused || visibility != Visibility::Left || !std::mem::take(&mut self.was_published) {
            return None;
        }
        let default = match level {
            RouletteLevel::Panic => Duration::from_secs(limits::ROULETTE_PANIC_GRACE_SECONDS),
            RouletteLevel::Off | RouletteLevel::Calm => epoch_length,
        };
        let grace_max = epoch_length.min(Duration::from_secs(limits::POINT_LINGER_SECONDS));
        Some(self.configured_grace.unwrap_or(default).min(grace_max))
    }
}

#[cfg(test)]
mod tests {
    use super::Visibility::{Leaving, Left, Selected};
    use super::*;

    /// Returns the state for a cluster that draws three nodes.
    fn grace(
        level: RouletteLevel,
        epoch_s: u64,
        reuse_points: bool,
        grace_s: Option<u64>,
    ) -> Grace {
        let epoch = Duration::from_secs(epoch_s);
        let grace = grace_s.map(Duration::from_secs);
        Grace::new(Rules { level, draw: Some(3), epoch, ..Rules::default() }, reuse_points, grace)
    }

    /// The grace after a turn among nine nodes, in seconds.
    fn after_a_turn(mut grace: Grace) -> Option<u64> {
        assert_eq!(grace.poll(Selected, &Selection::default(), 9), None);
        grace.poll(Left, &Selection::default(), 9).map(|time| time.as_secs())
    }

    #[test]
    fn points_are_retired_once_a_turn_and_not_while_hsdirs_name_them() {
        let mut grace = grace(RouletteLevel::Calm, 600, false, None);
        let seen = [Left, Selected, Leaving, Leaving, Left, Left, Leaving, Left, Selected, Left];
        let retires = |at: &usize| grace.poll(seen[*at], &Selection::default(), 9).is_some();
        assert_eq!((0..seen.len()).filter(retires).collect::<Vec<_>>(), [4, 9]);
    }

    #[test]
    fn the_grace_is_the_configured_one_or_the_levels_and_an_epoch_at_most() {
        assert_eq!(after_a_turn(grace(RouletteLevel::Calm, 600, false, None)), Some(600));
        assert_eq!(after_a_turn(grace(RouletteLevel::Panic, 600, false, None)), Some(60));
        assert_eq!(after_a_turn(grace(RouletteLevel::Calm, 600, false, Some(500))), Some(500));
        assert_eq!(after_a_turn(grace(RouletteLevel::Panic, 600, false, Some(500))), Some(300));
    }

    #[test]
    fn points_are_kept_without_roulette_and_where_they_live_until_the_next_turn() {
        assert_eq!(after_a_turn(grace(RouletteLevel::Off, 600, false, Some(5))), None);
        assert_eq!(after_a_turn(grace(RouletteLevel::Calm, 600, true, Some(5))), None);
        assert_eq!(after_a_turn(grace(RouletteLevel::Calm, 8 * 3600, true, None)), Some(3 * 3600));
    }
}
