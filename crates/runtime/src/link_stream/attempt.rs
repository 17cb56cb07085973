//! Counts the result of one connection to a relay, also if its future is dropped.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::attempts::{ConnectOutcome, outcome};
use crate::core::CoreGroup;

/// A connection attempt: the group that counts it, and the peer if that may be a guard. Dropping
/// the attempt before [`Attempt::end`] counts as a timeout.
pub(super) struct Attempt(Option<Arc<CoreGroup>>, Option<SocketAddr>);

impl Attempt {
    pub(super) fn begin(group: Option<Arc<CoreGroup>>, peer: SocketAddr) -> Attempt {
        // A client chooses the relay of a direct link, so its failure is no evidence about guards.
        Attempt(group, Some(peer).filter(|_| !crate::link_owner::opens_direct()))
    }

    pub(super) fn end<T>(mut self, result: &io::Result<T>) {
        if let Some(group) = self.0.take() {
            let outcome = result.as_ref().map_or_else(outcome, |_| ConnectOutcome::Connected);
            group.note_attempt(self.1, outcome);
        }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if let Some(group) = self.0.take() {
            // The relay may have answered at another of its addresses. The next established
            // connection clears the count.
            group.note_attempt(self.1, ConnectOutcome::Silent);
        }
    }
}
