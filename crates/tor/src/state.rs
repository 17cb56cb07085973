//! The storage in which arti's managers keep the guards and vanguards of one Tor stack. It wraps
//! arti's state files, and handles five cases differently:
//!
//! * arti loads and stores its state under locks that data cores take, and a stack's tasks may run
//!   on a data core. So arti gets a copy in memory, and the thread `disk` handles the files.
//! * A failed write is only logged. If arti's managers saw the error they would end their tasks,
//!   and vanguards would no longer rotate.
//! * While another process holds the lock on the files, this process reads the same
//!   guards and vanguards, and its writes are skipped until it gets the lock. It then writes its
//!   vanguards at once: arti would write them only with the next consensus.
//! * A stack may use the guards of another stack, its *leader*. Such a *follower* reads the guards
//!   from the leader's files, and writes only its vanguards to its own files.
//! * With several stacks, the confirmed guards are in both of arti's samples
//!   ([`crate::partition::kept_guards`]).
//!
//! The [classes](crate::classes) of the stack's relays are kept here too, as the vanguards are.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use rustbalance_runtime::{self as runtime, blocking};
use rustbalance_types::repeats::Repeats;
use rustbalance_types::sync::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize as _, Serialize};
use serde_json::Value;
use tor_persist::{Error, FsStateMgr, LockStatus, StateMgr};

use crate::classes::ClassRecord;
use crate::limits;
use crate::partition::kept_guards::join_samples;
use crate::vanguards::StoredVanguards;

/// The storage key of the guards.
pub(crate) const GUARDS: &str = "guards";

/// The storage key of the vanguards. A follower keeps them in its own files: arti reads vanguards
/// only at the start, so two stacks with the same file would overwrite each other's sets.
const VANGUARDS: &str = "vanguards";

/// The storage key of the classes.
const CLASSES: &str = "classes";

/// arti's state files. A write without the lock is skipped.
///
/// Only the guards and the vanguards are loaded, and never the circuit timeout that arti has
/// learned. While arti lacks the lock, it would prefer a stored timeout to the fixed one that we
/// set. It would then give up guards that miss the stored timeout.
#[derive(Clone, Debug)]
pub(crate) struct StateFiles {
    files: Arc<CachedFiles>,
    /// A copy of the vanguards that arti has stored most recently, even if the write to disk was
    /// skipped. The circuit engine reads them here.
    pub(crate) vanguards: StoredVanguards,
}

#[derive(Debug)]
struct CachedFiles {
    own: FsStateMgr,
    /// For a follower, the files of its leader.
    leader: Option<FsStateMgr>,
    /// Whether the guards are read with [`join_samples`].
    joins_samples: bool,
    /// Never locked during I/O.
    cache: Mutex<StateCache>,
    /// Limits how often a failed read or write is logged.
    warnings: Repeats,
}

#[derive(Debug, Default)]
struct StateCache {
    /// The guards and the vanguards, as they were last read or stored.
    values: BTreeMap<&'static str, Value>,
    /// The newest value of each key that waits for the disk. A newer value replaces an older one.
    unwritten: BTreeMap<String, Value>,
    /// Whether this process holds the lock on the stack's own files.
    has_lock: bool,
    /// Whether arti knows that it has the lock. Never true for a follower.
    is_lock_reported: bool,
}

impl StateFiles {
    /// Tries to lock the files of a stack, and reads them; `leader` is given for a follower. A
    /// follower always tells arti that it does not have the lock. arti then reloads the state every
    /// minute, and so picks up the guards that the leader has written. Blocks.
    pub(crate) fn open(
        own: FsStateMgr,
        leader: Option<FsStateMgr>,
        joins_samples: bool,
    ) -> Result<StateFiles, Box<Error>> {
        let cache = Mutex::default();
        let files = CachedFiles { own, leader, joins_samples, cache, warnings: Repeats::new() };
        files.refresh()?;
        files.read(VANGUARDS)?;
        files.warn_of_failure("read", CLASSES, files.read(CLASSES));
        let state = StateFiles { files: Arc::new(files), vanguards: StoredVanguards::default() };
        // arti's managers start with the guards that were just read, so they need no reload.
        let _ = state.try_lock()?;
        Ok(state)
    }

