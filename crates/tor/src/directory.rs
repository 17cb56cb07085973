//! The network's directory, for arti's managers and the rest of the program.
//!
//! arti's directory manager ends its task at the first file that it cannot write, and its vanguard
//! manager at the first directory that is not *timely* (arti's word: neither expired nor from the
//! future). Neither restarts: a disk that was full for a moment, or a change of the system time,
//! would take the service down hours later. So this module
//!
//! * hides a directory that is not timely, and announces it once it is;
//! * replaces a manager that has fetched no consensus for a long time; the new manager keeps its
//!   cache in memory while the disk cannot be written;
//! * adds and announces microdescriptors that arrive late ([`completed_directory`]).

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

use self::completed_directory::Completed;
use crate::error::{StackError, cannot};
use crate::limits;

type Manager = DirMgr<CoreRuntime>;

/// How often to check whether the directory has become timely: arti sends no event for that.
const POLL: Duration = Duration::from_secs(limits::DIRECTORY_POLL_SECONDS);

/// The directory of all stacks: arti's manager, replaced when it gets no consensus.
pub(crate) struct Directory {
    manager: RwLock<Arc<Manager>>,
    /// The manager's directory, plus the microdescriptors that the manager has left out.
    completed: Completed,
    /// Kept to start a new manager with.
    config: DirMgrConfig,
    /// The cache; clones share it.
    store: DirMgrStore<CoreRuntime>,
    /// Device and inode of the cache's database at the start: SQLite writes only to that file.
    database: Option<(u64, u64)>,
    /// The temporary directory in memory that replaces the cache, if one is in use.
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
        let database = database(&config);
        let manager = RwLock::new(manager);
        let in_memory = Mutex::default();
        let completed = Completed::default();
        let directory =
            Directory { manager, completed, config, store, database, in_memory, circmgr, events };
        let directory = Arc::new(directory);
        runtime::spawn(forward_events(Arc::downgrade(&directory)));
        Ok(directory)
    }

    pub(crate) fn manager(&self) -> Arc<Manager> {
        Arc::clone(&self.manager.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Whether the manager's cache is on a disk that cannot be written: the manager's task has then
    /// ended, or will soon.
    pub(crate) fn is_stuck(&self) -> bool {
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

    /// Whether the cache's disk has room for a directory, and the database file was not replaced.
    fn is_cache_writable(&self) -> bool {
        let netdir = self.netdir(Timeliness::Unchecked);
        let bytes = cache_bytes(netdir.map_or(0, |netdir| netdir.all_relays().count()));
        let written = tempfile::tempfile_in(&self.config.cache_dir)
            .and_then(|file| posix_fallocate(file, 0, bytes).map_err(io::Error::from));
        written.is_ok() && self.database == database(&self.config)
    }

    /// Start a new manager, which replaces the old one once it has a directory. Dropping the future
    /// before that changes nothing.
    ///
    /// # Errors
    /// When the new manager cannot start or cannot fetch a directory.
    pub(crate) async fn renew(&self) -> Result<(), StackError> {
        let mut config = self.config.clone();
        let mut store = self.store.clone();
        let mut in_memory = None;
        if !self.is_cache_writable() {
            let place = memory_dir().map_err(cannot("make a directory in memory"))?;
            let place = in_memory.insert(place);
            place.path().clone_into(&mut config.cache_dir);
            store = DirMgrStore::new(&config, CoreRuntime, false)
                .map_err(cannot("open a directory cache in memory"))?;
            let path = self.config.cache_dir.display();
            tracing::warn!("cannot write to {path}: the Tor directory is kept in memory");
        }
        let circmgr = Arc::clone(&self.circmgr);
        let next = DirMgr::create_unbootstrapped(config, CoreRuntime, store, circmgr)
            .map_err(cannot("start another directory manager"))?;
        next.bootstrap().await.map_err(cannot("fetch a directory"))?;
        // The consensus that the new manager has loaded from disk may be older than the one in use.
        let valid_after = |manager: &Manager| {
            let netdir = manager.netdir(Timeliness::Unchecked).ok();
            netdir.map(|netdir| netdir.lifetime().valid_after())
        };
        while valid_after(&next) < valid_after(&self.manager()) {
            runtime::sleep(POLL).await;
        }
        *self.manager.write().unwrap_or_else(PoisonError::into_inner) = next;
        *self.in_memory.lock().unwrap_or_else(PoisonError::into_inner) = in_memory;
        Ok(())
    }
}

/// Returns the free bytes that a disk needs for a directory of `relays` relays.
fn cache_bytes(relays: usize) -> i64 {
    let relays = i64::try_from(relays).unwrap_or(i64::MAX);
    relays.saturating_mul(limits::DIRECTORY_BYTES_PER_RELAY).max(limits::DIRECTORY_BYTES_MAX)
}

/// Device and inode of the database in a cache.
fn database(config: &DirMgrConfig) -> Option<(u64, u64)> {
    let found = std::fs::metadata(config.cache_dir.join("dir.sqlite3")).ok()?;
    Some((found.dev(), found.ino()))
}

/// The name prefix of temporary directories in memory; the process ID follows.
const IN_MEMORY: &str = "rustbalance-directory-";

/// Create a private temporary directory in memory, which is removed when dropped. Also removes the
/// directories that killed processes have left behind.
fn memory_dir() -> io::Result<TempDir> {
    let given = std::env::var_os("RUNTIME_DIRECTORY").map(PathBuf::from);
    let places = given.into_iter().chain(["/dev/shm".into(), std::env::temp_dir()]);
    let prefix = format!("{IN_MEMORY}{}-", std::process::id());
    let mut last = io::Error::from(io::ErrorKind::NotFound);
    for place in places {
        remove_stale_dirs(&place);
        match tempfile::Builder::new().prefix(&prefix).tempdir_in(place) {
            Ok(created) => return Ok(created),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Remove the directories of processes that have ended.
fn remove_stale_dirs(place: &Path) {
    for found in std::fs::read_dir(place).into_iter().flatten().flatten() {
        let name = found.file_name();
        let process =
            name.to_str().and_then(|name| name.strip_prefix(IN_MEMORY)?.split('-').next());
        if process.is_some_and(|process| !Path::new("/proc").join(process).exists()) {
            // Removal fails for another user's directory.
            let _ = std::fs::remove_dir_all(found.path());
        }
    }
}

impl NetDirProvider for Directory {
    fn netdir(&self, timeliness: Timeliness) -> tor_netdir::Result<Arc<NetDir>> {
        use tor_netdir::Error::{DirExpired, DirNotYetValid, NoInfo};
        match self.manager().netdir(timeliness) {
            Ok(netdir) => Ok(self.completed.or(netdir)),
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
                // A new consensus is announced only while it is timely, which is not known here.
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

/// Forward the manager's events, for as long as the directory is used. A consensus is announced
/// only while it is timely, and again each time that it becomes timely. Late microdescriptors send
/// no event, so they are polled.
async fn forward_events(directory: Weak<Directory>) {
    let mut subscription: Option<(Weak<Manager>, BoxStream<'static, DirEvent>)> = None;
    let mut is_announced = false;
    loop {
        let event = match &mut subscription {
            Some((_, events)) => tokio::select! {
                event = events.next() => event,
                () = runtime::sleep(POLL) => None,
            },
            None => None,
        };
        // This strong reference is dropped before the next wait.
        let Some(directory) = directory.upgrade() else { return };
        let manager = directory.manager();
        if subscription.as_ref().is_none_or(|(known, _)| known.as_ptr() != Arc::as_ptr(&manager)) {
            subscription = Some((Arc::downgrade(&manager), manager.events()));
            is_announced = false;
        }
        let has_more = directory.completed.add_cached(&manager);
        let is_timely = directory.netdir(Timeliness::Timely).is_ok();
        let event = match event {
            Some(DirEvent::NewConsensus) => is_timely.then_some(DirEvent::NewConsensus),
            None => (is_timely && !is_announced).then_some(DirEvent::NewConsensus),
            other => other,
        };
        is_announced = is_timely && (is_announced || matches!(event, Some(DirEvent::NewConsensus)));
        for event in event.into_iter().chain(has_more.then_some(DirEvent::NewDescriptors)) {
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
