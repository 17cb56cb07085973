//! Counts the log lines that were dropped because the reader of the log had stopped reading. The
//! binary's log writer increments the count, and the status report reads it. The count is here
//! because the status code cannot depend on the binary. An embedding program may count its own lost
//! lines here too.

use std::sync::atomic::{AtomicU64, Ordering};

/// Global, since a process has one log.
static LOST: AtomicU64 = AtomicU64::new(0);

/// Count one lost line.
pub fn note() {
    LOST.fetch_add(1, Ordering::Relaxed);
}

/// Lines lost so far.
pub fn total() -> u64 {
    LOST.load(Ordering::Relaxed)
}
