//! The counters behind the dashboard's charts.
//!
//! The status will not do for them. It omits the instances that Turbo has removed, and all services
//! of a process that has handed over and still has clients.

use std::collections::BTreeMap;

use rustbalance_status::sampler::Counters;
use serde::{Deserialize, Serialize};

/// The quantities that the charts show. An upgrade passes their history on by position, so a new
/// kind goes to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeriesKind {
    /// Introductions that arrived.
    Introductions,
    /// Rendezvous circuits that were built.
    Rendezvous,
    /// Introductions that led to no rendezvous, and streams that were refused or got no answer.
    Failures,
    /// Payload bytes from clients.
    BytesIn,
    /// Payload bytes to clients.
    BytesOut,
    /// Introductions that could not be decrypted or parsed.
    FailedDecryptions,
    /// Introductions and rendezvous cookies that had been seen before.
    Replays,
    /// Client circuits that were closed to free memory.
    ClosedForMemory,
    /// Uses of an overused rendezvous point: a relay that clients choose far more often than its
    /// consensus weight explains.
    OverusedRendezvous,
    /// Traffic that may be an attacker's signal to a guard: circuits with a useless cell, and
    /// oversized answers of HSDirs.
    GuardSignals,
    /// Periods without any link to a relay, or in which all circuits to clients failed.
    Outages,
    /// Streams that were refused because their circuit is banned, or broke a limit.
    RefusedStreams,
}

/// The kinds that visits count, with the names by which an upgrade passes them on.
const VISIT_KINDS: [(SeriesKind, &str); 8] = [
    (SeriesKind::Introductions, "introductions"),
    (SeriesKind::FailedDecryptions, "invalid_introductions"),
    (SeriesKind::Replays, "replays"),
    (SeriesKind::Rendezvous, "rendezvous"),
    (SeriesKind::Failures, "failed"),
    (SeriesKind::RefusedStreams, "refused_streams"),
    (SeriesKind::BytesIn, "bytes_in"),
    (SeriesKind::BytesOut, "bytes_out"),
];

/// One count for each [`SeriesKind`]. Its JSON has only those of visits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BTreeMap<String, u64>", into = "BTreeMap<String, u64>")]
pub struct SeriesCounts(pub(crate) [u64; SeriesKind::RefusedStreams as usize + 1]);

/// The visits to a process and to its services since their start. No count ever falls.
#[derive(Clone, Debug, Default)]
pub struct ProcessTotals {
    /// All services that the process has had, except the dashboard's own.
    pub process: SeriesCounts,
    /// Each service that has not ended, by its onion address.
    pub services: BTreeMap<String, SeriesCounts>,
}

impl SeriesCounts {
    /// Returns the count of `kind`.
    pub fn get(&self, kind: SeriesKind) -> u64 {
        self.0[kind as usize]
    }

    /// Adds `more` to the count of `kind`.
    #[must_use]
    pub fn plus(mut self, kind: SeriesKind, more: u64) -> SeriesCounts {
        self.0[kind as usize].add(&more);
        self
    }
}

impl Counters for SeriesCounts {
    fn since(&self, before: &SeriesCounts) -> SeriesCounts {
        SeriesCounts(std::array::from_fn(|kind| self.0[kind].since(&before.0[kind])))
    }

    fn add(&mut self, more: &SeriesCounts) {
        self.0.iter_mut().zip(&more.0).for_each(|(sum, more)| sum.add(more));
    }
}

impl From<BTreeMap<String, u64>> for SeriesCounts {
    fn from(named: BTreeMap<String, u64>) -> SeriesCounts {
        VISIT_KINDS.into_iter().fold(SeriesCounts::default(), |counts, (kind, name)| {
            counts.plus(kind, named.get(name).copied().unwrap_or(0))
        })
    }
}

impl From<SeriesCounts> for BTreeMap<String, u64> {
    fn from(counts: SeriesCounts) -> BTreeMap<String, u64> {
        VISIT_KINDS.map(|(kind, name)| (name.to_owned(), counts.get(kind))).into()
    }
}
