//! What a configuration's guards and vanguards carry on a given machine, and the warning if that is
//! less than `[turbo] bandwidth_mbit`. `check`, `doctor` and the start use it.

use rustbalance_types::capacity::{BEYOND_GUARDS, CapacityPlan, guard_sets_for};

use crate::full::{ConfigExtension, FullConfig, WantedBandwidth};
use crate::settings::{CircuitEngine, Config, StackCount, Turbo};

impl ConfigExtension {
    /// Returns `[turbo] bandwidth_mbit`.
    pub fn bandwidth_mbit(&self) -> Option<u32> {
        self.bandwidth.map(|bandwidth| bandwidth.mbit)
    }

    /// Whether `bandwidth_mbit` has chosen the number of stacks.
    pub fn has_derived_stacks(&self) -> bool {
        self.bandwidth.is_some_and(|bandwidth| bandwidth.sets_stacks)
    }
}

/// Returns how a process with this number of `instances` uses guards and vanguards.
pub fn plan(config: &FullConfig, instances: u16) -> CapacityPlan {
    plan_of(&config.turbo, config.extension.bandwidth, instances)
}

/// As [`Config::machine_warnings`], with the keys of `extension`.
pub fn machine_warnings(config: &Config, extension: &ConfigExtension, cpus: usize) -> Vec<String> {
    config.machine_warnings_with(cpus, extension.bandwidth)
}

/// Returns a warning with each cause, if typical relays carry less than `bandwidth`.
pub(crate) fn shortfall(
    turbo: &Turbo,
    bandwidth: WantedBandwidth,
    instances: u16,
) -> Option<String> {
    if instances == 0 {
        return Some("turbo.bandwidth_mbit has no effect, since no instance runs here".to_owned());
    }
    let plan = plan_of(turbo, Some(bandwidth), instances);
    let WantedBandwidth { mbit, sets_stacks } = bandwidth;
    let reached = plan.typical_mbit();
    if reached >= mbit {
        return None;
    }
    let mut causes = Vec::new();
    if !plan.is_weighted {
        causes.push("arti's circuits use the relays evenly, so remove `circuits`".to_owned());
    }
    match guard_sets_for(mbit) {
        None => causes.push(format!("that rate needs {BEYOND_GUARDS}")),
        Some(sets) if plan.stacks >= sets => {}
        Some(sets) if sets_stacks => causes.push(format!(
            "each of {sets} stacks needs an instance, so raise `instances` from {instances}"
        )),
        Some(sets) => causes.push(format!("it takes {sets} stacks, and there are {}", plan.stacks)),
    }
    if plan.guard_sets() < plan.stacks {
        causes.push("stacks with different `source_addresses` share their guards".to_owned());
    }
    Some(format!(
        "turbo.bandwidth_mbit: typical relays carry about {reached} Mbit/s with these settings, \
         not {mbit}: {}",
        causes.join("; ")
    ))
}

fn plan_of(turbo: &Turbo, bandwidth: Option<WantedBandwidth>, instances: u16) -> CapacityPlan {
    let has_stacks = turbo.stacks != StackCount::Number(1);
    CapacityPlan {
        instances,
        stacks: turbo.stack_count(instances),
        sources: u16::try_from(turbo.source_addresses.len()).unwrap_or(u16::MAX).max(1),
        is_weighted: bandwidth.is_some() && turbo.circuits == CircuitEngine::Native,
        has_explicit_stacks: bandwidth.map_or(has_stacks, |bandwidth| !bandwidth.sets_stacks),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{FullConfig, machine_warnings, plan};
    use crate::ConfigError;
    use crate::explain::explain;
    use crate::restart::differences;

    fn read(text: &str) -> Result<FullConfig, ConfigError> {
        FullConfig::from_text(text, Path::new("/etc/rustbalance.toml"))
    }

    fn with_turbo(lines: &str) -> Result<FullConfig, ConfigError> {
        read(&format!(
            "[[service]]\n[[service.port]]\nvirtual = 80\nhello = true\n[turbo]\n{lines}"
        ))
    }

    fn good(lines: &str) -> FullConfig {
        with_turbo(lines).unwrap_or_else(|error| panic!("{error}"))
    }

    #[test]
    fn the_rate_chooses_the_stacks_unless_the_file_has_them() {
        let stacks = |mbit: u32| plan(&good(&format!("bandwidth_mbit = {mbit}")), 16).stacks;
        assert_eq!([1, 400, 401, 700, 701, 1200].map(stacks), [1, 1, 2, 2, 4, 4]);
        for (lines, stacks) in
            [("= 1000\nstacks = 1", 1), ("= 60\nstacks = 3", 3), ("= 5000\nstacks = 6", 6)]
        {
            let plan = plan(&good(&format!("bandwidth_mbit {lines}")), 16);
            assert!(plan.stacks == stacks && plan.is_weighted, "{plan:?}");
        }
        assert!(!plan(&good("stacks = 4"), 16).is_weighted);
    }

    #[test]
    fn a_rate_that_may_be_a_typing_error_is_refused_with_the_ways_on() {
        let single_onion = "400\n[single_onion]\nenabled = true\nlocation_is_public = true";
        for (value, words) in [
            ("1201", "with `stacks`, or use a cluster of several machines, or [single_onion]"),
            ("99999999999999999999", "write at most 1200"),
            ("100001\nstacks = 2", "out of range"),
            ("0", "0 is no bandwidth"),
            ("-5\nstacks = 2", "-5 is no bandwidth"),
            (single_onion, "in single onion mode"),
        ] {
            let error = with_turbo(&format!("bandwidth_mbit = {value}")).expect_err(value);
            assert_eq!(error.problems().len(), 1, "{error}");
            assert_eq!(error.problems()[0].key, "turbo.bandwidth_mbit");
            assert!(error.to_string().contains(words), "{error}");
        }
    }

    #[test]
    fn a_rate_that_cannot_be_reached_is_warned_of_with_the_rate_that_can() {
        let warnings = |lines: &str| {
            let config = good(&format!("bandwidth_mbit = 1000\n{lines}"));
            machine_warnings(&config, &config.extension, 8)
        };
        assert_eq!(warnings(""), [""; 0]);
        for (lines, rate, cause) in [
            ("instances = 2", 700, "raise `instances` from 2"),
            ("enabled = false", 400, "raise `instances` from 1"),
            ("stacks = 2", 700, "it takes 4 stacks, and there are 2"),
            ("source_addresses = [\"192.0.2.1\", \"192.0.2.2\"]", 700, "share their guards"),
            ("circuits = \"arti\"", 290, "remove `circuits`"),
        ] {
            let [warning] = &warnings(lines)[..] else { panic!("{lines}: {:?}", warnings(lines)) };
            assert!(warning.contains(&format!("about {rate} Mbit/s")), "{warning}");
            assert!(warning.ends_with(cause), "{warning}");
        }
    }

    #[test]
    fn the_explanation_is_the_same_configuration_and_a_change_needs_a_new_process() {
        let config = good("bandwidth_mbit = 1000\ninstances = 2");
        let again = read(&explain(&config)).expect("the printed text is valid");
        assert_eq!((&again.turbo, &again.extension), (&config.turbo, &config.extension));
        let changed = good("bandwidth_mbit = 400\ninstances = 2");
        assert_eq!(differences(&config, &changed), ["[turbo] bandwidth_mbit"]);
    }
}
