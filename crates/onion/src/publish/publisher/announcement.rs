//! In a cluster, the publisher announces each round to the other nodes before it uploads the round.
//! These types are the request, its result and its progress.

use std::time::Instant;

use crate::publish::fence::NotAnnounced;

/// A request to announce one round.
#[derive(Clone, Debug)]
pub(super) struct Announcement {
    /// The round's number.
    pub(super) round: u64,
    /// The blinded key of the round's time period.
    pub(super) key: [u8; 32],
    /// The revision counter, which all descriptors of the round share.
    pub(super) counter: u64,
    /// The digests of the round's descriptors.
    pub(super) documents: Vec<u128>,
}

/// The result of announcing the round with the number `round`.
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
    /// The announcement was sent, and its result has not arrived yet.
    Running,
    /// The announcement was made or is not needed, so the round may be uploaded.
    Done,
}
