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
//! * adds microdescriptors that arrive late ([`completed_directory`]), and sends an event for them;
//! * keeps the [`cache`] complete and small, so that the next process needs no download;
//! * keeps the manager from changing guards because our clock is wrong ([`guard_blame`]).

mod cache;
mod completed_directory;
pub(crate) mod database;
mod guard_blame;

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use futures::StreamExt as _;
use futures::stream::BoxStream;
use rustbalance_link::rtcompat::without_spawning;
use rustbalance_link::{CoreRuntime, trusted_time};
use rustbalance_runtime as runtime;
use rustbalance_types::clock;
use rustbalance_types::sync::{Mutex, RwLock};
use tokio::sync::{broadcast, watch};
use tor_circmgr::CircMgr;
use tor_dirmgr::{DirMgr, DirMgrConfig};
use tor_netdir::params::NetParameters;
use tor_netdir::{DirEvent, MdReceiver as _, NetDir, NetDirProvider, Timeliness};
use tor_netdoc::doc::netstatus::ProtoStatuses;
use tor_persist::StateMgr as _;

use self::cache::{Cache, CacheKind};
use self::completed_directory::CompletedDirectory;
use self::guard_blame::GuardBlame;
use crate::config::report;
use crate::create_limit::CreateLimit;
use crate::error::{StackError, cannot};
use crate::guards::GuardSupervisor;
use crate::limits;
use crate::state::{GUARDS, StateFiles};
use crate::window_cap::RelayQueues;

type Manager = DirMgr<CoreRuntime>;

/// How often to check whether the directory has become timely: arti sends no event for that.
const POLL_INTERVAL: Duration = Duration::from_secs(limits::DIRECTORY_POLL_SECONDS);

