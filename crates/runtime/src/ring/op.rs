//! What all operations have in common: their submission, and what follows a completion.

use std::os::fd::RawFd;
use std::task::Waker;

use io_uring::{cqueue, squeue};

use super::RemoteOperation;
use super::accept::Accept;
use super::buffers::BufferPools;
use super::connect::Connect;
use super::receive::Receive;
use super::send::Send;
use super::slots::OpKey;
use super::wake::Wake;
use super::watch::Watch;

/// An operation, with everything that the kernel uses for it.
#[derive(Debug)]
pub(super) enum Op {
    Accept(Accept),
    Connect(Connect),
    Receive(Receive),
    Send(Send),
    /// Be woken by another thread.
    Wake(Wake),
    /// Be told when a socket is ready.
    Watch(Watch),
}

/// What is done with an operation after one of its completions.
pub(super) enum Next {
    /// It has ended.
    Done,
    /// More completions will come.
    Wait(Op),
    /// It is submitted once more.
    Again(Op),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Completion {
    /// The result of the system call: a count or a descriptor, or an error number.
    pub(super) result: Result<u32, i32>,
    /// Whether the operation goes on.
    pub(super) more: bool,
    /// The provided buffer that was used.
    pub(super) buffer: Option<u16>,
}

impl Completion {
    pub(super) fn new(entry: &cqueue::Entry) -> Completion {
        let result = u32::try_from(entry.result()).map_err(|_| -entry.result());
        let flags = entry.flags();
        Completion { result, more: cqueue::more(flags), buffer: cqueue::buffer_select(flags) }
    }

    pub(super) fn last(result: Result<u32, i32>) -> Completion {
        Completion { result, more: false, buffer: None }
    }
}

/// The result of trying an operation without waiting, where this thread does it itself.
#[derive(Clone, Copy, Debug)]
pub(super) enum OpAttempt {
    WouldWait,
    Ended(Result<u32, i32>),
    /// It has done a part and goes on.
    GoesOn {
        /// A count or a descriptor.
        result: u32,
        /// Whether there was no more to do.
        all: bool,
    },
}

impl OpAttempt {
    pub(super) fn failed(error: nix::Error) -> OpAttempt {
        match error {
            // epoll tells again: the descriptor stays ready.
            nix::Error::EAGAIN | nix::Error::EINTR => OpAttempt::WouldWait,
            other => OpAttempt::Ended(Err(other as i32)),
        }
    }
}

/// What is left to do once all completions of a turn have been seen.
pub(super) struct Tick<'a> {
    pub(super) buffers: &'a mut BufferPools,
    pub(super) wake: &'a mut Vec<Waker>,
    pub(super) cancel: &'a mut Vec<OpKey>,
    /// The requests to run first: receives that found no buffer.
    pub(super) starved: &'a mut Vec<RemoteOperation>,
    /// The requests to run after those of `starved`.
    pub(super) later: &'a mut Vec<RemoteOperation>,
    /// Whether the ring has ended: no operation is submitted again.
    pub(super) ended: bool,
}

impl Op {
    /// The entry for the submission queue. It points into heap memory that this operation owns:
    /// while in flight the operation may be moved, and that memory must not be touched.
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
            Op::Send(send) => send.fd(),
            Op::Wake(wake) => wake.fd(),
            Op::Watch(watch) => watch.fd(),
        }
    }

    pub(super) fn complete(self, key: OpKey, completion: Completion, tick: &mut Tick<'_>) -> Next {
        match self {
            Op::Accept(accept) => accept.complete(completion, tick),
            Op::Connect(connect) => connect.complete(completion, tick),
            Op::Receive(receive) => receive.complete(key, completion, tick),
            Op::Send(send) => send.complete(completion, tick),
            Op::Wake(wake) => wake.complete(completion),
            Op::Watch(watch) => watch.complete(completion, tick),
        }
    }

    /// Whether a ring that ends waits for its regular end.
    pub(super) fn is_worth_waiting_for(&self) -> bool {
        matches!(self, Op::Send(_))
    }
}
