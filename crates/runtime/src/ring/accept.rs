//! The ring's operation that accepts connections on a listening socket.
//!
//! It is one multishot operation, which queues each new connection for the listener's task. It
//! stops when too many connections wait, when accepting fails, or when the listener is dropped.

use std::os::fd::{AsRawFd, FromRawFd, IntoRawFd, OwnedFd, RawFd};
use std::sync::Arc;

use io_uring::{opcode, squeue, types};
use nix::sys::socket;
use socket2::SockRef;

use super::RemoteOperation;
use super::completion::{Completion, Next, OpAttempt, error};
use super::listening_socket::ListeningSocket;
use super::tick::Tick;
use crate::limits;

#[derive(Debug)]
pub(super) struct Accept {
    pub(super) listener: Arc<ListeningSocket>,
}

impl Accept {
    /// Returns the io_uring submission entry of this operation.
    pub(super) fn entry(&self) -> squeue::Entry {
        opcode::AcceptMulti::new(types::Fd(self.listener.fd.as_raw_fd()))
            .flags(self.listener.flags.bits())
            .build()
    }

    pub(super) fn fd(&self) -> RawFd {
        self.listener.fd.as_raw_fd()
    }

    /// Accept one connection without blocking (epoll only). `accept4(2)` has no flag like
    /// `MSG_DONTWAIT`, so the listening socket is put into non-blocking mode.
    pub(super) fn attempt(&self) -> OpAttempt {
        // Repeated at each accept: another process that shares the listener may change the mode.
        if let Err(error) = SockRef::from(&self.listener.fd).set_nonblocking(true) {
            return OpAttempt::Ended(Err(error.raw_os_error().unwrap_or(libc::EIO)));
        }
        match socket::accept4(&self.listener.fd, self.listener.flags) {
            Ok(fd) => OpAttempt::Continues { result: fd.into_raw_fd() as u32, is_drained: false },
            Err(error) => OpAttempt::failed(error),
        }
    }

    /// Handle a completion: a client has connected, or accepting has failed.
    pub(super) fn complete(self, completion: Completion, tick: &mut Tick<'_>) -> Next<Accept> {
        let mut state = self.listener.state.lock();
        match completion.result {
            Ok(raw_fd) => {
                // SAFETY: the kernel has just created this descriptor for us; no other code has it.
                let fd = unsafe { OwnedFd::from_raw_fd(raw_fd as i32) };
                // If the listener was dropped meanwhile, the connection is closed here.
                if !state.closed {
                    state.accepted.push_back(Ok(fd));
                }
            }
            Err(libc::ECANCELED | libc::EINTR | libc::ECONNABORTED) => {}
            Err(errno) => state.accepted.push_back(Err(error(errno))),
        }
        tick.to_wake.extend(state.waker.take());
        let is_queue_full = state.accepted.len() >= limits::LISTENER_WAITING_MAX;
        if completion.more {
            if (is_queue_full || state.closed) && !state.is_cancelling {
                state.is_cancelling = true;
                tick.to_cancel.extend(state.operation_key);
            }
            drop(state);
            return Next::Wait(self);
        }
        state.operation_key = None;
        state.is_cancelling = false;
        // After an error (no descriptor left, for example) accepting restarts only when the
        // listener's task polls again.
        let should_restart = !state.closed && !is_queue_full && completion.result.is_ok();
        drop(state);
        if should_restart {
            tick.next_requests.push(RemoteOperation::Accept(self.listener));
        }
        Next::Done
    }
}
