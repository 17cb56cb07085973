//! The operator's requests to verify all HSDirs. The admin handler adds; the publisher reads.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// Numbers the requests from 1.
#[derive(Debug, Default)]
pub(crate) struct CheckRequests {
    latest: AtomicU64,
    added: Notify,
}

impl CheckRequests {
    /// Returns the number of the new request.
    pub(crate) fn add(&self) -> u64 {
        let number = self.latest.fetch_add(1, Ordering::Relaxed) + 1;
        self.added.notify_one();
        number
    }

    /// Waits for a request. Only the publisher may call this.
    pub(crate) async fn added(&self) {
        self.added.notified().await;
    }

    pub(crate) fn latest(&self) -> u64 {
        self.latest.load(Ordering::Relaxed)
    }
}
