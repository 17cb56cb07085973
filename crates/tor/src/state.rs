//! The storage in which arti's managers keep the guards and vanguards of one Tor stack. It wraps
//! arti's state files, and handles three cases differently:
//!
//! * A failed write is only logged. If arti's managers saw the error they would end their tasks,
//!   and vanguards would no longer rotate.
//! * During an upgrade the old process holds the lock on the files. The new process reads the same
//!   guards and vanguards, and its writes are skipped until it gets the lock. It then writes its
//!   vanguards at once: arti would write them only with the next consensus.
//! * A stack may use the guards of another stack, its *leader*. Such a *follower* reads the guards
//!   from the leader's files, and writes only its vanguards to its own files.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rustbalance_runtime as runtime;
use rustbalance_types::repeats::Repeats;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tor_persist::{Error, FsStateMgr, LockStatus, StateMgr};

use crate::engine::vanguards::StoredVanguards;
use crate::limits;

/// The storage key of the vanguards. A follower keeps them in its own files: arti reads vanguards
/// only at the start, so two stacks with the same file would overwrite each other's sets.
const VANGUARDS: &str = "vanguards";

/// The storage key of the circuit timeout that arti has learned. Loading it always returns nothing.
/// While arti lacks the lock, it would prefer a stored timeout to the fixed one that we set. It
/// would then give up guards that miss the stored timeout.
const TIMEOUTS: &str = "circuit_timeouts";

/// arti's state files. A write without the lock is skipped.
#[derive(Clone, Debug)]
pub(crate) struct StateFiles {
    own_files: FsStateMgr,
    /// For a follower, the files of its leader.
    leader_files: Option<FsStateMgr>,
    /// Whether the lock was taken, and arti has not learnt that yet.
    is_lock_new: Arc<AtomicBool>,
    /// The vanguards whose write was skipped for lack of the lock.
    unwritten_vanguards: Arc<Mutex<Option<serde_json::Value>>>,
    /// Limits how often a failed write is logged.
    write_warnings: Arc<Repeats>,
    /// A copy of the vanguards that arti has stored most recently, even if the write to disk was
    /// skipped. The circuit engine reads them here.
    pub(crate) vanguards: StoredVanguards,
}

impl StateFiles {
    /// Create the storage of a stack; `leader_files` is given for a follower. A follower always
    /// tells arti that it does not have the lock. arti then reloads the state every minute, and so
    /// picks up the guards that the leader has written.
    pub(crate) fn new(own_files: FsStateMgr, leader_files: Option<FsStateMgr>) -> StateFiles {
        StateFiles {
            own_files,
            leader_files,
            is_lock_new: Arc::default(),
            unwritten_vanguards: Arc::default(),
            write_warnings: Arc::default(),
            vanguards: StoredVanguards::default(),
        }
    }

    /// Whether this process holds the lock on the stack's own files, after `try_lock`. Unlike
    /// `can_store`, this can be true for a follower.
    pub(crate) fn holds_own_lock(&self) -> bool {
        self.own_files.can_store()
    }

    /// Take the lock on the stack's own files, if it is free. Returns whether it is held now.
    pub(crate) fn take_lock(&self) -> bool {
        self.lock_own_files().is_ok_and(|status| status.held())
    }

    /// Take the lock as soon as the old process of an upgrade has ended; arti tries only once a
    /// minute. Never returns if this process holds the lock already.
    pub(crate) async fn wait_for_new_lock(&self) {
        if self.holds_own_lock() {
            std::future::pending::<()>().await;
        }
        while !self.take_lock() {
            runtime::sleep(Duration::from_millis(limits::STATE_LOCK_POLL_MS)).await;
        }
    }

    #[expect(clippy::result_large_err, reason = "the error type of arti's trait")]
    fn lock_own_files(&self) -> Result<LockStatus, Error> {
        // This mutex keeps the write below from overtaking a later one.
        let mut unwritten = self.unwritten_vanguards.lock().unwrap_or_else(PoisonError::into_inner);
        let status = self.own_files.try_lock()?;
        if status == LockStatus::NewlyAcquired {
            self.is_lock_new.store(true, Ordering::Relaxed);
            if let Some(vanguards) = unwritten.take() {
                self.write(VANGUARDS, &vanguards);
            }
        }
        Ok(status)
    }

    fn write(&self, key: &str, value: &impl Serialize) {
        if let Err(error) = self.own_files.store(key, value)
            && let Some(more) = self.write_warnings.say()
        {
            tracing::warn!("cannot store arti's {key}: {error}{more}");
        }
    }
}

impl StateMgr for StateFiles {
    fn load<D: DeserializeOwned>(&self, key: &str) -> Result<Option<D>, Error> {
        match &self.leader_files {
            _ if key == TIMEOUTS => Ok(None),
            Some(leader) if key != VANGUARDS => leader.load(key),
            _ => self.own_files.load(key),
        }
    }

