//! A service's descriptors, and the counts of their uploads and checks.

use serde::{Deserialize, Serialize};

/// One published descriptor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DescriptorStatus {
    /// Number of the time period.
    pub period: u64,
    /// The revision counter.
    pub revision: u64,
    /// The number of different documents with this revision counter.
    pub variants: u64,
    /// Introduction points in the descriptor.
    pub intro_points: u64,
    /// The descriptor's size in bytes.
    pub size_bytes: u64,
    /// HSDirs that have the descriptor.
    pub hsdirs_ok: u64,
    /// HSDirs that are responsible for the descriptor.
    pub hsdirs_total: u64,
    /// When the uploads began (RFC 3339, UTC).
    pub published_at: String,
    /// When the descriptor is replaced at the latest (RFC 3339, UTC); it is replaced earlier if the
    /// introduction points change.
    pub replaced_at: Option<String>,
}

/// Counts the attempts to upload a descriptor, by their outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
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

/// The result of the last check of all HSDirs of a service, as counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct VerificationStatus {
    /// Checks of all HSDirs so far.
    pub checks_total: u64,
    /// When the last such check ended (RFC 3339, UTC).
    pub checked_at: Option<String>,
    /// HSDirs that held our newest descriptor.
    pub newest: u64,
    /// HSDirs that held an older descriptor of ours.
    pub older: u64,
    /// HSDirs that held a descriptor that is signed with our key, but that we did not publish.
    pub foreign: u64,
    /// HSDirs that held a descriptor that looks foreign, but that may come from a node of our
    /// cluster that did not answer. They are not counted in `foreign`.
    pub unclaimed: u64,
    /// HSDirs that held no descriptor, or a document that our key did not sign.
    pub nothing: u64,
    /// HSDirs that could not be asked.
    pub unreachable: u64,
    /// Foreign descriptors that were found so far.
    pub foreign_total: u64,
    /// Whether another process seems to have the service's key.
    pub alarm: bool,
    /// Checks of single HSDirs ("looks") so far. One HSDir is checked every few hours, and an HSDir
    /// that has refused a descriptor is checked too.
    pub looks_total: u64,
    /// When the last check of a single HSDir ended (RFC 3339, UTC).
    pub looked_at: Option<String>,
}
