//! The state that a watched socket's handle (`watched`) shares with its operation (`watch`).

use std::os::fd::OwnedFd;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use super::slots::OpKey;

/// Converts `poll(2)` events to the ring's representation.
pub(super) const fn bits(events: libc::c_short) -> u32 {
    events.cast_unsigned() as u32
}

/// The socket has an error, or both directions are closed.
pub(super) const BROKEN: u32 = bits(libc::POLLERR | libc::POLLHUP);

/// The part of a watched socket that its handle and its operation share.
#[derive(Debug)]
pub(super) struct WatchedSocket {
    pub(super) fd: OwnedFd,
    pub(super) state: Mutex<WatchState>,
}

#[derive(Debug)]
pub(super) struct WatchState {
    /// The events for which the socket is believed to be ready.
    pub(super) ready: u32,
    /// The events that the waiting task needs.
    pub(super) wanted: u32,
    pub(super) waker: Option<Waker>,
    /// Whether the ring was asked for the operation and has not begun it yet.
    pub(super) asked: bool,
    /// The operation, while it is in flight.
    pub(super) key: Option<OpKey>,
    /// The errno value, if the kernel cannot watch the socket.
    pub(super) failed: Option<i32>,
    /// Whether the handle is gone.
    pub(super) closed: bool,
}

impl WatchedSocket {
    pub(super) fn state(&self) -> MutexGuard<'_, WatchState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Record the key of a new operation. Returns `false` if an operation is already in flight, the
    /// handle is gone, or watching has failed.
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
