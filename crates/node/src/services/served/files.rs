//! Finds the files that belong to an address, whatever its service is called now.
//!
//! A file's name has a *stem*, as in `revisions-STEM.json`, and the address's record has that stem.
//! It begins as the service's name, or as `NAME.2` if another address has that. After a rename the
//! files follow with [`name_after_services`], as soon as they have only one user.

use std::io;
use std::path::{Path, PathBuf};

use rustbalance_onion::publish::revision::{pow_directory, published_file, revisions_file};
use rustbalance_onion::service::clients::ClientList;
use rustbalance_types::file_version;

use super::{AddressRecord, ServedAddresses};

/// The files of an address that share a stem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileGroup {
    /// The list of clients. All generations of a service share it, so it can move in a reload.
    Clients,
    /// The counters, the digests of descriptors, and the nonces. Each generation's publisher
    /// writes them, so they move only at a start.
    Publisher,
}

impl FileGroup {
    /// Returns the group's files, without the directory of the nonces.
    fn paths(self, state_dir: &Path, stem: &str) -> Vec<PathBuf> {
        match self {
            FileGroup::Clients => vec![ClientList::path(state_dir, stem)],
            FileGroup::Publisher => {
                vec![revisions_file(state_dir, stem), published_file(state_dir, stem)]
            }
        }
    }

    fn exists(self, state_dir: &Path, stem: &str) -> bool {
        self.paths(state_dir, stem).iter().any(|path| path.exists())
    }

    fn stem_in(self, record: &AddressRecord) -> Option<&str> {
        match self {
            FileGroup::Clients => record.private.as_deref(),
            FileGroup::Publisher => record.stem.as_deref(),
        }
    }

    fn set_stem(self, record: &mut AddressRecord, stem: &str) {
        match self {
            FileGroup::Clients => record.private = Some(stem.to_owned()),
            FileGroup::Publisher => record.stem = Some(stem.to_owned()),
        }
    }
}

impl ServedAddresses {
    /// Returns the stem of the files of the address `onion`, which the service `name` serves.
    pub(crate) fn stem(
        &self,
        group: FileGroup,
        state_dir: &Path,
        name: &str,
        onion: &str,
    ) -> String {
        match self.recorded_stem(group, onion) {
            Some(stem) => stem.to_owned(),
            None if self.owner(group, name).is_some() => self.unused_stem(group, state_dir, name),
            None => name.to_owned(),
        }
    }

    /// Returns the stem that the record of the address has.
    pub(crate) fn recorded_stem(&self, group: FileGroup, onion: &str) -> Option<&str> {
        group.stem_in(self.records.get(onion)?)
    }

    /// Returns an address whose files have this stem.
    pub(crate) fn owner(&self, group: FileGroup, stem: &str) -> Option<&String> {
        let mut records = self.records.iter();
        records.find(|(_, record)| group.stem_in(record) == Some(stem)).map(|(onion, _)| onion)
    }

    /// Whether files have this stem, and no record says whose they are. Earlier releases have left
    /// such files.
    pub(crate) fn has_unowned(&self, group: FileGroup, state_dir: &Path, stem: &str) -> bool {
        self.owner(group, stem).is_none() && group.exists(state_dir, stem)
    }

    /// A service's name has no dot, so this is none.
    fn unused_stem(&self, group: FileGroup, state_dir: &Path, name: &str) -> String {
        let is_unused =
            |stem: &String| self.owner(group, stem).is_none() && !group.exists(state_dir, stem);
        let mut stems = (2..=u64::MAX).map(|number| format!("{name}.{number}"));
        stems.find(is_unused).expect("the records and the files are finite")
    }

    /// Gives the files of the address `onion` the stem `name`, and those in their way another one.
    fn rename(
        &mut self,
        group: FileGroup,
        state_dir: &Path,
        name: &str,
        onion: &str,
    ) -> io::Result<()> {
        let stem = self.stem(group, state_dir, name, onion);
        let is_recorded = self.recorded_stem(group, onion).is_some();
        // A public address has no list of clients.
        if stem == name || group == FileGroup::Clients && !is_recorded {
            return Ok(());
        }
        // An unowned list may be another address's. Unowned counters harm no address.
        if self.owner(group, name).is_some()
            || group == FileGroup::Clients && group.exists(state_dir, name)
        {
            self.change_stem(group, state_dir, name, &self.unused_stem(group, state_dir, name))?;
        }
        if is_recorded { self.change_stem(group, state_dir, &stem, name) } else { Ok(()) }
    }

    /// Copies the files, changes the records, and then removes the originals.
    fn change_stem(
        &mut self,
        group: FileGroup,
        state_dir: &Path,
        old: &str,
        new: &str,
    ) -> io::Result<()> {
        let modified = |path: &Path| path.metadata().and_then(|file| file.modified()).ok();
        for (from, to) in group.paths(state_dir, old).iter().zip(group.paths(state_dir, new)) {
            // An earlier release may have served the address since, under its new name.
            if from.exists() && modified(from) >= modified(&to) {
                file_version::replace(&to, &file_version::read(from)?)?;
            }
        }
        let mut changed = self.clone();
        let records = changed.records.values_mut();
        for record in records.filter(|record| group.stem_in(record) == Some(old)) {
            group.set_stem(record, new);
        }
        changed.store(state_dir)?;
        *self = changed;
        group.paths(state_dir, old).iter().try_for_each(|path| file_version::remove(path))?;
        let [from, to] = [old, new].map(|stem| pow_directory(state_dir, stem));
        if group == FileGroup::Publisher && from.exists() {
            // The rename reports a directory that is still in its way.
            let _ = std::fs::remove_dir_all(&to);
            std::fs::rename(from, &to)?;
        }
        Ok(())
    }
}

/// Names the files of these addresses after their services, each given as its name and its address.
/// No other thread or process may use a file of `group` meanwhile. Returns the records, which lead
/// to all files even after a failure.
pub(crate) fn name_after_services<'a>(
    group: FileGroup,
    state_dir: &Path,
    services: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> ServedAddresses {
    let _one_at_a_time = super::WRITING.lock();
    let Ok(mut served) = ServedAddresses::load(state_dir) else {
        return ServedAddresses::default();
    };
    for (name, onion) in services {
        if let Err(error) = served.rename(group, state_dir, name, onion) {
            tracing::warn!(service = name, "its files keep their earlier names: {error}");
        }
    }
    served
}

/// Links the publisher's files to the name of their service, where the new process of an upgrade
/// looks for them if it is of an earlier release.
#[cfg(feature = "admin")]
pub(crate) fn link_to_name(state_dir: &Path, stem: &str, name: &str) {
    let group = FileGroup::Publisher;
    let is_free = |served: ServedAddresses| served.owner(group, name).is_none();
    if stem == name || !ServedAddresses::load(state_dir).is_ok_and(is_free) {
        return;
    }
    let links = group.paths(state_dir, stem).into_iter().zip(group.paths(state_dir, name));
    for (from, to) in links.filter(|(from, _)| from.exists()) {
        if let Err(error) = file_version::remove(&to).and_then(|()| std::fs::hard_link(from, &to)) {
            tracing::warn!("cannot write {}: {error}", to.display());
        }
    }
}
