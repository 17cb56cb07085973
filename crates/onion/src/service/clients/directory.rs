//! Reads the client directory into a client list, and writes the list's changes back.
//!
//! Other services may name the same directory, also in other processes, and no service can tell.
//! So each file says whose it is:
//!
//! | `NAME.auth` | admits its client to | a removal |
//! |---|---|---|
//! | with [`Marker::Owner`] | the service that wrote it | deletes the file |
//! | without: the operator's | every service | leaves the file, and adds [`Marker::Removed`] |
//!
//! A client whose name is taken by another's file is only in the list.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use rustbalance_types::{shell, whole_file};
use rustbalance_vault::client_keys::{self, ClientEntries, ClientKey, Marker};

use super::{ClientList, ClientsError};
use crate::limits::CLIENTS_MAX;

impl ClientList {
    /// Applies the changes of `directory` since it was last read. `unstored` is the list in memory,
    /// whose changes may not have reached the disk.
    ///
    /// `is_new` means that no list was stored yet. The files may then be an old copy. So their
    /// entries get the timestamp 0, which loses against any entry from another node.
    pub(super) fn apply_directory(
        &mut self,
        directory: &Path,
        unstored: &ClientList,
        is_new: bool,
    ) -> Result<(), ClientsError> {
        let mut files = client_keys::read_directory(directory)?;
        if !std::mem::replace(&mut self.has_owners, true) {
            self.adopt_files(directory, &files);
        }
        let owned = unstored.tokens.iter().filter(|(name, _)| unstored.owns(directory, name));
        self.tokens.extend(owned.map(|(name, token)| (name.clone(), token.clone())));
        self.bar(unstored.barred.iter().copied());
        let skipped = files.iter().filter(|(name, key)| self.skips(directory, name, **key, is_new));
        let skipped = BTreeSet::from_iter(skipped.map(|(name, _)| name.clone()));
        // Another process may have deleted a file and its marker since the file was read.
        let remaining = client_keys::list_files(directory)?;
        files.retain(|name, _| remaining.contains_key(name));
        if !skipped.is_subset(&self.skipped) {
            tracing::warn!(
                "a service skips {} files in {}, which belong to another service or to removed \
                 clients; only the command client add admits those clients to it",
                skipped.len(),
                directory.display()
            );
        }
        let before = self.counted_files();
        self.files = files;
        self.skipped = skipped;
        let now = self.counted_files();
        for (name, key) in before.iter().filter(|(name, _)| !now.contains_key(*name)) {
            self.withdraw_file(name, *key);
        }
        for (name, key) in now.into_iter().filter(|(name, key)| before.get(name) != Some(key)) {
            self.set(&name, Some(key), before.contains_key(&name));
            if is_new {
                self.entries.entry(name).and_modify(|entry| entry.at_ms = 0);
            }
        }
        self.remove_stale_markers(directory, before.keys(), &remaining);
        Ok(())
    }

    /// Removes the client `name`, whose file with `key` is gone, unless it has got another key.
    pub(super) fn withdraw_file(&mut self, name: &str, key: ClientKey) {
        if self.entries.get(name).and_then(|entry| entry.key).is_none_or(|now| now == key) {
            self.set(name, None, !self.spares(name));
        }
    }

    /// Returns the files of the last read that count for this service.
    pub(super) fn counted_files(&self) -> BTreeMap<String, ClientKey> {
        let counted = self.files.iter().filter(|(name, _)| !self.skipped.contains(*name));
        counted.map(|(name, key)| (name.clone(), *key)).collect()
    }

    /// Whether the file of the client `name` belongs to another service.
    pub(super) fn is_foreign(&self, directory: &Path, name: &str) -> bool {
        let token = Marker::Owner.read(directory, name);
        token.is_some() && token.as_ref() != self.tokens.get(name)
    }

    /// Takes note of the unread files in `directory` whose clients another node has removed, before
    /// this one has heard of them. The next start would take such a file for a new addition.
    pub(super) fn note_removed_files(&mut self, directory: &Path, theirs: &ClientEntries) {
        let is_removed = |name: &String| {
            !self.entries.contains_key(name)
                && theirs.get(name).is_some_and(|entry| entry.key.is_none())
        };
        if theirs.keys().any(is_removed) {
            let mut files = client_keys::read_directory(directory).unwrap_or_default();
            files.retain(|name, _| is_removed(name) && !self.is_foreign(directory, name));
            self.files.extend(files);
        }
    }

    /// Updates the file of each client whose entry differs from its entry in `before`.
    pub(super) fn write_files(&mut self, directory: &Path, before: &ClientEntries) {
        let changed = self.entries.iter().filter(|(name, entry)| before.get(*name) != Some(entry));
        let changed = Vec::from_iter(changed.map(|(name, entry)| (name.clone(), entry.key)));
        for (name, key) in changed {
            let written = match key {
                Some(key) => self.write_file(directory, &name, key),
                None => self.remove_file(directory, &name),
            };
            if let Err(error) = written.and_then(|()| self.mark_removed(directory, &name)) {
                tracing::warn!(
                    "cannot change a file in {}: {error}; the change holds, and is kept in the \
                     state directory",
                    directory.display()
                );
            }
        }
    }

