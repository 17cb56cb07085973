//! Locks a mutex of the introduction point store, and ignores poisoning.

use std::sync::MutexGuard;

use rustbalance_types::sync::Mutex;

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}
