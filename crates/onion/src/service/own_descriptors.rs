//! Remembers which descriptors this node has built itself, as opposed to other nodes of its
//! cluster. A node that has lost contact with most of its cluster may still replace descriptors
//! that it has built itself: if the HSDirs hold those, no other node has published since. The
//! publisher writes this state, and admin commands read it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};

use rustbalance_types::sync::Mutex;

use crate::limits::PARTITION_OWN_DESCRIPTORS_MAX;

/// The descriptors that this process has built last for one onion address.
#[derive(Debug, Default)]
pub(crate) struct OwnDescriptors {
    /// The descriptors' digests, the oldest first.
    digests: Mutex<VecDeque<u128>>,
    /// Whether the last partition probe has found that the HSDirs hold descriptors which this node
    /// may replace.
    are_at_hsdirs: AtomicBool,
}

impl OwnDescriptors {
    /// Adds new descriptors, and forgets the oldest ones beyond the limit.
    pub(crate) fn record(&self, new: impl Iterator<Item = u128>) {
        let mut digests = self.digests.lock();
        digests.extend(new);
        let surplus = digests.len().saturating_sub(PARTITION_OWN_DESCRIPTORS_MAX);
        digests.drain(..surplus);
    }

    /// Adds the descriptors of the same address from before a reload.
    pub(super) fn inherit(&self, older: &OwnDescriptors) {
        let inherited = older.digests.lock().clone();
        self.record(inherited.into_iter());
    }

    pub(crate) fn contains(&self, digest: u128) -> bool {
        self.digests.lock().contains(&digest)
    }

    pub(crate) fn set_at_hsdirs(&self, are_at_hsdirs: bool) {
        self.are_at_hsdirs.store(are_at_hsdirs, Ordering::Relaxed);
    }

    pub(crate) fn are_at_hsdirs(&self) -> bool {
        self.are_at_hsdirs.load(Ordering::Relaxed)
    }
}
