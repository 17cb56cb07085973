//! The actions that the publisher decides on, and that its loop carries out.

use tokio::sync::OwnedSemaphorePermit;

use super::announcement::Announcement;
use super::probe_request::ProbeRequest;
use super::queued_upload::QueuedUpload;
use super::verification::{HsdirAnswer, Question};
use crate::publish::hsdir::Held;

/// Converts an HSDir's response into the answer to the question that it was asked.
pub(super) type ToAnswer = Box<dyn FnOnce(Held) -> HsdirAnswer + Send>;

/// An action that the publisher has decided on; its result comes back as an `Event`.
pub(super) enum PublisherAction {
    Announce(Announcement),
    /// Send a request of the partition probe.
    Probe(ProbeRequest),
    /// Upload a descriptor to an HSDir. The semaphore permit is released when the upload ends.
    Upload(QueuedUpload, OwnedSemaphorePermit),
    /// Download an HSDir's descriptor. The semaphore permit is released when the download ends.
    Ask(Box<Question>, ToAnswer, OwnedSemaphorePermit),
}
