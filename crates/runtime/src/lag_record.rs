//! The measured lag of one core. The core's handle holds this record, and the module `lag` writes
//! it.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use rustbalance_types::histogram::Histogram;

/// How long the probes (empty tasks) of one core waited before they ran.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    pub(crate) waits: Histogram,
    /// When the pending probe was spawned, if one is pending.
    waiting: Mutex<Option<Instant>>,
}

impl Lag {
    pub(crate) fn waiting(&self) -> MutexGuard<'_, Option<Instant>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
