//! What a service reports about itself: plain values, no types of arti.

use std::time::{Instant, SystemTime};

use rustbalance_vault::Window;
pub use rustbalance_vault::{KeysKind, Protection};
use serde::{Deserialize, Serialize};

/// The state of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ServiceState {
    /// It was not ready yet; the reason says what is in the way.
    #[default]
    Starting,
    /// The first uploads are on their way.
    Publishing,
    /// At least half of each live period's HSDirs have a descriptor.
    Ready,
    /// It was ready, and something is wrong; the reason says what.
    Degraded,
    /// It takes no new client and waits for the open streams.
    Draining,
}

/// What carries an instance.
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
    /// None of its points was reported yet.
    #[default]
    Starting,
    /// Its points are in the descriptor, or will be soon.
    Serving,
    /// It takes no new client.
    Draining,
    /// It has no points that could be published.
    Failed,
}

/// One published descriptor.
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
    /// HSDirs that have it.
    pub hsdirs_ok: usize,
    /// HSDirs that are to have it.
    pub hsdirs_total: usize,
    /// When its uploads began.
    pub published_at: SystemTime,
    /// When the next one is built, unless points change before.
    pub replaced_at: Option<SystemTime>,
    /// Instances with a point in it.
    pub instances: usize,
    /// The different documents under this counter.
    pub variants: Vec<VariantStatus>,
    /// Each HSDir that is to have one of them.
    pub uploads: Vec<UploadStatus>,
}

impl DescriptorStatus {
    /// The instances with points in a document under this counter, once for each document.
    pub fn named(&self) -> impl Iterator<Item = usize> {
        self.variants.iter().flat_map(|variant| &variant.points).map(|share| share.instance)
    }

    /// Whether a document under this counter has points of an instance.
    pub fn names(&self, instance: usize) -> bool {
        self.named().any(|one| one == instance)
    }

    /// Whether each document has as many points as there may be in one.
    pub fn is_full(&self, intro_points_max: usize) -> bool {
        let points = |one: &VariantStatus| one.points.iter().map(|share| share.points).sum();
        let is_full = |one| intro_points_max <= points(one);
        self.variants.iter().all(is_full)
    }

    /// Of the HSDirs that clients ask: how many have it, and how many there are.
    pub fn reach(&self) -> (usize, usize) {
        let asked = self.uploads.iter().filter(|one| one.hsdir.asked);
        (asked.clone().filter(|one| one.state == UploadState::Ok).count(), asked.count())
    }

    /// Whether half of the HSDirs that clients ask have it, or more.
    pub fn is_accepted(&self) -> bool {
        let (have, asked) = self.reach();
        have > 0 && have * 2 >= asked
    }

    /// Whether every HSDir that clients ask has it.
    pub fn is_with_clients(&self) -> bool {
        let (have, asked) = self.reach();
        have > 0 && have == asked
    }
}

/// How many of its points an instance has in a descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    /// The instance's number.
    pub instance: usize,
    /// Its points.
    pub points: usize,
}

impl Share {
    /// The shares of these instances, each of which is listed once for each of its points.
    pub fn count(instances: impl Iterator<Item = usize>) -> Vec<Share> {
        let mut counts = std::collections::BTreeMap::<usize, usize>::new();
        instances.for_each(|instance| *counts.entry(instance).or_default() += 1);
        counts.into_iter().map(|(instance, points)| Share { instance, points }).collect()
    }
}

/// One document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VariantStatus {
    /// Its number, from 0.
    pub variant: usize,
    /// Its size.
    pub size_bytes: usize,
    /// How many points of each instance are in it.
    pub points: Vec<Share>,
}

/// Where an HSDir stands on the ring of a period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The replica, from 1.
    pub replica: u8,
    /// Which HSDir after the replica's place on the ring, from 1.
    pub position: u8,
    /// Whether clients ask it: on the public network they ask the first three of each replica.
    pub asked: bool,
    /// The relay's identity, which every holder of the onion address can compute.
    pub relay: String,
}

/// What became of the upload to one HSDir.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadStatus {
    /// The HSDir.
    #[serde(flatten)]
    pub hsdir: Position,
    /// Number of the document that it gets.
    pub variant: usize,
    /// How it stands.
    pub state: UploadState,
    /// Attempts so far.
    pub attempts: u32,
    /// When it took the descriptor (RFC 3339, UTC).
    pub uploaded_at: Option<String>,
    /// The last error.
    pub error: Option<String>,
}

/// How an upload stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum UploadState {
    /// Its first attempt comes soon.
    Waiting,
    /// An attempt is under way.
    Running,
    /// The HSDir has said that it has the descriptor.
    Ok,
    /// The last attempt failed; it is tried again.
    Failed,
}

/// What the HSDirs held when all of them were last asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    /// Its number among the checks of all since the process began, from 1.
    pub number: u64,
    /// The number of the operator's latest request that it answers.
    #[serde(skip)]
    pub answers: u64,
    /// When it ended (RFC 3339, UTC).
    pub checked_at: String,
    /// Each HSDir of each live period.
    pub hsdirs: Vec<HeldStatus>,
}

