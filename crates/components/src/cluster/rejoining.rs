//! Words the state of a process that is about to rejoin its cluster, as in every upgrade. Such a
//! process may not publish, but the usual messages for that would ask the operator to act.

use std::sync::atomic::Ordering;

use rustbalance_onion::publish::permit::Reason;

use super::local_node::LocalNode;

impl LocalNode {
    /// Returns the message for withholding the publish permit; `None` if the reason's own fits.
    pub(super) fn rejoining_message(&self, reason: Reason) -> Option<&'static str> {
        let is_rejoining = match reason {
            // In an upgrade, the old process is the member until it hands over.
            Reason::NotJoined => self.membership.has_stored_cluster(),
            Reason::Alone => {
                self.takes_over.load(Ordering::Relaxed)
                    && self.membership.islands_total() == 0
                    && self.membership.node().is_err()
            }
            _ => false,
        };
        is_rejoining.then_some("this process has not rejoined its cluster yet")
    }
}
