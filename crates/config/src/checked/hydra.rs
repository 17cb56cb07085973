//! Checks `[hydra]`.

use std::time::Duration;

use rustbalance_policy::hydra::{Hydra, HydraMode};

use super::checker::Checker;
use crate::keys::{RawConfig, RawHydra};
use crate::limits::{
    HYDRA_HALF_LIFE_SECONDS_MAX, HYDRA_HALF_LIFE_SECONDS_MIN, HYDRA_HOLD_SECONDS_MAX,
    HYDRA_RATE_FACTOR_MAX, HYDRA_RATE_FLOOR_MAX, HYDRA_RENDEZVOUS_FLOOR_MAX,
    HYDRA_SWAPS_PER_HOUR_MAX, INSTANCES_MAX,
};
use crate::reader::At;
use crate::settings::{InstanceCount, Turbo};
use crate::value::KeyValue;

/// `swaps_per_hour`, of `[hydra]` and of `[cluster.hydra]`.
pub(super) fn check_swaps(key: KeyValue<i64>, checker: &mut Checker<'_>) -> u32 {
    checker.within(key, 1..=HYDRA_SWAPS_PER_HOUR_MAX)
}

/// `mode`, of `[hydra]` and of `[cluster.hydra]`.
pub(super) fn check_mode(typed: &At<String>, checker: &mut Checker<'_>) -> HydraMode {
    let known = HydraMode::ALL.iter().find(|(name, _)| *name == typed.value);
    known.map(|(_, mode)| *mode).unwrap_or_else(|| {
        let reason = format!("there is no mode \"{}\"", typed.value.escape_debug());
        checker.problems.push(typed.problem(reason, "write \"off\", \"manual\" or \"auto\""));
        HydraMode::Manual
    })
}

/// Move the thresholds that `[cluster.hydra]` has to `[hydra]`: a process detects floods once, for
/// its instances and as a node.
pub(super) fn join_thresholds(raw: &mut RawConfig, checker: &mut Checker<'_>) {
    let (own, nodes) = (&mut raw.hydra, &mut raw.cluster.hydra);
    for (own, nodes) in [
        (&mut own.rate_factor, nodes.rate_factor.take()),
        (&mut own.rate_floor, nodes.rate_floor.take()),
        (&mut own.harm_percent, nodes.harm_percent.take()),
        (&mut own.half_life_s, nodes.half_life_s.take()),
        (&mut own.rendezvous_floor, nodes.rendezvous_floor.take()),
        (&mut own.busy_percent, nodes.busy_percent.take()),
        (&mut own.hold_s, nodes.hold_s.take()),
    ] {
        let Some(nodes) = nodes else { continue };
        let own = own.get_or_insert_with(|| nodes.clone());
        if own.value != nodes.value {
            let reason = format!("{} is {}, and a node has one threshold", own.key, own.value);
            checker.problems.push(nodes.problem(reason, "remove one of the two"));
        }
    }
}

/// `[hydra]`, beside `[turbo]` where that makes sense.
pub(super) fn check_hydra(
    raw: &RawHydra,
    turbo: Option<&Turbo>,
    checker: &mut Checker<'_>,
) -> Hydra {
    let mode = check_mode(&raw.mode().at, checker);
    let standby = checker.within(raw.standby(), 0..=INSTANCES_MAX - 1);
    let instances = turbo.and_then(|turbo| match turbo.instances {
        _ if !turbo.enabled => Some(1),
        InstanceCount::Fixed(instances) => Some(instances),
        // As many as the machine has cores, which the preflight of `rustbalance-node` checks.
        InstanceCount::Auto => None,
    });
    if let (Some(typed), Some(instances)) = (&raw.standby, instances)
        && standby >= instances.max(1)
    {
        let (reason, fix) = match instances {
            0 => (
                "there is no instance in this process, and no other can stand by".to_owned(),
                "write [turbo] instances = 2 or more, or remove the key",
            ),
            _ => (
                format!("{standby} of {instances} instances would stand by: none would serve"),
                "write a smaller number, or more [turbo] instances",
            ),
        };
        checker.problems.push(typed.problem(reason, fix));
    }
    let rate_factor = checker.within(raw.rate_factor(), 2..=HYDRA_RATE_FACTOR_MAX);
    let hold = checker.within(raw.hold_s(), 1..=HYDRA_HOLD_SECONDS_MAX);
    let half_life = HYDRA_HALF_LIFE_SECONDS_MIN..=HYDRA_HALF_LIFE_SECONDS_MAX;
    let half_life = checker.within(raw.half_life_s(), half_life);
    // The baseline follows a flood until it is detected, which may take twice `hold_s`.
    let least = 2 * hold * u64::from(rate_factor);
    if let Some(typed) = raw.rate_factor.as_ref().filter(|_| half_life < least) {
        let reason = format!(
            "with half_life_s = {half_life}, a flood becomes the baseline before it is detected"
        );
        let fix = format!("write a smaller number, or half_life_s = {least} or more");
        checker.problems.push(typed.problem(reason, fix));
    }
    Hydra {
        mode,
        standby,
        rate_factor,
        rate_floor: checker.within(raw.rate_floor(), 1..=HYDRA_RATE_FLOOR_MAX),
        harm_percent: checker.within(raw.harm_percent(), 1..=100),
        half_life: Duration::from_secs(half_life),
        rendezvous_floor: checker.within(raw.rendezvous_floor(), 1..=HYDRA_RENDEZVOUS_FLOOR_MAX),
        busy_percent: checker.within(raw.busy_percent(), 1..=100),
        hold: Duration::from_secs(hold),
        swaps_per_hour: check_swaps(raw.swaps_per_hour(), checker),
    }
}
