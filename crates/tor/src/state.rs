//! Where guards and vanguards are stored, also while another process still locks the files, and for
//! a stack that uses another stack's guards.
//!
//! arti's managers end their tasks, and with them the rotation of vanguards, at the first write
//! that fails. So a failed write is only logged. During a hand-over the old process holds the lock:
//! the new one reads the same guards and vanguards, keeps changes in memory, and writes as soon as
//! arti's own task has the lock.

use std::sync::Arc;

use rustbalance_types::repeats::Repeats;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tor_persist::{Error, FsStateMgr, LockStatus, StateMgr};

use crate::engine::vanguards::StoredVanguards;

/// The key of the state that a following stack keeps for itself: arti reads vanguards only at the
/// start, so two stacks with the same file would overwrite each other's sets.
const VANGUARDS: &str = "vanguards";

/// The key of the circuit timeout that arti has learned. It is never read: without the lock arti
/// would use that timeout, whatever the parameters say, and give up guards by it.
const TIMEOUTS: &str = "circuit_timeouts";

/// arti's state files. A write without the lock is skipped.
#[derive(Clone, Debug)]
pub(crate) struct StateFiles {
    own: FsStateMgr,
    /// The files of the stack whose guards it has.
    leader: Option<FsStateMgr>,
    /// Writes that have failed, for the log.
    unwritten: Arc<Repeats>,
    /// The vanguards that were stored last, also where the write was skipped.
    pub(crate) vanguards: StoredVanguards,
}

impl StateFiles {
    /// A stack with its own guards, or with those of the stack whose files are `leader`. A
    /// following stack never gets the lock, as far as arti sees, and so reads again every minute
    /// what its leader has written.
    pub(crate) fn new(own: FsStateMgr, leader: Option<FsStateMgr>) -> StateFiles {
        StateFiles { own, leader, unwritten: Arc::default(), vanguards: StoredVanguards::default() }
    }

    /// Whether this stack's own files are locked by us; `try_lock` tries.
    pub(crate) fn has_own(&self) -> bool {
        self.own.can_store()
    }
}

impl StateMgr for StateFiles {
    fn load<D: DeserializeOwned>(&self, key: &str) -> Result<Option<D>, Error> {
        match &self.leader {
            _ if key == TIMEOUTS => Ok(None),
            Some(leader) if key != VANGUARDS => leader.load(key),
            _ => self.own.load(key),
        }
    }

    fn store<S: Serialize>(&self, key: &str, value: &S) -> Result<(), Error> {
        if key == VANGUARDS {
            self.vanguards.note(value);
        }
        let is_own = self.leader.is_none() || key == VANGUARDS;
        match is_own && self.own.can_store() {
            true => match self.own.store(key, value) {
                Err(error) => {
                    if let Some(more) = self.unwritten.say() {
                        tracing::warn!("cannot store arti's {key}: {error}{more}");
                    }
                    Ok(())
                }
                written => written,
            },
            false => Ok(()),
        }
    }

    fn can_store(&self) -> bool {
        self.leader.is_none() && self.own.can_store()
    }

    fn try_lock(&self) -> Result<LockStatus, Error> {
        let own = self.own.try_lock()?;
        match self.leader {
            None => Ok(own),
            Some(_) => Ok(LockStatus::NoLock),
        }
    }

    fn unlock(&self) -> Result<(), Error> {
        self.own.unlock()
    }
}

#[cfg(test)]
mod tests {
    use tor_persist::{FsStateMgr, StateMgr as _};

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
        assert!(old.try_lock().expect("it can be tried").held() && old.has_own());
        assert!(!new.try_lock().expect("it can be tried").held() && !new.has_own());
        old.store("guards", &"the old one's").expect("it is locked");
        new.store("guards", &"the new one's").expect("it is skipped");
        assert_eq!(read(&new, "guards").as_deref(), Some("the old one's"));
        old.unlock().expect("it is locked");
        assert!(new.try_lock().expect("it can be tried").held());
        new.store("guards", &"the new one's").expect("it is ours");
        assert_eq!(read(&new, "guards").as_deref(), Some("the new one's"));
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
        assert!(state.own.store("vanguards", &1).is_err(), "it cannot be written");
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
        assert!(follower.has_own(), "its own files are free");
        for (stack, who) in [(&leader, "leader"), (&follower, "follower")] {
            stack.store("guards", &who).expect("it is stored or skipped");
            stack.store("vanguards", &who).expect("it is stored");
        }
        assert_eq!(read(&follower, "guards").as_deref(), Some("leader"));
        assert_eq!(read(&follower, "vanguards").as_deref(), Some("follower"));
        assert_eq!(read(&leader, "vanguards").as_deref(), Some("leader"));
    }
}
