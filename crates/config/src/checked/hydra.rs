//! Checks the table `[hydra]` of the configuration file. Hydra swaps a flooded instance for a
//! standby. `[cluster.hydra]` does the same with the nodes of a cluster. Called by `check` and
//! `cluster`.
//!
//! An `At<T>` is one *entry* of the file: a value with its key and line number.

use std::time::Duration;

use rustbalance_policy::hydra::HydraConfig;
use rustbalance_status::HydraMode;

use super::checker::Checker;
use crate::keys::{RawConfig, RawHydra};
use crate::limits::{
    HYDRA_HALF_LIFE_SECONDS_MAX, HYDRA_HALF_LIFE_SECONDS_MIN, HYDRA_HOLD_SECONDS_MAX,
    HYDRA_RATE_FACTOR_MAX, HYDRA_RATE_FLOOR_MAX, HYDRA_RENDEZVOUS_FLOOR_MAX,
    HYDRA_SWAPS_PER_HOUR_MAX, INSTANCES_MAX,
};
use crate::reader::At;
use crate::settings::{InstanceCount, TurboConfig};
use crate::value::KeyValue;

/// Checks `swaps_per_hour` of `[hydra]` or `[cluster.hydra]`.
pub(super) fn check_swaps(key: KeyValue<i64>, checker: &mut Checker<'_>) -> u32 {
    checker.within(key, 1..=HYDRA_SWAPS_PER_HOUR_MAX)
}

/// Checks `mode` of `[hydra]` or `[cluster.hydra]`.
pub(super) fn check_mode(entry: &At<String>, checker: &mut Checker<'_>) -> HydraMode {
    checker.word(entry, "mode", &HydraMode::ALL).unwrap_or(HydraMode::Manual)
}

/// Moves the flood thresholds from `[cluster.hydra]` to `[hydra]`, and reports a threshold that has
/// different values in the two tables. There is only one set of thresholds, because a node counts
/// as flooded when one of its instances is.
pub(super) fn merge_thresholds(raw: &mut RawConfig, checker: &mut Checker<'_>) {
    let local = &mut raw.hydra;
    let cluster = &mut raw.cluster.hydra;
    for (local, cluster) in [
        (&mut local.rate_factor, cluster.rate_factor.take()),
        (&mut local.rate_floor, cluster.rate_floor.take()),
        (&mut local.harm_percent, cluster.harm_percent.take()),
        (&mut local.half_life_s, cluster.half_life_s.take()),
        (&mut local.rendezvous_floor, cluster.rendezvous_floor.take()),
        (&mut local.busy_percent, cluster.busy_percent.take()),
        (&mut local.hold_s, cluster.hold_s.take()),
    ] {
        let Some(cluster) = cluster else { continue };
        let local = local.get_or_insert_with(|| cluster.clone());
        if local.value != cluster.value {
            let reason = format!("{} is {}, and a node has one threshold", local.key, local.value);
            checker.problems.push(cluster.problem(reason, "remove one of the two"));
        }
    }
}

/// Checks `[hydra]`. If `turbo` is given, also checks that at least one instance is not a standby.
pub(super) fn check_hydra(
    raw: &RawHydra,
    turbo: Option<&TurboConfig>,
    checker: &mut Checker<'_>,
) -> HydraConfig {
    let mode = check_mode(&raw.mode().at, checker);
    let standby = checker.within(raw.standby(), 0..=INSTANCES_MAX - 1);
    let instances = turbo.and_then(|turbo| match turbo.instances {
        _ if !turbo.enabled => Some(1),
        InstanceCount::Fixed(instances) => Some(instances),
        // The number of instances depends on the machine, so the crate `node` makes this check
        // when the process starts.
        InstanceCount::Auto => None,
    });
    if let (Some(entry), Some(instances)) = (&raw.standby, instances)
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
        checker.problems.push(entry.problem(reason, fix));
    }
    let rate_factor = checker.within(raw.rate_factor(), 2..=HYDRA_RATE_FACTOR_MAX);
    let hold = checker.within(raw.hold_s(), 1..=HYDRA_HOLD_SECONDS_MAX);
    let half_life_range = HYDRA_HALF_LIFE_SECONDS_MIN..=HYDRA_HALF_LIFE_SECONDS_MAX;
    let half_life = checker.within(raw.half_life_s(), half_life_range);
    // A flood is a rate above `rate_factor` times the baseline, a moving average of the rate.
    // Detection may take twice `hold_s`, and meanwhile the flood raises the baseline. With a
    // half-life below this minimum, the baseline would rise so fast that the flood goes undetected.
    let half_life_min = 2 * hold * u64::from(rate_factor);
    if let Some(entry) = raw.rate_factor.as_ref().filter(|_| half_life < half_life_min) {
        let reason = format!(
            "with half_life_s = {half_life}, a flood becomes the baseline before it is detected"
        );
        let fix = format!("write a smaller number, or half_life_s = {half_life_min} or more");
        checker.problems.push(entry.problem(reason, fix));
    }
    HydraConfig {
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
