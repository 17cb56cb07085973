//! The authorized clients of one onion address. A process has one [`AddressClients`] for each
//! address, and `Service` forwards its client operations to it. A service is *private* if it has
//! client authorization, and otherwise *public*.
//!
//! After a reload, an old and a new generation of the service can run side by side. All generations
//! encrypt their descriptors for the same clients, regardless of their own settings. Every change
//! goes through [`AddressClients::change`], which updates the introduction points and circuits of
//! all generations.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use rustbalance_types::clock;
use rustbalance_types::file_version;
use rustbalance_vault::client_keys::{ClientEntries, ClientKey, withdrawn};

use super::generation::ServiceGeneration;
use super::{ClientList, ClientsError, ExportedClients};
use crate::config::ServiceSettings;
use crate::limits::{CLIENTS_MAX, OTHERS_CLIENTS_SECONDS};

/// The clients of an address, and the generations that serve it.
#[derive(Debug, Default)]
pub(crate) struct AddressClients {
    /// The service's name in the newest configuration.
    service_name: String,
    /// The stem of the client list's file.
    stem: String,
    /// The client directory, which has the `*.auth` files; `None` for a public service.
    directory: Option<PathBuf>,
    /// The directory of the client list's file. `None` until the list is read; until then no client
    /// is authorized.
    state_dir: Option<PathBuf>,
    /// The client list. For a public service, it has the clients that other nodes authorize.
    list: ClientList,
    /// While the list's file cannot be written: the entries from before the first failed write.
    last_stored: Option<ClientEntries>,
    /// For a public service: when another node last sent its clients.
    peer_list_received_at: Option<Instant>,
    /// The generations that serve the address. Generations that have ended are dropped when one is
    /// added.
    generations: Vec<Weak<ServiceGeneration>>,
    /// How often access was revoked, by removing clients or by making the service private.
    revocations: u64,
    /// How many of the `revocations` have closed the circuits.
    disconnects: u64,
}

impl AddressClients {
    pub(super) fn new(settings: &ServiceSettings) -> AddressClients {
        AddressClients {
            service_name: settings.name.clone(),
            stem: settings.name.clone(),
            directory: settings.clients_directory.clone(),
            ..AddressClients::default()
        }
    }

    pub(super) fn add_generation(&mut self, generation: &Arc<ServiceGeneration>) {
        let generation = Arc::downgrade(generation);
        self.generations.retain(|other| other.strong_count() > 0 && !other.ptr_eq(&generation));
        self.generations.push(generation);
    }

    /// Applies the service name and the client directory of `settings`, and reads the clients. If a
    /// new directory cannot be read, no client is authorized.
    pub(super) fn configure(
        &mut self,
        settings: &ServiceSettings,
        state_dir: &Path,
        stem: &str,
    ) -> Result<(), ClientsError> {
        self.change(|address| {
            address.service_name.clone_from(&settings.name);
            stem.clone_into(&mut address.stem);
            address.set_directory(settings.clients_directory.clone());
            address.load(state_dir)
        })
    }

    /// Reads the stored client list and the client directory, and applies their changes.
    pub(crate) fn read(&mut self, state_dir: &Path) -> Result<(), ClientsError> {
        self.change(|address| address.load(state_dir))
    }

    /// Follows the list's file to another name. The list counts as unstored, because another node's
    /// change may have reached the old name after the rename.
    pub(super) fn set_stem(&mut self, stem: &str) {
        if self.stem != stem {
            stem.clone_into(&mut self.stem);
            if self.is_private() {
                self.last_stored.get_or_insert_with(|| self.list.entries.clone());
            }
        }
    }

    /// Whether this node has `[service.clients]` for the address.
    pub(crate) fn is_private(&self) -> bool {
        self.directory.is_some()
    }

    /// Returns the keys of all authorized clients in the list. Unlike [`Self::descriptor_readers`],
    /// it includes keys from other nodes however long ago they were received.
    pub(crate) fn keys(&self) -> Vec<ClientKey> {
        self.list.clients().map(|(_, key)| key).collect()
    }

    /// Returns the name and key of each authorized client; `None` for a public service.
    pub(crate) fn list(&self) -> Option<Vec<(String, ClientKey)>> {
        self.directory.as_ref()?;
        Some(self.list.clients().map(|(name, key)| (name.clone(), key)).collect())
    }

    /// Returns the keys that descriptors are encrypted for; `None` for public descriptors. A node
    /// without `[service.clients]` uses the clients that other nodes have recently sent, because
    /// its descriptors list those nodes' introduction points too.
    pub(super) fn descriptor_readers(&self) -> Option<Vec<ClientKey>> {
        let is_recent =
            |at: Instant| clock::since(at) < Duration::from_secs(OTHERS_CLIENTS_SECONDS);
        let is_private =
            self.directory.is_some() || self.peer_list_received_at.is_some_and(is_recent);
        is_private.then(|| self.keys())
    }

