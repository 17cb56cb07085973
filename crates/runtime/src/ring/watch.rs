//! Watch: reports when a socket can be read or written, for code that makes the system calls
//! itself.
//!
//! One operation lasts for the life of a socket (multishot poll, edge-triggered). Forwarding
//! between two kernel sockets with `splice(2)` and `recv(2)` needs no other operation, and an idle
//! socket needs no buffer. Each readiness bit stays set until a system call returns `EAGAIN`.

use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;

use io_uring::{opcode, squeue, types};

use super::RemoteOperation;
use super::completion::{Completion, Next};
use super::tick::Tick;
use super::watched_socket::{BROKEN, WatchedSocket, bits};
const WATCHED: u32 = bits(libc::POLLIN | libc::POLLOUT | libc::POLLRDHUP);

#[derive(Debug)]
pub(super) struct Watch {
    pub(super) socket: Arc<WatchedSocket>,
}

impl Watch {
    pub(super) fn entry(&self) -> squeue::Entry {
        opcode::PollAdd::new(types::Fd(self.fd()), WATCHED).multi(true).build()
    }

    pub(super) fn fd(&self) -> RawFd {
        self.socket.fd.as_raw_fd()
    }

    pub(super) fn complete(self, completion: Completion, tick: &mut Tick<'_>) -> Next<Watch> {
        let mut state = self.socket.state();
        match completion.result {
            Ok(events) => state.ready |= events & (WATCHED | BROKEN),
            Err(libc::ECANCELED | libc::EINTR) => {}
            // No memory, for example: the waiting task gets the error.
            Err(number) => state.failed = Some(number),
        }
        if state.failed.is_some() || state.ready & state.wanted != 0 {
            state.wanted = 0;
            tick.wake.extend(state.waker.take());
        }
        if completion.more {
            drop(state);
            return Next::Wait(self);
        }
        state.key = None;
        let again = !state.closed && state.failed.is_none() && !tick.ended;
        drop(state);
        if again {
            tick.later.push(RemoteOperation::Watch(self.socket));
        }
        Next::Done
    }
}
