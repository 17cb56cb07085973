//! Reads the services' keys, and has the configuration [compared](crate::preflight::compare)
//! with the addresses that were served. Writes nothing.

use std::collections::HashMap;

use rustbalance_config::{DASHBOARD_SERVICE, FullConfig, ServiceConfig};
use rustbalance_vault::KeyError;
use rustbalance_vault::unlock::{Found, Unlocker};

use super::state_files::full_disk_warning;
use super::{KEY, Lasts, STATE_DIR, StartProblem};
use crate::keys::vault::{address_of, source};
use crate::preflight::compare::{AddressComparison, RunningServices, compare};
use crate::services::clients;
use crate::services::served::{FileStems, ServedAddresses};

/// The keys of a configuration, and the services that must not be served with them.
pub(crate) struct CheckedKeys {
    /// The keys of each service; `None` for a service that has no key yet.
    pub(crate) keys: Vec<Option<Found>>,
    pub(crate) comparison: AddressComparison,
}

/// Which services may be withheld while the others are served.
#[derive(Clone, Copy)]
pub(crate) enum MayWithhold<'a> {
    /// In a check, no service.
    None(Option<&'a RunningServices>),
    /// At a start, all but one.
    AllButOne,
    /// In a reload or an upgrade, those that the process withholds already. It can go on as it is.
    AsBefore(&'a RunningServices),
}

/// Reads the services' existing keys with `unlocker`; the result has `None` for a service without a
/// key. A key file whose path is in the configuration has to exist. Any other key is generated at
/// the first start, except on a member of a cluster.
///
/// # Errors
/// One problem for each key that cannot be used or that two services share, and for each service
/// that would lose its address or a protection.
pub fn existing_keys(
    config: &FullConfig,
    unlocker: &Unlocker,
) -> Result<Vec<Option<Found>>, Vec<StartProblem>> {
    check_keys(config, unlocker, MayWithhold::None(None)).map(|checked| checked.keys)
}

/// As [`existing_keys`], but a service that may be withheld is no error.
pub(crate) fn check_keys(
    config: &FullConfig,
    unlocker: &Unlocker,
    may_withhold: MayWithhold<'_>,
) -> Result<CheckedKeys, Vec<StartProblem>> {
    let served = ServedAddresses::load(&config.state_dir)
        .map_err(|text| vec![StartProblem { what: STATE_DIR, text, lasts: Lasts::Always }])?;
    let loaded = Vec::from_iter(config.services.iter().map(|one| load(config, one, unlocker)));
    let keys = Vec::from_iter(loaded.iter().map(|found| found.as_ref().ok().cloned().flatten()));
    let running = match may_withhold {
        MayWithhold::None(running) => running,
        MayWithhold::AllButOne => None,
        MayWithhold::AsBefore(running) => Some(running),
    };
    let comparison = compare(&served, config, &keys, running);
    let is_served = |name: &str| name != DASHBOARD_SERVICE && !comparison.withholds(name);
    let serves_any = config.services.iter().any(|service| is_served(&service.settings.name));
    let mut problems = Vec::new();
    let mut service_by_address = HashMap::new();
    for (service, found) in config.services.iter().zip(&loaded) {
        let name = &service.settings.name;
        let mut fail = |lasts: Lasts, text: String| {
            let text = format!("service {name:?}: {text}");
            problems.push(StartProblem { what: KEY, text, lasts });
        };
        let withheld = comparison.withheld.iter().find(|withheld| withheld.name == *name);
        let onion = onion_of(config, service, found.as_ref().ok().and_then(Option::as_ref));
        let is_allowed = match may_withhold {
            MayWithhold::None(_) => false,
            MayWithhold::AllButOne => serves_any,
            MayWithhold::AsBefore(running) => {
                serves_any && running.withholds(name, onion.as_deref())
            }
        };
        match (found, withheld) {
            (Ok(_) | Err(KeyError::Missing { .. }), Some(_)) if is_allowed => {}
            (Ok(_), Some(withheld)) => fail(Lasts::Always, withheld.reason.clone()),
            (Err(error), _) if error.is_locked() => fail(Lasts::ForNow, error.to_string()),
            (Err(error), _) => fail(Lasts::Always, error.to_string()),
            (Ok(found), None) => {
                if found.is_none() && needs_room(config, service) {
                    let path = config.key_file(service);
                    let text = format!("the disk is full, so {} cannot be made", path.display());
                    fail(Lasts::ForNow, text + "; make room");
                }
                let texts = own_problems(config, &served, service, onion.as_deref());
                let shared = onion.and_then(|onion| service_by_address.insert(onion, name));
                let shared = shared.map(|other| {
                    format!(
                        "its key is the one of service {other:?}; give each service a key of its \
                         own"
                    )
                });
                texts.into_iter().chain(shared).for_each(|text| fail(Lasts::Always, text));
            }
        }
    }
    if problems.is_empty() { Ok(CheckedKeys { keys, comparison }) } else { Err(problems) }
}

/// Returns the stems of the files that a service has in the state directory.
pub(super) fn stems(
    config: &FullConfig,
    served: &ServedAddresses,
    of: &ServiceConfig,
) -> FileStems {
    let found = load(config, of, &Unlocker::closed()).ok().flatten();
    let onion = onion_of(config, of, found.as_ref()).unwrap_or_default();
    served.stems(&config.state_dir, &of.settings.name, &onion)
}

fn onion_of(config: &FullConfig, service: &ServiceConfig, found: Option<&Found>) -> Option<String> {
    Some(address_of(config, service, found?)?.to_string())
}

fn load(
    config: &FullConfig,
    service: &ServiceConfig,
    unlocker: &Unlocker,
) -> Result<Option<Found>, KeyError> {
    match unlocker.load(&source(config, service)) {
        Err(KeyError::Missing { .. }) if service.key_path.is_none() => Ok(None),
        loaded => loaded.map(Some),
    }
}

/// Returns the mistakes in the files and the remote instances of a service that is to be served.
fn own_problems(
    config: &FullConfig,
    served: &ServedAddresses,
    service: &ServiceConfig,
    onion: Option<&str>,
) -> Vec<String> {
    let stems = served.stems(&config.state_dir, &service.settings.name, onion.unwrap_or_default());
    let mut problems = clients::problems(config, service, &stems.clients);
    if service.settings.remotes.iter().any(|remote| Some(&*remote.address.to_string()) == onion) {
        let text = "a [[service.remote]] has the address of the service itself; name the \
                    instance's own, from the file hostname of its HiddenServiceDir";
        problems.push(text.to_owned());
    }
    problems
}

/// Whether a service without a key needs a new one, for which the disk has no room.
fn needs_room(config: &FullConfig, service: &ServiceConfig) -> bool {
    !service.has_clusters_key && full_disk_warning(&config.state_dir).is_some()
}
