//! The types in which a service reports its status: its state, descriptors, uploads, keys and proof
//! of work. They are plain values, and contain no type of arti.
//!
//! A *live* time period is one for which descriptors are published now.

use std::time::{Instant, SystemTime};

pub use rustbalance_status::hsdirs::{
    HeldState, HeldStatus, Position, Share, UploadState, UploadStatus, VariantStatus, Verification,
};
pub use rustbalance_status::{
    Engine, KeysKind, KeysState, PowStatus, Protection, ServiceState, UploadCounts,
};
use rustbalance_vault::Window;
use serde::{Deserialize, Serialize};

/// The state of an instance that is not in this process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ExternalState {
    /// The instance has not reported an introduction point yet.
    #[default]
    Starting,
    /// The instance's points are in the descriptor, or will be soon.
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
pub struct LiveDescriptor {
    /// Number of the time period.
    pub period: u64,
    /// The descriptor's revision counter.
    pub revision: u64,
    /// The number of distinct introduction points in all variants.
    pub intro_points: usize,
    /// Size in bytes.
    pub size_bytes: usize,
    /// The number of HSDirs that have accepted the descriptor.
    pub hsdirs_ok: usize,
    /// The number of HSDirs that should store the descriptor.
    pub hsdirs_total: usize,
    /// When the descriptor's uploads began.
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

impl LiveDescriptor {
    /// Returns the numbers of the instances whose points the descriptor lists. An instance is
    /// repeated for each variant that lists it.
    pub fn instances(&self) -> impl Iterator<Item = usize> {
        self.variants.iter().flat_map(|variant| &variant.points).map(|share| share.instance)
    }

    /// Whether any variant lists a point of this instance.
    pub fn lists(&self, instance: usize) -> bool {
        self.instances().any(|listed| listed == instance)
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

/// The state of a service's keys, as the publisher reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeysStatus {
    /// Whether descriptors can be signed.
    pub state: KeysState,
    /// The action that the operator has to take, if any.
    pub reason: Option<String>,
}

/// The status that a service's publisher reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PublisherStatus {
    /// The state of the service; never [`ServiceState::Draining`].
    pub state: ServiceState,
    /// Why the service is not ready.
    pub reason: Option<String>,
    /// Whether `reason` is that of [`PublisherStatus::keys`].
    pub is_degraded_by_keys: bool,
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
    pub descriptors: Vec<LiveDescriptor>,
    /// How far our clock is off; positive when it is behind. `None` until a relay has reported its
    /// time.
    pub clock_skew_ms: Option<i64>,
    /// The result of the last check of all HSDirs.
    pub verification: Option<Verification>,
    /// The text of the current alarm: why it seems that someone else publishes with our key.
    pub alarm: Option<String>,
    /// Foreign descriptors found so far: signed with our key, and not published by us.
    pub foreign_total: u64,
    /// The number of partial checks so far. A partial check asks only some HSDirs.
    pub partial_checks_total: u64,
    /// When the last partial check ended (RFC 3339, UTC).
    pub partial_check_at: Option<String>,
    /// The upload attempts so far, by outcome.
    pub uploads: UploadCounts,
    /// The earliest time at which a published descriptor is due for replacement, even if nothing
    /// changes.
    pub republish_at: Option<Instant>,
    /// When writing a revision counter to disk last failed, as on a full disk. Cleared as soon as a
    /// descriptor is built.
    pub unwritten_at: Option<Instant>,
}
