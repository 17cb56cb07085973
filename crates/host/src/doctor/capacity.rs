//! The capacity check of `rustbalance doctor`: estimates the bandwidth of the service's guards, and
//! suggests a configuration for the rate given with `--rate`. Nothing is measured; the figures are
//! those of "Capacity and exposure" in docs/tuning.md.
//!
//! A *guard set* is the guards of one Tor client. With `[turbo] stacks`, RustBalance runs several
//! Tor clients, which can have separate sets.

use rustbalance_config::Config;

use super::{Finding, Grade, finding};

/// The bandwidth of a guard set in Mbit/s. A set has two guards in use, and the weighted median of
/// guard bandwidth in the consensus is 300 Mbit/s. This is an upper bound, because a guard also
/// serves other users.
const GUARD_SET_MBIT: u32 = 2 * 300;

/// The largest number of guard sets that is recommended. With more, so many relays know the
/// machine's address that single onion mode is suggested as an alternative.
const GUARD_SETS_MAX: u32 = 4;

/// Reports the bandwidth of `guard_sets` guard sets. If `wanted_mbit` exceeds it, warns and names a
/// configuration that would be enough.
pub fn capacity(config: &Config, guard_sets: u32, wanted_mbit: Option<u32>) -> Finding {
    if config.single_onion().is_some() {
        let text = "single onion mode: no guard bounds the rate, and the location is public; \
                    `rustbalance speed` shows what the cores carry";
        return finding(Grade::Ok, "capacity", text);
    }
    let max_mbit = guard_sets.max(1) * GUARD_SET_MBIT;
    let text = format!("typical guards carry at most {max_mbit} Mbit/s for this configuration");
    let Some(wanted_mbit) = wanted_mbit.filter(|mbit| *mbit > max_mbit) else {
        return finding(Grade::Ok, "capacity", text);
    };
    let remedy = match wanted_mbit.div_ceil(GUARD_SET_MBIT) {
        sets @ ..=GUARD_SETS_MAX => {
            format!("{sets} guard sets or more: [turbo] stacks = {sets} without source_addresses")
        }
        sets => format!("{sets} guard sets, or [single_onion] if the location may be public"),
    };
    finding(Grade::Warn, "capacity", format!("{text}; {wanted_mbit} Mbit/s need {remedy}"))
}

#[cfg(test)]
mod tests {
    use super::{Config, Grade, capacity};

    #[test]
    fn a_rate_beyond_the_guards_names_the_row_that_fits() {
        let config = Config::from_backends(&[], true);
        assert_eq!(capacity(&config, 1, Some(600)).grade, Grade::Ok);
        assert_eq!(capacity(&config, 2, Some(1000)).grade, Grade::Ok);
        for (rate, words) in [(1000, "stacks = 2"), (10_000, "17 guard sets, or [single_onion]")] {
            let found = capacity(&config, 1, Some(rate));
            assert!(found.grade == Grade::Warn && found.text.contains(words), "{found:?}");
        }
    }
}