    /// Whether this process holds the lock on the stack's own files. Unlike `can_store`, this can
    /// be true for a follower.
    pub(crate) fn holds_own_lock(&self) -> bool {
        self.files.cache.lock().has_lock
    }

    /// Returns the stored classes. If they are damaged, the relays get their classes anew.
    pub(crate) fn classes(&self) -> ClassRecord {
        let cache = self.files.cache.lock();
        let Some(stored) = cache.values.get(CLASSES) else { return ClassRecord::default() };
        let record = ClassRecord::deserialize(stored).ok().filter(ClassRecord::is_valid);
        record.unwrap_or_else(|| {
            tracing::warn!("the stored classes of the relays are damaged: taking the consensus's");
            ClassRecord::default()
        })
    }

    /// Queues the classes for the thread `disk`.
    pub(crate) fn store_classes(&self, record: &ClassRecord) {
        self.queue(CLASSES, record);
    }

    /// Queues a value for the thread `disk`. Without the lock, the value waits for it.
    fn queue(&self, key: &str, value: &impl Serialize) {
        let queued = serde_json::to_value(value).map(|value| {
            let mut cache = self.files.cache.lock();
            let mut loaded_keys = [GUARDS, VANGUARDS, CLASSES].into_iter();
            if let Some(key) = loaded_keys.find(|loaded| *loaded == key) {
                cache.values.insert(key, value.clone());
            }
            if cache.unwritten.insert(key.to_owned(), value).is_none() && cache.has_lock {
                let files = Arc::clone(&self.files);
                let key = key.to_owned();
                drop(blocking::on_disk(move || files.write(&key)));
            }
        });
        self.files.warn_of_failure("store", key, queued);
    }

    /// Takes the lock on the stack's own files, if it is free. Returns whether it is held now.
    pub(crate) async fn take_lock(&self) -> bool {
        let files = Arc::clone(&self.files);
        let refresh = move || files.warn_of_failure("read", GUARDS, files.refresh());
        let _ = blocking::on_disk(refresh).await;
        self.holds_own_lock()
    }

    /// Takes the lock as soon as the process that holds it has ended; arti tries only once a
    /// minute. Never returns if this process holds the lock already.
    pub(crate) async fn wait_for_new_lock(&self) {
        if self.holds_own_lock() {
            std::future::pending::<()>().await;
        }
        while !self.take_lock().await {
            runtime::sleep(Duration::from_millis(limits::STATE_LOCK_POLL_MS)).await;
        }
    }

    /// While another process or stack writes the guards, keeps reading them and trying the lock.
    /// The task runs on the calling core, and ends with the storage.
    pub(crate) fn spawn_refresh(&self) {
        let files = Arc::downgrade(&self.files);
        runtime::spawn(runtime::supervised("guards' files", move || {
            keep_refreshing(files.clone())
        }));
    }
}

async fn keep_refreshing(files: Weak<CachedFiles>) {
    loop {
        runtime::sleep(Duration::from_secs(limits::STATE_REFRESH_SECONDS)).await;
        let Some(files) = files.upgrade() else { return };
        if files.leader.is_none() && files.cache.lock().has_lock {
            return;
        }
        let refresh = move || files.warn_of_failure("read", GUARDS, files.refresh());
        let _ = blocking::on_disk(refresh).await;
    }
}

impl CachedFiles {
    /// Tries the lock, and then reads the guards. With the lock, writes the vanguards and the
    /// classes that were chosen without it. Blocks.
    fn refresh(&self) -> Result<(), Box<Error>> {
        let has_lock = self.own.try_lock()?.held();
        self.read(GUARDS)?;
        self.cache.lock().has_lock = has_lock;
        if has_lock {
            self.write(VANGUARDS);
            self.write(CLASSES);
        }
        Ok(())
    }

    /// Reads one file into the cache. Blocks.
    fn read(&self, key: &'static str) -> Result<(), Box<Error>> {
        if let Some(mut value) = self.source_of(key).load(key)? {
            if key == GUARDS && self.joins_samples {
                join_samples(&mut value);
            }
            self.cache.lock().values.insert(key, value);
        }
        Ok(())
    }

    /// Writes the unwritten value of `key`. Blocks.
    fn write(&self, key: &str) {
        let Some(value) = self.cache.lock().unwritten.remove(key) else { return };
        self.warn_of_failure("store", key, self.own.store(key, &value));
    }

