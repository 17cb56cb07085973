//! The actions that the publisher decides on, and that its loop carries out.

use tokio::sync::OwnedSemaphorePermit;

use super::announcement::Announcement;
use super::probe_request::ProbeRequest;
use super::queued_upload::QueuedUpload;
use super::verification::{HsdirAnswer, Question};
use crate::publish::hsdir::Held;

/// Turns what an HSDir holds into the answer to its question.
pub(super) type ToAnswer = Box<dyn FnOnce(Held) -> HsdirAnswer + Send>;

/// An action that the publisher has decided on; its result comes back as an `Event`.
pub(super) enum PublisherAction {
    Announce(Announcement),
    /// Ask an HSDir what clients get from it.
    Probe(ProbeRequest),
    /// Upload a descriptor to an HSDir. The permit is given back when the upload has ended.
    Upload(QueuedUpload, OwnedSemaphorePermit),
    /// Ask an HSDir what it holds. The permit is given back when it has answered.
    Ask(Box<Question>, ToAnswer, OwnedSemaphorePermit),
}
