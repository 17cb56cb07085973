//! [`VisitCounts`]: how many clients were served, and how many were not.

use rustbalance_admin::SeriesCounts;
use rustbalance_status::sampler::Counters;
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
    pub(crate) totals: SeriesCounts,
    pub(crate) refused: u64,
    /// The counts of the histogram of the times to a rendezvous.
    pub(crate) rendezvous: Vec<u64>,
    /// When a stream last got its first byte (RFC 3339, UTC), also if that was before the span.
    pub(crate) last_served_at: Option<String>,
}

impl Counters for VisitCounts {
    fn since(&self, before: &VisitCounts) -> VisitCounts {
        VisitCounts {
            served: self.served.since(&before.served),
            totals: self.totals.since(&before.totals),
            refused: self.refused.since(&before.refused),
            rendezvous: self.rendezvous.since(&before.rendezvous),
            last_served_at: self.last_served_at.clone(),
        }
    }

    fn add(&mut self, more: &VisitCounts) {
        self.served.add(&more.served);
        self.totals.add(&more.totals);
        self.refused.add(&more.refused);
        self.rendezvous.add(&more.rendezvous);
        // RFC 3339 timestamps sort as text in the order of their times.
        self.last_served_at = self.last_served_at.take().max(more.last_served_at.clone());
    }
}
