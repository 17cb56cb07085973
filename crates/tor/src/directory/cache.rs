//! A folder in which arti's directory manager keeps its documents. `directory.rs` chooses among
//! three kinds:
//!
//! | [`CacheKind`] | where | used |
//! |---|---|---|
//! | `Permanent` | `arti/cache` | whenever possible: the next process starts from it |
//! | `Temporary` | beside it | if another process locks an incomplete cache; after damage |
//! | `InMemory` | a memory file system | while the disk cannot be written |
//!
//! Everything here blocks, and runs on the control core.

use std::collections::HashSet;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;
use nix::fcntl::posix_fallocate;
use nix::sys::statvfs::statvfs;
use rustbalance_link::CoreRuntime;
use rustbalance_runtime::open_files;
use rustbalance_types::sync::Mutex;
use tempfile::TempDir;
use tor_dirmgr::{DirMgrConfig, DirMgrStore};
use tor_netdir::{MdReceiver as _, NetDir};

use super::database::{self, Unlisted};
use crate::config::report;
use crate::error::{StackError, cannot};
use crate::limits;

/// The name prefix of the folders that are not permanent; the process ID follows it.
const TEMP_DIR_PREFIX: &str = "rustbalance-directory-";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CacheKind {
    Permanent,
    Temporary,
    InMemory,
}

pub(super) struct Cache {
    pub(super) kind: CacheKind,
    /// The configuration of a manager that uses this cache.
    pub(super) config: DirMgrConfig,
    /// `None` before the first use, after [`Cache::discard`], and while the disk has no room for a
    /// new database.
    database: Mutex<Option<OpenDatabase>>,
    /// Removes the folder when dropped; `None` for the permanent cache.
    _folder: Option<TempDir>,
}

struct OpenDatabase {
    /// arti's handle. It is read-only while another process holds the cache's lock.
    store: DirMgrStore<CoreRuntime>,
    /// The device and inode that the database file had when it was opened. SQLite keeps writing to
    /// that inode, even if the file is deleted or replaced.
    id: Option<(u64, u64)>,
}

impl Cache {
    /// Returns the permanent cache. Opens no file.
    pub(super) fn permanent(config: DirMgrConfig) -> Cache {
        Cache { kind: CacheKind::Permanent, config, database: Mutex::default(), _folder: None }
    }

    /// [Discard](Self::discard) the documents if the database is damaged, or if arti cannot open
    /// it, as when it has another format.
    pub(super) fn discard_if_unreadable(&self) {
        if database::is_damaged(&self.config.cache_dir) {
            self.discard("its database is damaged");
        } else if let Err(error) = self.store() {
            self.discard(&error.to_string());
        }
    }

    /// Remove the documents, because they cannot be read for this `reason`. Call only while no
    /// other process uses the state directory.
    pub(super) fn discard(&self, reason: &str) {
        *self.database.lock() = None;
        let path = self.config.cache_dir.display();
        match database::remove(&self.config.cache_dir) {
            Ok(()) => {
                tracing::warn!("cannot read the cache in {path}, so it is fetched again: {reason}");
            }
            Err(error) => tracing::warn!("cannot remove the unreadable cache {path}: {error}"),
        }
    }

    /// Returns arti's handle; opens the database first if that is necessary.
    pub(super) fn store(&self) -> Result<DirMgrStore<CoreRuntime>, StackError> {
        let mut database = self.database.lock();
        if let Some(open) = &*database {
            return Ok(open.store.clone());
        }
        let store = DirMgrStore::new(&self.config, CoreRuntime, false).map_err(|error| {
            StackError::State { path: self.config.cache_dir.clone(), problem: report(&error) }
        })?;
        *database = Some(OpenDatabase { store: store.clone(), id: database_id(&self.config) });
        Ok(store)
    }

    /// Make an empty cache beside this one, or in memory if the disk has no room for the documents
    /// of `relays` relays.
    pub(super) fn temporary(&self, relays: usize) -> Result<Cache, StackError> {
        match self.has_room(relays).and_then(|()| temp_dir(self.parent())) {
            Ok(folder) => Ok(self.other(CacheKind::Temporary, folder)),
            Err(_) => self.in_memory(relays),
        }
    }

