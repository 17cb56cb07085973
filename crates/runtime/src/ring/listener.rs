//! The handle through which a task accepts connections on a listening socket.
//!
//! The core's *ring* (its io_uring or epoll driver) accepts the connections and queues them. The
//! handle asks the ring to start accepting, and takes the connections from that queue.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::task::{Context, Poll};

use nix::sys::socket::SockFlag;
use rustbalance_types::sync::Mutex;

use super::RemoteQueue;
use super::listening_socket::ListeningSocket;
use super::remote::RemoteOperation;
use super::socket::Socket;

/// A listening socket whose connections a ring accepts.
#[derive(Debug)]
pub struct Listener {
    /// The socket and its queue of connections, shared with the accept operation.
    shared: Arc<ListeningSocket>,
    /// Carries requests to the ring, from any thread.
    remote_queue: Arc<RemoteQueue>,
}

impl Listener {
    /// Take ownership of a listening socket. The calling thread's ring will accept on it.
    ///
    /// # Errors
    /// `ENOTCONN` on a thread without a ring; the errors of `fcntl(2)`.
    pub fn new(fd: OwnedFd) -> io::Result<Listener> {
        Listener::with_flags(fd, SockFlag::SOCK_CLOEXEC)
    }

    /// Like [`Listener::new`], but the accepted sockets are non-blocking. They are meant for
    /// [`super::Watched`], whose user makes the system calls itself.
    ///
    /// # Errors
    /// As [`Listener::new`].
    pub fn of_watched(fd: OwnedFd) -> io::Result<Listener> {
        Listener::with_flags(fd, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK)
    }

    fn with_flags(fd: OwnedFd, flags: SockFlag) -> io::Result<Listener> {
        let remote_queue = super::current_remote_queue().ok_or(io::ErrorKind::NotConnected)?;
        // io_uring's accept waits only on a blocking socket. A core on epoll needs a non-blocking
        // socket, or accept4(2) would block its thread. The mode applies to all cores that share
        // the socket.
        if !super::current::runs_on_epoll() {
            socket2::SockRef::from(&fd).set_nonblocking(false)?;
        }
        let shared = Arc::new(ListeningSocket { fd, flags, state: Mutex::default() });
        Ok(Listener { shared, remote_queue })
    }

    /// Polls for the next connection, and returns it as a [`Socket`] on the listener's ring.
    pub fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<Socket>> {
        self.poll_descriptor(cx).map_ok(|fd| Socket::new(fd, Arc::clone(&self.remote_queue)))
    }

    /// Polls for the next connection, and returns its file descriptor.
    pub fn poll_descriptor(&self, cx: &mut Context<'_>) -> Poll<io::Result<OwnedFd>> {
        let (connection, must_request) = {
            let mut state = self.shared.state.lock();
            let connection = state.accepted.pop_front();
            if connection.is_none() {
                state.waker = Some(cx.waker().clone());
            }
            let must_request = state.operation_key.is_none() && !state.is_start_requested;
            state.is_start_requested |= must_request;
            (connection, must_request)
        };
        if must_request {
            self.remote_queue.run(RemoteOperation::Accept(Arc::clone(&self.shared)));
        }
        match connection {
            None if self.remote_queue.has_ended() => {
                Poll::Ready(Err(io::ErrorKind::NotConnected.into()))
            }
            Some(fd) => Poll::Ready(fd),
            None => Poll::Pending,
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let key = {
            let mut state = self.shared.state.lock();
            state.closed = true;
            state.accepted.clear();
            state.operation_key
        };
        if let Some(key) = key {
            self.remote_queue.run(RemoteOperation::Cancel(key));
        }
    }
}
