//! The announcement of a round to the other machines that have the key, and its result.

use std::time::Instant;

use crate::publish::fence::NotAnnounced;

#[derive(Clone, Debug)]
pub(super) struct Announcement {
    pub(super) round: u64,
    pub(super) key: [u8; 32],
    /// The counter of all its documents.
    pub(super) counter: u64,
    pub(super) documents: Vec<u128>,
}

#[derive(Clone, Debug)]
pub(super) struct AnnouncementDone {
    pub(super) round: u64,
    pub(super) end: Result<(), NotAnnounced>,
}

/// How far the announcement of a round is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Announcing {
    /// To be made at this time.
    Waiting(Instant),
    Running,
    /// Made, or not needed: the round is uploaded.
    Done,
}
