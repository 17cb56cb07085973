//! The state that a listening socket's handle (`listener`) shares with its operation (`accept`).

use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use nix::sys::socket::SockFlag;

use super::slots::OpKey;

/// A listening socket, without its handle.
#[derive(Debug)]
pub(super) struct ListeningSocket {
    pub(super) fd: OwnedFd,
    /// The flags of its connections, as for `accept4(2)`.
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
    pub(super) stopping: bool,
    /// Whether the listener is gone.
    pub(super) closed: bool,
}

impl ListeningSocket {
    pub(super) fn state(&self) -> MutexGuard<'_, AcceptState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Note the key of the operation. `false` when there is one already, or none is needed.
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
