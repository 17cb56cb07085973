//! Matches the services of a configuration with the addresses that were served last, and finds
//! those that would get another address by mistake.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use rustbalance_config::{DASHBOARD_SERVICE, FullConfig, ServiceConfig};
use rustbalance_onion::has_stored_points;
use rustbalance_onion::publish::revision::revisions_file;
use rustbalance_types::shell;
use rustbalance_vault::ServiceKeys;
use rustbalance_vault::file::sealed_address_file;
use rustbalance_vault::unlock::{Found, KeySource, Unlocker, is_in_memory};

use super::RunningServices;
use crate::cluster;
use crate::keys::vault::{address_file, address_of, read_address, source};
use crate::services::served::files::FileGroup;
use crate::services::served::{LastServed, ServedAddresses};

/// The addresses of a configuration, and those of the one before it.
pub(super) struct Addresses<'a> {
    served: &'a ServedAddresses,
    config: &'a FullConfig,
    keys: &'a [Option<Found>],
    running: Option<&'a RunningServices>,
    /// The address of each service, if its keys show it.
    now: Vec<Option<String>>,
    /// The addresses of the configuration before, each with its service's name if that is known.
    before: BTreeMap<&'a str, Option<&'a str>>,
    /// Those of them that no service has now, neither by its keys nor by its name.
    ending: Vec<&'a str>,
}

