//! An upload that waits until the rate limit of circuits lets it build a circuit to its HSDir.
//!
//! The publisher may build newer descriptors (a new round) during that wait. It then replaces the
//! waiting upload with the new round's upload to the same HSDir. So one circuit is enough for both
//! rounds, and the HSDir keeps its place in the queue.

use std::sync::Arc;

use rustbalance_types::sync::Mutex;

use super::round::DueUpload;
use crate::publish::notice::{UploadNotice, UploadStep};

/// The waiting task's handle on its upload.
pub(super) struct QueuedUpload(Arc<Mutex<DueUpload>>);

/// The publisher's handles on all waiting uploads.
#[derive(Default)]
pub(super) struct QueuedUploads(Vec<Arc<Mutex<DueUpload>>>);

impl QueuedUpload {
    /// Returns the notice, for the publisher's observer, that the upload has begun. The notice
    /// stays valid if the upload is replaced, because the HSDir and the time period stay the same.
    pub(super) fn notice(&self) -> Option<UploadNotice> {
        let upload = self.0.lock();
        Some(UploadNotice {
            hsdir: upload.name.clone()?,
            blinded_key: *upload.keys.blinded.as_ref(),
            step: UploadStep::Begun,
        })
    }

    /// Ends the wait, and returns the upload to send. Call it on the publisher's thread, so that no
    /// replacement is under way.
    pub(super) fn begin(self) -> DueUpload {
        self.0.lock().clone()
    }
}

impl QueuedUploads {
    pub(super) fn push(&mut self, upload: DueUpload) -> QueuedUpload {
        let shared = Arc::new(Mutex::new(upload));
        self.0.push(Arc::clone(&shared));
        QueuedUpload(shared)
    }

    /// Calls `successor` for each upload that still waits, and replaces the upload with the newer
    /// one that it returns, if any.
    pub(super) fn replace_outdated(
        &mut self,
        mut successor: impl FnMut(&DueUpload) -> Option<DueUpload>,
    ) {
        self.0.retain(|shared| Arc::strong_count(shared) > 1);
        for shared in &self.0 {
            let mut upload = shared.lock();
            if let Some(newer) = successor(&upload) {
                *upload = newer;
            }
        }
    }
}
