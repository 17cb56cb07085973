//! The network requests that the publisher decides on. The deciding code does no network I/O: it
//! returns these actions, and the publisher's event loop carries them out.

use tokio::sync::OwnedSemaphorePermit;

use super::announcement::Announcement;
use super::probe_request::ProbeRequest;
use super::queued_upload::QueuedUpload;
use super::round::Question;
use super::verifier::QuestionId;

/// An action that the publisher has decided on; its result comes back as a `PublisherEvent`.
pub(super) enum PublisherAction {
    /// Announce new descriptors to the other nodes of the cluster, before they are uploaded.
    Announce(Announcement),
    /// Find out whether nodes that are unreachable from here still serve clients.
    Probe(ProbeRequest),
    /// Upload a descriptor to an HSDir. The semaphore permit is released when the upload ends.
    Upload(QueuedUpload, OwnedSemaphorePermit),
    /// Download an HSDir's descriptor, to check it. The semaphore permit is released when the
    /// download ends.
    Ask(Box<Question>, QuestionId, OwnedSemaphorePermit),
}