impl<'a> Addresses<'a> {
    pub(super) fn new(
        served: &'a ServedAddresses,
        config: &'a FullConfig,
        keys: &'a [Option<Found>],
        running: Option<&'a RunningServices>,
    ) -> Addresses<'a> {
        let address = |(service, found): (_, &Option<Found>)| {
            Some(address_of(config, service, found.as_ref()?)?.to_string())
        };
        let now = Vec::from_iter(config.services.iter().zip(keys).map(address));
        let before = addresses_before(served, &config.state_dir, &now, running);
        let is_kept = |onion: &str, name: Option<&str>| {
            config.services.iter().zip(&now).any(|(service, address)| match address {
                Some(address) => address == onion,
                None => name == Some(&service.settings.name),
            })
        };
        let ending = before
            .iter()
            .filter(|(onion, name)| **name != Some(DASHBOARD_SERVICE) && !is_kept(onion, **name))
            .map(|(onion, _)| *onion)
            .collect();
        Addresses { served, config, keys, running, now, before, ending }
    }

    /// Returns the address of the service at this place in the configuration, if it is known.
    pub(super) fn of(&self, at: usize) -> Option<&String> {
        self.now[at].as_ref()
    }

    /// Returns the addresses that have not ended at the operator's wish.
    pub(super) fn configured(&self) -> BTreeSet<String> {
        let doubt = |at| {
            self.replacement(at).or_else(|| self.other_credentials(at)).or_else(|| self.old_key(at))
        };
        let is_in_doubt = (0..self.now.len()).any(|at| doubt(at).is_some());
        let before = self.before.keys().filter(|one| is_in_doubt || !self.ending.contains(one));
        let now =
            (0..self.now.len()).filter(|at| doubt(*at).is_none()).filter_map(|at| self.of(at));
        before.map(|&onion| onion.to_owned()).chain(now.cloned()).collect()
    }

    /// Returns why the service at this place would get another address than the operator expects.
    pub(super) fn refusal(&self, at: usize) -> Option<String> {
        let service = &self.config.services[at];
        if self.keys[at].is_some() {
            return self.other_credentials(at).or_else(|| self.old_key(at));
        }
        self.lost_key(service).or_else(|| self.replacement(at)).or_else(|| self.unasked(service))
    }

    /// Refuses credentials that have replaced those of another address. Most likely the wrong file
    /// was copied.
    fn other_credentials(&self, at: usize) -> Option<String> {
        let Some(Found::Keys(keys)) = &self.keys[at] else { return None };
        let name = &self.config.services[at].settings.name;
        let ends = |onion: &&str| self.before[onion] == Some(name);
        (!matches!(**keys, ServiceKeys::Master(_)) && self.ending.iter().any(ends)).then(|| {
            format!(
                "its credentials are those of another onion address; give it the right file, or, \
                 to serve that address, write `name = \"{name}-2\"` in its [[service]]"
            )
        })
    }

    /// Refuses a key that an ended service has left under this name, while an address would end.
    /// Most likely the service was renamed, or has lost its line `key`.
    fn old_key(&self, at: usize) -> Option<String> {
        let service = &self.config.services[at];
        let onion = self.of(at)?.as_str();
        let record = self.served.records.get(onion)?;
        // An upgrade that has failed leaves a stem, although it has served nothing.
        let has_ended =
            !self.before.contains_key(onion) && (record.last.is_some() || record.stem.is_none());
        // Points show that an earlier release has served the address since.
        let has_ended = has_ended && !has_stored_points(&self.config.state_dir, onion);
        let is_named = service.key_path.is_some() || service.credentials_path.is_some();
        let name = service.settings.name.as_str();
        if !has_ended || is_named || service.has_clusters_key || name == DASHBOARD_SERVICE {
            return None;
        }
        let had = self.ending.iter().find(|onion| self.before[**onion] == Some(name));
        let ending = had.or(self.ending.first())?;
        let keep = self.key_line(ending).map(|line| format!("to keep that one, write `{line}`; "));
        Some(format!(
            "its key file is that of an address that had ended, and {} would end. In its \
             [[service]], {}to return to the old address, write `{}`",
            self.describe(ending),
            keep.unwrap_or_default(),
            toml_line("key", &self.config.key_file(service))
        ))
    }

    /// Returns words for an address of the configuration before. A log must not get the address.
    fn describe(&self, onion: &str) -> String {
        match self.before[onion] {
            Some(name) => format!("the address of service {name:?}"),
            None => "an address that was served here".to_owned(),
        }
    }

    /// Refuses a service without a key that has had an address.
    fn lost_key(&self, service: &ServiceConfig) -> Option<String> {
        let Addresses { served, config, .. } = self;
        let name = &service.settings.name;
        let key = config.key_file(service);
        let is_running = self.running.is_some_and(|running| running.serves(name));
        if service.has_clusters_key {
            // After a start, another node sends the key again.
            let file = key.display();
            return is_running
                .then(|| format!("its key file {file} is gone; put it back, or restart"));
        }
        let credentials = config.clusters_credentials_file(service);
        if service.key_path.is_none() && credentials.exists() {
            return Some(format!(
                "it has no key, but credentials that came from a cluster, and a new key would be \
                 another address: in its [[service]], write `{}`, or remove that file",
                toml_line("credentials", &credentials)
            ));
        }
        let is_named = |last: &LastServed| last.name.as_ref() == Some(name);
        let mut records = served.records.iter();
        let recorded = records.find(|(_, record)| record.last.as_ref().is_some_and(is_named));
        let mut running = self.before.iter().filter(|(_, before)| **before == Some(name));
        let earlier = running.next().map(|(onion, _)| *onion).or(recorded.map(|(one, _)| &**one));
        let (evidence, line) = match earlier {
            // Its service was renamed, and this is a further one.
            Some(onion) if self.now.iter().flatten().any(|now| now == onion) => return None,
            Some(onion) => (String::from("it"), self.key_line(onion)),
            None => (format!("{} shows that it", self.trace(name)?.display()), None),
        };
        let keep = match line {
            Some(line) => format!("to keep it, write `{line}` in its [[service]]"),
            None => "put the key back".to_owned(),
        };
        Some(format!(
            "its key file {} is gone, and {evidence} has had an address; {keep}; for a new \
             address, run `{}`",
            key.display(),
            key_new(&key)
        ))
    }

    /// Returns a file which shows that the service `name` has had an address that no record names.
    fn trace(&self, name: &str) -> Option<PathBuf> {
        let state_dir = &self.config.state_dir;
        let is_known = |onion: &String| {
            self.served.records.get(onion).is_some_and(|record| record.last.is_some())
                || self.now.iter().flatten().any(|now| now == onion)
        };
        let address = address_file(state_dir, name);
        let traces = [
            (
                revisions_file(state_dir, name),
                self.served.owner(FileGroup::Publisher, name).cloned(),
            ),
            (address.clone(), read_address(&address).map(|address| address.to_string())),
        ];
        let is_trace = |(file, onion): &(PathBuf, Option<String>)| {
            file.exists() && !onion.as_ref().is_some_and(is_known)
        };
        traces.into_iter().find(is_trace).map(|(file, _)| file)
    }

    /// Refuses a new service without a key while an address would end. Most likely a service was
    /// renamed, whose key file has the old name.
    fn replacement(&self, at: usize) -> Option<String> {
        let is_new = |at: &usize| {
            let service = &self.config.services[*at];
            let name = service.settings.name.as_str();
            self.keys[*at].is_none()
                && name != DASHBOARD_SERVICE
                && !self.before.values().any(|before| *before == Some(name))
                // After a start, another node sends the key under the new name.
                && (!service.has_clusters_key || self.running.is_some())
        };
        let last = self.ending.last()?;
        let rank = (0..self.now.len()).filter(is_new).position(|new| new == at)?;
        let onion = *self.ending.get(rank).unwrap_or(last);
        let ending = self.describe(onion);
        let service = &self.config.services[at];
        if service.has_clusters_key {
            return Some(format!(
                "it has no key yet, and {ending} would end; remove that service first, or restart"
            ));
        }
        let keep = match self.key_line(onion) {
            Some(line) => format!("write `{line}` in its [[service]]"),
            None => "give it that service's key".to_owned(),
        };
        Some(format!(
            "it would get a new address, and {ending} would end. If the service was renamed, \
             {keep}; for a new address, run `{}` first",
            key_new(&self.config.key_file(service))
        ))
    }

    /// Refuses to make a key on a member of a cluster. Each node would make another one, and none
    /// of them sealed. Only the dashboard has an address on each node.
    fn unasked(&self, service: &ServiceConfig) -> Option<String> {
        let makes_key = !service.has_clusters_key && service.settings.name != DASHBOARD_SERVICE;
        (makes_key && cluster::is_member(self.config)).then(|| {
            format!(
                "it has no key, and a member of a cluster makes none: for a new address, run `{}` \
                 on one node; to get the key from another node, write key = \"cluster\"",
                key_new(&self.config.key_file(service))
            )
        })
    }

    /// Returns the line of a `[[service]]` that names the keys of `onion`, if their file is found.
    fn key_line(&self, onion: &str) -> Option<String> {
        let state_dir = &self.config.state_dir;
        let last = self.served.records.get(onion).and_then(|record| record.last.as_ref());
        let recorded = last.map(|last| {
            let file = state_dir.join(&last.key_file);
            if last.has_credentials {
                KeySource::Credentials(file, self.config.vault.warn_before)
            } else {
                KeySource::Master(file)
            }
        });
        let files = std::fs::read_dir(state_dir).into_iter().flatten().flatten();
        let files = files.map(|entry| entry.path());
        let keys = files.filter(|path| path.extension().is_some_and(|end| end == "key"));
        let has_address = |keys: &KeySource| {
            let address = match Unlocker::closed().load(keys) {
                Ok(Found::Keys(keys)) => Some(keys.onion_address()),
                Ok(Found::Sealed(_)) => read_address(&sealed_address_file(keys.path())),
                Err(_) => None,
            };
            address.is_some_and(|address| address.to_string() == onion)
                && !is_in_memory(keys.path())
        };
        let is_unused = |keys: &KeySource| {
            self.config.services.iter().all(|service| source(self.config, service) != *keys)
        };
        let mut candidates = recorded.into_iter().chain(keys.map(KeySource::Master));
        Some(match candidates.find(|keys| is_unused(keys) && has_address(keys))? {
            KeySource::Master(file) => toml_line("key", &file),
            KeySource::Credentials(file, _) => toml_line("credentials", &file),
        })
    }
}

