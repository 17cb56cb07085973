//! The answers of `descriptor show` and `descriptor verify`, which list each HSDir. They are not
//! part of [`FullStatus`](crate::FullStatus).
//!
//! A *live* time period is one for which descriptors are published now.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::DescriptorStatus;

/// The published descriptors of one service, HSDir by HSDir: `rustbalance descriptor show`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedStatus {
    /// Name of the service.
    pub service: String,
    /// The onion address, with `.onion`.
    pub onion: String,
    /// One descriptor for each time period that is published now.
    pub descriptors: Vec<PublishedDescriptor>,
}

/// One published descriptor, HSDir by HSDir.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedDescriptor {
    /// The descriptor's fields as they appear in the status.
    #[serde(flatten)]
    pub descriptor: DescriptorStatus,
    /// The descriptor's variants: different documents with the same revision counter.
    pub documents: Vec<VariantStatus>,
    /// The state of the upload to each HSDir.
    pub hsdirs: Vec<UploadStatus>,
}

/// One variant of a descriptor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VariantStatus {
    /// Its number, from 0.
    pub variant: usize,
    /// Its size.
    pub size_bytes: usize,
    /// How many points of each instance are in it.
    pub points: Vec<Share>,
}

/// How many of its points an instance has in a descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    /// The instance's number.
    pub instance: usize,
    /// The number of its points.
    pub points: usize,
}

impl Share {
    /// Counts the points of each instance. `instances` yields, for each point, the number of the
    /// point's instance.
    pub fn count(instances: impl Iterator<Item = usize>) -> Vec<Share> {
        let mut counts = std::collections::BTreeMap::<usize, usize>::new();
        instances.for_each(|instance| *counts.entry(instance).or_default() += 1);
        counts.into_iter().map(|(instance, points)| Share { instance, points }).collect()
    }
}

/// An HSDir's position on the hash ring of a time period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The replica, from 1.
    pub replica: u8,
    /// The HSDir's rank among those that follow the replica's index on the ring, from 1.
    pub position: u8,
    /// Whether clients fetch descriptors from this HSDir. On the public network they use the first
    /// three HSDirs of each replica.
    pub asked: bool,
    /// The relay's identity. It is no secret: anyone who knows the onion address can compute it.
    pub relay: String,
}

/// The progress of the upload to one HSDir.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadStatus {
    /// The HSDir.
    #[serde(flatten)]
    pub hsdir: Position,
    /// The number of the variant that this HSDir gets.
    pub variant: usize,
    /// The state of the upload.
    pub state: UploadState,
    /// Attempts so far.
    pub attempts: u32,
    /// When the HSDir accepted the descriptor (RFC 3339, UTC).
    pub uploaded_at: Option<String>,
    /// The last error.
    pub error: Option<String>,
}

/// The state of an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum UploadState {
    /// The first attempt has not begun yet.
    Waiting,
    /// An attempt is under way.
    Running,
    /// The HSDir has confirmed that it stores the descriptor.
    Ok,
    /// The last attempt failed; it is tried again.
    Failed,
}

/// The descriptors that the HSDirs of one service hold: `rustbalance descriptor verify`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifiedStatus {
    /// Name of the service.
    pub service: String,
    /// The onion address, with `.onion`.
    pub onion: String,
    /// A problem, as a sentence for the operator: nothing is published, or another process has the
    /// key.
    pub reason: Option<String>,
    /// Whether another process seems to have the service's key.
    pub alarm: bool,
    /// The names of the cluster's other nodes. The map's key is the instance number under which a
    /// node's introduction points are listed.
    pub nodes: BTreeMap<usize, String>,
    /// The result for each HSDir; `None` if no HSDir could be asked.
    pub verification: Option<Verification>,
}

impl VerifiedStatus {
    /// Whether every HSDir holds the newest descriptor, and no other process has the key.
    pub fn is_good(&self) -> bool {
        !self.alarm && self.verification.as_ref().is_some_and(Verification::is_good)
    }
}

/// The result of a full check, which fetches the descriptor from every HSDir.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    /// The number of this full check since the process started, from 1.
    pub number: u64,
    /// The operator's requests for a check are numbered. This check answers all requests up to this
    /// number.
    #[serde(skip)]
    pub answers: u64,
    /// When the check ended (RFC 3339, UTC).
    pub checked_at: String,
    /// The result for each HSDir of each live period.
    pub hsdirs: Vec<HeldStatus>,
}

impl Verification {
    /// All states, the best first.
    pub fn states() -> [HeldState; 7] {
        use HeldState::{Foreign, Newest, Nothing, Older, Unclaimed, Unreachable, Unreadable};
        [Newest, Older, Nothing, Unclaimed, Foreign, Unreadable, Unreachable]
    }

    /// Returns the number of HSDirs that were found in `state`.
    pub fn count(&self, state: HeldState) -> u64 {
        self.hsdirs.iter().filter(|held| held.state == state).count() as u64
    }

    /// Whether every HSDir holds the newest descriptor.
    pub fn is_good(&self) -> bool {
        !self.hsdirs.is_empty() && self.hsdirs.iter().all(|held| held.state == HeldState::Newest)
    }
}

/// The result of checking one HSDir.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldStatus {
    /// Number of the time period.
    pub period: u64,
    /// The HSDir.
    #[serde(flatten)]
    pub hsdir: Position,
    /// Which descriptor the HSDir returned, if any.
    pub state: HeldState,
    /// The revision counter that the HSDir should have returned.
    pub expected_revision: u64,
    /// The revision counter of the returned descriptor.
    pub revision: Option<u64>,
    /// The number of introduction points in the returned descriptor.
    pub intro_points: usize,
    /// How many of these points belong to each instance. Counts only points that our current
    /// descriptors list too.
    pub points: Vec<Share>,
    /// The error, if the state is [`HeldState::Unreachable`] or [`HeldState::Unreadable`].
    pub error: Option<String>,
}

/// Which descriptor an HSDir returned in a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HeldState {
    /// Our newest descriptor.
    Newest,
    /// An older descriptor of ours.
    Older,
    /// A descriptor that is signed with our key, and that we did not publish.
    Foreign,
    /// Like [`HeldState::Foreign`], but a node of the cluster that does not answer now may have
    /// published the descriptor.
    Unclaimed,
    /// No descriptor.
    Nothing,
    /// The HSDir could not be reached.
    Unreachable,
    /// A document that our key did not sign, or whose signature has expired.
    Unreadable,
}
