//! One memory limit for the circuit engines of all cores.
//!
//! Clients are not spread evenly over the cores, so an engine may use all that the others leave. It
//! may also always use an equal part of the limit. So when memory runs out, only engines above
//! their equal part close circuits, and a core with small circuits does not pay for another core's
//! large ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::limits;

/// The limit, and what the engines hold of it. Each engine writes through its [`EngineAccount`].
#[derive(Debug)]
pub(crate) struct EngineMemory {
    bytes_max: usize,
    /// The sum of what the accounts have reported.
    reported_bytes: AtomicUsize,
    accounts: AtomicUsize,
}

/// One engine's part in the [`EngineMemory`].
pub(crate) struct EngineAccount {
    memory: Arc<EngineMemory>,
    reported_bytes: usize,
}

impl EngineMemory {
    pub(crate) fn new(bytes_max: u64) -> Arc<EngineMemory> {
        Arc::new(EngineMemory {
            bytes_max: usize::try_from(bytes_max).unwrap_or(usize::MAX),
            reported_bytes: AtomicUsize::new(0),
            accounts: AtomicUsize::new(0),
        })
    }

    pub(crate) fn open_account(self: &Arc<Self>) -> EngineAccount {
        self.accounts.fetch_add(1, Ordering::Relaxed);
        EngineAccount { memory: Arc::clone(self), reported_bytes: 0 }
    }
}

impl EngineAccount {
    /// Returns the bytes that this engine may hold whatever the others do.
    pub(crate) fn equal_part(&self) -> usize {
        self.memory.bytes_max / self.memory.accounts.load(Ordering::Relaxed).max(1)
    }

    /// Records that the engine holds `bytes`, and returns the most that it may hold now. A small
    /// change writes nothing that other cores read.
    pub(crate) fn update(&mut self, bytes: usize) -> usize {
        let equal_part = self.equal_part();
        if bytes.abs_diff(self.reported_bytes) > equal_part / limits::MEMORY_REPORT_DIVISOR {
            self.report(bytes);
        }
        let others = self.memory.reported_bytes.load(Ordering::Relaxed) - self.reported_bytes;
        self.memory.bytes_max.saturating_sub(others).max(equal_part)
    }

    fn report(&mut self, bytes: usize) {
        // The addition wraps, so it subtracts if the engine holds less than before.
        let change = bytes.wrapping_sub(std::mem::replace(&mut self.reported_bytes, bytes));
        self.memory.reported_bytes.fetch_add(change, Ordering::Relaxed);
    }
}

impl Drop for EngineAccount {
    fn drop(&mut self) {
        self.report(0);
        self.memory.accounts.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::EngineMemory;

    #[test]
    fn an_engine_may_use_what_the_others_leave_and_always_its_equal_part() {
        let memory = EngineMemory::new(16_000);
        let mut accounts = Vec::from_iter((0..16).map(|_| memory.open_account()));
        assert_eq!(accounts[0].update(7_000), 16_000);
        assert_eq!(accounts[1].update(9_000), 9_000);
        assert_eq!(accounts[2].update(800), 1_000, "the limit is reached");
        assert_eq!(accounts[1].update(9_000), 8_200, "a large engine makes room");
        drop(accounts.remove(0));
        assert_eq!(accounts[0].update(100), 15_200);
    }
}
