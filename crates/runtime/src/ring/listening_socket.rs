//! The state of a listening socket. Two sides share it: the handle that a task polls
//! (`listener.rs`), and the accept operation (`accept.rs`) that runs on the core's *ring*, its
//! io_uring or epoll driver.

use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::task::Waker;

use nix::sys::socket::SockFlag;
use rustbalance_types::sync::Mutex;

use super::slots::OpKey;

/// A listening socket, shared by its handle and its accept operation.
#[derive(Debug)]
pub(super) struct ListeningSocket {
    pub(super) fd: OwnedFd,
    /// The `accept4(2)` flags for accepted connections.
    pub(super) flags: SockFlag,
    pub(super) state: Mutex<AcceptState>,
}

#[derive(Debug, Default)]
pub(super) struct AcceptState {
    /// Accepted connections, and errors of `accept4(2)`, that the handle has not taken yet.
    pub(super) accepted: VecDeque<io::Result<OwnedFd>>,
    /// Wakes the task that waits for a connection.
    pub(super) waker: Option<Waker>,
    /// Whether the handle has asked for an accept operation that the ring has not started yet.
    pub(super) is_start_requested: bool,
    /// The key of the accept operation, while one is in flight.
    pub(super) operation_key: Option<OpKey>,
    /// Whether the accept operation is being cancelled.
    pub(super) is_cancelling: bool,
    /// Whether the handle was dropped.
    pub(super) closed: bool,
}

impl ListeningSocket {
    /// Record that an accept operation with this key starts. Returns `false` if it must not start,
    /// because another is in flight or the handle was dropped.
    pub(super) fn try_start(&self, key: OpKey) -> bool {
        let mut state = self.state.lock();
        state.is_start_requested = false;
        if state.operation_key.is_some() || state.closed {
            return false;
        }
        state.operation_key = Some(key);
        true
    }
}
