//! The types in which a service reports its status: its state, descriptors, uploads, keys and proof
//! of work. They are plain values, and contain no type of arti.
//!
//! A *live* time period is one for which descriptors are published now. An *instance* is a set of
//! introduction points that carries part of the service. The *publisher* is the task that builds
//! and uploads descriptors.

use std::time::{Instant, SystemTime};

use rustbalance_vault::Window;
pub use rustbalance_vault::{KeysKind, Protection};
use serde::{Deserialize, Serialize};

/// The state of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ServiceState {
    /// The service has never been ready; [`PublisherStatus::reason`] says why.
    #[default]
    Starting,
    /// The first descriptors are being uploaded.
    Publishing,
    /// At least half of each live period's HSDirs have a descriptor.
    Ready,
    /// The service was ready, and now has a problem; [`PublisherStatus::reason`] says which.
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

/// The state of an instance that is not in this process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ExternalState {
    /// The instance has not reported an introduction point yet.
    #[default]
    Starting,
    /// Its points are in the descriptor, or will be soon.
    Serving,
    /// The instance accepts no new client.
    Draining,
    /// The instance has no points that could be published.
    Failed,
}

/// The published descriptor of one time period. It may consist of several *variants*: documents
/// with the same revision counter, but with different introduction points. Each HSDir gets one
/// variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescriptorStatus {
    /// Number of the time period.
    pub period: u64,
    /// Its revision counter.
    pub revision: u64,
    /// Introduction points in it.
    pub intro_points: usize,
    /// Size in bytes.
    pub size_bytes: usize,
    /// The number of HSDirs that have accepted the descriptor.
    pub hsdirs_ok: usize,
    /// The number of HSDirs that should store the descriptor.
    pub hsdirs_total: usize,
    /// When its uploads began.
    pub published_at: SystemTime,
    /// When the next descriptor will be built, unless the points change earlier.
    pub replaced_at: Option<SystemTime>,
    /// The number of instances that have a point in the descriptor.
    pub instances: usize,
    /// The variants of the descriptor.
    pub variants: Vec<VariantStatus>,
    /// The upload to each HSDir.
    pub uploads: Vec<UploadStatus>,
}

impl DescriptorStatus {
    /// Returns the numbers of the instances whose points the descriptor lists. An instance is
    /// repeated for each variant that lists it.
    pub fn named(&self) -> impl Iterator<Item = usize> {
        self.variants.iter().flat_map(|variant| &variant.points).map(|share| share.instance)
    }

    /// Whether any variant lists a point of this instance.
    pub fn names(&self, instance: usize) -> bool {
        self.named().any(|listed| listed == instance)
    }

    /// Whether every variant has the maximum number of introduction points.
    pub fn is_full(&self, intro_points_max: usize) -> bool {
        let points =
            |variant: &VariantStatus| variant.points.iter().map(|share| share.points).sum();
        let is_full = |variant| intro_points_max <= points(variant);
        self.variants.iter().all(is_full)
    }

    /// Counts the HSDirs from which clients fetch the descriptor. Returns how many of them have
    /// accepted it, and how many there are in all.
    pub fn reach(&self) -> (usize, usize) {
        let asked = self.uploads.iter().filter(|upload| upload.hsdir.asked);
        (asked.clone().filter(|upload| upload.state == UploadState::Ok).count(), asked.count())
    }

    /// Whether at least half of the HSDirs from which clients fetch have accepted the descriptor.
    pub fn is_accepted(&self) -> bool {
        let (accepted, asked) = self.reach();
        accepted > 0 && accepted * 2 >= asked
    }

    /// Whether all HSDirs from which clients fetch have accepted the descriptor.
    pub fn is_with_clients(&self) -> bool {
        let (accepted, asked) = self.reach();
        accepted > 0 && accepted == asked
    }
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

/// The state of a service's keys, as the publisher reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeysStatus {
    /// Whether descriptors can be signed.
    pub state: KeysState,
    /// What the operator has to do, if anything.
    pub reason: Option<String>,
}

/// The status that a service's publisher reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PublisherStatus {
    /// The state of the service; never [`ServiceState::Draining`].
    pub state: ServiceState,
    /// Why the service is not ready.
    pub reason: Option<String>,
    /// Whether the service has been ready at any time since the start, even if it is degraded now.
    pub is_up: bool,
    /// Whether another machine that has the same key publishes the descriptors instead of this one.
    pub by_another: bool,
    /// Whether this machine has introduction points, but cannot publish until it joins or reaches
    /// its cluster.
    pub stands_by: bool,
    /// The service's keys.
    pub keys: KeysStatus,
    /// Whether there is a live time period for which the keys cannot sign.
    pub lacks_a_period: bool,
    /// The time periods that are published now.
    pub live: Option<Window>,
    /// The blinded keys of these periods.
    pub live_keys: Vec<[u8; 32]>,
    /// Descriptors, one for each live period.
    pub descriptors: Vec<DescriptorStatus>,
    /// How far our clock is off; positive when it is behind. `None` until a relay has reported its
    /// time.
    pub clock_skew_ms: Option<i64>,
    /// The result of the last check of all HSDirs.
    pub verification: Option<Verification>,
    /// The text of the current alarm: why it seems that someone else publishes with our key.
    pub alarm: Option<String>,
    /// Foreign descriptors found so far: signed with our key, and not published by us.
    pub foreign_total: u64,
    /// The number of partial checks so far. A partial check (a *look*) asks only some HSDirs.
    pub looks_total: u64,
    /// When the last partial check ended (RFC 3339, UTC).
    pub looked_at: Option<String>,
    /// The upload attempts so far, by outcome.
    pub uploads: UploadCounts,
    /// The earliest time at which a published descriptor is due for replacement, even if nothing
    /// changes.
    pub republish_at: Option<Instant>,
    /// When writing a revision counter to disk last failed, as on a full disk. Cleared as soon as a
    /// descriptor is built.
    pub unwritten_at: Option<Instant>,
}
