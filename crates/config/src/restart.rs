//! Finds the changes to a configuration that a running process cannot apply until its next start.
//!
//! A reload (SIGHUP) calls [`differences`], and reports the result to the operator.

use crate::full::FullConfig;
use crate::keys::{
    RawAdmin, RawCluster, RawClusterHydra, RawConfig, RawCtor, RawHydra, RawLog, RawRoulette,
    RawSingleOnion, RawTurbo, RawVault,
};
use crate::kinds::RawTable;
use crate::schema::{Effect, ExampleLine, Key, Table};

/// Returns the keys that differ between the two configurations and take effect only at the next
/// start. If all keys of a table need a restart, its heading is returned in place of its keys.
pub fn differences(old: &FullConfig, new: &FullConfig) -> Vec<String> {
    let mut names = changed_keys::<RawConfig>(old, new);
    names.extend(changed_keys::<RawTurbo>(old, new));
    // Name the key that the operator has changed, and not the stacks that follow from it.
    if old.extension.bandwidth_mbit() != new.extension.bandwidth_mbit()
        && [old, new].iter().any(|config| config.extension.has_derived_stacks())
    {
        names.retain(|name| name != "[turbo] stacks");
    }
    names.extend(changed_keys::<RawHydra>(old, new));
    names.extend(changed_keys::<RawSingleOnion>(old, new));
    names.extend(changed_keys::<RawCtor>(old, new));
    names.extend(changed_keys::<RawCluster>(old, new));
    names.extend(changed_keys::<RawClusterHydra>(old, new));
    names.extend(changed_keys::<RawRoulette>(old, new));
    names.extend(changed_keys::<RawAdmin>(old, new));
    names.extend(changed_keys::<RawLog>(old, new));
    names.extend(changed_keys::<RawVault>(old, new));
    // `changed_keys` compares values in their printed form, in which secrets are redacted. It would
    // miss a changed secret in `[control]` or `[arti]`, so compare these two tables directly.
    if old.extension.control != new.extension.control {
        names.push("[control]".to_owned());
    }
    if old.arti != new.arti {
        names.push("[arti]".to_owned());
    }
    names
}

/// Returns the names of the changed keys of table `T` that need a restart.
fn changed_keys<T: RawTable<Checked = FullConfig>>(
    old: &FullConfig,
    new: &FullConfig,
) -> Vec<String> {
    // `T::SHOWN` has a function for each key, which returns the key's value in printed form.
    let keys = T::TABLE.keys.iter().zip(T::SHOWN);
    let changed = keys
        .filter(|(key, print)| key.effect == Effect::Restart && print(old) != print(new))
        .map(|(key, _)| display_name(T::TABLE, key));
    let mut names: Vec<String> = changed.collect();
    names.dedup();
    names
}

/// Returns the name by which messages refer to a key that needs a restart.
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
