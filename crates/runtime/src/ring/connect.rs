//! Connect, over TCP or to a unix socket.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

use io_uring::{opcode, squeue, types};
use socket2::{Domain, SockAddr, SockRef, Type};

use super::op::{Completion, Next, Op, OpAttempt, Tick};
use super::slots::OpKey;
use super::socket::{Socket, error};
use super::{RemoteOperation, RemoteQueue};

/// What a future and its operation share.
#[derive(Debug, Default)]
struct ConnectState {
    result: Option<io::Result<OwnedFd>>,
    waker: Option<Waker>,
    /// Its operation, while it is in flight.
    key: Option<OpKey>,
    /// Whether the future was dropped.
    given_up: bool,
}

#[derive(Debug)]
pub(super) struct Connect {
    /// The socket; closed if the future was dropped.
    fd: OwnedFd,
    /// The peer's address: on the heap, because the kernel reads it later.
    peer: Box<SockAddr>,
    state: Arc<Mutex<ConnectState>>,
}

impl Connect {
    pub(super) fn entry(&self) -> squeue::Entry {
        let peer = self.peer.as_ptr().cast();
        opcode::Connect::new(types::Fd(self.fd.as_raw_fd()), peer, self.peer.len()).build()
    }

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
struct Connecting {
    remote_queue: Arc<RemoteQueue>,
    state: Arc<Mutex<ConnectState>>,
}

/// Begin to connect a new socket to `peer`.
fn begin(remote_queue: &Arc<RemoteQueue>, fd: OwnedFd, peer: SockAddr) -> Connecting {
    let state: Arc<Mutex<ConnectState>> = Arc::default();
    let operation = Connect { fd, peer: Box::new(peer), state: Arc::clone(&state) };
    remote_queue.run(RemoteOperation::Connect(operation));
    Connecting { remote_queue: Arc::clone(remote_queue), state }
}

impl Future for Connecting {
    type Output = io::Result<Socket>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        match state.result.take() {
            Some(result) => {
                Poll::Ready(result.map(|fd| Socket::new(fd, Arc::clone(&self.remote_queue))))
            }
            None if self.remote_queue.has_ended() => {
                Poll::Ready(Err(io::ErrorKind::NotConnected.into()))
            }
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
            self.remote_queue.run(RemoteOperation::Cancel(key));
        }
    }
}

/// Connect over TCP or to a unix socket, on the calling thread's ring.
///
/// # Errors
/// What `socket(2)` and `connect(2)` say; for a unix socket `EAGAIN` when the listener's queue is
/// full.
pub(crate) async fn connect(remote_queue: Arc<RemoteQueue>, peer: SockAddr) -> io::Result<Socket> {
    let socket = socket2::Socket::new(Domain::from(i32::from(peer.family())), Type::STREAM, None)?;
    if peer.is_unix() {
        // It succeeds or fails at once. A ring would have a kernel thread wait for room in the
        // listener's queue, without a limit.
        socket.set_nonblocking(true)?;
        socket.connect(&peer)?;
        socket.set_nonblocking(false)?;
        return Ok(Socket::new(OwnedFd::from(socket), remote_queue));
    }
    connect_socket(remote_queue, socket, peer).await
}

/// Connect an existing socket over TCP, on the calling thread's ring.
///
/// # Errors
/// What `connect(2)` says.
pub(crate) async fn connect_socket(
    remote_queue: Arc<RemoteQueue>,
    socket: socket2::Socket,
    peer: SockAddr,
) -> io::Result<Socket> {
    begin(&remote_queue, OwnedFd::from(socket), peer).await
}