impl Verification {
    /// All states, the best first.
    pub fn states() -> [HeldState; 7] {
        use HeldState::{Foreign, Newest, Nothing, Older, Unclaimed, Unreachable, Unreadable};
        [Newest, Older, Nothing, Unclaimed, Foreign, Unreadable, Unreachable]
    }

    /// HSDirs that held this.
    pub fn count(&self, state: HeldState) -> u64 {
        self.hsdirs.iter().filter(|one| one.state == state).count() as u64
    }

    /// Whether every HSDir holds the newest descriptor.
    pub fn is_good(&self) -> bool {
        !self.hsdirs.is_empty() && self.hsdirs.iter().all(|one| one.state == HeldState::Newest)
    }
}

/// What one HSDir held.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldStatus {
    /// Number of the time period.
    pub period: u64,
    /// The HSDir.
    #[serde(flatten)]
    pub hsdir: Position,
    /// What it held.
    pub state: HeldState,
    /// The revision counter that it should hold.
    pub expected_revision: u64,
    /// The revision counter of the descriptor that it held.
    pub revision: Option<u64>,
    /// Introduction points in what it held.
    pub intro_points: usize,
    /// Their instances, as far as they are in our current descriptors.
    pub points: Vec<Share>,
    /// Why the state is not known, or not as it should be.
    pub error: Option<String>,
}

/// What an HSDir held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HeldState {
    /// Our newest descriptor.
    Newest,
    /// An older one of ours.
    Older,
    /// A descriptor that is signed with our key, and that we did not publish.
    Foreign,
    /// As [`HeldState::Foreign`], but another node of the cluster may have published it, which does
    /// not answer now.
    Unclaimed,
    /// No descriptor.
    Nothing,
    /// It could not be asked.
    Unreachable,
    /// A document that our key did not sign, or whose signature has expired.
    Unreadable,
}

/// How uploads of descriptors ended so far, each attempt counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadCounts {
    /// The HSDir said that it has the descriptor.
    pub taken_total: u64,
    /// The HSDir refused it.
    pub refused_total: u64,
    /// It was sent, and no receipt came back.
    pub no_receipt_total: u64,
    /// It could not be sent.
    pub failed_total: u64,
}

/// Proof of work of one service, on this machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PowStatus {
    /// Whether it is on.
    pub enabled: bool,
    /// The effort that descriptors suggest, or are about to.
    pub suggested_effort: u32,
    /// Introductions that wait by effort.
    pub queue: u64,
    /// Solutions that were right.
    pub verified_total: u64,
    /// Solutions that were wrong, or for an unknown seed.
    pub invalid_total: u64,
    /// Solutions that came before.
    pub replayed_total: u64,
    /// Introductions that a full queue has dropped.
    pub trimmed_total: u64,
    /// Introductions that waited too long.
    pub expired_total: u64,
    /// Introductions that left the queue, and that no core or node took.
    pub dropped_total: u64,
    /// When the first of the current seeds expires (RFC 3339, UTC).
    pub seed_until: Option<String>,
}

/// Whether descriptors can be signed: the worst state last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeysState {
    /// Descriptors can be signed.
    #[default]
    Open,
    /// What is sealed is locked: periods that began before are published, and no other.
    Locked,
    /// The credentials have ended.
    Expired,
    /// There are none for this time, or for this network's periods.
    Missing,
}

/// What the publisher says of a service's keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeysStatus {
    /// Whether descriptors can be signed.
    pub state: KeysState,
    /// What the operator has to do, if something.
    pub reason: Option<String>,
}

/// What the publisher knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PublisherStatus {
    /// The state of the service, draining aside.
    pub state: ServiceState,
    /// Why it is not ready.
    pub reason: Option<String>,
    /// Whether clients have found it since the start, however well they are served now.
    pub is_up: bool,
    /// Whether another machine, which has the key as well, publishes in its place.
    pub by_another: bool,
    /// Whether it serves, and waits for its cluster before anything is published.
    pub stands_by: bool,
    /// The service's keys.
    pub keys: KeysStatus,
    /// Whether they cannot sign for one of the live time periods, or for none.
    pub lacks_a_period: bool,
    /// The time periods that are published now.
    pub live: Option<Window>,
    /// The blinded keys of these periods.
    pub live_keys: Vec<[u8; 32]>,
    /// Descriptors, one for each live period.
    pub descriptors: Vec<DescriptorStatus>,
    /// How far our clock is off; positive when it is behind. `None` while no relay has told.
    pub clock_skew_ms: Option<i64>,
    /// What the HSDirs held when all of them were last asked.
    pub verification: Option<Verification>,
    /// Why another publisher seems to have our key, during an alarm.
    pub alarm: Option<String>,
    /// Foreign descriptors found so far: signed with our key, and not published by us.
    pub foreign_total: u64,
    /// Checks of some HSDirs only, so far.
    pub looks_total: u64,
    /// When the last of them ended (RFC 3339, UTC).
    pub looked_at: Option<String>,
    /// How uploads ended.
    pub uploads: UploadCounts,
    /// When the next descriptor is replaced, unless something changes before.
    pub republish_at: Option<Instant>,
    /// When a revision counter could last not be written, as on a full disk, if no descriptor was
    /// built since.
    pub unwritten_at: Option<Instant>,
}