    /// Make an empty cache in a memory file system, preferably one with room for the documents of
    /// `relays` relays.
    pub(super) fn in_memory(&self, relays: usize) -> Result<Cache, StackError> {
        let runtime_dir = std::env::var_os("RUNTIME_DIRECTORY").map(PathBuf::from);
        let mut parents = Vec::from_iter(runtime_dir);
        parents.extend(["/dev/shm".into(), std::env::temp_dir()]);
        parents.sort_by_cached_key(|parent| free_bytes(parent) < cache_bytes(relays));
        let mut folder = Err(io::ErrorKind::NotFound.into());
        for parent in parents {
            folder = folder.or_else(|_| temp_dir(&parent));
        }
        let folder = folder.map_err(cannot("make a directory in memory"))?;
        let path = self.config.cache_dir.display();
        tracing::warn!("cannot write to {path}: the Tor directory is kept in memory");
        Ok(self.other(CacheKind::InMemory, folder))
    }

    /// Remove the temporary caches beside this one, which killed processes have left behind. Call
    /// only while no other process uses the state directory.
    pub(super) fn remove_temporaries(&self) {
        remove_temp_dirs(self.parent(), |_| true);
    }

    /// Whether the disk has room for the documents of `relays` relays, and the cache is intact.
    pub(super) fn is_writable(&self, relays: usize) -> bool {
        self.has_room(relays).is_ok() && self.is_intact()
    }

    /// Whether the database file was neither deleted nor replaced.
    pub(super) fn is_intact(&self) -> bool {
        self.database.lock().as_ref().is_none_or(|open| open.id == database_id(&self.config))
    }

    /// Add the documents of another cache. After a failure, arti downloads them.
    pub(super) fn copy_from(&self, other: &Cache) {
        // `store` has arti create the tables. If that fails, the caller gets the same error when it
        // makes a manager.
        if self.store().is_ok()
            && let Err(error) = database::copy(&other.config.cache_dir, &self.config.cache_dir)
        {
            tracing::warn!("cannot copy the cached Tor directory, so it is fetched again: {error}");
        }
    }

    /// Keep the documents of `netdir` in the cache, and let the others expire. Returns how many of
    /// its microdescriptors the cache has lost; 0 if the cache cannot be written.
    pub(super) fn retain(&self, netdir: &NetDir) -> usize {
        let missing: HashSet<String> =
            netdir.missing_microdescs().map(|digest| HEXLOWER.encode(digest)).collect();
        let present = netdir.relays().map(|relay| HEXLOWER.encode(relay.md().digest()));
        let listed = present.chain(missing.iter().cloned()).collect();
        let unlisted =
            if self.kind == CacheKind::InMemory { Unlisted::Delete } else { Unlisted::Expire };
        let folder = &self.config.cache_dir;
        let absent = database::forget_old_consensuses(folder)
            .and_then(|()| database::mark_listed(folder, listed, unlisted));
        // The manager itself reports a cache that cannot be written.
        let absent = absent.inspect_err(|error| tracing::debug!("the directory cache: {error}"));
        absent.unwrap_or_default().difference(&missing).count()
    }

    fn other(&self, kind: CacheKind, folder: TempDir) -> Cache {
        let config = DirMgrConfig { cache_dir: folder.path().to_owned(), ..self.config.clone() };
        Cache { kind, config, database: Mutex::default(), _folder: Some(folder) }
    }

    fn parent(&self) -> &Path {
        self.config.cache_dir.parent().unwrap_or(&self.config.cache_dir)
    }

    fn has_room(&self, relays: usize) -> io::Result<()> {
        let folder = self.config.cache_dir.as_path();
        match tempfile::tempfile_in(if folder.exists() { folder } else { self.parent() }) {
            // This says nothing about the disk. A cache in memory could not be opened either, and
            // its folder could not be removed.
            Err(error) if open_files::is_lack(&error) => Ok(()),
            file => Ok(posix_fallocate(file?, 0, cache_bytes(relays))?),
        }
    }
}

