//! Finds the files that belong to an address: its revision counters, the digests of its
//! descriptors, its list of clients, and its nonces.
//!
//! Their names share a *stem*, as in `revisions-STEM.json`, and the address's record has that stem.
//! It begins as the service's name, or as `NAME.2` if another address has that. It never changes
//! while a process serves the address, since a reload and an upgrade have two users of the files.
//! A start gives the files the name of their service again.

use std::io;
use std::path::{Path, PathBuf};

use rustbalance_onion::publish::revision::{pow_directory, published_file, revisions_file};
use rustbalance_onion::service::clients::ClientList;
use rustbalance_types::{file_version, whole_file};

use super::{AddressRecord, ServedAddresses};

/// The files with this stem. [`pow_directory`] has it too.
fn paths(state_dir: &Path, stem: &str) -> [PathBuf; 3] {
    [revisions_file, published_file, ClientList::path].map(|path| path(state_dir, stem))
}

impl AddressRecord {
    fn has_stem(&self, stem: &str) -> bool {
        self.stem.as_deref().or(self.private.as_deref()) == Some(stem)
    }
}

impl ServedAddresses {
    /// Returns the stem of the files of the address `onion`, which the service `name` serves.
    pub(crate) fn stem(&self, state_dir: &Path, name: &str, onion: &str) -> String {
        let is_taken = match self.records.get(onion) {
            Some(AddressRecord { stem: Some(stem), .. }) => return stem.clone(),
            // A release up to 0.6.0 has used the name, even if another address had it before.
            Some(_) => self.records.values().any(|other| other.stem.as_deref() == Some(name)),
            None => self.owner(name).is_some(),
        };
        if is_taken { self.unused_stem(state_dir, name) } else { name.to_owned() }
    }

    /// Returns the address whose files have this stem.
    pub(super) fn owner(&self, stem: &str) -> Option<&String> {
        self.records.iter().find(|(_, record)| record.has_stem(stem)).map(|(onion, _)| onion)
    }

    /// Whether a list of clients has this stem, and no record says whose it is. Releases before
    /// 0.6.0 have left such lists.
    pub(super) fn has_unowned_client_list(&self, state_dir: &Path, stem: &str) -> bool {
        self.owner(stem).is_none() && ClientList::path(state_dir, stem).exists()
    }

    /// A service's name has no dot, so this is none.
    fn unused_stem(&self, state_dir: &Path, name: &str) -> String {
        let is_unused = |stem: &String| {
            self.owner(stem).is_none() && !self.has_unowned_client_list(state_dir, stem)
        };
        let mut stems = (2..=u64::MAX).map(|number| format!("{name}.{number}"));
        stems.find(is_unused).expect("the records and the files are finite")
    }
}

/// Gives the files of the address `onion` the stem `name`. Call it only while no process uses the
/// files of any address. After a failure the records still lead to all files.
pub(crate) fn name_after_service(state_dir: &Path, name: &str, onion: &str) {
    let rename = || -> io::Result<()> {
        let served = ServedAddresses::load(state_dir).map_err(io::Error::other)?;
        let stem = served.stem(state_dir, name, onion);
        if stem == name || served.has_unowned_client_list(state_dir, name) {
            return Ok(());
        }
        if let Some(owner) = served.owner(name) {
            change_stem(state_dir, owner, name, &served.unused_stem(state_dir, name))?;
        }
        if served.records.get(onion).is_some_and(|record| record.stem.is_some()) {
            change_stem(state_dir, onion, &stem, name)?;
        }
        Ok(())
    };
    if let Err(error) = rename() {
        tracing::warn!(service = name, "its files keep their earlier names: {error}");
    }
}

/// Copies the files, changes the record, and then removes the originals.
fn change_stem(state_dir: &Path, onion: &str, old: &str, new: &str) -> io::Result<()> {
    ServedAddresses::update(state_dir, |served| {
        for (from, to) in paths(state_dir, old).iter().zip(paths(state_dir, new)) {
            if from.exists() { copy(from, &to) } else { file_version::remove(&to) }?;
        }
        if let Some(record) = served.records.get_mut(onion) {
            record.stem = Some(new.to_owned());
            record.private = record.private.as_ref().map(|_| new.to_owned());
        }
        Ok(())
    })?;
    paths(state_dir, old).iter().try_for_each(|path| file_version::remove(path))?;
    let [from, to] = [old, new].map(|stem| pow_directory(state_dir, stem));
    if from.exists() {
        // The rename reports a directory that is still in its way.
        let _ = std::fs::remove_dir_all(&to);
        std::fs::rename(from, &to)?;
    }
    whole_file::sync_name(&to)
}

/// Leaves a copy of an address's counters under the name of its service, where the new process of
/// an upgrade looks for them if it is of an earlier release.
#[cfg(feature = "admin")]
pub(crate) fn copy_counters_to_name(state_dir: &Path, stem: &str, name: &str) {
    let is_free = || ServedAddresses::load(state_dir).is_ok_and(|all| all.owner(name).is_none());
    let [from, to] = [stem, name].map(|stem| revisions_file(state_dir, stem));
    if stem != name
        && from.exists()
        && is_free()
        && let Err(error) = copy(&from, &to)
    {
        tracing::warn!("cannot write {}: {error}", to.display());
    }
}

/// Brings the list of clients to the stem that an address gets at its first record. Without the
/// list, a removed client whose file could not be deleted would be authorized again.
pub(super) fn copy_client_list(state_dir: &Path, old: &str, new: &str) -> io::Result<()> {
    let [old, new] = [old, new].map(|stem| ClientList::path(state_dir, stem));
    if new.exists() || !old.exists() { Ok(()) } else { copy(&old, &new) }
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    file_version::replace(to, &file_version::read(from)?)
}
