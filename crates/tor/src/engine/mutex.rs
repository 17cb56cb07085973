//! Locks the engine's mutexes.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Lock a mutex that only this core uses.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
