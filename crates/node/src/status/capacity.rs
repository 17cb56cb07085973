//! The part of the status that says what the relays carry, whether they or the cores are the limit,
//! and which keys raise that limit.

use rustbalance_status::{CapacityLimit, CapacityStatus, FullStatus, TurboStatus};
use rustbalance_tor::stack::native;
use rustbalance_types::capacity::{BEYOND_GUARDS, CapacityPlan};

use crate::health::bottleneck::CapacityAdvice;
use crate::wiring::Components;

/// Neither cores nor relays count as the limit while less than this percentage of both is used. The
/// estimate of the relays can be wrong by a factor of two.
const LIMIT_PERCENT_MIN: u64 = 50;

/// Returns the status with the estimate alone; `None` if the process has no instance.
pub(super) fn estimate(components: &Components) -> Option<CapacityStatus> {
    if components.instances.all().is_empty() {
        return None;
    }
    let mut capacity = CapacityStatus::default();
    capacity.relays_mbit = native::relays_mbit(&Vec::from_iter(components.stacks.running()));
    capacity.weighted = components.stacks.is_weighted;
    Some(capacity)
}

/// Adds the limit and the advice to a status that has the recent figures.
pub(super) fn add_limit(status: &mut FullStatus, components: &Components) {
    let Some(capacity) = &mut status.capacity else { return };
    capacity.limit = limit(capacity);
    let turbo = &status.turbo_status;
    capacity.advice = capacity.limit.map(|limit| advice(limit, plan(components, turbo), turbo));
}

/// Returns how either limit could be raised.
pub(super) fn advice_for(components: &Components, turbo: &TurboStatus) -> CapacityAdvice {
    let advice = |limit| advice(limit, plan(components, turbo), turbo);
    CapacityAdvice { cores: advice(CapacityLimit::Cores), relays: advice(CapacityLimit::Relays) }
}

fn plan(components: &Components, turbo: &TurboStatus) -> CapacityPlan {
    let stacks = &components.stacks;
    let configured = &components.config.borrow().turbo;
    CapacityPlan {
        instances: turbo.instances,
        stacks: stacks.count(),
        sources: stacks.plan().sources(),
        is_weighted: stacks.is_weighted,
        has_explicit_stacks: !configured.has_derived_stacks
            && (stacks.is_weighted || stacks.count() > 1),
    }
}

fn limit(capacity: &CapacityStatus) -> Option<CapacityLimit> {
    let used = [
        (CapacityLimit::Cores, capacity.cores_used_percent),
        (CapacityLimit::Relays, capacity.relays_used_percent),
    ];
    let (limit, percent) = used.into_iter().max_by_key(|(_, percent)| *percent)?;
    (percent >= Some(LIMIT_PERCENT_MIN)).then_some(limit)
}

fn advice(limit: CapacityLimit, plan: CapacityPlan, turbo: &TurboStatus) -> String {
    if limit == CapacityLimit::Relays {
        return match plan.next_mbit().and_then(|mbit| plan.keys_for(mbit)) {
            Some((keys, _)) => format!("write [turbo] {keys}"),
            None => format!("use {BEYOND_GUARDS}"),
        };
    }
    if !turbo.enabled {
        "write [turbo] enabled = true".to_owned()
    } else if turbo.instances < turbo.cores {
        format!("write [turbo] instances = {}", turbo.cores)
    } else {
        "use more cores, or a cluster of several machines".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::{CapacityPlan, CapacityStatus, TurboStatus, advice, limit};

    #[test]
    fn the_fuller_of_cores_and_relays_is_the_limit_once_it_is_half_used() {
        let advised = |cores, relays, instances| {
            let mut capacity = CapacityStatus::default();
            capacity.cores_used_percent = Some(cores);
            capacity.relays_used_percent = relays;
            let mut turbo = TurboStatus::default();
            turbo.enabled = true;
            turbo.instances = instances;
            turbo.cores = 8;
            let plan = CapacityPlan {
                instances,
                stacks: 1,
                sources: 1,
                is_weighted: true,
                has_explicit_stacks: false,
            };
            limit(&capacity).map(|limit| advice(limit, plan, &turbo)).unwrap_or_default()
        };
        assert_eq!(advised(49, Some(49), 4), "");
        assert_eq!(advised(60, Some(140), 4), "write [turbo] bandwidth_mbit = 700");
        assert_eq!(advised(90, Some(60), 4), "write [turbo] instances = 8");
        assert_eq!(advised(90, None, 8), "use more cores, or a cluster of several machines");
    }
}
