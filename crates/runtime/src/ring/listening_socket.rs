//! The state that a listening socket's handle (`listener`) shares with its operation (`accept`).

use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use nix::sys::socket::SockFlag;

use super::slots::OpKey;

/// The part of a listening socket that its handle and its operation share.
#[derive(Debug)]
pub(super) struct ListeningSocket {
    pub(super) fd: OwnedFd,
    /// The `accept4(2)` flags for accepted connections.
    pub(super) flags: SockFlag,
    pub(super) state: Mutex<AcceptState>,
}

#[derive(Debug, Default)]
pub(super) struct AcceptState {
    /// Connections that were accepted and not polled for yet.
    pub(super) waiting: VecDeque<io::Result<OwnedFd>>,
    pub(super) waker: Option<Waker>,
    /// Whether the ring was asked for the operation and has not begun it yet.
    pub(super) asked: bool,
    /// The operation, while it is in flight.
    pub(super) key: Option<OpKey>,
    /// Whether the operation is being cancelled.
    pub(super) stopping: bool,
    /// Whether the listener is gone.
    pub(super) closed: bool,
}

impl ListeningSocket {
    pub(super) fn state(&self) -> MutexGuard<'_, AcceptState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Record the key of a new operation. Returns `false` if an operation is already in flight, or
    /// the listener is gone.
    pub(super) fn starts(&self, key: OpKey) -> bool {
        let mut state = self.state();
        state.asked = false;
        if state.key.is_some() || state.closed {
            return false;
        }
        state.key = Some(key);
        true
    }
}
