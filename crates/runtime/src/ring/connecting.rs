//! Opens connections on a ring (a data core's io_uring or epoll driver), for backends and for links
//! to relays. The future here asks the ring for a connect operation, and returns the socket.

use std::io;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use rustbalance_types::sync::Mutex;
use socket2::{Domain, SockAddr, Type};

use super::RemoteQueue;
use super::connect::{Connect, ConnectState};
use super::remote::RemoteOperation;
use super::socket::Socket;
use crate::open_files;

/// A connection attempt. Dropping the future cancels the attempt.
#[derive(Debug)]
struct Connecting {
    remote_queue: Arc<RemoteQueue>,
    state: Arc<Mutex<ConnectState>>,
}

impl Future for Connecting {
    type Output = io::Result<Socket>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.state.lock();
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
            let mut state = self.state.lock();
            state.is_abandoned = true;
            state.waker = None;
            state.key
        };
        if let Some(key) = key {
            self.remote_queue.run(RemoteOperation::Cancel(key));
        }
    }
}

/// Connect to a backend over TCP or a unix socket, on the calling thread's ring.
///
/// # Errors
/// The errors of `socket(2)` and `connect(2)`; for a unix socket `EAGAIN` when the listener's queue
/// is full.
pub(crate) async fn connect(remote_queue: Arc<RemoteQueue>, peer: SockAddr) -> io::Result<Socket> {
    let domain = Domain::from(i32::from(peer.family()));
    let socket = open_files::for_client(socket2::Socket::new(domain, Type::STREAM, None))?;
    if peer.is_unix() {
        // A non-blocking connect to a unix socket succeeds or fails at once, so it needs no ring.
        // Through io_uring, a kernel thread would wait for room in the listener's queue without a
        // time limit.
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
/// The errors of `connect(2)`.
pub async fn connect_socket(
    remote_queue: Arc<RemoteQueue>,
    socket: socket2::Socket,
    peer: SockAddr,
) -> io::Result<Socket> {
    let state: Arc<Mutex<ConnectState>> = Arc::default();
    let operation = Connect { fd: socket.into(), peer: Box::new(peer), state: Arc::clone(&state) };
    remote_queue.run(RemoteOperation::Connect(operation));
    Connecting { remote_queue, state }.await
}
