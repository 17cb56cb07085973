//! [`VisitCounts`]: how many clients were served, and how many were not.

use rustbalance_admin::VisitTotals;
use serde::{Deserialize, Serialize};

/// The outcomes of the visits to one service or to several, since the start or in a span of time.
/// The fields mean the same as those of `RecentStatus`.
///
/// The old process of an upgrade sends these to the new one, which may be of another release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct VisitCounts {
    pub(crate) served: u64,
    /// What the dashboard's charts show, with the clients that have failed.
    pub(crate) totals: VisitTotals,
    pub(crate) refused: u64,
    /// The counts of the histogram of the times to a rendezvous.
    pub(crate) rendezvous: Vec<u64>,
    /// When a stream last got its first byte (RFC 3339, UTC), also if that was before the span.
    pub(crate) last_served_at: Option<String>,
}

impl VisitCounts {
    pub(crate) fn add(&mut self, more: &VisitCounts) {
        self.combine(more, u64::saturating_add);
        // RFC 3339 timestamps sort as text in the order of their times.
        self.last_served_at = self.last_served_at.take().max(more.last_served_at.clone());
    }

    /// Returns the visits that have come since the counts were `before`.
    pub(crate) fn since(&self, before: &VisitCounts) -> VisitCounts {
        let mut increase = self.clone();
        increase.combine(before, u64::saturating_sub);
        increase
    }

    fn combine(&mut self, other: &VisitCounts, operation: fn(u64, u64) -> u64) {
        self.served = operation(self.served, other.served);
        self.totals.combine(&other.totals, operation);
        self.refused = operation(self.refused, other.refused);
        self.rendezvous.resize(self.rendezvous.len().max(other.rendezvous.len()), 0);
        for (count, other) in self.rendezvous.iter_mut().zip(&other.rendezvous) {
            *count = operation(*count, *other);
        }
    }
}
