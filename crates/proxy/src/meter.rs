//! Counts the bytes of a stream, for its instance and against its circuit's limits.

use std::sync::Arc;

use rustbalance_types::counters::InstanceCounters;

use crate::gate::{GateRefusal, Pass};

/// The byte counters of one stream.
pub(crate) struct Meter {
    /// The counters of the stream's instance or listener.
    pub(crate) counters: Arc<InstanceCounters>,
    /// Counts the bytes against the limits of the stream's circuit.
    pub(crate) pass: Pass,
}

impl Meter {
    /// Count bytes from the client; fails if the circuit exceeds a limit.
    pub(crate) fn add_in(&self, bytes: usize) -> Result<(), GateRefusal> {
        self.counters.add_bytes_in(bytes);
        self.pass.note(bytes)
    }

    /// Count bytes to the client; fails if the circuit exceeds a limit.
    pub(crate) fn add_out(&self, bytes: usize) -> Result<(), GateRefusal> {
        self.counters.add_bytes_out(bytes);
        self.pass.note(bytes)
    }
}
