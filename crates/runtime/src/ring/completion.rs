//! The result of an operation, and the operation's next step. Shared by all kinds of operation.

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

#[derive(Clone, Copy, Debug)]
pub(super) struct Completion {
    /// The result of the system call: a count or a descriptor, or an error number.
    pub(super) result: Result<u32, i32>,
    /// Whether more completions of the operation will follow.
    pub(super) more: bool,
    /// The provided buffer that was used.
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
    pub(super) fn failed(error: nix::Error) -> OpAttempt {
        match error {
            // The descriptor stays ready, so epoll reports it again.
            nix::Error::EAGAIN | nix::Error::EINTR => OpAttempt::WouldBlock,
            other => OpAttempt::Ended(Err(other as i32)),
        }
    }
}

/// Converts an errno value.
pub(super) fn error(number: i32) -> io::Error {
    io::Error::from_raw_os_error(number)
}
