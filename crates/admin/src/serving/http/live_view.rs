//! The state behind the dashboard's live updates. Each dashboard page that is open in a browser has
//! a stream of server-sent events. On these streams the module `live` sends *snapshots*: the newly
//! rendered HTML of the dashboard's content.

use std::sync::Arc;

use axum::body::Bytes;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::limits;

/// The state that all open pages share.
pub(super) struct LiveView {
    /// The newest snapshot, encoded as a server-sent event. `live::refresh` writes it.
    pub(super) snapshot: watch::Sender<Bytes>,
    /// Bounds the number of event streams; each open page has one.
    pub(super) stream_slots: Arc<Semaphore>,
    /// Cancelled to end all event streams.
    pub(super) shutdown: CancellationToken,
}

impl LiveView {
    /// End the event streams of all pages. A stream that is opened later ends at once.
    pub(super) fn end_streams(&self) {
        self.shutdown.cancel();
    }
}

impl Default for LiveView {
    fn default() -> LiveView {
        let stream_slots = Arc::new(Semaphore::new(limits::HTTP_EVENT_STREAMS_MAX));
        LiveView {
            snapshot: watch::Sender::new(Bytes::new()),
            stream_slots,
            shutdown: CancellationToken::new(),
        }
    }
}
