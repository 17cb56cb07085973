//! An upload that waits for its turn to build a circuit.
//!
//! Where circuits are rationed, the wait can outlast the upload's round. The next round then puts
//! its descriptor for the same HSDir in the upload's place, so that one circuit does for both, and
//! no HSDir goes to the end of the queue.

use std::sync::{Arc, Mutex, PoisonError};

use tor_linkspec::HasRelayIds as _;

use super::round::DueUpload;
use crate::publish::notice::{UploadNotice, UploadStep};

/// The end that the waiting task holds.
pub(super) struct QueuedUpload(Arc<Mutex<DueUpload>>);

/// The publisher's ends of all uploads that wait.
#[derive(Default)]
pub(super) struct QueuedUploads(Vec<Arc<Mutex<DueUpload>>>);

impl QueuedUpload {
    /// The notice that the upload begins. A replacement has the same HSDir and time period.
    pub(super) fn notice(&self) -> Option<UploadNotice> {
        let upload = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        Some(UploadNotice {
            hsdir: upload.hsdir.rsa_identity()?.to_bytes(),
            blinded_key: *upload.keys.blinded.as_ref(),
            step: UploadStep::Begun,
        })
    }

    /// The wait is over: what is to be sent. Call it on the publisher's thread, so that no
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