/// Whether a damaged cache may be the cause of a manager's `error`. Damage takes many forms, even
/// that of a bug or of a bad document, so only the errors that never involve the cache are listed.
pub(super) fn may_be_damage(error: &tor_dirmgr::Error) -> bool {
    use tor_dirmgr::Error::{
        DirClientError, ManagerDropped, NoDownloadSupport, OfflineMode, Spawn,
    };
    !matches!(
        error,
        DirClientError(_) | ManagerDropped | NoDownloadSupport | OfflineMode | Spawn { .. }
    )
}

/// Returns the free space, in bytes, that a cache needs for a network of `relays` relays.
fn cache_bytes(relays: usize) -> i64 {
    let relays = i64::try_from(relays).unwrap_or(i64::MAX);
    relays.saturating_mul(limits::DIRECTORY_BYTES_PER_RELAY).max(limits::DIRECTORY_BYTES_MAX)
}

fn free_bytes(folder: &Path) -> i64 {
    let Ok(system) = statvfs(folder) else { return 0 };
    let bytes = i128::from(system.blocks_available()) * i128::from(system.fragment_size());
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// Returns the device and inode of the cache's database file, or `None` if it is missing.
fn database_id(config: &DirMgrConfig) -> Option<(u64, u64)> {
    let metadata = std::fs::metadata(config.cache_dir.join(database::FILE_NAME)).ok()?;
    Some((metadata.dev(), metadata.ino()))
}

/// Create a private folder in `parent`, after removing those of processes that have ended.
fn temp_dir(parent: &Path) -> io::Result<TempDir> {
    remove_temp_dirs(parent, |process| !Path::new("/proc").join(process).exists());
    let prefix = format!("{TEMP_DIR_PREFIX}{}-", std::process::id());
    let private = Permissions::from_mode(0o700);
    tempfile::Builder::new().prefix(&prefix).permissions(private).tempdir_in(parent)
}

/// Remove from `parent` the caches of those process IDs for which `has_ended` is true.
fn remove_temp_dirs(parent: &Path, has_ended: impl Fn(&str) -> bool) {
    for entry in std::fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let process =
            name.to_str().and_then(|name| name.strip_prefix(TEMP_DIR_PREFIX)?.split('-').next());
        if process.is_some_and(&has_ended) {
            // Removal fails for another user's folder.
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};
    use tor_dirmgr::Error;

    use super::{Cache, cache_bytes, may_be_damage};
    use crate::ArtiSettings;

    /// The limit holds for a whole process, so the test runs itself again.
    #[test]
    fn a_lack_of_descriptors_does_not_move_the_cache_into_memory() {
        const STATE_DIR: &str = "RUSTBALANCE_TEST_STATE_DIR";
        let Some(state_dir) = std::env::var_os(STATE_DIR) else {
            let state_dir = tempfile::tempdir().expect("a temporary directory");
            std::fs::create_dir(state_dir.path().join("arti")).expect("it is ours");
            let mut again = std::process::Command::new(std::env::current_exe().expect("a file"));
            again.arg("a_lack_of_descriptors_does_not").env(STATE_DIR, state_dir.path());
            let output = again.output().expect("it starts");
            let said = String::from_utf8_lossy(&output.stdout);
            return assert!(said.contains("ok. 1 passed"), "{said}");
        };
        let settings = ArtiSettings::check(&toml::Table::new(), state_dir.as_ref(), None);
        let config = settings.expect("the defaults are valid").config().dir_mgr_config();
        let cache = Cache::permanent(config.expect("the defaults are complete"));
        let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).expect("there is a limit");
        setrlimit(Resource::RLIMIT_NOFILE, 0, hard).expect("it can be lowered");
        assert!(cache.is_writable(0));
    }

    #[test]
    fn a_manager_that_cannot_run_is_no_reason_to_discard_the_cache() {
        assert!(may_be_damage(&Error::CacheCorruption("a consensus is missing")));
        assert!(may_be_damage(&Error::UnrecognizedSchema { schema: 9, supported: 2 }));
        assert!(!may_be_damage(&Error::ManagerDropped));
        assert!(!may_be_damage(&Error::NoDownloadSupport));
    }

    #[test]
    fn a_disk_needs_room_for_the_directory_that_the_network_has() {
        // arti's cache of the public network's 10,261 relays takes 51 MB with one consensus.
        assert!(cache_bytes(10_261) > 51_000_000 * 3 / 2);
        assert_eq!(cache_bytes(16), 32 << 20);
    }
}
