//! Keeps the contents of `cluster.json` in memory, so that a change of the members takes effect
//! even if the disk is full. `Membership` changes them, and the cluster's vault reads them.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustbalance_types::repeats::Repeats;
use rustbalance_types::sync::Mutex;
use tokio::sync::Notify;

use super::{FileError, StoredMembership};
use crate::limits::VAULT_POLL_MS;
use crate::protocol::vault::WriteState;

/// This machine's membership, in memory and on the disk.
pub(crate) struct MembershipFile {
    state_dir: PathBuf,
    /// This process's last change. Without one, the file is read.
    latest: Mutex<Option<MembershipChange>>,
    /// Held while the file is written.
    writing: Mutex<()>,
    /// Wakes [`Self::keep_writing`].
    changed: Notify,
    /// Whether a member that hears a majority keeps the contents up to date.
    is_current: AtomicBool,
}

#[derive(Clone)]
struct MembershipChange {
    /// `None` if the machine is in no cluster.
    membership: Option<StoredMembership>,
    write: WriteState,
}

impl MembershipFile {
    pub(crate) fn new(state_dir: PathBuf) -> Arc<MembershipFile> {
        Arc::new(MembershipFile {
            state_dir,
            latest: Mutex::default(),
            writing: Mutex::default(),
            changed: Notify::new(),
            is_current: AtomicBool::new(false),
        })
    }

    /// Returns to reading the file, which another process of this machine may have written. A
    /// change that is not stored yet is kept.
    pub(crate) fn reread(&self) {
        self.latest.lock().take_if(|change| change.write == WriteState::Stored);
        self.set_current(false);
    }

    /// Returns the membership; `None` if the machine is in no cluster.
    pub(crate) fn get(&self) -> Result<Option<StoredMembership>, FileError> {
        match &*self.latest.lock() {
            Some(change) => Ok(change.membership.clone()),
            None => StoredMembership::load(&self.state_dir),
        }
    }

    /// Changes the membership in memory. This supersedes a change that is not stored yet.
    pub(crate) fn set(&self, membership: Option<StoredMembership>) {
        *self.latest.lock() = Some(MembershipChange { membership, write: WriteState::Pending });
        self.changed.notify_one();
    }

    /// Changes the membership only if it can be stored. Blocks.
    pub(crate) fn set_if_stored(&self, membership: StoredMembership) -> Result<(), FileError> {
        let _writing = self.writing.lock();
        membership.store(&self.state_dir)?;
        let change = MembershipChange { membership: Some(membership), write: WriteState::Stored };
        *self.latest.lock() = Some(change);
        Ok(())
    }

    /// Writes or removes the file, if the last change is not stored yet. Blocks.
    pub(crate) fn flush(&self) -> Result<(), FileError> {
        let _writing = self.writing.lock();
        let change = self.latest.lock().clone().filter(|change| change.write != WriteState::Stored);
        let Some(MembershipChange { membership, .. }) = change else { return Ok(()) };
        let result = match &membership {
            Some(membership) => membership.store(&self.state_dir),
            None => StoredMembership::forget(&self.state_dir),
        };
        if let Some(latest) = &mut *self.latest.lock()
            && latest.membership == membership
        {
            latest.write = if result.is_ok() { WriteState::Stored } else { WriteState::Failed };
        }
        result
    }

    /// Stores each change, and repeats a write that has failed. Never returns.
    pub(crate) async fn keep_writing(self: &Arc<Self>) {
        let failures = Repeats::new();
        loop {
            // Write on another thread, so that a slow disk delays no heartbeat.
            let file = Arc::clone(self);
            if let Ok(Err(error)) = crate::blocking::run(move || file.flush()).await {
                if let Some(more) = failures.allow() {
                    tracing::warn!("{error}: a restart would forget a change of the members{more}");
                }
                tokio::time::sleep(Duration::from_millis(VAULT_POLL_MS)).await;
            } else {
                self.changed.notified().await;
            }
        }
    }

    pub(crate) fn write_state(&self) -> WriteState {
        self.latest.lock().as_ref().map_or(WriteState::Stored, |change| change.write)
    }

    pub(crate) fn set_current(&self, is_current: bool) {
        self.is_current.store(is_current, Ordering::Relaxed);
    }

    /// Whether the membership follows the Raft log, and so lacks no eviction.
    pub(crate) fn is_current(&self) -> bool {
        self.is_current.load(Ordering::Relaxed)
    }
}
