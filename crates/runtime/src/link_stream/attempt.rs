//! Counts the result of one connection to a relay, also if its future is dropped.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::attempts::{ConnectOutcome, outcome};
use crate::core::CoreGroup;

/// A connection that is being made. Dropping it before its end counts as no answer.
pub(super) struct Attempt(Option<Arc<CoreGroup>>, Option<SocketAddr>);

impl Attempt {
    pub(super) fn begin(group: Option<Arc<CoreGroup>>, peer: SocketAddr) -> Attempt {
        // A client has chosen the relay of a direct link: its failure says nothing about guards.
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
            // A relay has several addresses: it may have answered at another one. The next
            // connection that is established clears the count.
            group.note_attempt(self.1, ConnectOutcome::Silent);
        }
    }
}
