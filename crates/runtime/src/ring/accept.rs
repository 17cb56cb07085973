//! Accept: one multishot operation, which lasts as long as the listener.

use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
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
    pub(super) fn entry(&self) -> squeue::Entry {
        opcode::AcceptMulti::new(types::Fd(self.listener.fd.as_raw_fd()))
            .flags(self.listener.flags.bits())
            .build()
    }

    pub(super) fn fd(&self) -> RawFd {
        self.listener.fd.as_raw_fd()
    }

    /// Accept one connection without blocking (epoll only). `accept4(2)` has no flag for that, so
    /// the socket is made non-blocking.
    pub(super) fn attempt(&self) -> OpAttempt {
        // Repeated at each accept: another process that shares the listener, as in an upgrade, may
        // change the mode.
        if let Err(error) = SockRef::from(&self.listener.fd).set_nonblocking(true) {
            return OpAttempt::Ended(Err(error.raw_os_error().unwrap_or(libc::EIO)));
        }
        match socket::accept4(self.fd(), self.listener.flags) {
            Ok(number) => OpAttempt::Continues { result: number as u32, is_drained: false },
            Err(error) => OpAttempt::failed(error),
        }
    }

    /// Handle a completion: a client has connected, or accepting has failed.
    pub(super) fn complete(self, completion: Completion, tick: &mut Tick<'_>) -> Next<Accept> {
        let mut state = self.listener.state();
        match completion.result {
            Ok(number) => {
                // SAFETY: the kernel has just created this descriptor for us; no other code has it.
                let fd = unsafe { OwnedFd::from_raw_fd(number as i32) };
                // If the listener was dropped meanwhile, the connection is closed here.
                if !state.closed {
                    state.waiting.push_back(Ok(fd));
                }
            }
            Err(libc::ECANCELED | libc::EINTR | libc::ECONNABORTED) => {}
            Err(number) => state.waiting.push_back(Err(error(number))),
        }
        tick.wake.extend(state.waker.take());
        let full = state.waiting.len() >= limits::LISTENER_WAITING_MAX;
        if completion.more {
            if (full || state.closed) && !state.stopping {
                state.stopping = true;
                tick.cancel.extend(state.key);
            }
            drop(state);
            return Next::Wait(self);
        }
        state.key = None;
        state.stopping = false;
        // After an error (no descriptor left, for example) only the next poll restarts accepting.
        let again = !state.closed && !full && completion.result.is_ok();
        drop(state);
        if again {
            tick.later.push(RemoteOperation::Accept(self.listener));
        }
        Next::Done
    }
}
