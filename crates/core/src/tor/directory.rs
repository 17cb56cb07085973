//! The network's directory, as arti's managers and the rest of the program have it.
//!
//! arti's directory manager ends its task at the first file that it cannot write, and its vanguard
//! manager at the first directory that is not timely. Neither begins again: a disk that was full
//! for a moment, or a clock that was set, would take the service away hours later. So here
//!
//! * a directory that is not timely is none, and is told of once it is timely;
//! * another manager takes the place of one that has got no consensus for long, and keeps what it
//!   fetches in memory where the disk takes nothing;
//! * microdescriptors that arrive late are added, and told of ([`completed`]).

mod completed;

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock, Weak};
use std::time::{Duration, SystemTime};

use futures::StreamExt as _;
use futures::stream::BoxStream;
use nix::fcntl::posix_fallocate;
use tempfile::TempDir;
use tokio::sync::broadcast;
use tor_circmgr::CircMgr;
use tor_dirmgr::{DirMgr, DirMgrConfig, DirMgrStore};
use tor_netdir::params::NetParameters;
use tor_netdir::{DirEvent, NetDir, NetDirProvider, Timeliness};
use tor_netdoc::doc::netstatus::ProtoStatuses;

use self::completed::Completed;
use super::stack::{StackError, manager};
use crate::limits;
use crate::runtime::{self, CoreRuntime};

/// arti's directory manager.
type Manager = DirMgr<CoreRuntime>;

/// How often it is looked whether the directory has become timely, which sends no event.
const LOOK: Duration = Duration::from_secs(limits::DIRECTORY_LOOK_SECONDS);

/// See the module.
pub(super) struct Directory {
    /// The manager that fetches it.
    manager: RwLock<Arc<Manager>>,
    /// Its directory with the microdescriptors that it has left out.
    completed: Completed,
    /// For another manager.
    config: DirMgrConfig,
    /// The cache; clones share it.
    store: DirMgrStore<CoreRuntime>,
    /// Device and inode of its database: SQLite writes to no other.
    database: Option<(u64, u64)>,
    /// Where the manager has its cache instead, if it has.
    in_memory: Mutex<Option<TempDir>>,
    /// Circuits to the relays that have directories.
    circmgr: Arc<CircMgr<CoreRuntime>>,
    /// Tells what has changed.
    events: broadcast::Sender<DirEvent>,
}

impl Directory {
    /// A directory that is still to be fetched. Call on the control core.
    ///
    /// # Errors
    /// When its cache cannot be used.
    pub(super) fn new(
        config: DirMgrConfig,
        circmgr: Arc<CircMgr<CoreRuntime>>,
    ) -> Result<Arc<Directory>, StackError> {
        let store = DirMgrStore::new(&config, CoreRuntime, false)
            .map_err(manager("open the directory cache"))?;
        let (made, circuits) = (config.clone(), Arc::clone(&circmgr));
        let manager = DirMgr::create_unbootstrapped(made, CoreRuntime, store.clone(), circuits)
            .map_err(manager("start the directory manager"))?;
        let (events, _) = broadcast::channel(limits::DIRECTORY_EVENTS_MAX);
        let database = database(&config);
        let (manager, in_memory) = (RwLock::new(manager), Mutex::default());
        let completed = Completed::default();
        let directory =
            Directory { manager, completed, config, store, database, in_memory, circmgr, events };
        let directory = Arc::new(directory);
        runtime::spawn(pass_on(Arc::downgrade(&directory)));
        Ok(directory)
    }

