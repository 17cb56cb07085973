//! Decides when an introduction point moves to another path. `CircuitPool::wait_for_better_path`
//! calls this module. A point moves in two cases:
//!
//! * A relay of its path has been silent, failing or slow for some time.
//! * All points of its instance use the same guard, although the stack has several.
//!
//! A point moves only if a better path exists. Moves are also rate-limited, because an attacker can
//! slow a path by flooding its point. The new path is chosen from the same guards and vanguards.

use std::time::Duration;

use rustbalance_runtime::{self as runtime, time};
use tor_linkspec::RelayIds;
use tor_llcrypto::pk::ed25519::Ed25519Identity;

use super::paths::StemKind;
use super::planner::{PathPlanner, StemNeeds};
use super::point_paths::PathSlot;
use crate::health::RelayVerdict;
use crate::limits;

/// How often a point on a bad path checks for a better one. It has to poll, because it is not
/// notified when a guard stops refusing circuits.
const RETRY_INTERVAL: Duration = Duration::from_millis(limits::REFUSED_PAUSE_MS_MAX);

impl PathPlanner {
    /// Waits until the point in `slot`, at the relay `point`, should leave `path`. Counts the move.
    pub(crate) async fn wait_for_better_path(
        &self,
        path: &[Ed25519Identity],
        point: &RelayIds,
        slot: PathSlot<'_>,
    ) {
        let health = &self.paths.guards.health;
        let mut changes = health.changes();
        runtime::sleep_until(slot.next_move_at(time::cached_now())).await;
        while !self.has_better_path(path, point, slot).await {
            tokio::select! {
                // Cannot fail: `self` holds the sender.
                _ = changes.changed() => {}
                () = runtime::sleep(RETRY_INTERVAL), if health.verdicts().harm(path) => {}
            }
        }
        slot.note_move(time::cached_now());
    }

    /// Whether the point has a reason to move, and a newly planned path would remove that reason.
    async fn has_better_path(
        &self,
        path: &[Ed25519Identity],
        point: &RelayIds,
        slot: PathSlot<'_>,
    ) -> bool {
        let Some(guard) = path.first() else { return false };
        let verdicts = self.paths.guards.health.verdicts();
        let is_harmed = verdicts.harm_lastingly(path);
        if !is_harmed && !slot.is_first_of_all_behind(guard) {
            return false;
        }
        let needs =
            StemNeeds { slot: Some(slot), ..StemNeeds::new(StemKind::Introduction, Some(point)) };
        let plan = self.plan(needs).await;
        plan.is_ok_and(|plan| {
            // A build that the guard refuses would use up a move.
            verdicts.of((0, plan.relays[0])) <= RelayVerdict::Suspected
                && !verdicts.harm(&plan.relays)
                && (is_harmed || plan.relays[0] != *guard)
        })
    }
}
