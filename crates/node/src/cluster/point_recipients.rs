//! Replaces this node's published introduction points when a machine is evicted or leaves, because
//! that machine has their authentication keys. The control core calls `follow` at every poll.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rustbalance_cluster::command::Name32;
use rustbalance_types::clock;
use rustbalance_vault::ServiceKeys;

use crate::services::registry::ServiceShared;

/// The machines that may have the keys of each service's current points.
pub(super) struct PointRecipients {
    /// The machines that the previous process has known. They may have the inherited points.
    inherited: BTreeSet<Name32>,
    by_onion: BTreeMap<String, BTreeSet<Name32>>,
}

impl PointRecipients {
    pub(super) fn new(inherited: BTreeSet<Name32>) -> PointRecipients {
        PointRecipients { inherited, by_onion: BTreeMap::new() }
    }

    /// Renews the points of each service that has a recipient outside the `known` machines.
    pub(super) fn follow(&mut self, known: &BTreeSet<Name32>, services: &[Arc<ServiceShared>]) {
        if known.is_empty() {
            return;
        }
        let mut before = std::mem::take(&mut self.by_onion);
        for shared in services {
            let recipients = self.by_onion.entry(shared.onion.clone()).or_insert_with(|| {
                before.remove(&shared.onion).unwrap_or_else(|| self.inherited.clone())
            });
            // A node that starts with locked keys reads its stored points only later.
            let has_read_points = || !is_locked(shared) || shared.service.has_inheritable_points();
            if !recipients.is_subset(known) && shared.service.owns_points() && has_read_points() {
                tracing::info!(
                    service = shared.name(),
                    "a node was removed: this node replaces its published introduction points"
                );
                shared.service.renew_published_points();
                recipients.clear();
            }
            recipients.extend(known);
        }
    }
}

/// Whether a service has neither its own keys nor credentials from another node.
pub(super) fn is_locked(service: &ServiceShared) -> bool {
    let keys = service.keys.borrow();
    matches!(**keys, ServiceKeys::Locked(_)) && !keys.has_borrowed_credentials(clock::wall())
}
