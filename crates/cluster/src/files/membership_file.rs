//! Keeps the contents of `cluster.json` in memory, so that a change of the members takes effect
//! even if the disk is full. `Membership` follows the Raft log in them, and the cluster's vault
//! merges them with those of the other machines.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_types::repeats::Repeats;
use rustbalance_types::sync::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::{FileError, StoredMembership};
use crate::limits::VAULT_POLL_MS;

/// Whether a change in memory has reached the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteState {
    /// The change is on the disk.
    Stored,
    /// The write has not ended yet.
    Pending,
    /// The write has failed, and will be repeated.
    Failed,
}

impl WriteState {
    /// Returns the state of two changes together.
    pub(crate) fn and(self, other: WriteState) -> WriteState {
        if self == WriteState::Stored || other == WriteState::Failed { other } else { self }
    }
}

/// This machine's membership, in memory and on the disk.
#[derive(Debug)]
pub(crate) struct MembershipFile {
    state_dir: PathBuf,
    /// The contents that this process has last read or changed. Without them, the file is read.
    latest: Mutex<Option<MembershipChange>>,
    /// Held while the file is written.
    writing: Mutex<()>,
    /// Wakes [`Self::keep_writing`].
    changed: Notify,
}

#[derive(Clone, Debug)]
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
        })
    }

    /// Reads the file, which another process of this machine may have written. A change that is not
    /// stored yet is kept.
    pub(crate) fn reread(&self) {
        let mut latest = self.latest.lock();
        if latest.as_ref().is_none_or(|change| change.write == WriteState::Stored) {
            let membership = StoredMembership::load(&self.state_dir).ok().flatten();
            let write = WriteState::Stored;
            *latest = membership.is_some().then_some(MembershipChange { membership, write });
        }
    }

    /// Returns the membership; `None` if the machine is in no cluster.
    pub(crate) fn get(&self) -> Result<Option<StoredMembership>, FileError> {
        match &*self.latest.lock() {
            Some(change) => Ok(change.membership.clone()),
            None => StoredMembership::load(&self.state_dir),
        }
    }

    /// Returns a part of the membership, or its default if the machine is in no cluster.
    pub(crate) fn read<T: Default>(&self, part: impl FnOnce(&StoredMembership) -> T) -> T {
        let part = match &*self.latest.lock() {
            Some(change) => change.membership.as_ref().map(part),
            None => StoredMembership::load(&self.state_dir).ok().flatten().as_ref().map(part),
        };
        part.unwrap_or_default()
    }

    /// Applies `change`, if the machine is in a cluster, and removes the machines that it evicts.
    /// Only the cluster's thread changes the membership.
    pub(crate) fn update(&self, change: impl FnOnce(&mut StoredMembership)) {
        let Ok(Some(before)) = self.get() else { return };
        let mut after = before.clone();
        change(&mut after);
        after.remove_evicted();
        if after != before {
            self.set(Some(after));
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
}
