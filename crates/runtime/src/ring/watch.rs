//! The operation that reports when a socket is readable or writable. It serves code that makes the
//! socket's system calls itself, through the handle in `watched.rs`.
//!
//! It is a multishot, edge-triggered poll that lasts for the life of the socket. Forwarding between
//! two kernel sockets with `splice(2)` and `recv(2)` needs no other operation, and an idle socket
//! needs no buffer. This operation only sets the socket's readiness bits; the handle clears a bit
//! when a system call returns `EAGAIN`.

use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;

use io_uring::{opcode, squeue, types};

use super::RemoteOperation;
use super::completion::{Completion, Next};
use super::tick::Tick;
use super::watched_socket::{ERROR_EVENTS, WatchedSocket, event_bits};

/// The `poll(2)` events that the operation asks for.
const WATCHED_EVENTS: u32 = event_bits(libc::POLLIN | libc::POLLOUT | libc::POLLRDHUP);

#[derive(Debug)]
pub(super) struct Watch {
    pub(super) socket: Arc<WatchedSocket>,
}

impl Watch {
    /// Returns the entry for io_uring's submission queue.
    pub(super) fn entry(&self) -> squeue::Entry {
        opcode::PollAdd::new(types::Fd(self.fd()), WATCHED_EVENTS).multi(true).build()
    }

    pub(super) fn fd(&self) -> RawFd {
        self.socket.fd.as_raw_fd()
    }

    /// Handle a completion: record its events, and wake the task that waits for one of them. If the
    /// poll has ended but is still needed, request a new one. `tick` collects the wakers and
    /// requests, which the core's I/O driver (the ring) handles afterwards.
    pub(super) fn complete(self, completion: Completion, tick: &mut Tick<'_>) -> Next<Watch> {
        let mut state = self.socket.state.lock();
        match completion.result {
            Ok(events) => state.ready_events |= events & (WATCHED_EVENTS | ERROR_EVENTS),
            Err(libc::ECANCELED | libc::EINTR) => {}
            // Any other error, such as `ENOMEM`, is passed on to the waiting task.
            Err(errno) => state.errno = Some(errno),
        }
        if state.errno.is_some() || state.ready_events & state.awaited_events != 0 {
            state.awaited_events = 0;
            tick.to_wake.extend(state.waker.take());
        }
        if completion.more {
            drop(state);
            return Next::Wait(self);
        }
        state.operation_key = None;
        let must_restart = !state.closed && state.errno.is_none() && !tick.has_ring_ended;
        drop(state);
        if must_restart {
            tick.next_requests.push(RemoteOperation::Watch(self.socket));
        }
        Next::Done
    }
}
