//! An idle timeout for all streams of a core, including those that are already open. The old
//! process of an upgrade imposes it, so that only streams that move bytes keep the process running.

use std::cell::OnceCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustbalance_runtime::executor;

/// The timeout, and the count of the streams that it has ended. All cores share one.
#[derive(Debug)]
pub struct IdleLimit {
    timeout: Duration,
    /// Written by the streams' cores, and read by the control core.
    ended_streams: AtomicU64,
}

thread_local! {
    static IMPOSED: OnceCell<Arc<IdleLimit>> = const { OnceCell::new() };
}

impl IdleLimit {
    /// Creates a limit that no core has yet.
    pub fn new(timeout: Duration) -> Arc<IdleLimit> {
        Arc::new(IdleLimit { timeout, ended_streams: AtomicU64::new(0) })
    }

    /// Applies the limit to the streams of the calling core, for good. Their idle time begins now.
    pub fn impose(self: Arc<IdleLimit>) {
        IMPOSED.with(|imposed| _ = imposed.set(self));
        executor::wake_all();
    }

    /// Returns how many streams have timed out under the limit since the last call.
    pub fn take_ended_streams(&self) -> u64 {
        self.ended_streams.swap(0, Ordering::Relaxed)
    }
}

/// Returns the shorter of a stream's own `timeout` and the calling core's limit.
pub(crate) fn bound(timeout: Option<Duration>) -> Option<Duration> {
    let limit = IMPOSED.with(|imposed| imposed.get().map(|limit| limit.timeout));
    timeout.into_iter().chain(limit).min()
}

/// Records that a stream of the calling core has timed out.
pub(crate) fn note_timeout() {
    IMPOSED.with(|imposed| {
        if let Some(limit) = imposed.get() {
            limit.ended_streams.fetch_add(1, Ordering::Relaxed);
        }
    });
}
