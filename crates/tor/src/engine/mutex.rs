//! A helper that locks the mutexes of the circuit engine's driver.

use std::sync::MutexGuard;

use rustbalance_types::sync::Mutex;

/// Lock `mutex`, even if it is poisoned.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}
