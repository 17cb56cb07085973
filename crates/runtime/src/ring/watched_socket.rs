//! The state that a watched socket's handle (`watched`) shares with its operation (`watch`).

use std::os::fd::OwnedFd;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use super::slots::OpKey;

/// Events as the ring has them.
pub(super) const fn bits(events: libc::c_short) -> u32 {
    events.cast_unsigned() as u32
}

/// Something is wrong, or both sides are done.
pub(super) const BROKEN: u32 = bits(libc::POLLERR | libc::POLLHUP);

/// A watched socket, without its handle.
#[derive(Debug)]
pub(super) struct WatchedSocket {
    pub(super) fd: OwnedFd,
    pub(super) state: Mutex<WatchState>,
}

#[derive(Debug)]
pub(super) struct WatchState {
    /// What it is ready for, as far as is known.
    pub(super) ready: u32,
    /// What the waker waits for.
    pub(super) wanted: u32,
    pub(super) waker: Option<Waker>,
    /// Whether the ring was asked for the operation and has not begun it yet.
    pub(super) asked: bool,
    /// The operation, while it is in flight.
    pub(super) key: Option<OpKey>,
    /// Set when the kernel does not watch it.
    pub(super) failed: Option<i32>,
    /// Whether the handle is gone.
    pub(super) closed: bool,
}

impl WatchedSocket {
    pub(super) fn state(&self) -> MutexGuard<'_, WatchState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Note the key of the operation. `false` when there is one already, or none is needed.
    pub(super) fn starts(&self, key: OpKey) -> bool {
        let mut state = self.state();
        state.asked = false;
        if state.closed || state.key.is_some() || state.failed.is_some() {
            return false;
        }
        state.key = Some(key);
        true
    }
}
