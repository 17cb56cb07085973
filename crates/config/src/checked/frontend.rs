//! Checks `master_onion_addresses`, which makes a service one instance of an OnionBalance, and
//! refuses the keys that cannot work beside it. Called by `service` and `check`.

use rustbalance_onion::config::OnionAddress;
use rustbalance_onion::frontend::{NO_CLIENTS, NO_CLUSTER, NO_EXTERNALS, NO_PUZZLE, NO_SWAP};
use rustbalance_policy::hydra::HydraConfig;
use rustbalance_status::HydraMode;

use super::checker::Checker;
use crate::address;
use crate::keys::{RawConfig, RawService};
use crate::limits::MASTER_ADDRESSES_MAX;
use crate::reader::At;

/// Checks the master addresses of a service, and returns each of them once.
pub(super) fn check_masters(raw: &RawService, checker: &mut Checker<'_>) -> Vec<OnionAddress> {
    let entries = raw.master_onion_addresses.as_ref().map_or(&[][..], |list| &list.value);
    if let Some(excess) = entries.get(MASTER_ADDRESSES_MAX) {
        let fix = format!("keep {MASTER_ADDRESSES_MAX} of them");
        checker.problems.push(excess.problem("there are too many master addresses", fix));
        return Vec::new();
    }
    let mut masters = Vec::new();
    for entry in entries {
        match address::onion_alone(&entry.value).map(|text| text.parse::<OnionAddress>()) {
            Ok(Ok(master)) if masters.contains(&master) => {}
            Ok(Ok(master)) => masters.push(master),
            Ok(Err(error)) => {
                let fix = "write the address that OnionBalance publishes, with .onion";
                checker.problems.push(entry.problem(error.to_string(), fix));
            }
            Err(error) => checker.problems.push(entry.problem(error.reason(), error.fix())),
        }
    }
    masters
}

/// Reports each key that cannot work with a service that has master addresses.
pub(super) fn check_conflicts(raw: &RawConfig, hydra: &HydraConfig, checker: &mut Checker<'_>) {
    let instances = Vec::from_iter(raw.services.iter().filter(|service| has_masters(service)));
    if instances.is_empty() {
        return;
    }
    let mut refuse = |place: Option<At<()>>, reason: &str, fix: &str| {
        let fix = format!("{fix}, or remove master_onion_addresses");
        checker.problems.extend(place.map(|place| place.problem(reason, fix)));
    };
    for service in &instances {
        refuse(place_if(&service.pow.enabled, |on| *on), NO_PUZZLE, "remove [service.pow]");
        let clients = place_if(&service.clients.directory, |_| true);
        refuse(clients, NO_CLIENTS, "serve everybody");
        let remote = service.remotes.first().map(|remote| remote.place.clone());
        refuse(remote, NO_EXTERNALS, "list that instance in OnionBalance's config.yaml instead");
        let reason = "under OnionBalance one instance keeps the points, and all serve clients";
        refuse(place_if(&service.intro_instances, |count| *count > 1), reason, "remove the key");
    }
    let daemons = place_if(&raw.ctor.instances, |count| *count > 0);
    refuse(daemons, NO_EXTERNALS, "write [ctor] instances = 0");
    let fix = "list each machine in OnionBalance's config.yaml instead";
    refuse(place_if(&raw.cluster.enabled, |on| *on), NO_CLUSTER, fix);
    let standby = place_if(&raw.hydra.standby, |_| hydra.standby > 0);
    let swaps = standby.or(place_if(&raw.hydra.mode, |_| hydra.mode == HydraMode::Auto));
    let swaps = swaps.filter(|_| hydra.mode != HydraMode::Off);
    if instances.len() == raw.services.len() {
        refuse(swaps, NO_SWAP, "remove `standby` and `mode` from [hydra]");
    } else if let Some(At { key, .. }) = swaps {
        let scope = "does not apply to a service with master_onion_addresses";
        checker.warnings.push(format!("{key} {scope}: {NO_SWAP}"));
    }
}

fn has_masters(service: &RawService) -> bool {
    service.master_onion_addresses.as_ref().is_some_and(|list| !list.value.is_empty())
}

/// Returns the place of `entry`, if the file has it and its value passes `is_refused`.
fn place_if<T>(entry: &Option<At<T>>, is_refused: impl Fn(&T) -> bool) -> Option<At<()>> {
    entry.as_ref().filter(|entry| is_refused(&entry.value)).map(|entry| entry.with(()))
}
