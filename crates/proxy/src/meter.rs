//! Counts the bytes that a stream carries, both for the statistics and against the byte rate limit
//! of the stream's circuit.

use std::sync::Arc;
use std::task::{Context, Poll};

use rustbalance_types::counters::InstanceCounters;

use crate::activity::StreamWatch;
use crate::gate::{GateRefusal, StreamPermit};

/// The byte counters of one stream.
pub(crate) struct Meter {
    /// The counters of the stream's instance or listener.
    pub(crate) counters: Arc<InstanceCounters>,
    /// Counts the bytes against the rate limit of the stream's circuit.
    pub(crate) permit: StreamPermit,
    /// Counts the bytes for the stream's backend, and times its first byte.
    pub(crate) watch: StreamWatch,
}

impl Meter {
    /// Fails if the operator has ended the circuit's streams. Otherwise that wakes the task.
    pub(crate) fn check_permit(&mut self, cx: &mut Context<'_>) -> Result<(), GateRefusal> {
        match self.permit.poll_revoked(cx) {
            Poll::Ready(refusal) => Err(refusal),
            Poll::Pending => Ok(()),
        }
    }

    /// Count bytes from the client; fails if the circuit exceeds a limit.
    pub(crate) fn add_in(&mut self, bytes: usize) -> Result<(), GateRefusal> {
        self.watch.add_in(bytes);
        self.counters.add_bytes_in(bytes);
        self.permit.count_bytes(bytes)
    }

    /// Count bytes to the client; fails if the circuit exceeds a limit.
    pub(crate) fn add_out(&mut self, bytes: usize) -> Result<(), GateRefusal> {
        self.watch.add_out(bytes);
        self.counters.add_bytes_out(bytes);
        self.permit.count_bytes(bytes)
    }

    /// Count bytes that were dropped because the client has left; fails if the circuit exceeds a
    /// limit. The statistics have only bytes that a client got.
    pub(crate) fn add_discarded(&mut self, bytes: usize) -> Result<(), GateRefusal> {
        self.permit.count_bytes(bytes)
    }
}
