//! Finds the changes to a configuration that a reload applies, and those that need a start.
//!
//! A reload (SIGHUP) fails for the changes that [`protections`] finds. Otherwise it calls
//! [`differences`], and reports the result to the operator.

use std::collections::BTreeSet;

use crate::full::FullConfig;
use crate::keys::{
    RawAdmin, RawCluster, RawClusterHydra, RawConfig, RawCtor, RawHydra, RawLog, RawRoulette,
    RawSingleOnion, RawTurbo, RawVault,
};
use crate::kinds::RawTable;
use crate::schema::{Effect, ExampleLine, Key, Table};

/// The tables of `[arti]` that have no say in who sees the service's links or circuits.
const ARTI_TUNING: [&str; 5] =
    ["circuit_timing", "download_schedule", "preemptive_circuits", "stream_timeouts", "system"];

/// Returns those of the [`differences`] that may be meant to protect the service: they change how
/// it reaches Tor, or who may reach the process or its keys.
pub fn protections(old: &FullConfig, new: &FullConfig) -> Vec<String> {
    fn is_withdrawn<T: PartialEq>(old: &Option<T>, new: &Option<T>) -> bool {
        old.is_some() && old != new
    }
    let has_control_port = old.control.listen.is_some();
    let has_dashboard = old.admin.listen.is_some();
    let loses_host = old.admin.hosts.iter().any(|host| !new.admin.hosts.contains(host));
    let keys = [
        ("trusted_group", is_withdrawn(&old.trusted_group, &new.trusted_group)),
        ("[vault] memory", new.vault.requires_memory && !old.vault.requires_memory),
        ("[turbo] source_addresses", old.turbo.source_addresses != new.turbo.source_addresses),
        ("[admin] listen", is_withdrawn(&old.admin.listen, &new.admin.listen)),
        ("[admin] hosts", has_dashboard && loses_host),
        (
            "[admin] metrics_token_file",
            is_withdrawn(&old.admin.metrics_token_file, &new.admin.metrics_token_file),
        ),
        ("[control]", has_control_port && old.control != new.control),
    ];
    let keys = keys.into_iter().filter(|(_, differs)| *differs).map(|(key, _)| key.to_owned());
    let tables: BTreeSet<&String> = old.arti.keys().chain(new.arti.keys()).collect();
    let tables = tables.into_iter().filter(|table| {
        !ARTI_TUNING.contains(&table.as_str()) && old.arti.get(*table) != new.arti.get(*table)
    });
    keys.chain(tables.map(|table| format!("[arti.{table}]"))).collect()
}

/// Returns the keys that differ between the two configurations and take effect only at the next
/// start. If all keys of a table need a restart, its heading is returned in place of its keys.
pub fn differences(old: &FullConfig, new: &FullConfig) -> Vec<String> {
    let mut names = changed_process_keys(old, new, Effect::Restart);
    // Name the key that the operator has changed, and not the stacks that follow from it.
    if old.turbo.bandwidth_mbit != new.turbo.bandwidth_mbit
        && [old, new].iter().any(|config| config.turbo.has_derived_stacks)
    {
        names.retain(|name| name != "[turbo] stacks");
    }
    // `changed_keys` compares values in their printed form, in which secrets are redacted. It would
    // miss a changed secret in `[control]` or `[arti]`, so compare these two tables directly.
    if old.control != new.control {
        names.push("[control]".to_owned());
    }
    if old.arti != new.arti {
        names.push("[arti]".to_owned());
    }
    names
}

/// Returns the keys outside of the services and listeners that differ, and that a reload applies.
pub fn applied(old: &FullConfig, new: &FullConfig) -> Vec<String> {
    changed_process_keys(old, new, Effect::Reload)
}

/// Returns the notice for a number of instances that a reload cannot apply, since the process would
/// gain or lose a kind of instance.
pub fn zero_notice(key: &str) -> String {
    format!("{key}: this change from or to 0 takes effect after a restart")
}

fn changed_process_keys(old: &FullConfig, new: &FullConfig, effect: Effect) -> Vec<String> {
    let tables = [
        changed_keys::<RawConfig>,
        changed_keys::<RawTurbo>,
        changed_keys::<RawHydra>,
        changed_keys::<RawSingleOnion>,
        changed_keys::<RawCtor>,
        changed_keys::<RawCluster>,
        changed_keys::<RawClusterHydra>,
        changed_keys::<RawRoulette>,
        changed_keys::<RawAdmin>,
        changed_keys::<RawLog>,
        changed_keys::<RawVault>,
    ];
    tables.into_iter().flat_map(|changed| changed(old, new, effect)).collect()
}

/// Returns the names of the changed keys of table `T` that have this `effect`.
fn changed_keys<T: RawTable<Checked = FullConfig>>(
    old: &FullConfig,
    new: &FullConfig,
    effect: Effect,
) -> Vec<String> {
    // `T::SHOWN` has a function for each key, which returns the key's value in printed form.
    let keys = T::TABLE.keys.iter().zip(T::SHOWN);
    let changed = keys
        .filter(|(key, print)| key.effect == effect && print(old) != print(new))
        .map(|(key, _)| display_name(T::TABLE, key));
    let mut names: Vec<String> = changed.collect();
    names.dedup();
    names
}

/// Returns the name by which messages refer to a key.
pub(crate) fn display_name(table: &Table, key: &Key) -> String {
    let all_need_restart = table.keys.iter().all(|key| key.effect == Effect::Restart);
    // The top-level table has an empty heading. A `Foreign` key there is a whole table that another
    // crate reads, such as `[arti]`.
    match (table.heading, all_need_restart) {
        ("", _) if key.default.line == ExampleLine::Foreign => format!("[{}]", key.name),
        ("", _) => key.name.to_owned(),
        (heading, true) => heading.to_owned(),
        (heading, false) => format!("{heading} {}", key.name),
    }
}
