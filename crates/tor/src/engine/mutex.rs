//! A helper that locks the mutexes of the circuit engine's driver.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Lock `mutex`, even if it is poisoned.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
