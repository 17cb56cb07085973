//! The measured waits of one core. Its handle holds them, and `lag` measures them.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use rustbalance_types::histogram::Histogram;

/// The waits of the probes of one core.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    pub(crate) waits: Histogram,
    /// When the empty task that still waits was spawned.
    waiting: Mutex<Option<Instant>>,
}

impl Lag {
    pub(crate) fn waiting(&self) -> MutexGuard<'_, Option<Instant>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
