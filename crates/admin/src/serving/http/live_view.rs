//! The newest snapshot for open pages, and the limit on open pages. The module `live` writes and
//! streams the snapshot.

use std::sync::Arc;

use axum::body::Bytes;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::limits;

/// The state that all open pages share.
pub(super) struct LiveView {
    /// The newest snapshot, encoded as a server-sent event. `live::refresh` writes it.
    pub(super) newest: watch::Sender<Bytes>,
    /// Bounds the number of event streams; each open page has one.
    pub(super) slots: Arc<Semaphore>,
    /// Ends all streams.
    pub(super) end: CancellationToken,
}

impl LiveView {
    /// End the streams of all pages; a later stream ends at once.
    pub(super) fn end(&self) {
        self.end.cancel();
    }
}

impl Default for LiveView {
    fn default() -> LiveView {
        let slots = Arc::new(Semaphore::new(limits::HTTP_EVENT_STREAMS_MAX));
        LiveView { newest: watch::Sender::new(Bytes::new()), slots, end: CancellationToken::new() }
    }
}