    pub(crate) fn add(&mut self, name: &str, key: ClientKey) -> Result<(), ClientsError> {
        self.edit(|list| {
            if let Some((_, known)) = list.clients().find(|(other, _)| *other == name) {
                return if known == key { Ok(()) } else { Err(ClientsError::Exists) };
            }
            if list.clients().count() >= CLIENTS_MAX {
                return Err(ClientsError::Full);
            }
            list.set(name, Some(key), false);
            Ok(())
        })
    }

    /// Revokes the client `name`. With `disconnects`, all circuits close after a grace period, also
    /// if an earlier removal of this client has spared them.
    pub(crate) fn remove(&mut self, name: &str, disconnects: bool) -> Result<(), ClientsError> {
        self.edit(|list| {
            if disconnects && list.spares(name) {
                list.set(name, None, true);
                return Ok(());
            }
            let found = list.clients().find(|(other, _)| *other == name);
            let (_, key) = found.ok_or(ClientsError::Unknown)?;
            // Remove every name with this key, or a copy of the client's file would keep its
            // access.
            let same_key = list.clients().filter(|(_, other)| *other == key);
            for name in same_key.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
                list.set(&name, None, disconnects);
            }
            list.bar([key]);
            Ok(())
        })
    }

    /// Revokes the clients whose keys have left the client directory, or are not in `moved_to`, the
    /// directory that is to replace it. Authorizes no client, and deletes no file.
    pub(crate) fn revoke_withdrawn(&mut self, moved_to: Option<&Path>) -> Result<(), ClientsError> {
        let files = self.list.counted_files();
        let directory = self.directory.as_ref().filter(|_| !files.is_empty());
        let Some(directory) = directory else { return Ok(()) };
        let directory = moved_to.unwrap_or(directory);
        let names = withdrawn(directory, &files, |name| !self.list.is_foreign(directory, name))?;
        self.edit(|list| {
            for name in &names {
                if let Some(key) = list.files.remove(name) {
                    list.withdraw_file(name, key);
                }
            }
            Ok(())
        })
    }

    pub(super) fn file_warning(&self, name: &str) -> Option<String> {
        self.list.file_warning(self.directory.as_ref()?, name)
    }

    pub(crate) fn entries(&self) -> Option<ClientEntries> {
        self.directory.as_ref().map(|_| self.list.entries.clone())
    }

    /// Merges another node's entries. A public service merges them too, but only in memory. If the
    /// merge changes who can read a public service's descriptors, returns [`ClientsError::Off`].
    /// The merge still applies: the error only reports that this node lacks `[service.clients]`.
    pub(crate) fn merge(&mut self, theirs: &ClientEntries) -> Result<(), ClientsError> {
        if let Some(directory) = self.directory.clone() {
            let before = self.keys();
            return self.edit(|list| {
                list.note_removed_files(&directory, theirs);
                list.merge(theirs);
                // `edit` lifts the bar of each key that is still authorized.
                list.bar(before);
                Ok(())
            });
        }
        let before = self.descriptor_readers();
        self.change(|address| {
            address.merge_in_memory(theirs);
            address.peer_list_received_at = Some(clock::now());
        });
        if self.descriptor_readers() == before { Ok(()) } else { Err(ClientsError::Off) }
    }

    pub(crate) fn is_stored(&self) -> bool {
        self.last_stored.is_none()
    }

    /// Repeats a failed write of the list, and then brings the client directory up to date.
    pub(crate) fn store_again(&mut self) -> Result<(), ClientsError> {
        let Some(before) = &self.last_stored else { return Ok(()) };
        let (directory, path) = self.paths().ok_or(ClientsError::Off)?;
        self.write_list(&path)?;
        self.list.write_files(&directory, before);
        // The list records which files the directory has.
        self.write_list(&path)?;
        self.last_stored = None;
        Ok(())
    }

    pub(crate) fn revocations(&self) -> u64 {
        self.revocations
    }

    pub(crate) fn disconnects(&self) -> u64 {
        self.disconnects
    }

    /// Returns the clients for another process that serves the address; `None` for a public
    /// service.
    pub(crate) fn export(&self) -> Option<ExportedClients> {
        Some(ExportedClients {
            stem: self.stem.clone(),
            directory: self.directory.clone()?,
            entries: self.list.entries.clone(),
        })
    }

    /// Merges the clients that another process has exported. That process owns the files, so none
    /// is written. A public service becomes private until the next reload, even if the other
    /// process ends.
    pub(crate) fn import(&mut self, exported: &ExportedClients) {
        self.change(|address| {
            if address.directory.is_none() {
                address.stem.clone_from(&exported.stem);
                address.set_directory(Some(exported.directory.clone()));
            }
            address.merge_in_memory(&exported.entries);
        });
        // If the service's name and directory were changed, the other process has begun a new list.
        // That list can lack a client that this process has authorized, without a removal entry for
        // that client. Such a client has lost access.
        let is_exported = |key| exported.entries.values().any(|entry| entry.key == Some(key));
        if !self.list.clients().all(|(_, key)| is_exported(key)) {
            self.revoke(true);
        }
    }

    fn generations(&self) -> impl Iterator<Item = Arc<ServiceGeneration>> {
        self.generations.iter().filter_map(Weak::upgrade)
    }

    /// Returns the client directory and the list's file; `None` if the service is public or its
    /// clients were not read yet.
    fn paths(&self) -> Option<(PathBuf, PathBuf)> {
        let path = ClientList::path(self.state_dir.as_ref()?, &self.stem);
        Some((self.directory.clone()?, path))
    }

    /// Runs `work`, which may change the clients. If the clients change, all generations publish
    /// new descriptors. If a client has lost access, the generations also replace their
    /// introduction points, and close their circuits unless the removal spares them.
    fn change<T>(&mut self, work: impl FnOnce(&mut AddressClients) -> T) -> T {
        let was_public = self.directory.is_none();
        let old_keys = self.descriptor_readers();
        let before = self.list.clone();
        let result = work(self);
        let new_keys = self.descriptor_readers();
        let has_turned_private = was_public && self.directory.is_some();
        for generation in self.generations() {
            generation.dispatcher.set_private(new_keys.is_some());
        }
        let disconnects_spared =
            self.list.entries.iter().any(|(name, entry)| {
                before.spares(name) && entry.key.is_none() && entry.disconnects
            });
        if new_keys == old_keys && !has_turned_private && !disconnects_spared {
            return result;
        }
        self.generations().for_each(|generation| generation.republish());
        let Some(new_keys) = new_keys else { return result };
        let revoked: Vec<_> = before.clients().filter(|(_, key)| !new_keys.contains(key)).collect();
        // When a service becomes private, everybody has lost access.
        let disconnects = has_turned_private
            || old_keys.is_none()
            || disconnects_spared
            || revoked.iter().any(|(name, _)| !self.list.spares(name));
        if disconnects || !revoked.is_empty() {
            self.revoke(disconnects);
        }
        let service = &self.service_name;
        tracing::info!(
            service,
            "{} clients are authorized; {} were removed",
            new_keys.len(),
            revoked.len()
        );
        result
    }

    /// Retires the points of all generations. With `disconnects`, their circuits close too.
    fn revoke(&mut self, disconnects: bool) {
        self.generations().for_each(|generation| generation.revoke(disconnects));
        self.revocations += 1;
        self.disconnects += u64::from(disconnects);
    }

    /// Changes the client list of a private service, and stores it.
    fn edit(
        &mut self,
        edit: impl FnOnce(&mut ClientList) -> Result<(), ClientsError>,
    ) -> Result<(), ClientsError> {
        let (_, path) = self.paths().ok_or(ClientsError::Off)?;
        let mut list = self.list.clone();
        edit(&mut list)?;
        list.trim();
        if list == self.list && path.exists() {
            return Ok(());
        }
        self.change(|address| address.store(list))
    }

    /// Sets the client directory. If it differs from the current one, the clients in memory are
    /// discarded.
    fn set_directory(&mut self, directory: Option<PathBuf>) {
        if self.directory != directory {
            self.directory = directory;
            self.list = ClientList::default();
            self.peer_list_received_at = None;
            self.last_stored = None;
        }
    }

    fn merge_in_memory(&mut self, theirs: &ClientEntries) {
        self.list.merge(theirs);
        self.list.trim();
    }

    /// Reads the stored client list, which another process may have written, and the client
    /// directory. Stores the merged list if it has changed.
    fn load(&mut self, state_dir: &Path) -> Result<(), ClientsError> {
        self.state_dir = Some(state_dir.to_owned());
        let Some((directory, path)) = self.paths() else { return Ok(()) };
        let stored = ClientList::load(&path)?;
        let mut list = stored.clone().unwrap_or_default();
        list.check_directory(&directory)?;
        list.apply_directory(&directory, &self.list, stored.is_none())?;
        // Keep changes that are only in memory because they could not be written.
        list.merge(&self.list.entries);
        list.trim();
        if stored.as_ref() == Some(&list) && list == self.list {
            return Ok(());
        }
        self.store(list)
    }

    /// Makes `list` the current client list, and writes it to disk. If the write fails, the change
    /// stays in effect in memory: a full disk must not prevent a revocation.
    fn store(&mut self, list: ClientList) -> Result<(), ClientsError> {
        let (directory, path) = self.paths().ok_or(ClientsError::Off)?;
        let before = std::mem::replace(&mut self.list, list);
        self.list.write_files(&directory, &before.entries);
        if let Err(error) = self.write_list(&path) {
            self.last_stored.get_or_insert(before.entries);
            return Err(error);
        }
        self.store_again()
    }

    fn write_list(&self, path: &Path) -> Result<(), ClientsError> {
        let text = serde_json::to_vec_pretty(&self.list).map_err(io::Error::from);
        let written = text.and_then(|text| file_version::replace(path, &text));
        written.map_err(|error| ClientsError::List(path.to_owned(), error))
    }
}