    fn source_of(&self, key: &str) -> &FsStateMgr {
        self.leader.as_ref().filter(|_| key != VANGUARDS && key != CLASSES).unwrap_or(&self.own)
    }

    fn warn_of_failure(&self, action: &str, key: &str, result: Result<(), impl std::fmt::Display>) {
        if let Err(error) = result
            && let Some(more) = self.warnings.allow()
        {
            tracing::warn!("cannot {action} arti's {key}: {error}{more}");
        }
    }
}

impl StateMgr for StateFiles {
    fn load<D: DeserializeOwned>(&self, key: &str) -> Result<Option<D>, Error> {
        let loaded = self.files.cache.lock().values.get(key).map(D::deserialize).transpose();
        match loaded {
            Ok(loaded) => Ok(loaded),
            // The value is damaged. Let arti read the file again, because only arti can construct
            // its own error type. That error ends the start.
            Err(_) => self.files.source_of(key).load(key),
        }
    }

    fn store<S: Serialize>(&self, key: &str, value: &S) -> Result<(), Error> {
        if key == VANGUARDS {
            self.vanguards.note(value);
        } else if !self.can_store() {
            return Ok(());
        }
        self.queue(key, value);
        Ok(())
    }

    fn can_store(&self) -> bool {
        self.files.cache.lock().is_lock_reported
    }

    fn try_lock(&self) -> Result<LockStatus, Error> {
        let mut cache = self.files.cache.lock();
        Ok(if self.files.leader.is_some() || !cache.has_lock {
            LockStatus::NoLock
        } else if std::mem::replace(&mut cache.is_lock_reported, true) {
            LockStatus::AlreadyHeld
        } else {
            LockStatus::NewlyAcquired
        })
    }

