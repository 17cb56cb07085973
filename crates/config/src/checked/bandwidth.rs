//! Checks `[turbo] bandwidth_mbit`, and derives the number of Tor stacks from it. Each stack shows
//! the machine to two more guards, so a rate that may be a typing error is refused.

use rustbalance_types::capacity::{AUTOMATIC_MBIT_MAX, BEYOND_GUARDS, guard_sets_for};

use super::checker::Checker;
use crate::keys::RawConfig;
use crate::limits::BANDWIDTH_MBIT_MAX;
use crate::settings::{StackCount, TurboConfig};

/// Records the key in `turbo`. Unless the file has `stacks`, sets them too.
pub(super) fn check_bandwidth(
    raw: &RawConfig,
    turbo: Option<&mut TurboConfig>,
    checker: &mut Checker<'_>,
) {
    let Some(entry) = &raw.turbo.bandwidth_mbit else { return };
    let sets_stacks = raw.turbo.stacks.is_none();
    let problem = if raw.single_onion.enabled().value() {
        let reason = "in single onion mode no guard or vanguard limits the bandwidth";
        entry.problem(reason, "remove the key")
    } else if entry.value < 1 {
        let fix = "write the Mbit/s that the service has to carry, or remove the key";
        entry.problem(format!("{} is no bandwidth", entry.value), fix)
    } else if sets_stacks && entry.value > AUTOMATIC_MBIT_MAX.into() {
        let reason = format!(
            "{} Mbit/s need more than four stacks, and each stack shows this machine's address to \
             two more guards",
            entry.value
        );
        let fix = format!(
            "write at most {AUTOMATIC_MBIT_MAX}, or choose the number yourself with `stacks`, or \
             use {BEYOND_GUARDS}"
        );
        entry.problem(reason, fix)
    } else {
        let mbit = checker.number(Some(entry), 1..=BANDWIDTH_MBIT_MAX, 1);
        let Some(turbo) = turbo else { return };
        turbo.bandwidth_mbit = Some(mbit);
        turbo.has_derived_stacks = sets_stacks;
        if sets_stacks {
            turbo.stacks = StackCount::Number(guard_sets_for(mbit).unwrap_or(1));
        }
        return;
    };
    checker.problems.push(problem);
}
