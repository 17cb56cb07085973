//! Lines of the log that were lost because its reader had stopped. The binary's log writer counts
//! them; status, which knows nothing of the binary, reads the number. An embedding program that
//! loses lines may count them here as well.

use std::sync::atomic::{AtomicU64, Ordering};

/// Global, since a process has one log.
static LOST: AtomicU64 = AtomicU64::new(0);

/// A line is lost.
pub fn note() {
    LOST.fetch_add(1, Ordering::Relaxed);
}

/// Lines lost so far.
pub fn total() -> u64 {
    LOST.load(Ordering::Relaxed)
}
