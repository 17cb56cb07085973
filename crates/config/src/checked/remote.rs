//! Checks the `[[service.remote]]` tables of the configuration file. A remote instance is an onion
//! service that another program runs, as with OnionBalance. RustBalance polls its descriptor, and
//! publishes its introduction points. Called by `service`.

use std::time::Duration;

use rustbalance_onion::config::{RemoteConfig, RemoteInterval};

use super::checker::Checker;
use crate::address;
use crate::keys::{RawRemote, RawService};
use crate::limits::{
    REMOTE_INTERVAL_SECONDS_CALM_MIN, REMOTE_INTERVAL_SECONDS_MAX, REMOTE_WEIGHT_MAX, REMOTES_MAX,
    SERVICE_NAME_CHARS_MAX,
};

/// Checks the remote instances of a service. No two may share an address or a name.
pub(super) fn check_remotes(raw: &RawService, checker: &mut Checker<'_>) -> Vec<RemoteConfig> {
    if let Some(excess) = raw.remotes.get(REMOTES_MAX) {
        let fix = format!("keep {REMOTES_MAX} of them");
        checker.problems.push(excess.place.problem("there are too many remote instances", fix));
        return Vec::new();
    }
    let mut remotes: Vec<RemoteConfig> = Vec::new();
    for (number, raw) in raw.remotes.iter().enumerate() {
        let Some(remote) = check_remote(raw, number, checker) else { continue };
        if remotes.iter().any(|earlier| earlier.address == remote.address) {
            let fix = "name each remote instance once; a weight gives one a larger share";
            let reason = "this service has a remote instance of this address already";
            checker.problems.push(raw.place.problem(reason, fix));
        } else if remotes.iter().any(|earlier| earlier.name == remote.name) {
            let reason = format!("this service has a remote instance \"{}\" already", remote.name);
            let fix = "give each remote instance a name of its own";
            checker.problems.push(raw.place.problem(reason, fix));
        }
        remotes.push(remote);
    }
    remotes
}

/// Checks the shortest and the longest interval between two polls of a remote instance.
pub(super) fn check_interval(raw: &RawService, checker: &mut Checker<'_>) -> RemoteInterval {
    let range = 1..=REMOTE_INTERVAL_SECONDS_MAX;
    let min_entry = &raw.remote_interval_min_s;
    let max_entry = &raw.remote_interval_max_s;
    let min = checker.within(raw.remote_interval_min_s(), range.clone());
    let max_default = raw.remote_interval_max_s().default.cast_unsigned();
    let max = checker.number(max_entry.as_ref(), range, max_default.max(min));
    if let Some(entry) = max_entry
        && max < min
    {
        let reason = format!("{max} is less than remote_interval_min_s, which is {min}");
        checker.problems.push(entry.problem(reason, format!("write at least {min}")));
    }
    if let Some(entry) = min_entry.as_ref().filter(|_| min < REMOTE_INTERVAL_SECONDS_CALM_MIN) {
        checker.warnings.push(format!(
            "{}: {min} s is for private networks: on the public one each poll builds some \
             circuits; write {REMOTE_INTERVAL_SECONDS_CALM_MIN} or more",
            entry.key
        ));
    }
    RemoteInterval { min: Duration::from_secs(min), max: Duration::from_secs(max) }
}

/// Checks one remote instance. `number` is its index in the service's list, and gives its default
/// name.
fn check_remote(raw: &RawRemote, number: usize, checker: &mut Checker<'_>) -> Option<RemoteConfig> {
    let weight = checker.within(raw.weight(), 1..=REMOTE_WEIGHT_MAX);
    let Some(entry) = &raw.address else {
        let fix = "write address = \"<56 characters>.onion\"";
        checker.problems.push(raw.place.problem("the address is missing", fix));
        return None;
    };
    let address = match address::onion_alone(&entry.value) {
        Ok(address) => address,
        Err(error) => {
            checker.problems.push(entry.problem(error.reason(), error.fix()));
            return None;
        }
    };
    let mut remote = match RemoteConfig::new(&address, number) {
        Ok(remote) => remote,
        Err(reason) => {
            let fix = "copy it from the file `hostname` of the instance's HiddenServiceDir";
            checker.problems.push(entry.problem(reason.to_string(), fix));
            return None;
        }
    };
    remote.weight = weight;
    remote.probe = raw.probe().value();
    remote.client_key = raw.client_key.as_ref().map(|entry| checker.path(entry));
    if let Some(name) = &raw.name {
        let is_too_long = name.value.chars().count() > SERVICE_NAME_CHARS_MAX;
        if name.value.is_empty() || is_too_long || name.value.chars().any(char::is_control) {
            let reason = "this is not a valid instance name";
            let fix = format!("write 1 to {SERVICE_NAME_CHARS_MAX} characters");
            checker.problems.push(name.problem(reason, fix));
        }
        remote.name.clone_from(&name.value);
    }
    Some(remote)
}
