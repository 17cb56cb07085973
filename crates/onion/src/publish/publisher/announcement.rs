//! The announcement of a round to the other machines that have the key, and its result.

use std::time::Instant;

use crate::publish::fence::NotAnnounced;

#[derive(Clone, Debug)]
pub(super) struct Announcement {
    /// The round's number.
    pub(super) round: u64,
    /// The blinded key of the round's time period.
    pub(super) key: [u8; 32],
    /// The revision counter of all documents of the round.
    pub(super) counter: u64,
    /// The digests of the documents.
    pub(super) documents: Vec<u128>,
}

#[derive(Clone, Debug)]
pub(super) struct AnnouncementDone {
    pub(super) round: u64,
    pub(super) end: Result<(), NotAnnounced>,
}

/// The progress of a round's announcement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Announcing {
    /// The announcement is due at this time.
    Waiting(Instant),
    Running,
    /// The announcement was made or is not needed, so the round may be uploaded.
    Done,
}
