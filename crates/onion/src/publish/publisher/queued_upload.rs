//! An upload that waits for its turn to build a circuit.
//!
//! While circuits are rate-limited, the wait can outlast the upload's round. The next round then
//! replaces the waiting upload with its own upload to the same HSDir, so one circuit serves both
//! rounds, and the HSDir keeps its place in the queue.

use std::sync::{Arc, Mutex, PoisonError};

use tor_linkspec::HasRelayIds as _;

use super::round::DueUpload;
use crate::publish::notice::{UploadNotice, UploadStep};

/// The waiting task's handle on its upload.
pub(super) struct QueuedUpload(Arc<Mutex<DueUpload>>);

/// The publisher's handles on all waiting uploads.
#[derive(Default)]
pub(super) struct QueuedUploads(Vec<Arc<Mutex<DueUpload>>>);

impl QueuedUpload {
    /// Returns the `Begun` notice. It stays valid for a replacement, which has the same HSDir and
    /// time period.
    pub(super) fn notice(&self) -> Option<UploadNotice> {
        let upload = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        Some(UploadNotice {
            hsdir: upload.hsdir.rsa_identity()?.to_bytes(),
            blinded_key: *upload.keys.blinded.as_ref(),
            step: UploadStep::Begun,
        })
    }

    /// Ends the wait, and returns the upload to send. Call it on the publisher's thread, so that no
    /// replacement is under way.
    pub(super) fn begin(self) -> DueUpload {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl QueuedUploads {
    pub(super) fn push(&mut self, upload: DueUpload) -> QueuedUpload {
        let shared = Arc::new(Mutex::new(upload));
        self.0.push(Arc::clone(&shared));
        QueuedUpload(shared)
    }

    /// Replace each upload that still waits by its `successor`, if it has one.
    pub(super) fn renew(&mut self, mut successor: impl FnMut(&DueUpload) -> Option<DueUpload>) {
        self.0.retain(|shared| Arc::strong_count(shared) > 1);
        for shared in &self.0 {
            let mut upload = shared.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(newer) = successor(&upload) {
                *upload = newer;
            }
        }
    }
}
