//! The capacity check of `rustbalance doctor`: estimates the bandwidth of the service's guards and
//! vanguards, and suggests a configuration for the rate given with `--rate`. Nothing is measured;
//! the figures are those of "Capacity and exposure" in docs/tuning.md.
//!
//! With `[turbo] stacks`, RustBalance runs several Tor clients (*stacks*). Each has vanguards of
//! its own. A *guard set* is the guards of a stack; stacks with different source addresses share
//! one.

use super::{Finding, Grade, finding};

/// The capacity of one stack in Mbit/s. Circuits use the guards and vanguards of a layer equally,
/// whatever their bandwidth, so the relay that saturates first limits the stack. The figure is the
/// median of random choices of relays from the consensus of 2026-04-18.
const STACK_MBIT: u32 = 195;

/// The bandwidth of a guard set in Mbit/s. A set has two guards in use, and the weighted median of
/// guard bandwidth in the consensus is 300 Mbit/s. This is an upper bound, because a guard also
/// serves other users.
const GUARD_SET_MBIT: u32 = 2 * 300;

/// The largest number of guard sets that is recommended. With more, so many relays know the
/// machine's address that single onion mode is suggested as an alternative.
const GUARD_SETS_MAX: u32 = 4;

/// Reports that no guard bounds the rate of a service in single onion mode.
pub fn of_single_onion() -> Finding {
    let text = "single onion mode: no guard bounds the rate, and the location is public; \
                `rustbalance speed` shows what the cores carry";
    finding(Grade::Ok, "capacity", text)
}

/// Reports the estimated bandwidth for these numbers of `stacks` and `guard_sets`. If `wanted_mbit`
/// exceeds it, warns and names a configuration that would be enough.
pub fn capacity(stacks: u16, guard_sets: u16, wanted_mbit: Option<u32>) -> Finding {
    let max_mbit = (u32::from(stacks) * STACK_MBIT).min(u32::from(guard_sets) * GUARD_SET_MBIT);
    let text = format!(
        "typical guards and vanguards carry about {max_mbit} Mbit/s for this configuration"
    );
    let Some(wanted_mbit) = wanted_mbit.filter(|mbit| *mbit > max_mbit) else {
        return finding(Grade::Ok, "capacity", text);
    };
    let remedy = match wanted_mbit.div_ceil(STACK_MBIT) {
        sets @ ..=GUARD_SETS_MAX => {
            format!(
                "[turbo] stacks = {sets} and at least {sets} instances, without source_addresses, \
                 and so {sets} guard sets"
            )
        }
        sets => format!("{sets} guard sets, or [single_onion] if the location may be public"),
    };
    finding(Grade::Warn, "capacity", format!("{text}; {wanted_mbit} Mbit/s need {remedy}"))
}

#[cfg(test)]
mod tests {
    use rustbalance_config::Config;

    use super::{Grade, capacity};

    #[test]
    fn a_rate_beyond_the_guards_names_the_row_that_fits() {
        assert_eq!(capacity(1, 1, Some(195)).grade, Grade::Ok);
        assert_eq!(capacity(4, 4, Some(780)).grade, Grade::Ok);
        for (rate, words) in [
            (600, "stacks = 4 and at least 4 instances"),
            (10_000, "52 guard sets, or [single_onion]"),
        ] {
            let found = capacity(1, 1, Some(rate));
            assert!(found.grade == Grade::Warn && found.text.contains(words), "{found:?}");
        }
    }

    #[test]
    fn stacks_that_share_their_guards_carry_no_more_than_these() {
        let mut config = Config::from_backends(&[], true);
        config.turbo.source_addresses = (1..=8).map(|host| [192, 0, 2, host].into()).collect();
        for (stacks, words) in [(2, "about 390 Mbit/s"), (8, "about 600 Mbit/s")] {
            let found = capacity(stacks, config.turbo.guard_sets(stacks), None);
            assert!(found.text.contains(words), "{found:?}");
        }
    }
}
