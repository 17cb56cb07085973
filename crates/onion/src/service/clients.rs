//! Client authorization: the clients that may read a service's descriptor.
//!
//! Clients come from three sources: the *client directory* of `*.auth` files, which is read at a
//! start or reload; the commands `client add` and `client remove`; and other nodes. Descriptors are
//! encrypted for these clients. When a client is removed, the service replaces its introduction
//! points, because that client knows them. It also closes all circuits, because it cannot tell
//! whose they are, unless the removal asks to *spare* them.
//!
//! The *client list* ([`ClientList`]) is stored in `clients-NAME.json`, and is authoritative. The
//! service's own files in the client directory follow the list ([`directory`]). Nodes that exchange
//! their lists end with the same clients, and a removal wins unless an addition has heard of it.
//!
//! A process has one list for each onion address ([`address`]). After a reload, the old and the new
//! generation of the service share that list.

mod address;
mod directory;
mod generation;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use rustbalance_types::clock;
use rustbalance_types::file_version;
use rustbalance_vault::client_keys::{self, ClientEntries, ClientKey, unheard_removals};
use serde::{Deserialize, Serialize};

pub use self::generation::ServiceClients;
use crate::limits::{AUTH_LINES_MULTIPLE, CLIENT_ENTRIES_MAX, CLIENTS_MAX};

/// The stored list of a service's authorized and removed clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientList {
    /// For each client's name, its latest authorization or removal.
    entries: ClientEntries,
    /// The keys in the client directory when it was last read, by client name. The next read
    /// applies only the differences from this snapshot.
    files: BTreeMap<String, ClientKey>,
    /// The names in `files` that do not count for this service.
    #[serde(default)]
    skipped: BTreeSet<String>,
    /// The token in the marker of each file that this service has written, by client name.
    #[serde(default)]
    tokens: BTreeMap<String, String>,
    /// The names in `tokens` whose files 0.6.0 has read, which admits them to every service. They
    /// count as the operator's.
    #[serde(default)]
    adopted: BTreeSet<String>,
    /// The keys that a command or another node has removed, the oldest first. No file admits them.
    #[serde(default)]
    barred: Vec<ClientKey>,
    /// Whether the list was stored with the four fields above. Release 0.6.0 drops them.
    #[serde(default)]
    has_owners: bool,
}

/// Why the authorized clients could not be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum ClientsError {
    /// Client authorization is off: no client directory is configured.
    #[error("the service is public; write `directory` in [service.clients], and reload")]
    Off,
    /// A client with this name has another key.
    #[error("there is a client of this name already; remove it first, or choose another name")]
    Exists,
    /// No client has this name.
    #[error("there is no client of this name; `rustbalance client list` shows all")]
    Unknown,
    /// The descriptor has no room for another client.
    #[error("a descriptor has room for {CLIENTS_MAX} clients; remove one first")]
    Full,
    /// The directory or a file in it cannot be used.
    #[error(transparent)]
    Directory(#[from] client_keys::ClientFileError),
    /// The directory is gone.
    #[error("the client directory {} is missing; restore it, or create it empty", .0.display())]
    Missing(PathBuf),
    /// The list's file cannot be read or written.
    #[error("cannot use {path}: {source}", path = .0.display(), source = .1)]
    List(PathBuf, #[source] io::Error),
}

/// The client list of a private service, exported for another process that serves the same address.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExportedClients {
    /// The stem of the list's file.
    #[serde(rename = "service_name")]
    stem: String,
    directory: PathBuf,
    entries: ClientEntries,
}

impl ClientList {
    /// Returns the path of the client list whose address's files have this stem.
    pub fn path(state_dir: &Path, stem: &str) -> PathBuf {
        state_dir.join(format!("clients-{stem}.json"))
    }

    /// Reads a client list; `None` if there is no file.
    ///
    /// # Errors
    /// [`ClientsError::List`]. A list that cannot be read is an error, because without it a removed
    /// client could regain access.
    pub fn load(path: &Path) -> Result<Option<ClientList>, ClientsError> {
        match file_version::read(path).and_then(|text| Ok(serde_json::from_slice(&text)?)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(|error| ClientsError::List(path.to_owned(), error)),
        }
    }

