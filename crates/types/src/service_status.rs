//! The types in which the status report describes a service: its state, descriptors, uploads, keys
//! and proof of work. The crates `onion` and `vault` fill them in, and the crate `admin` shows
//! them.
//!
//! A *live* time period is one for which descriptors are published now.

use serde::{Deserialize, Serialize};

/// The state of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ServiceState {
    /// The service has never been ready; the status has the reason.
    #[default]
    Starting,
    /// The first descriptors are being uploaded.
    Publishing,
    /// At least half of each live period's HSDirs have a descriptor.
    Ready,
    /// The service was ready, and now has a problem; the status has the reason.
    Degraded,
    /// The service accepts no new client, and waits for the open streams to end.
    Draining,
}

/// The program that runs an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Engine {
    /// This process.
    Arti,
    /// A C tor daemon that this process runs.
    Ctor,
    /// Another machine: this process fetches the instance's descriptor.
    Remote,
    /// Another node of the cluster.
    Node,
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

/// Counts the attempts to upload a descriptor, by their outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadCounts {
    /// The HSDir accepted the descriptor.
    pub taken_total: u64,
    /// The HSDir refused the descriptor.
    pub refused_total: u64,
    /// The descriptor was sent, but the HSDir did not confirm it.
    pub no_receipt_total: u64,
    /// The descriptor could not be sent.
    pub failed_total: u64,
}

/// Proof of work of one service, on this machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PowStatus {
    /// Whether proof of work is enabled.
    pub enabled: bool,
    /// The effort that descriptors suggest, or are about to.
    pub suggested_effort: u32,
    /// The number of introductions in the queue, which is ordered by effort.
    pub queue: u64,
    /// Solutions that were valid.
    pub verified_total: u64,
    /// Solutions that were wrong, or for an unknown seed.
    pub invalid_total: u64,
    /// Solutions that were refused because they had been used before.
    pub replayed_total: u64,
    /// Introductions that a full queue has dropped.
    pub trimmed_total: u64,
    /// Introductions that waited too long.
    pub expired_total: u64,
    /// Introductions that reached the front of the queue, but that no core or node could serve.
    pub dropped_total: u64,
    /// When the first of the current seeds expires (RFC 3339, UTC).
    pub seed_until: Option<String>,
}

/// Whether descriptors can be signed. The variants are ordered from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeysState {
    /// Descriptors can be signed.
    #[default]
    Open,
    /// The encrypted (sealed) keys are locked. Only the time periods that began before the locking
    /// are still published.
    Locked,
    /// The credentials have expired. Credentials allow publishing for some time periods without the
    /// master key.
    Expired,
    /// There are no credentials for the current time, or none that match this network's time
    /// periods.
    Missing,
}

/// Whether a service's keys are the master key or credentials.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeysKind {
    /// The master key.
    #[default]
    Master,
    /// Credentials for a window of time periods.
    Credentials,
}

/// The protection of a secret in memory, weakest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protection {
    /// The secret may be swapped, and root can read it.
    #[default]
    Plain,
    /// The secret is neither swapped nor in core dumps; root can read it.
    Locked,
    /// Only this process can read the secret.
    Secret,
}
