//! Tells the status and the start of the process what the other nodes can do for this node's keys.

use rustbalance_types::clock;

use super::Cluster;
use crate::registry::ServiceShared;

impl Cluster {
    /// Whether another node may be about to open keys that are locked since this process started.
    /// Is `false` after a minute at the latest.
    pub fn expects_keys(&self) -> bool {
        self.0.as_ref().is_some_and(|local_node| local_node.vault.expects_keys(clock::boot_time()))
    }

    /// Whether a service runs on credentials that no node can renew before `vault unlock`.
    pub fn needs_unlock(&self, service: &ServiceShared) -> bool {
        self.0.as_ref().and_then(|node| node.vault.unlock_deadline(&service.onion)).is_some()
    }
}
