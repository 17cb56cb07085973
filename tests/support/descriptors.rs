//! Which instances clients can find.

use std::collections::{BTreeMap, BTreeSet};

use kit::{Json as _, Process, Value};

/// A part of the log's line when a flood has the introduction points renewed.
pub const RENEWAL: &str = "so that clients fetch the puzzle";

/// Waits until so many such renewals are over, and the old points close.
pub fn wait_for_renewal(service: &Process, count: usize) {
    service.wait_for_logs("HSDirs have the renewed introduction points", count, 200);
}

/// Returns of how many instances each descriptor of the first service has points; `None` while that
/// differs, or some HSDir has an older descriptor. A descriptor names a relay once, so of two
/// instances' points at one relay it has one.
pub fn named(service: &Process) -> Option<usize> {
    let services = kit::api(&service.socket(), "GET /api/v1/descriptors", "", 15).ok()?;
    let instances = |one: &Value| {
        let documents = one["documents"].list().iter();
        let instances = BTreeSet::from_iter(documents.flat_map(|it| it["points"].each("instance")));
        (one["hsdirs_ok"] == one["hsdirs_total"]).then_some(instances.len())
    };
    let counts = BTreeSet::from_iter(services[0]["descriptors"].as_array()?.iter().map(instances));
    counts.first().copied().flatten().filter(|_| counts.len() == 1)
}

/// Returns the numbers of the instances whose points are in the descriptors that HSDirs hold. None
/// where another node publishes: it asks them.
pub fn held(service: &Process) -> BTreeSet<u64> {
    held_with_names(service).into_keys().collect()
}

/// As [`held`], each with its name if it is another node.
pub fn held_with_names(service: &Process) -> BTreeMap<u64, Option<String>> {
    let found = service.verify();
    let hsdirs = found[0]["verification"]["hsdirs"].as_array().into_iter().flatten();
    let shares = hsdirs.filter_map(|one| one["points"].as_array()).flatten();
    let name = |instance: u64| found[0]["nodes"][instance.to_string()].as_str().map(str::to_owned);
    let instances = shares.filter_map(|share| share["instance"].as_u64());
    instances.map(|instance| (instance, name(instance))).collect()
}

/// Waits until so many instances are in the summary, and no other is left.
#[track_caller]
pub fn serves_with(service: &Process, instances: usize) {
    let what = format!("{instances} instances are published");
    service.wait_until(&what, 60, || service.aggregates(instances));
}