    fn store<S: Serialize>(&self, key: &str, value: &S) -> Result<(), Error> {
        if key == VANGUARDS {
            self.vanguards.note(value);
            let mut unwritten =
                self.unwritten_vanguards.lock().unwrap_or_else(PoisonError::into_inner);
            if self.holds_own_lock() {
                self.write(key, value);
            } else {
                *unwritten = serde_json::to_value(value).ok();
            }
        } else if self.can_store() {
            self.write(key, value);
        }
        Ok(())
    }

    fn can_store(&self) -> bool {
        self.leader_files.is_none() && self.own_files.can_store()
    }

    fn try_lock(&self) -> Result<LockStatus, Error> {
        let status = self.lock_own_files()?;
        let is_new = self.is_lock_new.swap(false, Ordering::Relaxed);
        match self.leader_files {
            None if is_new => Ok(LockStatus::NewlyAcquired),
            None => Ok(status),
            Some(_) => Ok(LockStatus::NoLock),
        }
    }

    fn unlock(&self) -> Result<(), Error> {
        self.own_files.unlock()
    }
}

#[cfg(test)]
mod tests {
    use tor_persist::{FsStateMgr, LockStatus, StateMgr as _};

    use super::StateFiles;

    /// Files below a directory.
    fn files(dir: &std::path::Path) -> FsStateMgr {
        let trusting = fs_mistrust::Mistrust::new_dangerously_trust_everyone();
        FsStateMgr::from_path_and_mistrust(dir, &trusting).expect("the directory can be used")
    }

    fn read(files: &StateFiles, key: &str) -> Option<String> {
        files.load(key).expect("it can be read")
    }

    #[test]
    fn what_another_process_holds_is_read_and_not_written() {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let old = StateFiles::new(files(dir.path()), None);
        let new = StateFiles::new(files(dir.path()), None);
        assert!(old.try_lock().expect("it can be tried").held() && old.holds_own_lock());
        assert!(!new.try_lock().expect("it can be tried").held() && !new.holds_own_lock());
        old.store("guards", &"the old one's").expect("it is locked");
        new.store("guards", &"the new one's").expect("it is skipped");
        assert_eq!(read(&new, "guards").as_deref(), Some("the old one's"));
        old.unlock().expect("it is locked");
        assert!(new.try_lock().expect("it can be tried").held());
        new.store("guards", &"the new one's").expect("it is ours");
        assert_eq!(read(&new, "guards").as_deref(), Some("the new one's"));
    }

    #[test]
    fn vanguards_that_were_chosen_without_the_lock_are_written_with_it() {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let old = StateFiles::new(files(dir.path()), None);
        let new = StateFiles::new(files(dir.path()), None);
        assert!(old.take_lock() && !new.take_lock());
        old.store("vanguards", &"the old one's").expect("it is locked");
        new.store("vanguards", &"the new one's").expect("it is skipped");
        assert_eq!(read(&new, "vanguards").as_deref(), Some("the old one's"));
        old.unlock().expect("it is locked");
        assert!(new.take_lock());
        assert_eq!(read(&new, "vanguards").as_deref(), Some("the new one's"));
        // arti still learns once that the lock is new.
        assert_eq!(new.try_lock().expect("it can be tried"), LockStatus::NewlyAcquired);
        assert_eq!(new.try_lock().expect("it can be tried"), LockStatus::AlreadyHeld);
    }

    #[test]
    fn a_circuit_timeout_that_was_learned_earlier_is_not_read() {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let state = StateFiles::new(files(dir.path()), None);
        assert!(state.try_lock().expect("it can be tried").held());
        state.store("circuit_timeouts", &"a second").expect("it is locked");
        assert_eq!(read(&state, "circuit_timeouts"), None);
    }

    #[test]
    fn a_write_that_fails_is_no_error_to_arti() {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let state = StateFiles::new(files(dir.path()), None);
        assert!(state.try_lock().expect("it can be tried").held());
        std::fs::create_dir(dir.path().join("state/vanguards.json")).expect("it is writable");
        assert!(state.own_files.store("vanguards", &1).is_err(), "it cannot be written");
        state.store("vanguards", &1).expect("arti's task goes on");
    }

    #[test]
    fn who_follows_reads_the_leaders_guards_and_keeps_vanguards() {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let (first, second) = (dir.path().join("state"), dir.path().join("state-1"));
        let leader = StateFiles::new(files(&first), None);
        let follower = StateFiles::new(files(&second), Some(files(&first)));
        assert!(leader.try_lock().expect("it can be tried").held());
        assert!(!follower.try_lock().expect("it can be tried").held() && !follower.can_store());
        assert!(follower.holds_own_lock(), "its own files are free");
        for (stack, who) in [(&leader, "leader"), (&follower, "follower")] {
            stack.store("guards", &who).expect("it is stored or skipped");
            stack.store("vanguards", &who).expect("it is stored");
        }
        assert_eq!(read(&follower, "guards").as_deref(), Some("leader"));
        assert_eq!(read(&follower, "vanguards").as_deref(), Some("follower"));
        assert_eq!(read(&leader, "vanguards").as_deref(), Some("leader"));
    }
}
