//! Counts the bytes of a stream, for its instance and against its circuit's limits.

use std::sync::Arc;

use rustbalance_types::counters::InstanceCounters;

use crate::gate::{GateRefusal, Pass};

/// Where the bytes of a stream are counted.
pub(crate) struct Meter {
    /// The counters of its instance or listener.
    pub(crate) counters: Arc<InstanceCounters>,
    /// Its circuit.
    pub(crate) pass: Pass,
}

impl Meter {
    /// Bytes came from the client.
    pub(crate) fn add_in(&self, bytes: usize) -> Result<(), GateRefusal> {
        self.counters.add_bytes_in(bytes);
        self.pass.note(bytes)
    }

    /// Bytes went to the client.
    pub(crate) fn add_out(&self, bytes: usize) -> Result<(), GateRefusal> {
        self.counters.add_bytes_out(bytes);
        self.pass.note(bytes)
    }
}
