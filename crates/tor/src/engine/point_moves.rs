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
            let is_harmed = health.verdicts().has_harmful_relay(path);
            tokio::select! {
                // Cannot fail: `self` holds the sender.
                _ = changes.changed() => {}
                () = runtime::sleep(RETRY_INTERVAL), if is_harmed => {}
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
        let is_harmed = verdicts.has_lasting_harm(path);
        if !is_harmed && !slot.should_leave_common_guard(guard) {
            return false;
        }
        let needs =
            StemNeeds { slot: Some(slot), ..StemNeeds::new(StemKind::Introduction, Some(point)) };
        let Ok(plan) = self.plan(needs).await else { return false };
        let new_guard = plan.relays[0];
        // The new guard has to accept circuits, because a refused build would count as a move too.
        verdicts.of((0, new_guard)) <= RelayVerdict::Suspected
            && !verdicts.has_harmful_relay(&plan.relays)
            && (is_harmed || new_guard != *guard)
    }
}
