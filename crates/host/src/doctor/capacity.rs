//! The capacity check of `rustbalance doctor`: estimates the bandwidth of the service's guards and
//! vanguards, and suggests a configuration for the rate given with `--rate`. Nothing is measured;
//! the figures are those of "Capacity and exposure" in docs/tuning.md.
//!
//! With `[turbo] stacks`, RustBalance runs several Tor clients (*stacks*). Each has vanguards of
//! its own. A *guard set* is the guards of a stack; stacks with different source addresses share
//! one.

use rustbalance_config::Config;

use super::{Finding, Grade, finding};

/// The rate in Mbit/s at which the first of a stack's guards and vanguards is full: the median of
/// draws from the consensus of 2026-04-18. Circuits use the relays of a layer equally, whatever
/// their bandwidth.
const STACK_MBIT: u32 = 195;

/// The bandwidth of a guard set in Mbit/s. A set has two guards in use, and the weighted median of
/// guard bandwidth in the consensus is 300 Mbit/s. This is an upper bound, because a guard also
/// serves other users.
const GUARD_SET_MBIT: u32 = 2 * 300;

/// The largest number of guard sets that is recommended. With more, so many relays know the
/// machine's address that single onion mode is suggested as an alternative.
const GUARD_SETS_MAX: u32 = 4;

/// Reports the bandwidth of so many stacks. If `wanted_mbit` exceeds it, warns and names a
/// configuration that would be enough.
pub fn capacity(config: &Config, stacks: u16, wanted_mbit: Option<u32>) -> Finding {
    if config.single_onion().is_some() {
        let text = "single onion mode: no guard bounds the rate, and the location is public; \
                    `rustbalance speed` shows what the cores carry";
        return finding(Grade::Ok, "capacity", text);
    }
    let guard_sets = u32::from(config.turbo.guard_sets(stacks.max(1)));
    let max_mbit = (u32::from(stacks.max(1)) * STACK_MBIT).min(guard_sets * GUARD_SET_MBIT);
    let text = format!(
        "typical guards and vanguards carry about {max_mbit} Mbit/s for this configuration"
    );
    let Some(wanted_mbit) = wanted_mbit.filter(|mbit| *mbit > max_mbit) else {
        return finding(Grade::Ok, "capacity", text);
    };
    let remedy = match wanted_mbit.div_ceil(STACK_MBIT) {
        sets @ ..=GUARD_SETS_MAX => {
            format!("[turbo] stacks = {sets} without source_addresses, and so {sets} guard sets")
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
        assert_eq!(capacity(&config, 1, Some(195)).grade, Grade::Ok);
        assert_eq!(capacity(&config, 4, Some(780)).grade, Grade::Ok);
        for (rate, words) in [(600, "stacks = 4"), (10_000, "52 guard sets, or [single_onion]")] {
            let found = capacity(&config, 1, Some(rate));
            assert!(found.grade == Grade::Warn && found.text.contains(words), "{found:?}");
        }
    }

    #[test]
    fn stacks_that_share_their_guards_carry_no_more_than_these() {
        let mut config = Config::from_backends(&[], true);
        config.turbo.source_addresses = (1..=8).map(|host| [192, 0, 2, host].into()).collect();
        for (stacks, words) in [(2, "about 390 Mbit/s"), (8, "about 600 Mbit/s")] {
            let found = capacity(&config, stacks, None);
            assert!(found.text.contains(words), "{found:?}");
        }
    }
}
