//! The publisher's interface to the other machines that have the key of an address. One machine has
//! the publish permit, and announces each round (a time period's new descriptors) to all others
//! before it uploads.
//!
//! ```text
//!   a round is built --> announce its documents and counter --> upload to the HSDirs
//!                              | refused: another machine has the permit, or a counter is higher
//!                              v
//!                        nothing is uploaded
//! ```
//!
//! In a cluster the publisher has a [`Fence`], which stops a machine that has lost the permit from
//! uploading. The crate `components` implements it.

use futures::future::BoxFuture;

use super::published::Digest;

/// The announcements of all machines under one blinded key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Announced {
    /// The highest revision counter; 0: nothing was announced.
    pub counter: u64,
    /// The digests of the documents, as passed to [`Fence::announce`]; the newest last.
    pub documents: Vec<u128>,
}

/// Why documents were not announced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAnnounced {
    /// A descriptor with this counter or a higher one was announced: build a new round.
    #[error("another machine has published a descriptor with a higher counter")]
    OldCounter,
    /// A temporary failure: retry while this machine has the permit.
    #[error("{0}")]
    NotNow(String),
}

/// Coordinates the publisher with the other holders of the key. Called on the control core.
pub trait Fence: Send + Sync {
    /// Whether this machine may upload at this moment. A machine that was asleep may not.
    fn is_open(&self) -> bool;

    /// Whether every machine with the key answers, so that all their descriptors are known here.
    fn hears_all(&self) -> bool;

    /// Returns this machine's index, from 0, among the machines that have the key. In a partition,
    /// a lower rank probes the HSDirs earlier.
    fn rank(&self) -> u64;

    /// Returns the announcements under a blinded key.
    fn announced(&self, key: [u8; 32]) -> Announced;

    /// Announce a round's documents under a blinded key; afterwards they may be uploaded.
    fn announce(
        &self,
        key: [u8; 32],
        counter: u64,
        documents: Vec<u128>,
    ) -> BoxFuture<'static, Result<(), NotAnnounced>>;
}

impl From<Digest> for u128 {
    fn from(digest: Digest) -> u128 {
        u128::from_be_bytes(digest.0)
    }
}

impl From<u128> for Digest {
    fn from(bits: u128) -> Digest {
        Digest(bits.to_be_bytes())
    }
}