    /// The manager that fetches it now.
    pub(super) fn manager(&self) -> Arc<Manager> {
        Arc::clone(&self.manager.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Whether the manager writes to a disk that takes no directory: it has ended, or will soon.
    pub(super) fn is_stuck(&self) -> bool {
        !self.is_in_memory() && !self.takes_writes()
    }

    /// Whether the manager has its cache in memory, and the disk takes one again. A process that
    /// takes over begins with what is on the disk.
    pub(super) fn can_return(&self) -> bool {
        self.is_in_memory() && self.takes_writes()
    }

    /// Whether the manager has its cache in memory.
    fn is_in_memory(&self) -> bool {
        self.in_memory.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    /// Whether the cache has room for a directory, and is where it was.
    fn takes_writes(&self) -> bool {
        let netdir = self.netdir(Timeliness::Unchecked);
        let bytes = cache_bytes(netdir.map_or(0, |netdir| netdir.all_relays().count()));
        let written = tempfile::tempfile_in(&self.config.cache_dir)
            .and_then(|file| posix_fallocate(file, 0, bytes).map_err(io::Error::from));
        written.is_ok() && self.database == database(&self.config)
    }

    /// Have another manager fetch it. The one before goes once this one has a directory; where that
    /// is dropped earlier, nothing has changed.
    ///
    /// # Errors
    /// What is in the way.
    pub(super) async fn renew(&self) -> Result<(), StackError> {
        let (mut config, mut store, mut in_memory) =
            (self.config.clone(), self.store.clone(), None);
        if !self.takes_writes() {
            let place = memory_dir().map_err(manager("make a directory in memory"))?;
            let place = in_memory.insert(place);
            place.path().clone_into(&mut config.cache_dir);
            store = DirMgrStore::new(&config, CoreRuntime, false)
                .map_err(manager("open a directory cache in memory"))?;
            let path = self.config.cache_dir.display();
            tracing::warn!("{path} takes no files: the network's directory is kept in memory");
        }
        let circmgr = Arc::clone(&self.circmgr);
        let next = DirMgr::create_unbootstrapped(config, CoreRuntime, store, circmgr)
            .map_err(manager("start another directory manager"))?;
        next.bootstrap().await.map_err(manager("fetch a directory"))?;
        // What it has found on the disk may be older than what is in use.
        let begins = |manager: &Manager| {
            let now = manager.netdir(Timeliness::Unchecked).ok();
            now.map(|netdir| netdir.lifetime().valid_after())
        };
        while begins(&next) < begins(&self.manager()) {
            runtime::sleep(LOOK).await;
        }
        *self.manager.write().unwrap_or_else(PoisonError::into_inner) = next;
        *self.in_memory.lock().unwrap_or_else(PoisonError::into_inner) = in_memory;
        Ok(())
    }
}

/// Room that a disk needs for the directory of so many relays.
fn cache_bytes(relays: usize) -> i64 {
    let relays = i64::try_from(relays).unwrap_or(i64::MAX);
    relays.saturating_mul(limits::DIRECTORY_BYTES_PER_RELAY).max(limits::DIRECTORY_BYTES_MAX)
}

/// Device and inode of the database in a cache.
fn database(config: &DirMgrConfig) -> Option<(u64, u64)> {
    let found = std::fs::metadata(config.cache_dir.join("dir.sqlite3")).ok()?;
    Some((found.dev(), found.ino()))
}

/// The beginning of the names of directories in memory; the number of their process follows.
const IN_MEMORY: &str = "rustbalance-directory-";

/// A directory in memory for our own user alone, which is gone when it is dropped. Those of
/// processes that were killed go with it.
fn memory_dir() -> io::Result<TempDir> {
    let given = std::env::var_os("RUNTIME_DIRECTORY").map(PathBuf::from);
    let places = given.into_iter().chain(["/dev/shm".into(), std::env::temp_dir()]);
    let prefix = format!("{IN_MEMORY}{}-", std::process::id());
    let mut last = io::Error::from(io::ErrorKind::NotFound);
    for place in places {
        remove_left(&place);
        match tempfile::Builder::new().prefix(&prefix).tempdir_in(place) {
            Ok(made) => return Ok(made),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Remove the directories of processes that have ended.
fn remove_left(place: &Path) {
    for found in std::fs::read_dir(place).into_iter().flatten().flatten() {
        let name = found.file_name();
        let process =
            name.to_str().and_then(|name| name.strip_prefix(IN_MEMORY)?.split('-').next());
        if process.is_some_and(|process| !Path::new("/proc").join(process).exists()) {
            // It may be another user's.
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
        let told = self.events.subscribe();
        let events = futures::stream::unfold(told, |mut told| async {
            match told.recv().await {
                Ok(event) => Some((event, told)),
                // A new consensus is told of only while it is timely, which is not known here.
                Err(RecvError::Lagged(_)) => Some((DirEvent::NewDescriptors, told)),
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

/// Tell what the manager tells, for as long as the directory is used: of a consensus once it is
/// timely, and again when it has become timely. Late microdescriptors send no event, so they are
/// polled.
async fn pass_on(directory: Weak<Directory>) {
    let mut heard: Option<(Weak<Manager>, BoxStream<'static, DirEvent>)> = None;
    let mut is_told = false;
    loop {
        let event = match &mut heard {
            Some((_, events)) => tokio::select! {
                event = events.next() => event,
                () = runtime::sleep(LOOK) => None,
            },
            None => None,
        };
        // No other strong reference lasts over a wait.
        let Some(now) = directory.upgrade() else { return };
        let manager = now.manager();
        if heard.as_ref().is_none_or(|(of, _)| of.as_ptr() != Arc::as_ptr(&manager)) {
            heard = Some((Arc::downgrade(&manager), manager.events()));
            is_told = false;
        }
        let has_more = now.completed.add_cached(&manager);
        let is_timely = now.netdir(Timeliness::Timely).is_ok();
        let event = match event {
            Some(DirEvent::NewConsensus) => is_timely.then_some(DirEvent::NewConsensus),
            None => (is_timely && !is_told).then_some(DirEvent::NewConsensus),
            other => other,
        };
        is_told = is_timely && (is_told || matches!(event, Some(DirEvent::NewConsensus)));
        for event in event.into_iter().chain(has_more.then_some(DirEvent::NewDescriptors)) {
            // The event may have no receiver.
            let _ = now.events.send(event);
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
