//! Counts the old process's clients in the status of the new process of an upgrade.

use std::sync::Arc;

use rustbalance_admin::visits::OldVisits;
use rustbalance_types::clock;

use crate::health::recent::RecentCounts;

/// Gives `recent` the counts that the old process sends, until that process ends.
pub(super) async fn follow(old: std::io::Result<OldVisits>, recent: Arc<RecentCounts>) {
    let follow = async { old?.follow(|spans| recent.inherit(spans, clock::now())).await };
    if let Err(error) = follow.await {
        tracing::debug!("the status lacks the old process's clients: {error}");
    }
}