/// The process's one source of directories. It wraps the manager, which it can replace.
pub(crate) struct Directory {
    manager: watch::Sender<Arc<Manager>>,
    /// A copy of the manager's directory, with the late microdescriptors added.
    completed: CompletedDirectory,
    /// The cache in the state directory.
    permanent_cache: Arc<Cache>,
    /// The cache that the manager uses.
    cache: Mutex<Arc<Cache>>,
    /// Whether that cache lacked microdescriptors of the directory in use, when it was last read.
    has_lost_microdescs: AtomicBool,
    /// The first stack's state. Only the process that holds its lock changes the permanent cache.
    state: StateFiles,
    circmgr: Arc<CircMgr<CoreRuntime>>,
    pub(crate) blame: Arc<GuardBlame>,
    /// The limits of relays' queues. Written with each consensus, and read by the data cores.
    pub(crate) relay_queues: Arc<RwLock<RelayQueues>>,
    /// The guards' limit on new circuits. Written with each consensus, and read by all stacks.
    create_limit: Arc<RwLock<CreateLimit>>,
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
        guards: Arc<GuardSupervisor>,
        state: StateFiles,
    ) -> Result<Arc<Directory>, StackError> {
        let stored = state.load(GUARDS).ok().flatten().unwrap_or_default();
        let create_limit = Arc::clone(&guards.health.create_limit);
        let blame = Arc::new(GuardBlame::new(guards, config.tolerance.clone(), &stored));
        let permanent_cache = Arc::new(Cache::permanent(config));
        if state.holds_own_lock() {
            permanent_cache.remove_temporaries();
            permanent_cache.discard_if_unreadable();
        }
        let cache = if permanent_cache.store().is_ok() || permanent_cache.is_writable(0) {
            Arc::clone(&permanent_cache)
        } else {
            Arc::new(permanent_cache.in_memory(0)?)
        };
        let directory = Arc::new(Directory {
            manager: watch::Sender::new(new_manager(&cache, &circmgr)?),
            completed: CompletedDirectory::default(),
            permanent_cache,
            cache: Mutex::new(cache),
            has_lost_microdescs: AtomicBool::new(false),
            state,
            circmgr,
            blame,
            relay_queues: Arc::default(),
            create_limit,
            events: broadcast::Sender::new(limits::DIRECTORY_EVENTS_MAX),
        });
        runtime::spawn(forward_events(Arc::downgrade(&directory), directory.watch_manager()));
        Ok(directory)
    }

    pub(crate) fn manager(&self) -> Arc<Manager> {
        Arc::clone(&self.manager.borrow())
    }

    /// Bootstraps `manager`, and starts its task. Each poll of either reports the consensus for the
    /// guard time before a guard manager on this core can date a guard.
    #[expect(clippy::result_large_err, reason = "arti's error, and only one for each manager")]
    pub(crate) async fn bootstrap(&self, manager: &Arc<Manager>) -> tor_dirmgr::Result<()> {
        let mut bootstrap = pin!(manager.bootstrap());
        poll_fn(|cx| {
            let (polled, tasks) = without_spawning(|| bootstrap.as_mut().poll(cx));
            note_consensus(manager);
            for mut task in tasks {
                // The task ends with the manager, so it must not keep that alive.
                let manager = Arc::downgrade(manager);
                let blame = Arc::downgrade(&self.blame);
                runtime::spawn(poll_fn(move |cx| {
                    let (Some(manager), Some(blame)) = (manager.upgrade(), blame.upgrade()) else {
                        return std::task::Poll::Ready(());
                    };
                    let has_consensus = manager.netdir(Timeliness::Unchecked).is_ok();
                    let polled = blame.around(has_consensus, || Pin::new(&mut task).poll(cx));
                    note_consensus(&manager);
                    polled
                }));
            }
            polled
        })
        .await
    }

    /// Replaces the manager by one with the same cache. arti reads its cache only once, so it would
    /// miss a consensus that was untimely then. The caller has to bootstrap the new manager.
    ///
    /// # Errors
    /// When the cache cannot be read.
    pub(crate) fn restart_manager(&self) -> Result<(), StackError> {
        let cache = self.cache();
        self.install(new_manager(&cache, &self.circmgr)?, cache);
        Ok(())
    }

    /// Watch for replacements of the manager.
    pub(crate) fn watch_manager(&self) -> watch::Receiver<Arc<Manager>> {
        self.manager.subscribe()
    }

    /// Whether there is a timely directory with nearly all of its microdescriptors. arti builds
    /// circuits with fewer, but every missing relay can shift the HSDir ring.
    pub(crate) fn is_complete(&self) -> bool {
        self.netdir(Timeliness::Timely)
            .is_ok_and(|netdir| are_few_missing(netdir.n_missing(), &netdir))
    }

    /// Replace the manager by one with a writable copy of the permanent cache. The new manager
    /// downloads through `circmgr`, if that is given. The caller has to bootstrap it.
    ///
    /// # Errors
    /// When no cache can be made.
    pub(crate) fn use_temporary_cache(
        &self,
        circmgr: Option<Arc<CircMgr<CoreRuntime>>>,
    ) -> Result<(), StackError> {
        let cache = Arc::new(self.permanent_cache.temporary(self.relays())?);
        cache.copy_from(&self.permanent_cache);
        self.install(new_manager(&cache, circmgr.as_ref().unwrap_or(&self.circmgr))?, cache);
        Ok(())
    }

    /// Undo [`Self::use_temporary_cache`]. The caller has to bootstrap the new manager.
    ///
    /// # Errors
    /// When the permanent cache cannot be read.
    pub(crate) fn use_permanent_cache(&self) -> Result<(), StackError> {
        let cache = Arc::clone(&self.permanent_cache);
        self.install(new_manager(&cache, &self.circmgr)?, cache);
        Ok(())
    }

    /// Discard the permanent cache if it may be the cause of the manager's `error`, and no other
    /// process uses it. Returns whether it was discarded.
    pub(crate) fn discard_permanent_cache(&self, error: &tor_dirmgr::Error) -> bool {
        let is_ours = self.cache().kind == CacheKind::Permanent && self.state.holds_own_lock();
        let must_discard = is_ours && cache::may_be_damage(error);
        if must_discard {
            self.permanent_cache.discard(&report(error));
        }
        must_discard
    }

    /// Replace the manager by one with an empty cache, in memory if the disk has no room. The
    /// caller has to bootstrap it.
    ///
    /// # Errors
    /// When no cache can be made.
    pub(crate) fn use_empty_cache(&self) -> Result<(), StackError> {
        let cache = match self.cache().kind {
            CacheKind::Permanent => self.permanent_cache.temporary(self.relays())?,
            _ => self.permanent_cache.in_memory(self.relays())?,
        };
        self.install(new_manager(&cache, &self.circmgr)?, Arc::new(cache));
        Ok(())
    }

    /// Whether the manager's cache is on a disk that cannot be written: the manager's task has then
    /// ended, or will soon.
    pub(crate) fn has_unwritable_cache(&self) -> bool {
        let cache = self.cache();
        cache.kind != CacheKind::InMemory && !cache.is_writable(self.relays())
    }

    /// Whether the manager uses another cache than the permanent one, which can be written again.
    /// The manager should then move back, because the next process starts from that cache.
    pub(crate) fn can_return_to_permanent_cache(&self) -> bool {
        self.cache().kind != CacheKind::Permanent
            && self.state.holds_own_lock()
            && self.permanent_cache.is_writable(self.relays())
    }

    /// Whether the permanent cache has lost microdescriptors that are in use. The manager has them
    /// in memory, so only a new manager would fetch them again.
    pub(crate) fn has_incomplete_cache(&self) -> bool {
        let has_lost = || self.has_lost_microdescs.load(Ordering::Relaxed);
        // `update_cache` reads the cache again, because a manager may have fetched them since.
        self.cache().kind == CacheKind::Permanent && has_lost() && self.update_cache() && has_lost()
    }

    /// Start a new manager, which replaces the old one once it has a directory. Dropping the future
    /// before that leaves the old manager in place.
    ///
    /// # Errors
    /// When the new manager cannot start or cannot fetch a directory.
    pub(crate) async fn replace_manager(&self) -> Result<(), StackError> {
        let cache = self.next_cache()?;
        let manager = new_manager(&cache, &self.circmgr)?;
        self.bootstrap(&manager).await.map_err(cannot("fetch a directory"))?;
        // The consensus that the new manager has loaded from disk may be older than the one in use.
        let valid_after = |manager: &Manager| {
            let netdir = manager.netdir(Timeliness::Unchecked).ok();
            netdir.map(|netdir| netdir.lifetime().valid_after())
        };
        while valid_after(&manager) < valid_after(&self.manager()) {
            runtime::sleep(POLL_INTERVAL).await;
        }
        self.install(manager, cache);
        Ok(())
    }

    /// Returns the cache for a new manager: the permanent one if its disk can be written.
    fn next_cache(&self) -> Result<Arc<Cache>, StackError> {
        let current = self.cache();
        if self.can_return_to_permanent_cache() {
            self.permanent_cache.copy_from(&current);
            Ok(Arc::clone(&self.permanent_cache))
        } else if current.kind == CacheKind::InMemory && current.is_intact() {
            // A memory file system may have no room for a second cache.
            Ok(current)
        } else if current.is_writable(self.relays()) {
            Ok(current)
        } else {
            self.permanent_cache.in_memory(self.relays()).map(Arc::new)
        }
    }

    fn install(&self, manager: Arc<Manager>, cache: Arc<Cache>) {
        // The new manager may still lack microdescriptors that the old one has.
        self.completed.keep(self.netdir(Timeliness::Unchecked).ok());
        self.manager.send_replace(manager);
        *self.cache.lock() = cache;
    }

    /// Make the cache keep the documents of the directory in use, and let the others expire.
    /// Returns `false` if there is no directory, or if the cache belongs to another process.
    fn update_cache(&self) -> bool {
        let cache = self.cache();
        let Ok(netdir) = self.netdir(Timeliness::Unchecked) else { return false };
        if cache.kind == CacheKind::Permanent && !self.state.holds_own_lock() {
            return false;
        }
        let lost = cache.retain(&netdir);
        self.has_lost_microdescs.store(!are_few_missing(lost, &netdir), Ordering::Relaxed);
        true
    }

    /// Reads the limits that relays apply from the cached consensus, because arti drops parameters
    /// that it does not know. Returns `false`, and keeps the limits, if the cache cannot be read.
    fn update_relay_limits(&self) -> bool {
        let params = database::consensus_params(&self.cache().config.cache_dir).ok();
        let Some(params) = params.and_then(|params| params.parse().ok()) else { return false };
        let queues = RelayQueues::from_params(&params);
        if std::mem::replace(&mut *self.relay_queues.write(), queues) != queues {
            tracing::debug!(?queues, "the consensus changes the cap on cells in flight");
        }
        let limit = CreateLimit::from_params(&params);
        if std::mem::replace(&mut *self.create_limit.write(), limit) != limit {
            tracing::info!(
                per_second = limit.per_second(),
                burst = limit.burst(),
                "the consensus changes the guards' limit on new circuits"
            );
        }
        true
    }

    fn cache(&self) -> Arc<Cache> {
        Arc::clone(&self.cache.lock())
    }

    /// Returns the number of relays in the consensus; 0 without a directory.
    fn relays(&self) -> usize {
        self.netdir(Timeliness::Unchecked).map_or(0, |netdir| netdir.all_relays().count())
    }
}