    /// Fails if `directory` had files and is now missing, as after an unmount. Without this check,
    /// its clients would count as removed, and as newly added once the directory is back.
    ///
    /// # Errors
    /// [`ClientsError::Missing`].
    pub fn check_directory(&self, directory: &Path) -> Result<(), ClientsError> {
        if !self.files.is_empty() && !directory.exists() {
            return Err(ClientsError::Missing(directory.to_owned()));
        }
        Ok(())
    }

    /// Returns the name and key of each authorized client, and skips the removed ones.
    fn clients(&self) -> impl Iterator<Item = (&String, ClientKey)> {
        self.entries.iter().filter_map(|(name, entry)| Some((name, entry.key?)))
    }

    /// Whether the client `name` was removed, and its removal has spared the open circuits.
    fn spares(&self, name: &str) -> bool {
        self.entries.get(name).is_some_and(|entry| entry.key.is_none() && !entry.disconnects)
    }

    /// Authorizes the client `name` with `key`, or removes it if `key` is `None`. With
    /// `disconnects`, all circuits close if the name's previous key loses access.
    fn set(&mut self, name: &str, key: Option<ClientKey>, disconnects: bool) {
        // `trim` forgets the lowest stamps first, so a slow clock must not give a removal one of
        // them. No honest stamp is in the upper half, where there may be no room above it.
        let stamps = self.entries.values().map(|entry| entry.at_ms);
        let latest_ms = stamps.filter(|at_ms| *at_ms < u64::MAX / 2).max().unwrap_or(0);
        let entry = self.entries.entry(name.to_owned()).or_default();
        *entry = entry.changed(key, disconnects, clock::unix_ms().max(latest_ms));
    }

    /// Keeps files from admitting `keys` again. [`Self::trim`] ends that for an authorized key.
    fn bar(&mut self, keys: impl IntoIterator<Item = ClientKey>) {
        for key in keys {
            if !self.barred.contains(&key) {
                self.barred.push(key);
            }
        }
    }

    /// Merges another list's entries into this list.
    fn merge(&mut self, theirs: &ClientEntries) {
        let mut shut_out = unheard_removals(&self.entries, theirs);
        shut_out.extend(unheard_removals(theirs, &self.entries));
        let valid = theirs.iter().filter(|(name, _)| client_keys::is_file_name(name));
        for (name, entry) in valid.take(CLIENT_ENTRIES_MAX) {
            let merged = self.entries.get(name).unwrap_or(entry).merged(entry);
            self.entries.insert(name.clone(), merged);
        }
        // A node that had not heard of a removal may have the same key under another name.
        let copies = self.clients().filter(|(_, key)| shut_out.contains(key));
        for name in Vec::from_iter(copies.map(|(name, _)| name.clone())) {
            self.set(&name, None, true);
        }
    }

    /// Forgets the oldest entries of removed clients, until the list has at most
    /// `CLIENT_ENTRIES_MAX` entries. Bounds the barred keys and the tokens too.
    fn trim(&mut self) {
        let authorized = BTreeSet::from_iter(self.clients().map(|(_, key)| key));
        self.barred.retain(|key| !authorized.contains(key));
        let excess = self.barred.len().saturating_sub(CLIENT_ENTRIES_MAX);
        self.barred.drain(..excess);
        while self.entries.len() > CLIENT_ENTRIES_MAX {
            let entries = self.entries.iter();
            let oldest = entries.min_by_key(|(_, entry)| (entry.key.is_some(), entry.at_ms));
            let Some(name) = oldest.map(|(name, _)| name.clone()) else { return };
            self.entries.remove(&name);
            self.tokens.remove(&name);
            self.adopted.remove(&name);
        }
    }
}

/// Returns the number of `auth-client` lines in a descriptor for `clients` clients, including the
/// service's own line and the padding.
pub fn auth_lines(clients: usize) -> usize {
    (clients + 1).next_multiple_of(AUTH_LINES_MULTIPLE)
}

#[cfg(test)]
mod tests;
