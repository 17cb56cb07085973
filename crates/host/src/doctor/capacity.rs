//! The capacity check of `rustbalance doctor`: names the bandwidth of typical guards and vanguards,
//! and suggests a configuration for the rate given with `--rate`. Nothing is measured; the figures
//! are those of [`rustbalance_types::capacity`].

use rustbalance_types::capacity::{BEYOND_GUARDS, CapacityPlan};

use super::{Finding, Grade, finding};

/// Reports that no guard bounds the rate of a service in single onion mode.
pub fn of_single_onion() -> Finding {
    let text = "single onion mode: no guard bounds the rate, and the location is public; \
                `rustbalance speed` shows what the cores carry";
    finding(Grade::Ok, "capacity", text)
}

/// Reports the typical bandwidth of `plan`. If `wanted_mbit` exceeds it, warns and names the keys
/// that would be enough. Either way, says how many guards see the machine.
pub fn capacity(plan: CapacityPlan, wanted_mbit: Option<u32>) -> Finding {
    let max_mbit = plan.typical_mbit();
    let text = format!(
        "typical guards and vanguards carry about {max_mbit} Mbit/s for this configuration"
    );
    let Some(wanted_mbit) = wanted_mbit.filter(|mbit| *mbit > max_mbit) else {
        return finding(Grade::Ok, "capacity", format!("{text}; {}", plan.price()));
    };
    let remedy = match plan.keys_for(wanted_mbit) {
        Some((keys, enough)) => format!("[turbo] {keys}; then {}", enough.price()),
        None => BEYOND_GUARDS.to_owned(),
    };
    finding(Grade::Warn, "capacity", format!("{text}; {wanted_mbit} Mbit/s need {remedy}"))
}

#[cfg(test)]
mod tests {
    use super::{CapacityPlan, Grade, capacity};

    #[test]
    fn a_rate_beyond_the_relays_names_the_keys_and_their_price() {
        let default = CapacityPlan {
            instances: 4,
            stacks: 1,
            sources: 1,
            is_weighted: false,
            has_explicit_stacks: false,
        };
        assert_eq!(capacity(default, Some(195)).grade, Grade::Ok);
        let even = capacity(CapacityPlan { stacks: 4, ..default }, Some(780));
        assert!(even.grade == Grade::Warn && even.text.contains("about 290 Mbit/s"), "{even:?}");
        for (rate, words) in [
            (240, "bandwidth_mbit = 240; then 2 guards see"),
            (
                1000,
                "bandwidth_mbit = 1000; then 8 guards see this machine's address, as with 4 tor",
            ),
            (1500, "bandwidth_mbit = 1500, stacks = 6, instances = 6; then 12 guards see"),
            (10_000, "need a cluster of several machines, or [single_onion]"),
        ] {
            let found = capacity(default, Some(rate));
            assert!(found.grade == Grade::Warn && found.text.contains(words), "{found:?}");
        }
    }
}
