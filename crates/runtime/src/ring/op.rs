//! [`Op`], the enum of all I/O operations. The ring (a core's io_uring or epoll driver) calls its
//! methods, which dispatch to the module of each kind of operation.

use std::os::fd::RawFd;

use io_uring::squeue;

use super::accept::Accept;
use super::completion::{Completion, Next};
use super::connect::Connect;
use super::receive::Receive;
use super::send::Send;
use super::slots::OpKey;
use super::tick::Tick;
use super::wake::Wake;
use super::watch::Watch;

/// An I/O operation. It owns the memory and the file descriptor that the kernel uses for it.
pub(super) enum Op {
    Accept(Accept),
    Connect(Connect),
    Receive(Receive),
    Send(Send),
    /// Wait for a wake-up from another thread.
    Wake(Wake),
    /// Report when a socket is readable or writable.
    Watch(Watch),
}

impl Op {
    /// Returns the entry for io_uring's submission queue. The entry points into heap memory that
    /// this operation owns. While the operation is in flight, that memory must not be touched, but
    /// the `Op` itself may be moved.
    pub(super) fn entry(&self) -> squeue::Entry {
        match self {
            Op::Accept(accept) => accept.entry(),
            Op::Connect(connect) => connect.entry(),
            Op::Receive(receive) => receive.entry(),
            Op::Send(send) => send.entry(),
            Op::Wake(wake) => wake.entry(),
            Op::Watch(watch) => watch.entry(),
        }
    }

    pub(super) fn fd(&self) -> RawFd {
        match self {
            Op::Accept(accept) => accept.fd(),
            Op::Connect(connect) => connect.fd(),
            Op::Receive(receive) => receive.socket.fd(),
            Op::Send(send) => send.socket.fd(),
            Op::Wake(wake) => wake.fd(),
            Op::Watch(watch) => watch.fd(),
        }
    }

    /// Handle one completion, and return whether the operation ends, goes on or is resubmitted.
    /// `tick` collects the work that follows for the ring, such as the tasks to wake.
    pub(super) fn complete(
        self,
        key: OpKey,
        completion: Completion,
        tick: &mut Tick<'_>,
    ) -> Next<Op> {
        match self {
            Op::Accept(accept) => accept.complete(completion, tick).map(Op::Accept),
            Op::Connect(connect) => {
                connect.complete(completion, tick.to_wake, tick.has_ring_ended).map(Op::Connect)
            }
            Op::Receive(receive) => receive.complete(key, completion, tick).map(Op::Receive),
            Op::Send(send) => send.complete(completion, tick).map(Op::Send),
            Op::Wake(wake) => wake.complete(completion).map(Op::Wake),
            Op::Watch(watch) => watch.complete(completion, tick).map(Op::Watch),
        }
    }
}
