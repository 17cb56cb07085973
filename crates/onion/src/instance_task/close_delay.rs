//! When each introduction point of a closing instance closes.
//!
//! The points close one at a time, interleaved with the points of other closing instances. The
//! reason is a behaviour of C tor: if a relay gets two DESTROYs at once for circuits with the same
//! next relay, it forwards the second only when it next sends something to that next relay. Until
//! then the point acknowledges introductions that never reach us, and each such client waits for
//! several seconds.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use rustbalance_types::role::Role;

use crate::instance_table::{LocalInstance, Stage};
use crate::limits;
use crate::service::Service;

/// The shortest time between the closing of two points.
const GAP_MIN: Duration = Duration::from_millis(limits::POINT_CLOSE_GAP_MS);

/// The longest time between the closing of two points.
const GAP_MAX: Duration = Duration::from_millis(limits::POINT_LEAVE_GAP_MS_MAX);

/// Returns the delay before the point in `slot` of the instance `local` closes.
///
/// The instances that close at the same speed take turns: they close the points of their first
/// slots one after another, then those of their second slots, and so on.
pub(super) fn of_slot(service: &Service, local: &Arc<LocalInstance>, slot: u8) -> Duration {
    let mut closing = service.table.local_instances().to_vec();
    closing.retain(|other| other.keeps_points() && closes_slowly(other) == closes_slowly(local));
    let rank = closing.iter().position(|other| Arc::ptr_eq(other, local)).unwrap_or(0);
    let instances = closing.len().max(1);
    let slots = usize::from(service.settings.intro_points_per_instance);
    delay(local, usize::from(slot) * instances + rank, slots * instances)
}

/// Returns the delay between the closing of two lingering points of the instance `local`.
pub(super) fn of_lingering(service: &Service, local: &LocalInstance) -> Duration {
    delay(local, 1, service.settings.intro_points_per_instance.into())
}

/// Returns the delay of the point at `position` among `point_count` points that close.
fn delay(local: &LocalInstance, position: usize, point_count: usize) -> Duration {
    let position = u32::try_from(position).unwrap_or(u32::MAX);
    if !closes_slowly(local) {
        return GAP_MIN.saturating_mul(position);
    }
    let point_count = u32::try_from(point_count.max(1)).unwrap_or(u32::MAX);
    let gap = Duration::from_millis(limits::POINTS_LEAVE_MS_MAX) / point_count;
    let gap = gap.clamp(GAP_MIN, GAP_MAX);
    // Add jitter, since several services close their points at the same time.
    gap.saturating_mul(position) + gap.mul_f64(rand::rng().random_range(0.0..0.5))
}

/// Whether an instance may close its points slowly: none of them is published, and the process
/// keeps running.
fn closes_slowly(local: &LocalInstance) -> bool {
    local.entry.stage() == Stage::Leaves || local.role() == Role::Closed
}
