//! Divides the circuits that a guard allows one address between the two processes of an upgrade,
//! where the guard may see a link from each.

use std::sync::Arc;
use std::time::Duration;

use rustbalance_components::change_lock::ChangeLock;
use rustbalance_components::registry::{ServiceRegistry, ServiceShared};
use rustbalance_components::stacks::Stacks;
use rustbalance_tor::{GuardShare, TorStack};

use crate::limits;

/// Split the `left` circuits of a guard's allowance, less the reserve. Returns the old process's
/// share, the new process's, and the milliseconds until the reserve has refilled.
pub(super) fn shares(left: u64) -> (u64, u64, u64) {
    let per_pause = limits::GUARD_CREATES_PER_SECOND * limits::SHARE_PAUSE_MS_OLD - 1_000;
    let lacks = limits::GUARD_CREATES_RESERVE.saturating_sub(left);
    let rest_ms = lacks * 1_000 * limits::SHARE_PAUSE_MS_OLD / per_pause;
    let free = left.saturating_sub(limits::GUARD_CREATES_RESERVE);
    // The new process builds circuits for points and uploads; the old one only for clients.
    (free / 3, free - free / 3, rest_ms)
}

pub(super) fn up(stacks: &Stacks) -> impl Iterator<Item = Arc<TorStack>> {
    (0..stacks.count()).filter_map(|number| stacks.get(number))
}

/// Limit every stack to this share of the guards' allowance; `None` lifts the limit.
pub(super) fn share_guards(stacks: &Stacks, share: Option<GuardShare>) {
    // Held until all stacks know: a stack that comes up meanwhile gets the newest.
    let mut in_force = stacks.share_in_force();
    *in_force = share;
    up(stacks).for_each(|stack| stack.share_guards(share));
}

/// Lift the limit once the links of the other process are gone, unless another upgrade has begun.
pub(super) async fn share_no_more(stacks: &Stacks, change_lock: &ChangeLock) {
    tokio::time::sleep(Duration::from_millis(limits::SHARE_AFTER_MS)).await;
    if !change_lock.is_handing_over() {
        share_guards(stacks, None);
    }
}

/// `seconds`, or longer if the circuits of all points and uploads take longer at the slow rate.
pub(super) fn slowly(registry: &ServiceRegistry, seconds: u64) -> Duration {
    let asks = |form: &Arc<ServiceShared>| {
        let points = form.service.settings.intro_points_per_instance;
        form.service.point_holders().len() as u64 * u64::from(points) + limits::HSDIRS_OF_A_SERVICE
    };
    let asks: u64 = registry.all().iter().map(asks).sum();
    let seconds = seconds + asks * limits::SHARE_PAUSE_MS_NEW / 1_000;
    Duration::from_secs(seconds.min(limits::HANDOVER_SLOW_SECONDS_MAX))
}

/// Whether points or uploads wait for their turn to ask for a circuit.
pub(super) fn is_behind(stacks: &Stacks) -> bool {
    up(stacks).any(|stack| stack.is_behind())
}

/// The fewest circuits that any stack's guards would still create at once.
pub(super) fn creates_left(stacks: &Stacks) -> u64 {
    let left = up(stacks).map(|stack| stack.creates_left()).min();
    left.unwrap_or(limits::GUARD_CREATES_BURST)
}

#[cfg(test)]
mod tests {
    use super::shares;
    use crate::limits;

    #[test]
    fn the_reserve_is_left_alone_and_waited_for_where_it_is_gone() {
        let most = limits::GUARD_CREATES_BURST;
        for left in 0..=most {
            let (old, new, rest_ms) = shares(left);
            assert!(old <= new && rest_ms <= limits::HANDOVER_REST_MS_MAX, "{left}");
            assert_eq!(old + new, left.saturating_sub(limits::GUARD_CREATES_RESERVE));
            assert_eq!(rest_ms == 0, left >= limits::GUARD_CREATES_RESERVE, "{left}");
        }
        assert!(shares(most).1 >= 28, "an instance or four, two periods: at once");
    }
}
