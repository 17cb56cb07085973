//! Finds changed settings that a running process cannot apply until its next start. A reload
//! (SIGHUP) reports them.

use crate::full::FullConfig;
use crate::keys::{
    RawAdmin, RawCluster, RawClusterHydra, RawConfig, RawCtor, RawHydra, RawLog, RawRoulette,
    RawSingleOnion, RawTurbo, RawVault,
};
use crate::kinds::RawTable;
use crate::schema::{Effect, ExampleLine, Key, Table};

/// Returns the changed keys that take effect only at the next start. If all keys of a table need a
/// restart, the table's heading is returned in place of its keys.
pub fn differences(before: &FullConfig, now: &FullConfig) -> Vec<String> {
    let mut found = differing::<RawConfig>(before, now);
    found.extend(differing::<RawTurbo>(before, now));
    found.extend(differing::<RawHydra>(before, now));
    found.extend(differing::<RawSingleOnion>(before, now));
    found.extend(differing::<RawCtor>(before, now));
    found.extend(differing::<RawCluster>(before, now));
    found.extend(differing::<RawClusterHydra>(before, now));
    found.extend(differing::<RawRoulette>(before, now));
    found.extend(differing::<RawAdmin>(before, now));
    found.extend(differing::<RawLog>(before, now));
    found.extend(differing::<RawVault>(before, now));
    // `differing` compares printed values. These two tables are printed with their secrets
    // redacted, so compare them directly.
    if before.extension.control != now.extension.control {
        found.push("[control]".to_owned());
    }
    if before.arti != now.arti {
        found.push("[arti]".to_owned());
    }
    found
}

/// Returns the names of the changed keys of table `T` that need a restart.
fn differing<T: RawTable<Checked = FullConfig>>(
    before: &FullConfig,
    now: &FullConfig,
) -> Vec<String> {
    let keys = T::TABLE.keys.iter().zip(T::SHOWN);
    let differ = keys
        .filter(|(key, shown)| key.effect == Effect::Restart && shown(before) != shown(now))
        .map(|(key, _)| name(T::TABLE, key));
    let mut names: Vec<String> = differ.collect();
    names.dedup();
    names
}

/// Returns the name by which messages refer to a key that needs a restart.
pub(crate) fn name(table: &Table, key: &Key) -> String {
    let all_need_restart = table.keys.iter().all(|key| key.effect == Effect::Restart);
    match (table.heading, all_need_restart) {
        ("", _) if key.default.line == ExampleLine::Foreign => format!("[{}]", key.name),
        ("", _) => key.name.to_owned(),
        (heading, true) => heading.to_owned(),
        (heading, false) => format!("{heading} {}", key.name),
    }
}