/// Returns the addresses of the configuration that was served last, with their services' names.
/// `now` has those of the new configuration.
fn addresses_before<'a>(
    served: &'a ServedAddresses,
    state_dir: &Path,
    now: &[Option<String>],
    running: Option<&'a RunningServices>,
) -> BTreeMap<&'a str, Option<&'a str>> {
    // A release up to 0.6.0 did not record which addresses it served last, but it kept the points
    // of only those. If it has left no points, one of its addresses at least has to go on.
    let is_old = running.is_none() && served.records.values().all(|record| record.last.is_none());
    let keeps_none = now.iter().flatten().all(|onion| !served.records.contains_key(onion));
    // A process that withholds nothing knows better than the records, which an earlier release
    // does not keep up to date.
    let is_known = running.is_some_and(|running| running.withheld.is_empty());
    let mut before = BTreeMap::new();
    for (onion, record) in &served.records {
        match &record.last {
            Some(last) if last.is_configured && !is_known => {
                before.insert(&**onion, last.name.as_deref())
            }
            None if is_old && (keeps_none || has_stored_points(state_dir, onion)) => {
                before.insert(&**onion, None)
            }
            _ => continue,
        };
    }
    let running = running.iter().flat_map(|running| &running.served);
    before.extend(running.map(|(name, onion)| (&**onion, Some(&**name))));
    before
}

/// The path is absolute, since a configuration's paths are relative to its own directory.
fn toml_line(key: &str, path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    format!("{key} = {}", toml::Value::from(path.display().to_string()))
}

fn key_new(file: &Path) -> String {
    format!("rustbalance key new {}", shell::path(file))
}
