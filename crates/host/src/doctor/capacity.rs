//! Which row of the table "Capacity and exposure" carries a wanted rate: a calculation.

use rustbalance_config::Config;

use super::{Finding, Grade, finding};

/// Mbit/s of a guard set: two guards in use, each of the consensus's weighted median bandwidth.
/// Their other users take a part of it.
const GUARD_SET_MBIT: u32 = 2 * 300;

/// With more sets, so many relays know the machine that it has little left to hide.
const GUARD_SETS_MAX: u32 = 4;

/// What the guards of a configuration with so many `sets` carry, and what fits `wanted` Mbit/s.
pub fn capacity(config: &Config, sets: u32, wanted: Option<u32>) -> Finding {
    if config.single_onion().is_some() {
        let text = "single onion mode: no guard bounds the rate, and the location is public; \
                    `rustbalance speed` shows what the cores carry";
        return finding(Grade::Ok, "capacity", text);
    }
    let most = sets.max(1) * GUARD_SET_MBIT;
    let text = format!("typical guards carry at most {most} Mbit/s for this configuration");
    let Some(wanted) = wanted.filter(|wanted| *wanted > most) else {
        return finding(Grade::Ok, "capacity", text);
    };
    let remedy = match wanted.div_ceil(GUARD_SET_MBIT) {
        sets @ ..=GUARD_SETS_MAX => {
            format!("{sets} guard sets or more: [turbo] stacks = {sets} without source_addresses")
        }
        sets => format!("{sets} guard sets, or [single_onion] if the location may be public"),
    };
    finding(Grade::Warn, "capacity", format!("{text}; {wanted} Mbit/s need {remedy}"))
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
