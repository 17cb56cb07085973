//! The types that all I/O operations of a ring (receive, send, connect, ...) share. The ring passes
//! each [`Completion`] to its operation, and the operation answers with its [`Next`] step.

use std::io;

use io_uring::cqueue;

/// The next step of an operation after one of its completions.
pub(super) enum Next<T> {
    /// The operation has ended.
    Done,
    /// More completions will come.
    Wait(T),
    /// The operation is submitted once more.
    Again(T),
}

/// One result of an operation: an io_uring completion entry, or its equivalent on epoll.
#[derive(Clone, Copy, Debug)]
pub(super) struct Completion {
    /// The result of the system call: a count or a descriptor, or an error number.
    pub(super) result: Result<u32, i32>,
    /// Whether more completions of the operation will follow.
    pub(super) more: bool,
    /// For a receive: the number of the ring's buffer that holds the bytes.
    pub(super) buffer: Option<u16>,
}

impl<T> Next<T> {
    pub(super) fn map<U>(self, wrap: impl FnOnce(T) -> U) -> Next<U> {
        match self {
            Next::Done => Next::Done,
            Next::Wait(operation) => Next::Wait(wrap(operation)),
            Next::Again(operation) => Next::Again(wrap(operation)),
        }
    }
}

impl Completion {
    pub(super) fn new(entry: &cqueue::Entry) -> Completion {
        let result = u32::try_from(entry.result()).map_err(|_| -entry.result());
        let flags = entry.flags();
        Completion { result, more: cqueue::more(flags), buffer: cqueue::buffer_select(flags) }
    }

    /// The final completion of an operation.
    pub(super) fn last(result: Result<u32, i32>) -> Completion {
        Completion { result, more: false, buffer: None }
    }
}

/// The result of a non-blocking attempt at an operation, on a ring that runs on epoll.
#[derive(Clone, Copy, Debug)]
pub(super) enum OpAttempt {
    WouldBlock,
    /// The operation has ended, with a result as in [`Completion::result`].
    Ended(Result<u32, i32>),
    /// A multishot operation has produced a result and continues.
    Continues {
        /// A count or a descriptor.
        result: u32,
        /// Whether the descriptor is drained, so that another attempt would block.
        is_drained: bool,
    },
}

impl OpAttempt {
    /// Classifies the error of a non-blocking system call.
    pub(super) fn failed(error: nix::Error) -> OpAttempt {
        match error {
            // `EINTR` needs no retry here: the descriptor stays ready, so epoll reports it again.
            nix::Error::EAGAIN | nix::Error::EINTR => OpAttempt::WouldBlock,
            other => OpAttempt::Ended(Err(other as i32)),
        }
    }
}

/// Converts an errno value to an `io::Error`.
pub(super) fn error(errno: i32) -> io::Error {
    io::Error::from_raw_os_error(errno)
}
