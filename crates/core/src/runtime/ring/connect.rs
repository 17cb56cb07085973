//! Connect, over TCP or to a unix socket.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

use io_uring::{opcode, squeue, types};
use socket2::{SockAddr, SockRef};

use super::op::{Completion, Next, Op, OpAttempt, Tick};
use super::slots::OpKey;
use super::socket::{Socket, error};
use super::{Errand, Office};

/// What a future and its operation share.
#[derive(Debug, Default)]
struct ConnectState {
    /// The result.
    result: Option<io::Result<OwnedFd>>,
    /// The task that waits.
    waker: Option<Waker>,
    /// Its operation, while it is in flight.
    key: Option<OpKey>,
    /// Whether the future was dropped.
    given_up: bool,
}

/// The operation.
#[derive(Debug)]
pub(super) struct Connect {
    /// The socket; closed if the future was dropped.
    fd: OwnedFd,
    /// The peer's address: on the heap, because the kernel reads it later.
    peer: Box<SockAddr>,
    /// Where the result goes.
    state: Arc<Mutex<ConnectState>>,
}

impl Connect {
    /// For the submission queue.
    pub(super) fn entry(&self) -> squeue::Entry {
        let peer = self.peer.as_ptr().cast();
        opcode::Connect::new(types::Fd(self.fd.as_raw_fd()), peer, self.peer.len()).build()
    }

    /// The socket's descriptor.
    pub(super) fn fd(&self) -> RawFd {
        self.fd.as_raw_fd()
    }

    /// Begin, or get the result. The socket stays in non-blocking mode, which does not matter for
    /// its later use.
    pub(super) fn attempt(&self, first: bool) -> OpAttempt {
        let socket = SockRef::from(&self.fd);
        let result = match first {
            true => socket.set_nonblocking(true).and_then(|()| socket.connect(&self.peer)),
            false => socket.take_error().and_then(|error| error.map_or(Ok(()), Err)),
        };
        match result.map_err(|error| error.raw_os_error().unwrap_or(libc::EIO)) {
            Ok(()) => OpAttempt::Ended(Ok(0)),
            Err(libc::EINPROGRESS) => OpAttempt::WouldWait,
            Err(number) => OpAttempt::Ended(Err(number)),
        }
    }

    /// Note the key of the operation. `false` when the future was dropped.
    pub(super) fn starts(&self, key: OpKey) -> bool {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.key = Some(key);
        !state.given_up
    }

    /// The connection is established, or has failed.
    pub(super) fn complete(self, completion: Completion, tick: &mut Tick<'_>) -> Next {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        // A connect that was cancelled midway ends with this error as well.
        if completion.result == Err(libc::EINTR) && !state.given_up && !tick.ended {
            drop(state);
            return Next::Again(Op::Connect(self));
        }
        state.key = None;
        tick.wake.extend(state.waker.take());
        state.result = Some(match completion.result {
            Ok(_) => Ok(self.fd),
            Err(number) => Err(error(number)),
        });
        Next::Done
    }
}

/// A connection that is being made. Dropping it cancels it.
#[derive(Debug)]
pub(super) struct Connecting {
    /// The ring.
    office: Arc<Office>,
    /// Shared with the operation.
    state: Arc<Mutex<ConnectState>>,
}

/// Begin to connect a new socket to `peer`.
///
/// # Errors
/// When there is no descriptor left.
pub(super) fn connect(office: &Arc<Office>, fd: OwnedFd, peer: SockAddr) -> Connecting {
    let state: Arc<Mutex<ConnectState>> = Arc::default();
    let operation = Connect { fd, peer: Box::new(peer), state: Arc::clone(&state) };
    office.run(Errand::Connect(operation));
    Connecting { office: Arc::clone(office), state }
}

impl Future for Connecting {
    type Output = io::Result<Socket>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        match state.result.take() {
            Some(result) => Poll::Ready(result.map(|fd| Socket::new(fd, Arc::clone(&self.office)))),
            None if self.office.has_ended() => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
            None => {
                state.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for Connecting {
    fn drop(&mut self) {
        let key = {
            let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
            state.given_up = true;
            state.waker = None;
            state.key
        };
        if let Some(key) = key {
            self.office.run(Errand::Cancel(key));
        }
    }
}
