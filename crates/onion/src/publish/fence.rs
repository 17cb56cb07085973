//! The seam to other publishers of one address: several machines have its key, one of them has the
//! publish permit, and all know what it publishes.
//!
//! ```text
//!   a round is built --> announce its documents and counter --> upload to the HSDirs
//!                              | refused: another machine has the permit, or a counter is higher
//!                              v
//!                        nothing is uploaded
//! ```
//!
//! The publisher asks a [`Fence`] where there is one; `components` implements it for a cluster
//! node.

use futures::future::BoxFuture;

use super::published::Digest;

/// What was announced under a blinded key, by whichever machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Announced {
    /// The highest revision counter; 0: nothing was announced.
    pub counter: u64,
    /// The names of documents, as [`Fence::announce`] has got them; the newest last.
    pub documents: Vec<u128>,
}

/// Why documents were not announced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAnnounced {
    /// A descriptor with this counter or a higher one was announced: another round is to be built.
    #[error("another machine has published a descriptor with a higher counter")]
    OldCounter,
    /// It can be tried again, while this machine has the permit.
    #[error("{0}")]
    NotNow(String),
}

/// What the publisher asks and tells the other holders of the key. Called on the control core.
pub trait Fence: Send + Sync {
    /// Whether this machine may upload at this moment. A machine that was asleep may not.
    fn is_open(&self) -> bool;

    /// Whether every machine with the key answers, so that all their descriptors are known here.
    fn hears_all(&self) -> bool;

    /// The place of this machine among those that have the key, from 0: of several that are alone,
    /// the first one asks HSDirs first.
    fn rank(&self) -> u64;

    /// What was announced under a blinded key.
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
    fn from(name: u128) -> Digest {
        Digest(name.to_be_bytes())
    }
}
