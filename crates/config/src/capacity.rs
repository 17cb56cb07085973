//! What a configuration's guards and vanguards carry on a given machine, and the warnings that
//! depend on that machine. `check`, `doctor` and the start use it.

use rustbalance_types::capacity::{BEYOND_GUARDS, CapacityPlan, guard_sets_for};

use crate::full::FullConfig;
use crate::settings::{CircuitEngine, StackCount, TurboConfig};

/// Returns how a process with this number of `instances` uses guards and vanguards.
pub fn plan(turbo: &TurboConfig, instances: u16) -> CapacityPlan {
    let has_bandwidth = turbo.bandwidth_mbit.is_some();
    let has_stacks = has_bandwidth || turbo.stacks != StackCount::Number(1);
    CapacityPlan {
        instances,
        stacks: turbo.stack_count(instances),
        sources: u16::try_from(turbo.source_addresses.len()).unwrap_or(u16::MAX).max(1),
        is_weighted: has_bandwidth && turbo.circuits == CircuitEngine::Native,
        has_explicit_stacks: has_stacks && !turbo.has_derived_stacks,
    }
}

/// Returns warnings in addition to [`FullConfig::warnings`], for a process with this number of
/// `instances` and `cpus`. An operator who has asked for a bandwidth is warned if it cannot be
/// reached, and not of the guards that it takes.
pub fn machine_warnings(config: &FullConfig, instances: u16, cpus: usize) -> Vec<String> {
    let mut warnings = Vec::new();
    let cores = config.turbo.cores.as_ref().map_or(cpus, Vec::len);
    if usize::from(instances) > cores {
        warnings.push(format!(
            "turbo.instances: {instances} instances on {cores} cores share them and serve no \
             more than {cores} instances would; write \"auto\""
        ));
    }
    let stacks = config.turbo.stack_count(instances);
    let sets = config.turbo.guard_sets(stacks);
    if let Some(mbit) = config.turbo.bandwidth_mbit {
        warnings.extend(shortfall(&config.turbo, mbit, instances));
    } else if sets > 1 {
        warnings.push(format!(
            "turbo.stacks: {stacks} stacks have {sets} sets of guards, so {sets} times as many \
             relays know this machine as with one stack; use fewer stacks or more \
             source_addresses"
        ));
    }
    let daemons = config.ctor.instances;
    let cpus_needed = usize::from(daemons) + usize::from(instances);
    if daemons > 0 && cpus_needed > cpus {
        warnings.push(format!(
            "ctor.instances: {instances} instances and {daemons} C tor daemons share {cpus} \
             CPUs; lower turbo.instances or ctor.instances"
        ));
    }
    if daemons > 0 {
        let sets = u32::from(daemons) + u32::from(sets);
        warnings.push(format!(
            "ctor.instances: {daemons} C tor daemons choose guards of their own, so that \
             {daemons} more sets of guards, {sets} in all, know this machine; a guard that \
             several daemons choose sees several connections from one address, and may refuse \
             their circuits"
        ));
    }
    if config.turbo.source_addresses.len() > usize::from(stacks) {
        warnings.push(format!(
            "turbo.source_addresses: {stacks} stacks use the first {stacks} of {} addresses",
            config.turbo.source_addresses.len()
        ));
    }
    for service in &config.services {
        if service.settings.pow.enabled && service.settings.intro_dos.is_some() {
            warnings.push(format!(
                "service \"{}\": with dos_rate_per_second, relays drop introductions whatever \
                 their proof of work; remove that key",
                service.settings.name
            ));
        }
    }
    warnings
}

/// Returns a warning with each cause, if typical relays carry less than `mbit`.
fn shortfall(turbo: &TurboConfig, mbit: u32, instances: u16) -> Option<String> {
    if instances == 0 {
        return Some("turbo.bandwidth_mbit has no effect, since no instance runs here".to_owned());
    }
    let plan = plan(turbo, instances);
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
        Some(sets) if turbo.has_derived_stacks => causes.push(format!(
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
        let stacks = |mbit: u32| plan(&good(&format!("bandwidth_mbit = {mbit}")).turbo, 16).stacks;
        assert_eq!([1, 400, 401, 700, 701, 1200].map(stacks), [1, 1, 2, 2, 4, 4]);
        for (lines, stacks) in
            [("= 1000\nstacks = 1", 1), ("= 60\nstacks = 3", 3), ("= 5000\nstacks = 6", 6)]
        {
            let plan = plan(&good(&format!("bandwidth_mbit {lines}")).turbo, 16);
            assert!(plan.stacks == stacks && plan.is_weighted, "{plan:?}");
        }
        assert!(!plan(&good("stacks = 4").turbo, 16).is_weighted);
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
            machine_warnings(&config, config.turbo.instance_count(8), 8)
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
        assert_eq!(again.turbo, config.turbo);
        let changed = good("bandwidth_mbit = 400\ninstances = 2");
        assert_eq!(differences(&config, &changed), ["[turbo] bandwidth_mbit"]);
    }
}
