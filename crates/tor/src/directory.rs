//! Provides the Tor network's directory (consensus and microdescriptors) to arti's guard, vanguard
//! and circuit managers, and to the rest of the program. It wraps arti's directory manager, called
//! *the manager* below.
//!
//! The wrapper works around two weaknesses of arti. The manager's task ends at the first file that
//! it cannot write. The vanguard manager's task ends at the first directory that is not *timely*
//! (arti's word: neither expired nor from the future). Neither task restarts, so a disk that was
//! full for a moment, or a change of the system time, would take the service down hours later.
//!
//! This module
//!
//! * hides a directory that is not timely, and sends a `DirEvent` for it once it is timely;
//! * replaces a manager that has fetched no consensus for a long time; the new manager keeps its
//!   cache in memory while the disk cannot be written;
//! * adds microdescriptors that arrive late ([`completed_directory`]), and sends an event for them.

mod completed_directory;

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock, Weak};
use std::time::{Duration, SystemTime};

use futures::StreamExt as _;
use futures::stream::BoxStream;
use nix::fcntl::posix_fallocate;
use rustbalance_link::CoreRuntime;
use rustbalance_runtime as runtime;
use tempfile::TempDir;
use tokio::sync::broadcast;
use tor_circmgr::CircMgr;
use tor_dirmgr::{DirMgr, DirMgrConfig, DirMgrStore};
use tor_netdir::params::NetParameters;
use tor_netdir::{DirEvent, NetDir, NetDirProvider, Timeliness};
use tor_netdoc::doc::netstatus::ProtoStatuses;

use self::completed_directory::CompletedDirectory;
use crate::error::{StackError, cannot};
use crate::limits;

type Manager = DirMgr<CoreRuntime>;

/// How often to check whether the directory has become timely: arti sends no event for that.
const POLL_INTERVAL: Duration = Duration::from_secs(limits::DIRECTORY_POLL_SECONDS);

/// The process's one source of directories. It wraps the manager, which it can replace.
pub(crate) struct Directory {
    manager: RwLock<Arc<Manager>>,
    /// A copy of the manager's directory, with the late microdescriptors added.
    completed: CompletedDirectory,
    /// The configuration, kept for starting a new manager.
    config: DirMgrConfig,
    /// The cache on disk. A clone of this value refers to the same cache.
    store: DirMgrStore<CoreRuntime>,
    /// The device and inode that the cache's database file had at the start. SQLite keeps writing
    /// to that inode, even if the file is deleted or replaced.
    database_id: Option<(u64, u64)>,
    /// The temporary folder in memory that holds the cache instead of the disk, if one is in use.
    in_memory: Mutex<Option<TempDir>>,
    circmgr: Arc<CircMgr<CoreRuntime>>,
    /// Announces changes of the directory.
    events: broadcast::Sender<DirEvent>,
}

impl Directory {
    /// Create a directory that has not been fetched yet. Call on the control core.
    ///
    /// # Errors
    /// When its cache cannot be used.
    pub(crate) fn new(
        config: DirMgrConfig,
        circmgr: Arc<CircMgr<CoreRuntime>>,
    ) -> Result<Arc<Directory>, StackError> {
        let store = DirMgrStore::new(&config, CoreRuntime, false)
            .map_err(cannot("open the directory cache"))?;
        let dir_config = config.clone();
        let circuits = Arc::clone(&circmgr);
        let manager =
            DirMgr::create_unbootstrapped(dir_config, CoreRuntime, store.clone(), circuits)
                .map_err(cannot("start the directory manager"))?;
        let (events, _) = broadcast::channel(limits::DIRECTORY_EVENTS_MAX);
        let database_id = database_id(&config);
        let manager = RwLock::new(manager);
        let in_memory = Mutex::default();
        let completed = CompletedDirectory::default();
        let directory = Directory {
            manager,
            completed,
            config,
            store,
            database_id,
            in_memory,
            circmgr,
            events,
        };
        let directory = Arc::new(directory);
        runtime::spawn(forward_events(Arc::downgrade(&directory)));
        Ok(directory)
    }