    /// Blocks. arti's managers never call it.
    fn unlock(&self) -> Result<(), Error> {
        let mut cache = self.files.cache.lock();
        cache.has_lock = false;
        cache.is_lock_reported = false;
        drop(cache);
        blocking::wait_for_disk();
        self.files.own.unlock()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use rustbalance_runtime::blocking::{on_disk, wait_for_disk};
    use tor_persist::{FsStateMgr, LockStatus, StateMgr as _};

    use super::{ClassRecord, StateFiles};

    /// Files below a directory.
    fn files(dir: &Path) -> FsStateMgr {
        let trusting = fs_mistrust::Mistrust::new_dangerously_trust_everyone();
        FsStateMgr::from_path_and_mistrust(dir, &trusting).expect("the directory can be used")
    }

    fn open(dir: &Path, leader: Option<&Path>) -> StateFiles {
        StateFiles::open(files(dir), leader.map(files), false).expect("the files can be read")
    }

    /// Reads a key, after all writes and a refresh.
    fn read(state: &StateFiles, key: &str) -> Option<String> {
        wait_for_disk();
        state.files.refresh().expect("it can be read");
        state.load(key).expect("it can be read")
    }

    #[test]
    fn what_another_process_holds_is_read_and_not_written() {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let old = open(dir.path(), None);
        let new = open(dir.path(), None);
        assert!(old.try_lock().expect("it can be tried").held() && old.holds_own_lock());
        assert!(!new.try_lock().expect("it can be tried").held() && !new.holds_own_lock());
        old.store("guards", &"the old one's").expect("it is locked");
        new.store("guards", &"the new one's").expect("it is skipped");
        assert_eq!(read(&new, "guards").as_deref(), Some("the old one's"));
        old.unlock().expect("it is locked");
        new.files.refresh().expect("it can be read");
        assert_eq!(new.try_lock().expect("it can be tried"), LockStatus::NewlyAcquired);
        new.store("guards", &"the new one's").expect("it is ours");
        assert_eq!(read(&old, "guards").as_deref(), Some("the new one's"));
    }

    #[test]
    fn arti_does_not_wait_for_a_stalled_disk_and_the_newest_value_is_written() {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let state = open(dir.path(), None);
        let (stall, stall_ends) = std::sync::mpsc::sync_channel::<()>(0);
        drop(on_disk(move || stall_ends.recv()));
        for guards in ["older", "newer"] {
            state.store("guards", &guards).expect("it is queued");
        }
        let stored = || files(dir.path()).load::<String>("guards").expect("it can be read");
        assert_eq!(state.load::<String>("guards").expect("a copy").as_deref(), Some("newer"));
        assert_eq!(stored(), None);
        drop(stall);
        wait_for_disk();
        assert_eq!(stored().as_deref(), Some("newer"));
    }

    #[test]
    fn vanguards_that_were_chosen_without_the_lock_are_written_with_it() {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let old = open(dir.path(), None);
        let new = open(dir.path(), None);
        let stored = || {
            wait_for_disk();
            files(dir.path()).load::<String>("vanguards").expect("it can be read")
        };
        old.store("vanguards", &"the old one's").expect("it is locked");
        new.store("vanguards", &"the new one's").expect("it waits");
        assert!(!futures::executor::block_on(new.take_lock()));
        assert_eq!(stored().as_deref(), Some("the old one's"));
        old.unlock().expect("it is locked");
        assert!(futures::executor::block_on(new.take_lock()));
        assert_eq!(stored().as_deref(), Some("the new one's"));
    }

    #[test]
    fn classes_outlive_an_upgrade_and_damaged_ones_stop_no_start() {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let stored = |class: u32| {
            let relay = "/mCswuEdJoXN/XsT5IPgtFJDM963SqtJWvv8ajVdkJg";
            let relay =
                serde_json::json!({ "relay": relay, "is_guard": true, "sixteenths": class });
            serde_json::json!({ "median_kb": 41_000, "relays": [relay] })
        };
        let record: ClassRecord = serde_json::from_value(stored(4)).expect("it is a record");
        let old = open(dir.path(), None);
        let new = open(dir.path(), None);
        new.store_classes(&record);
        old.unlock().expect("it is locked");
        assert!(futures::executor::block_on(new.take_lock()));
        assert_eq!(open(dir.path(), None).classes(), record);
        for damaged in ["{".to_owned(), "[]".to_owned(), stored(0).to_string()] {
            std::fs::write(dir.path().join("state/classes.json"), damaged).expect("it is writable");
            assert_eq!(open(dir.path(), None).classes(), ClassRecord::default());
        }
    }

    #[test]
    fn the_classes_that_a_release_has_stored_are_read_whole() {
        let stored = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/no_network/released/stored");
        let bytes = std::fs::read(format!("{stored}/0.4.0/classes.json")).expect("a fixture");
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        drop(open(dir.path(), None));
        std::fs::write(dir.path().join("state/classes.json"), &bytes).expect("there is room");
        let released: serde_json::Value = serde_json::from_slice(&bytes).expect("a file of JSON");
        assert_eq!(serde_json::json!(open(dir.path(), None).classes()), released);
    }

    #[test]
    fn a_circuit_timeout_that_was_learned_earlier_is_not_read() {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let state = open(dir.path(), None);
        state.store("circuit_timeouts", &"a second").expect("it is locked");
        assert_eq!(read(&state, "circuit_timeouts"), None);
        assert_eq!(read(&open(dir.path(), None), "circuit_timeouts"), None);
    }

    #[test]
    fn a_write_that_fails_is_no_error_to_arti() {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let state = open(dir.path(), None);
        std::fs::create_dir(dir.path().join("state/vanguards.json")).expect("it is writable");
        assert!(state.files.own.store("vanguards", &1).is_err(), "it cannot be written");
        state.store("vanguards", &1).expect("arti's task goes on");
    }

    #[test]
    fn who_follows_reads_the_leaders_guards_and_keeps_vanguards() {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let (first, second) = (dir.path().join("state"), dir.path().join("state-1"));
        let leader = open(&first, None);
        let follower = open(&second, Some(&first));
        assert!(leader.try_lock().expect("it can be tried").held());
        assert!(!follower.try_lock().expect("it can be tried").held() && !follower.can_store());
        assert!(follower.holds_own_lock(), "its own files are free");
        for (stack, who) in [(&leader, "leader"), (&follower, "follower")] {
            stack.store("guards", &who).expect("it is stored or skipped");
            stack.store("vanguards", &who).expect("it is stored");
        }
        assert_eq!(read(&follower, "guards").as_deref(), Some("leader"));
        assert_eq!(read(&open(&second, Some(&first)), "vanguards").as_deref(), Some("follower"));
        assert_eq!(read(&open(&first, None), "vanguards").as_deref(), Some("leader"));
    }
}
