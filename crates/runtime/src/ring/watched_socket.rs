//! The state of a *watched* socket: one whose user makes the system calls itself, and only waits
//! for readiness. Two sides share the state: the handle that a task polls (`watched.rs`), and the
//! poll operation (`watch.rs`) that runs on the core's *ring*, its io_uring or epoll driver.

use std::os::fd::OwnedFd;
use std::task::Waker;

use rustbalance_types::sync::Mutex;

use super::slots::OpKey;

/// Converts `poll(2)` events to the `u32` bit mask that io_uring uses.
pub(super) const fn event_bits(events: libc::c_short) -> u32 {
    events.cast_unsigned() as u32
}

/// The events which mean that the socket has an error, or that both directions are closed.
pub(super) const ERROR_EVENTS: u32 = event_bits(libc::POLLERR | libc::POLLHUP);

/// A watched socket, shared by its handle and its poll operation.
#[derive(Debug)]
pub(super) struct WatchedSocket {
    pub(super) fd: OwnedFd,
    pub(super) state: Mutex<WatchState>,
}

#[derive(Debug, Default)]
pub(super) struct WatchState {
    /// The events for which the socket is believed to be ready.
    pub(super) ready_events: u32,
    /// The events for which a task waits.
    pub(super) awaited_events: u32,
    /// Wakes that task.
    pub(super) waker: Option<Waker>,
    /// Whether the handle has asked for a poll operation that the ring has not started yet.
    pub(super) is_start_requested: bool,
    /// The key of the poll operation, while one is in flight.
    pub(super) operation_key: Option<OpKey>,
    /// The error with which the poll operation has failed, if it has.
    pub(super) errno: Option<i32>,
    /// Whether the handle was dropped.
    pub(super) closed: bool,
}

impl WatchedSocket {
    /// Record that a poll operation with this key starts. Returns `false` if it must not start,
    /// because another is in flight, an earlier one has failed, or the handle was dropped.
    pub(super) fn try_start(&self, key: OpKey) -> bool {
        let mut state = self.state.lock();
        state.is_start_requested = false;
        if state.closed || state.operation_key.is_some() || state.errno.is_some() {
            return false;
        }
        state.operation_key = Some(key);
        true
    }
}
