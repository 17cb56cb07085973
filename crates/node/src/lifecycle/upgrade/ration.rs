//! Rations new circuits in an upgrade in which the two processes cannot share their links.
//!
//! A guard limits the rate of new circuits from an IP address that has several links to it. The
//! *allowance* is the number of circuits that the guard would still accept in a burst; it refills
//! at a fixed rate. Both sides of the upgrade use this module to divide the allowance between the
//! two processes, and to limit each Tor stack to its process's *share*.

use std::sync::Arc;
use std::time::Duration;

use crate::network::stacks::Stacks;
use crate::services::registry::{ServiceRegistry, ServiceShared};
use rustbalance_admin::upgrade::HandoverTerms;
use rustbalance_tor::{CreateLimit, GuardShare};

use crate::lifecycle::context::ProcessContext;
use crate::limits;

/// The two processes' parts of a guard's allowance. A burst is the number of circuits that a
/// process may build without a pause.
pub(super) struct AllowanceSplit {
    pub(super) old_burst: u64,
    pub(super) new_burst: u64,
    /// How long the new process waits for the reserve to refill, before it opens its first link.
    pub(super) new_rest_ms: u64,
}

/// Divide a guard's `allowance` between the two processes, except for a reserve that neither uses.
pub(super) fn split_allowance(allowance: u64, limit: CreateLimit) -> AllowanceSplit {
    // The new process waits until the reserve is full. Meanwhile the old process builds one circuit
    // per pause, so the reserve grows by a pause's refill minus one circuit. A lower limit
    // lengthens the pause in proportion, so that growth is the same for every limit.
    let millicircuits_per_pause =
        limits::GUARD_CREATES_PER_SECOND * limits::SHARE_PAUSE_MS_OLD - 1_000;
    let millicircuits_missing = limits::GUARD_CREATES_RESERVE.saturating_sub(allowance) * 1_000;
    let old_pause_ms = GuardShare::Old(0).pause(limit).as_micros().div_ceil(1_000) as u64;
    let new_rest_ms = millicircuits_missing * old_pause_ms / millicircuits_per_pause;
    let free = allowance.saturating_sub(limits::GUARD_CREATES_RESERVE);
    // The new process gets two thirds, since it needs circuits for its introduction points and its
    // descriptor uploads. The old process needs circuits only for clients.
    AllowanceSplit { old_burst: free / 3, new_burst: free - free / 3, new_rest_ms }
}

/// In the new process: keep to the share that the old process has offered, and wait for the
/// reserve.
pub(super) async fn begin_new_share(stacks: &Stacks, terms: &HandoverTerms) {
    let burst = terms.creates.min(limits::GUARD_CREATES_MAX);
    stacks.set_share(Some(GuardShare::New(burst)));
    if terms.rest_ms > 0 {
        tracing::info!("waiting, to stay below the guards' rate limit for new circuits");
        let rest_ms = terms.rest_ms.min(limits::HANDOVER_REST_MS_MAX);
        tokio::time::sleep(Duration::from_millis(rest_ms)).await;
    }
}

/// Lift the limit once the links of the other process are gone, unless another upgrade has begun.
pub(super) async fn lift_limit_later(process: Arc<ProcessContext>) {
    tokio::time::sleep(Duration::from_millis(limits::SHARE_AFTER_MS)).await;
    if !process.lifecycle.state().is_handing_over() {
        process.components.stacks.set_share(None);
    }
}

/// Returns a timeout of `seconds`, plus the time that the new process needs, at its limited rate,
/// to build the circuits for all introduction points and descriptor uploads. The result is at most
/// `HANDOVER_SLOW_SECONDS_MAX`.
pub(super) fn extended_timeout(
    registry: &ServiceRegistry,
    stacks: &Stacks,
    seconds: u64,
) -> Duration {
    let circuits = |shared: &Arc<ServiceShared>| {
        let points = shared.service.settings.intro_points_per_instance;
        let instances = shared.service.table.point_holders().len() as u64;
        instances * u64::from(points) + limits::HSDIRS_OF_A_SERVICE
    };
    let circuits: u64 = registry.all().iter().map(circuits).sum();
    let pause = GuardShare::New(0).pause(current_limit(stacks));
    let seconds = seconds + pause.mul_f64(circuits as f64).as_secs();
    Duration::from_secs(seconds.min(limits::HANDOVER_SLOW_SECONDS_MAX))
}

/// Whether the rate limit is delaying circuits for introduction points or uploads.
pub(super) fn is_throttled(stacks: &Stacks) -> bool {
    stacks.running().any(|stack| stack.is_behind())
}

/// Returns how many circuits the guards would still accept in a burst: the minimum over all stacks.
pub(super) fn current_allowance(stacks: &Stacks) -> u64 {
    let allowance = stacks.running().map(|stack| stack.creates_left()).min();
    allowance.unwrap_or(limits::GUARD_CREATES_BURST)
}

/// Returns the guards' limit in the consensus, which all stacks share.
pub(super) fn current_limit(stacks: &Stacks) -> CreateLimit {
    stacks.running().next().map(|stack| stack.create_limit()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::{AllowanceSplit, CreateLimit, split_allowance};
    use crate::limits;

    #[test]
    fn the_reserve_is_left_alone_and_waited_for_where_it_is_gone() {
        let burst = limits::GUARD_CREATES_BURST;
        for left in 0..=burst {
            let AllowanceSplit { old_burst: old, new_burst: new, new_rest_ms: rest_ms } =
                split_allowance(left, CreateLimit::default());
            assert!(old <= new && rest_ms <= limits::HANDOVER_REST_MS_MAX, "{left}");
            assert_eq!(old + new, left.saturating_sub(limits::GUARD_CREATES_RESERVE));
            assert_eq!(rest_ms == 0, left >= limits::GUARD_CREATES_RESERVE, "{left}");
        }
        assert!(
            split_allowance(burst, CreateLimit::default()).new_burst >= 28,
            "an instance or four, two periods: at once"
        );
    }
}