    /// Returns a warning if the directory does not show the entry of the client `name`.
    pub(super) fn file_warning(&self, directory: &Path, name: &str) -> Option<String> {
        let key = self.entries.get(name)?.key;
        if key == self.counted_file(name) {
            return None;
        }
        let path = directory.join(format!("{name}.auth"));
        Some(if key.is_some() {
            format!("{path:?} is not this client's file, so deleting it may not remove the client")
        } else {
            format!(
                "the client's file stays, and still admits it to C tor and to other services that \
                 read the directory; to end that, run `rm {}` and reload them",
                shell::path(&path)
            )
        })
    }

    fn counted_file(&self, name: &str) -> Option<ClientKey> {
        self.files.get(name).copied().filter(|_| !self.skipped.contains(name))
    }

    fn count_file(&mut self, name: &str, key: ClientKey) {
        self.files.insert(name.to_owned(), key);
        self.skipped.remove(name);
    }

    /// Whether this service has written the file of the client `name`.
    fn owns(&self, directory: &Path, name: &str) -> bool {
        let token = self.tokens.get(name);
        token.is_some()
            && !self.adopted.contains(name)
            && token == Marker::Owner.read(directory, name).as_ref()
    }

    /// Whether the file of the client `name`, which has `key`, does not count for this service.
    fn skips(&self, directory: &Path, name: &str, key: ClientKey, is_new: bool) -> bool {
        // A new list may replace a lost one, which had removed the client.
        let may_be_removed = (is_new || self.skipped.contains(name))
            && Marker::Removed.read(directory, name) == Some(key.to_string());
        let has_returned = self.barred.contains(&key) && self.counted_file(name) != Some(key);
        may_be_removed || has_returned || self.is_foreign(directory, name)
    }

    /// Completes a list that was stored without owners, so that no client's access changes.
    fn adopt_files(&mut self, directory: &Path, files: &BTreeMap<String, ClientKey>) {
        self.bar(Vec::from_iter(self.entries.values().filter_map(|entry| entry.removed_key)));
        for (name, key) in &self.files {
            let Some(token) = Marker::Owner.read(directory, name) else { continue };
            if self.entries.get(name).and_then(|entry| entry.key) != Some(*key) {
                self.skipped.insert(name.clone());
            } else if files.get(name) == Some(key) && !token.is_empty() {
                self.tokens.insert(name.clone(), token);
                self.adopted.insert(name.clone());
            }
        }
    }

    /// Deletes the markers whose files are not `remaining`: this service's own, and those of the
    /// files that have `counted` for it.
    fn remove_stale_markers<'a>(
        &'a self,
        directory: &Path,
        counted: impl Iterator<Item = &'a String>,
        remaining: &BTreeMap<String, PathBuf>,
    ) {
        let names = counted.chain(self.tokens.keys());
        for name in names.filter(|name| !remaining.contains_key(*name)) {
            // A marker that stays admits no one.
            let _ = std::fs::remove_file(Marker::Removed.path(directory, name));
            if !self.is_foreign(directory, name) {
                let _ = std::fs::remove_file(Marker::Owner.path(directory, name));
            }
        }
    }

    /// Writes a client's file, unless another's file has its name or the directory is full.
    fn write_file(&mut self, directory: &Path, name: &str, key: ClientKey) -> io::Result<()> {
        let path = directory.join(format!("{name}.auth"));
        if self.counted_file(name) == Some(key) && path.exists() {
            return Ok(());
        }
        // The error's text is left out, because a file may be named after an onion address.
        let listed = client_keys::list_files(directory)
            .map_err(|_| io::Error::other("its files cannot be listed"))?;
        let is_owned = self.owns(directory, name);
        if let Some(existing) = listed.get(name).filter(|_| !is_owned) {
            if !self.is_foreign(directory, name) && client_keys::read_key(existing) == Some(key) {
                self.count_file(name, key);
            }
            return Ok(());
        }
        if !listed.contains_key(name) {
            // A deletion that was not read yet is older than this addition.
            self.files.remove(name);
            if listed.len() >= CLIENTS_MAX || self.is_foreign(directory, name) {
                return Ok(());
            }
        }
        if !is_owned {
            // The marker comes first, so that no reader finds the file without it.
            let token = format!("{:032x}", rand::random::<u128>());
            std::fs::create_dir_all(directory)?;
            Marker::Owner.create(directory, name, &token)?;
            self.tokens.insert(name.to_owned(), token);
            self.adopted.remove(name);
        }
        whole_file::replace(&path, format!("{key}\n").as_bytes())?;
        self.count_file(name, key);
        Ok(())
    }

    /// Deletes the file of a removed client, if this service has written it.
    fn remove_file(&mut self, directory: &Path, name: &str) -> io::Result<()> {
        if self.counted_file(name).is_none() || !self.owns(directory, name) {
            return Ok(());
        }
        let path = directory.join(format!("{name}.auth"));
        if path.try_exists()? {
            std::fs::remove_file(&path)?;
            whole_file::sync_name(&path)?;
        }
        self.files.remove(name);
        std::fs::remove_file(Marker::Owner.path(directory, name))
    }

    /// Marks the file of the client `name` if it stays although its key is barred.
    fn mark_removed(&self, directory: &Path, name: &str) -> io::Result<()> {
        let key = self.counted_file(name).filter(|key| self.barred.contains(key));
        match key.map(|key| key.to_string()) {
            Some(key) if Marker::Removed.read(directory, name).as_ref() != Some(&key) => {
                let path = Marker::Removed.path(directory, name);
                whole_file::replace(&path, format!("{key}\n").as_bytes())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
