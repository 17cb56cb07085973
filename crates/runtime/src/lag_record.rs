//! The record of one core's lag: how long a spawned task waits before it runs. The module `lag`
//! measures this with *probes*, which are empty tasks. The core's `CoreHandle` holds the record.

use std::sync::MutexGuard;
use std::time::Instant;

use rustbalance_types::histogram::Histogram;
use rustbalance_types::sync::Mutex;

/// How long the probes of one core waited before they ran.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    /// The waiting times of the probes that have run.
    pub(crate) waits: Histogram,
    /// If a probe has not run yet: when it was spawned.
    pending_since: Mutex<Option<Instant>>,
}

impl Lag {
    pub(crate) fn pending_since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.pending_since.lock()
    }
}