    pub(crate) fn manager(&self) -> Arc<Manager> {
        Arc::clone(&self.manager.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Whether the manager's cache is on a disk that cannot be written: the manager's task has then
    /// ended, or will soon.
    pub(crate) fn has_unwritable_cache(&self) -> bool {
        !self.is_in_memory() && !self.is_cache_writable()
    }

    /// Whether the manager has its cache in memory, and the disk can be written again. The cache
    /// should then move back, because the new process of an upgrade starts from the cache on disk.
    pub(crate) fn can_return_to_disk(&self) -> bool {
        self.is_in_memory() && self.is_cache_writable()
    }

    fn is_in_memory(&self) -> bool {
        self.in_memory.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    /// Whether the cache's disk has room for the consensus and all microdescriptors, and the
    /// database file was not replaced.
    fn is_cache_writable(&self) -> bool {
        let netdir = self.netdir(Timeliness::Unchecked);
        let bytes = cache_bytes(netdir.map_or(0, |netdir| netdir.all_relays().count()));
        let written = tempfile::tempfile_in(&self.config.cache_dir)
            .and_then(|file| posix_fallocate(file, 0, bytes).map_err(io::Error::from));
        written.is_ok() && self.database_id == database_id(&self.config)
    }

    /// Start a new manager, which replaces the old one once it has a directory. Dropping the future
    /// before that changes nothing.
    ///
    /// # Errors
    /// When the new manager cannot start or cannot fetch a directory.
    pub(crate) async fn replace_manager(&self) -> Result<(), StackError> {
        let mut config = self.config.clone();
        let mut store = self.store.clone();
        let mut in_memory = None;
        if !self.is_cache_writable() {
            let temp_dir = memory_dir().map_err(cannot("make a directory in memory"))?;
            let temp_dir = in_memory.insert(temp_dir);
            temp_dir.path().clone_into(&mut config.cache_dir);
            store = DirMgrStore::new(&config, CoreRuntime, false)
                .map_err(cannot("open a directory cache in memory"))?;
            let path = self.config.cache_dir.display();
            tracing::warn!("cannot write to {path}: the Tor directory is kept in memory");
        }
        let circmgr = Arc::clone(&self.circmgr);
        let new_manager = DirMgr::create_unbootstrapped(config, CoreRuntime, store, circmgr)
            .map_err(cannot("start another directory manager"))?;
        new_manager.bootstrap().await.map_err(cannot("fetch a directory"))?;
        // The consensus that the new manager has loaded from disk may be older than the one in use.
        let valid_after = |manager: &Manager| {
            let netdir = manager.netdir(Timeliness::Unchecked).ok();
            netdir.map(|netdir| netdir.lifetime().valid_after())
        };
        while valid_after(&new_manager) < valid_after(&self.manager()) {
            runtime::sleep(POLL_INTERVAL).await;
        }
        *self.manager.write().unwrap_or_else(PoisonError::into_inner) = new_manager;
        *self.in_memory.lock().unwrap_or_else(PoisonError::into_inner) = in_memory;
        Ok(())
    }
}

/// Returns the free disk space, in bytes, that the cache needs for a network of `relays` relays.
fn cache_bytes(relays: usize) -> i64 {
    let relays = i64::try_from(relays).unwrap_or(i64::MAX);
    relays.saturating_mul(limits::DIRECTORY_BYTES_PER_RELAY).max(limits::DIRECTORY_BYTES_MAX)
}

/// Returns the device and inode of the cache's database file, or `None` if it is missing.
fn database_id(config: &DirMgrConfig) -> Option<(u64, u64)> {
    let metadata = std::fs::metadata(config.cache_dir.join("dir.sqlite3")).ok()?;
    Some((metadata.dev(), metadata.ino()))
}

/// The name prefix of the temporary cache folders in memory; the process ID follows it.
const TEMP_DIR_PREFIX: &str = "rustbalance-directory-";

/// Create a private temporary folder for the cache, in a memory file system if possible. The folder
/// is removed when dropped. Also removes the folders that killed processes have left behind.
fn memory_dir() -> io::Result<TempDir> {
    let runtime_dir = std::env::var_os("RUNTIME_DIRECTORY").map(PathBuf::from);
    let parents = runtime_dir.into_iter().chain(["/dev/shm".into(), std::env::temp_dir()]);
    let prefix = format!("{TEMP_DIR_PREFIX}{}-", std::process::id());
    let mut last_error = io::Error::from(io::ErrorKind::NotFound);
    for parent in parents {
        remove_stale_dirs(&parent);
        match tempfile::Builder::new().prefix(&prefix).tempdir_in(parent) {
            Ok(created) => return Ok(created),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Remove from `parent` the temporary cache folders of processes that have ended.
fn remove_stale_dirs(parent: &Path) {
    for entry in std::fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let process =
            name.to_str().and_then(|name| name.strip_prefix(TEMP_DIR_PREFIX)?.split('-').next());
        if process.is_some_and(|process| !Path::new("/proc").join(process).exists()) {
            // Removal fails for another user's folder.
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}

impl NetDirProvider for Directory {
    fn netdir(&self, timeliness: Timeliness) -> tor_netdir::Result<Arc<NetDir>> {
        use tor_netdir::Error::{DirExpired, DirNotYetValid, NoInfo};
        match self.manager().netdir(timeliness) {
            Ok(netdir) => Ok(self.completed.most_complete(netdir)),
            Err(DirExpired | DirNotYetValid) => Err(NoInfo),
            Err(error) => Err(error),
        }
    }

    fn events(&self) -> BoxStream<'static, DirEvent> {
        use broadcast::error::RecvError;
        let receiver = self.events.subscribe();
        let events = futures::stream::unfold(receiver, |mut receiver| async {
            match receiver.recv().await {
                Ok(event) => Some((event, receiver)),
                // Events were lost. Do not report `NewConsensus` in their place: that event needs a
                // timely consensus, and this stream cannot check for one.
                Err(RecvError::Lagged(_)) => Some((DirEvent::NewDescriptors, receiver)),
                Err(RecvError::Closed) => None,
            }
        });
        events.boxed()
    }

    fn params(&self) -> Arc<dyn AsRef<NetParameters>> {
        self.manager().params()
    }

    fn protocol_statuses(&self) -> Option<(SystemTime, Arc<ProtoStatuses>)> {
        self.manager().protocol_statuses()
    }
}

/// Forward the manager's events to the subscribers, until `directory` is dropped. `NewConsensus` is
/// sent only while the consensus is timely, and again each time that it becomes timely. arti sends
/// no event for late microdescriptors, so this task also polls the cache for them.
async fn forward_events(directory: Weak<Directory>) {
    let mut subscription: Option<(Weak<Manager>, BoxStream<'static, DirEvent>)> = None;
    // Whether `NewConsensus` was sent since the directory last became timely, or since the manager
    // was replaced.
    let mut is_announced = false;
    loop {
        let event = match &mut subscription {
            Some((_, events)) => tokio::select! {
                event = events.next() => event,
                () = runtime::sleep(POLL_INTERVAL) => None,
            },
            None => None,
        };
        // This strong reference is dropped before the next wait.
        let Some(directory) = directory.upgrade() else { return };
        let manager = directory.manager();
        if subscription.as_ref().is_none_or(|(old, _)| old.as_ptr() != Arc::as_ptr(&manager)) {
            subscription = Some((Arc::downgrade(&manager), manager.events()));
            is_announced = false;
        }
        let has_added = directory.completed.add_cached(&manager);
        let is_timely = directory.netdir(Timeliness::Timely).is_ok();
        let event = match event {
            Some(DirEvent::NewConsensus) => is_timely.then_some(DirEvent::NewConsensus),
            None => (is_timely && !is_announced).then_some(DirEvent::NewConsensus),
            other => other,
        };
        is_announced = is_timely && (is_announced || matches!(event, Some(DirEvent::NewConsensus)));
        for event in event.into_iter().chain(has_added.then_some(DirEvent::NewDescriptors)) {
            // The event may have no receiver.
            let _ = directory.events.send(event);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::cache_bytes;

    #[test]
    fn a_disk_needs_room_for_the_directory_that_the_network_has() {
        // arti's cache of the public network's 10,261 relays takes 51 MB.
        assert!(cache_bytes(10_261) > 51_000_000 * 3 / 2);
        assert_eq!(cache_bytes(16), 32 << 20);
    }
}