fn new_manager(
    cache: &Cache,
    circmgr: &Arc<CircMgr<CoreRuntime>>,
) -> Result<Arc<Manager>, StackError> {
    let config = cache.config.clone();
    DirMgr::create_unbootstrapped(config, CoreRuntime, cache.store()?, Arc::clone(circmgr))
        .map_err(cannot("start the directory manager"))
}

/// Moves the guard time up to the manager's consensus.
fn note_consensus(manager: &Manager) {
    if let Ok(netdir) = manager.netdir(Timeliness::Unchecked) {
        trusted_time::note_consensus(netdir.lifetime().valid_after());
    }
}

/// Whether `missing` microdescriptors of `netdir` are too few to be worth a new manager.
fn are_few_missing(missing: usize, netdir: &NetDir) -> bool {
    missing * 100 <= netdir.all_relays().count() * limits::DIRECTORY_MISSING_PERCENT_MAX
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
/// no event for late microdescriptors, so this task also polls the cache for them. After each
/// change of the directory it updates the cache.
async fn forward_events(directory: Weak<Directory>, mut managers: watch::Receiver<Arc<Manager>>) {
    let mut subscription: Option<(Weak<Manager>, BoxStream<'static, DirEvent>)> = None;
    // Whether `NewConsensus` was sent since the directory last became timely, or since the manager
    // was replaced.
    let mut is_announced = false;
    // Whether the cache was updated since the directory or the manager last changed.
    let mut is_cache_updated = false;
    // Whether the limits on queues and on new circuits are still those of an earlier consensus.
    let mut has_old_limits = false;
    // The date of the boot by the guard time, when the vanguards' manager was last woken for it.
    let mut guard_booted_at = SystemTime::UNIX_EPOCH;
    loop {
        let event = match &mut subscription {
            Some((_, events)) => tokio::select! {
                event = events.next() => event,
                _ = managers.changed() => None,
                () = runtime::sleep_aligned(POLL_INTERVAL) => None,
            },
            None => None,
        };
        // This strong reference is dropped before the next wait.
        let Some(directory) = directory.upgrade() else { return };
        let manager = directory.manager();
        if subscription.as_ref().is_none_or(|(old, _)| old.as_ptr() != Arc::as_ptr(&manager)) {
            subscription = Some((Arc::downgrade(&manager), manager.events()));
            is_announced = false;
            is_cache_updated = false;
        }
        let has_added = directory.completed.add_cached(&manager);
        let has_changed = has_added || matches!(event, Some(DirEvent::NewConsensus));
        let is_timely = directory.netdir(Timeliness::Timely).is_ok();
        let event = match event {
            Some(DirEvent::NewConsensus) => is_timely.then_some(DirEvent::NewConsensus),
            None => (is_timely && !is_announced).then_some(DirEvent::NewConsensus),
            other => other,
        };
        is_announced = is_timely && (is_announced || matches!(event, Some(DirEvent::NewConsensus)));
        if has_old_limits || matches!(event, Some(DirEvent::NewConsensus)) {
            has_old_limits = !directory.update_relay_limits();
        }
        // That manager sleeps until the next expiry, which a jump of the guard time brings nearer.
        let booted_at = trusted_time::guard_time() - clock::boot_time();
        let step = Duration::from_secs(limits::guards::CLOCK_STEP_SECONDS_MIN);
        let has_jumped = is_timely && booted_at >= guard_booted_at + step;
        if has_jumped {
            guard_booted_at = booted_at;
        }
        let has_news = has_added || (has_jumped && event.is_none());
        for event in event.into_iter().chain(has_news.then_some(DirEvent::NewDescriptors)) {
            // The event may have no receiver.
            let _ = directory.events.send(event);
        }
        if has_changed || !is_cache_updated {
            is_cache_updated = directory.update_cache();
        }
    }
}
