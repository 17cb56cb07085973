//! Client authorization: who may read a service's descriptor.
//!
//! ```text
//!   directory of *.auth --start, reload--> ClientBook <--> clients-NAME.json
//!   client add, remove --------------------^   |    ^----> the books of other nodes
//!                                              v
//!                            descriptor lines; after a removal, new introduction points
//! ```
//!
//! The book decides, and the directory follows it where it can be written. Of two entries with one
//! name the later one holds, so nodes that exchange their books end with the same clients.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use rustbalance_types::{file_version, whole_file};
use rustbalance_vault::client_keys::{self, ClientEntries, ClientEntry, ClientKey, read_directory};
use serde::{Deserialize, Serialize};

use crate::config::ServiceSettings;
use crate::limits::{
    AUTH_LINES_MULTIPLE, CLIENT_ENTRIES_MAX, CLIENT_GRACE_SECONDS, CLIENTS_MAX,
    OTHERS_CLIENTS_SECONDS,
};
use crate::table::InstanceTable;

/// What a service keeps of its clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientBook {
    /// The last change of each name.
    entries: ClientEntries,
    /// What the directory had when it was last read: only its changes since then count.
    files: BTreeMap<String, ClientKey>,
}

/// Why the authorized clients could not be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum ClientsError {
    /// No directory is configured.
    #[error("the service is public; write `directory` in [service.clients], and reload")]
    Off,
    /// The name is taken.
    #[error("there is a client of this name already; remove it first, or choose another name")]
    Exists,
    /// No client has this name.
    #[error("there is no client of this name; `rustbalance client list` shows all")]
    Unknown,
    /// The descriptor is full.
    #[error("a descriptor has room for {CLIENTS_MAX} clients; remove one first")]
    Full,
    /// The directory or a file in it cannot be used.
    #[error(transparent)]
    Directory(#[from] client_keys::ClientFileError),
    /// The directory is gone.
    #[error("the client directory {} is missing; restore it, or create it empty", .0.display())]
    Missing(PathBuf),
    /// The book's file cannot be read or written.
    #[error("cannot use {path}: {source}", path = .0.display(), source = .1)]
    Book(PathBuf, #[source] io::Error),
}

/// The clients of a service, for all cores.
#[derive(Debug)]
pub(crate) struct ServiceClients {
    service_name: String,
    /// Where the `*.auth` files are; `None` for a public service.
    directory: Option<PathBuf>,
    /// A removal retires the points in the table, and may close its circuits.
    table: Arc<InstanceTable>,
    /// The book, and its file once it was read. Until then no client is authorized.
    book: Mutex<(ClientBook, Option<PathBuf>)>,
    /// Whether the clients have changed since the publisher last asked.
    has_changed: AtomicBool,
    /// When all circuits close.
    disconnect_at: Mutex<Option<Instant>>,
    /// For a public service: the clients that other nodes have for it, and when one last said so.
    of_others: Mutex<(ClientBook, Option<Instant>)>,
}

impl ClientBook {
    /// The file of a service's book.
    pub fn path(state_dir: &Path, service: &str) -> PathBuf {
        state_dir.join(format!("clients-{service}.json"))
    }

    /// Read a book; `None` if there is no file.
    ///
    /// # Errors
    /// [`ClientsError::Book`]. Without the book a removed client could come back.
    pub fn load(path: &Path) -> Result<Option<ClientBook>, ClientsError> {
        match file_version::read(path).and_then(|text| Ok(serde_json::from_slice(&text)?)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(|error| ClientsError::Book(path.to_owned(), error)),
        }
    }

    /// Refuse a directory that had files and is gone, as a mount may be: its clients would count as
    /// removed, and its files, when it is back, as new.
    ///
    /// # Errors
    /// [`ClientsError::Missing`].
    pub fn check_directory(&self, directory: &Path) -> Result<(), ClientsError> {
        match self.files.is_empty() || directory.exists() {
            true => Ok(()),
            false => Err(ClientsError::Missing(directory.to_owned())),
        }
    }

    fn clients(&self) -> impl Iterator<Item = (&String, ClientKey)> {
        self.entries.iter().filter_map(|(name, entry)| Some((name, entry.key?)))
    }

    fn set(&mut self, name: &str, key: Option<ClientKey>, disconnects: bool) {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        let after = self.entries.get(name).map_or(0, |entry| entry.at_ms.saturating_add(1));
        let at_ms = u64::try_from(now).unwrap_or(0).max(after);
        self.entries.insert(name.to_owned(), ClientEntry { at_ms, disconnects, key });
    }

    /// Take in how the directory has changed. The files of a `new` book are older than any entry
    /// of another node: they may be an old copy.
    fn follow(&mut self, files: BTreeMap<String, ClientKey>, is_new: bool) {
        let before = std::mem::replace(&mut self.files, files.clone());
        for name in before.keys().filter(|name| !files.contains_key(*name)) {
            self.set(name, None, false);
        }
        for (name, key) in files.into_iter().filter(|(name, key)| before.get(name) != Some(key)) {
            self.set(&name, Some(key), false);
            self.entries.entry(name).and_modify(|entry| entry.at_ms *= u64::from(!is_new));
        }
    }

    fn merge(&mut self, theirs: &ClientEntries) {
        for (name, entry) in theirs.iter().take(CLIENT_ENTRIES_MAX) {
            // A removal wins a tie.
            let rank = |entry: &ClientEntry| (entry.at_ms, entry.key.is_none(), entry.key);
            if client_keys::is_file_name(name)
                && self.entries.get(name).map(rank) < Some(rank(entry))
            {
                self.entries.insert(name.clone(), *entry);
            }
        }
    }

    /// Forget the oldest removals beyond the bound.
    fn trim(&mut self) {
        while self.entries.len() > CLIENT_ENTRIES_MAX {
            let all = self.entries.iter();
            let oldest = all.min_by_key(|(_, entry)| (entry.key.is_some(), entry.at_ms));
            let Some(name) = oldest.map(|(name, _)| name.clone()) else { return };
            self.entries.remove(&name);
        }
    }

    /// Write and remove the files of names that have changed since `before`.
    fn write_files(&mut self, directory: &Path, before: &ClientEntries) {
        for (name, entry) in self.entries.iter().filter(|(name, it)| before.get(*name) != Some(it))
        {
            let path = directory.join(format!("{name}.auth"));
            let written = match entry.key {
                key if key == self.files.get(name).copied() => continue,
                Some(key) => std::fs::create_dir_all(directory)
                    .and_then(|()| whole_file::replace(&path, format!("{key}\n").as_bytes()))
                    .map(|()| self.files.insert(name.clone(), key)),
                None => std::fs::remove_file(&path).map(|()| self.files.remove(name)),
            };
            if let Err(error) = written {
                tracing::warn!(
                    "cannot change a file in {}: {error}; the change holds, and is kept in the \
                     state directory",
                    directory.display()
                );
            }
        }
    }
}

/// The `auth-client` lines of a descriptor for so many clients; one is the service's own.
pub fn auth_lines(clients: usize) -> usize {
    (clients + 1).next_multiple_of(AUTH_LINES_MULTIPLE)
}

impl ServiceClients {
    pub(super) fn new(settings: &ServiceSettings, table: Arc<InstanceTable>) -> ServiceClients {
        ServiceClients {
            service_name: settings.name.clone(),
            directory: settings.clients_directory.clone(),
            table,
            book: Mutex::default(),
            has_changed: AtomicBool::new(false),
            disconnect_at: Mutex::default(),
            of_others: Mutex::default(),
        }
    }

    fn book(&self) -> MutexGuard<'_, (ClientBook, Option<PathBuf>)> {
        self.book.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the clients have changed since the last call. For the publisher alone.
    pub(crate) fn take_change(&self) -> bool {
        self.has_changed.swap(false, Ordering::Relaxed)
    }

    pub(super) fn list(&self) -> Option<Vec<(String, ClientKey)>> {
        self.directory.as_ref()?;
        let book = self.book();
        Some(book.0.clients().map(|(name, key)| (name.clone(), key)).collect())
    }

    /// The keys that descriptors are built for; `None` for everybody. A node without
    /// `[service.clients]` uses the other nodes' clients, since it publishes their points too.
    pub(crate) fn published(&self) -> Option<Vec<ClientKey>> {
        let keys = |book: &ClientBook| book.clients().map(|(_, key)| key).collect();
        if self.directory.is_some() {
            return Some(keys(&self.book().0));
        }
        let others = self.of_others.lock().unwrap_or_else(PoisonError::into_inner);
        let is_recent = others.1?.elapsed() < Duration::from_secs(OTHERS_CLIENTS_SECONDS);
        is_recent.then(|| keys(&others.0))
    }

    /// Retire the points if one of the `readers` of earlier descriptors is no longer authorized.
    pub(crate) fn retire_points_for(&self, readers: Option<&[ClientKey]>) {
        let Some(now) = self.published() else { return };
        if readers.is_none_or(|readers| readers.iter().any(|key| !now.contains(key))) {
            self.table.retire_points(Instant::now() + Duration::from_secs(CLIENT_GRACE_SECONDS));
        }
    }

    pub(super) fn read(&self, state_dir: &Path) -> Result<(), ClientsError> {
        let Some(directory) = &self.directory else { return Ok(()) };
        let path = ClientBook::path(state_dir, &self.service_name);
        self.book().1 = Some(path.clone());
        self.change(|book| {
            // Another process of this machine may have written it.
            let kept = ClientBook::load(&path)?;
            let is_new = kept.is_none();
            let known = std::mem::replace(book, kept.unwrap_or_default());
            book.check_directory(directory)?;
            book.follow(read_directory(directory)?, is_new);
            // A change that could not be written holds.
            book.merge(&known.entries);
            Ok(())
        })
    }

    pub(super) fn add(&self, name: &str, key: ClientKey) -> Result<(), ClientsError> {
        self.change(|book| match book.clients().count() {
            _ if book.clients().any(|(other, _)| other == name) => Err(ClientsError::Exists),
            CLIENTS_MAX.. => Err(ClientsError::Full),
            _ => {
                book.set(name, Some(key), false);
                Ok(())
            }
        })
    }

    pub(super) fn remove(&self, name: &str, disconnects: bool) -> Result<(), ClientsError> {
        self.change(|book| {
            let found = book.clients().find(|(other, _)| *other == name);
            let (_, key) = found.ok_or(ClientsError::Unknown)?;
            // A copy of its file under another name would keep it in.
            let same = book.clients().filter(|(_, other)| *other == key);
            for name in same.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
                book.set(&name, None, disconnects);
            }
            Ok(())
        })
    }

    pub(super) fn entries(&self) -> Option<ClientEntries> {
        self.directory.as_ref().map(|_| self.book().0.entries.clone())
    }

    pub(super) fn merge(&self, theirs: &ClientEntries) -> Result<(), ClientsError> {
        if self.directory.is_none() {
            let before = self.published();
            let mut others = self.of_others.lock().unwrap_or_else(PoisonError::into_inner);
            others.0.merge(theirs);
            others.0.trim();
            others.1 = Some(Instant::now());
            drop(others);
            if self.published() == before {
                return Ok(());
            }
            self.has_changed.store(true, Ordering::Relaxed);
            self.table.wake_publisher();
            self.retire_points_for(before.as_deref());
            return Err(ClientsError::Off);
        }
        self.change(|book| {
            book.merge(theirs);
            Ok(())
        })
    }

    pub(super) fn disconnect_if_due(&self, now: Instant) {
        let mut at = self.disconnect_at.lock().unwrap_or_else(PoisonError::into_inner);
        if at.take_if(|at| *at <= now).is_some() {
            self.table.close_circuits();
        }
    }

    /// Change the book, store it, and have descriptors and points follow. A change that cannot be
    /// stored holds until the process ends: a full disk must not keep a client in.
    fn change(
        &self,
        change: impl FnOnce(&mut ClientBook) -> Result<(), ClientsError>,
    ) -> Result<(), ClientsError> {
        let mut guard = self.book();
        let (book, path) = &mut *guard;
        let places = self.directory.as_ref().zip(path.as_ref());
        let (directory, path) = places.ok_or(ClientsError::Off)?;
        let mut changed = book.clone();
        change(&mut changed)?;
        changed.trim();
        if changed == *book && path.exists() {
            return Ok(());
        }
        let before = std::mem::replace(book, changed);
        book.write_files(directory, &before.entries);
        let is_gone = |key: &ClientKey| book.clients().all(|(_, other)| other != *key);
        let gone: Vec<_> = before.clients().filter(|(_, key)| is_gone(key)).collect();
        if !gone.is_empty() {
            let end = Instant::now() + Duration::from_secs(CLIENT_GRACE_SECONDS);
            if gone.iter().any(|(name, _)| book.entries.get(*name).is_some_and(|it| it.disconnects))
            {
                // A rendezvous that began at the last moment is open by then.
                let at = Some(end + Duration::from_secs(CLIENT_GRACE_SECONDS / 2));
                *self.disconnect_at.lock().unwrap_or_else(PoisonError::into_inner) = at;
            }
            self.table.retire_points(end);
        }
        if !before.clients().eq(book.clients()) {
            let (service, count) = (&self.service_name, book.clients().count());
            tracing::info!(service, "{count} clients are authorized; {} were removed", gone.len());
            self.has_changed.store(true, Ordering::Relaxed);
            self.table.wake_publisher();
        }
        let text = serde_json::to_vec_pretty(book).map_err(io::Error::from);
        let kept = text.and_then(|text| file_version::replace(path, &text));
        kept.map_err(|error| ClientsError::Book(path.clone(), error))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use rustbalance_vault::client_keys::generate;

    use super::{CLIENTS_MAX, ClientsError};
    use crate::{Instances, Service, ServiceSettings};

    /// A service whose state and clients are in this directory.
    fn service(at: &Path) -> Arc<Service> {
        let clients_directory = Some(at.join("clients"));
        let settings = ServiceSettings { clients_directory, ..ServiceSettings::for_tests("main") };
        let service = Instances::new(1, 1).add_service(settings, Vec::new(), Arc::default());
        service.read_clients(at).expect("all files are right");
        service
    }

    /// The names of its clients.
    fn names(service: &Service) -> Vec<String> {
        let all = service.authorized_clients().expect("it is private");
        all.into_iter().map(|(name, _)| name).collect()
    }

    #[test]
    fn a_removal_reaches_a_node_with_an_old_copy_of_the_files_and_outlives_a_restart() {
        let places = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
        let file =
            |node: usize, name: &str| places[node].path().join(format!("clients/{name}.auth"));
        let first = service(places[0].path());
        for name in ["alice", "bob"] {
            first.add_client(name, generate().0).expect("it is new");
        }
        assert!(matches!(first.add_client("bob", generate().0), Err(ClientsError::Exists)));
        std::fs::create_dir(places[1].path().join("clients")).expect("there is room");
        std::fs::copy(file(0, "bob"), file(1, "bob")).expect("it was written");
        let retirements = first.retirements();
        first.remove_client("bob", false).expect("it is there");
        assert!(retirements.has_changed().expect("it lives") && !file(0, "bob").exists());

        let second = service(places[1].path());
        let entries = |of: &Service| of.client_entries().expect("it is private");
        first.merge_clients(&entries(&second)).expect("there is room");
        second.merge_clients(&entries(&first)).expect("there is room");
        assert!(names(&first) == ["alice"] && names(&service(places[1].path())) == ["alice"]);
        std::fs::remove_file(file(1, "alice")).expect("it has come");
        second.read_clients(places[1].path()).expect("as a reload does");
        first.merge_clients(&entries(&second)).expect("there is room");
        assert!(names(&first).is_empty());
    }

    #[test]
    fn a_removal_holds_against_a_copy_a_lost_mount_and_a_book_that_was_not_written() {
        let place = tempfile::tempdir().expect("a temporary directory");
        let (service, at) = (service(place.path()), |name: &str| place.path().join(name));
        let key = generate().0;
        for (name, key) in [("alice", generate().0), ("bob", key), ("bob-old", key)] {
            service.add_client(name, key).expect("it is new");
        }
        let files = ["clients-main.json", "clients/bob.auth", "clients/bob-old.auth"];
        let before = files.map(|name| std::fs::read(at(name)).expect("it was written"));
        service.remove_client("bob", false).expect("it is there");
        for (name, bytes) in files.iter().zip(before) {
            std::fs::write(at(name), bytes).expect("as if no disk had taken the change");
        }
        service.read_clients(place.path()).expect("all files are right");
        assert_eq!(names(&service), ["alice"]);
        std::fs::remove_dir_all(at("clients")).expect("it is ours");
        assert!(matches!(service.read_clients(place.path()), Err(ClientsError::Missing(_))));
        assert_eq!(names(&service), ["alice"]);
    }

    #[test]
    fn a_node_without_the_table_publishes_for_the_clients_of_the_others() {
        let place = tempfile::tempdir().expect("a temporary directory");
        let (private, key) = (service(place.path()), generate().0);
        private.add_client("alice", key).expect("it is new");
        let settings = ServiceSettings::for_tests("main");
        let public = Instances::new(1, 1).add_service(settings, Vec::new(), Arc::default());
        assert_eq!(public.clients.published(), None);
        let (theirs, retirements) = (private.client_entries().expect("some"), public.retirements());
        assert!(public.merge_clients(&theirs).is_err() && public.merge_clients(&theirs).is_ok());
        assert_eq!(public.clients.published(), Some(vec![key]));
        assert!(retirements.has_changed().expect("it lives"), "everybody knows its points");
    }

    #[test]
    fn one_client_more_than_a_descriptor_holds_is_refused_with_the_number() {
        let place = tempfile::tempdir().expect("a temporary directory");
        std::fs::create_dir(place.path().join("clients")).expect("there is room");
        let write = |number: usize| {
            let path = place.path().join(format!("clients/{number}.auth"));
            std::fs::write(path, generate().0.to_string()).expect("there is room");
        };
        (0..CLIENTS_MAX).for_each(write);
        let service = service(place.path());
        let refused = service.add_client("more", generate().0).expect_err("it is full");
        assert!(refused.to_string().contains(&CLIENTS_MAX.to_string()));
        write(CLIENTS_MAX);
        assert!(
            service.read_clients(place.path()).is_err() && names(&service).len() == CLIENTS_MAX
        );
    }
}
