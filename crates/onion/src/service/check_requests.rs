//! The operator's requests to check which descriptor each HSDir stores. The handler of admin
//! commands adds a request, and the publisher runs the check.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// A counter of requests. The first request has the number 1.
#[derive(Debug, Default)]
pub(crate) struct CheckRequests {
    /// The number of the latest request; 0 before the first.
    latest: AtomicU64,
    /// Wakes the publisher when a request is added.
    added: Notify,
}

impl CheckRequests {
    /// Adds a request, and returns its number.
    pub(crate) fn add(&self) -> u64 {
        let number = self.latest.fetch_add(1, Ordering::Relaxed) + 1;
        self.added.notify_one();
        number
    }

    /// Waits until a request is added. Only the publisher may call this.
    pub(crate) async fn added(&self) {
        self.added.notified().await;
    }

    /// Returns the number of the latest request; 0 before the first.
    pub(crate) fn latest(&self) -> u64 {
        self.latest.load(Ordering::Relaxed)
    }
}
