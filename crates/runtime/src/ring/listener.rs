//! The handle of a listening socket. It asks the ring to accept, and returns the connections.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use nix::sys::socket::SockFlag;

use super::RemoteQueue;
use super::listening_socket::ListeningSocket;
use super::remote::RemoteOperation;
use super::socket::Socket;

/// A listening socket of a ring.
#[derive(Debug)]
pub struct Listener {
    shared: Arc<ListeningSocket>,
    remote_queue: Arc<RemoteQueue>,
}

impl Listener {
    /// Take over a listening socket, on the calling thread's ring.
    ///
    /// # Errors
    /// `ENOTCONN` on a thread without a ring; the errors of `fcntl(2)`.
    pub fn new(fd: OwnedFd) -> io::Result<Listener> {
        Listener::with_flags(fd, SockFlag::SOCK_CLOEXEC)
    }

    /// Like [`Listener::new`], but accepts connections in non-blocking mode, for use as
    /// [`super::Watched`] sockets.
    ///
    /// # Errors
    /// As [`Listener::new`].
    pub fn of_watched(fd: OwnedFd) -> io::Result<Listener> {
        Listener::with_flags(fd, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK)
    }

    fn with_flags(fd: OwnedFd, flags: SockFlag) -> io::Result<Listener> {
        let remote_queue = super::current_remote_queue().ok_or(io::ErrorKind::NotConnected)?;
        // All cores that share the socket share its mode. io_uring's accept needs blocking mode in
        // order to wait; a core on epoll needs non-blocking mode, or accept4(2) would block its
        // thread.
        if !super::current::runs_on_epoll() {
            socket2::SockRef::from(&fd).set_nonblocking(false)?;
        }
        let shared = Arc::new(ListeningSocket { fd, flags, state: Mutex::default() });
        Ok(Listener { shared, remote_queue })
    }

    /// The next connection, as a socket of this ring.
    pub fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<Socket>> {
        self.poll_descriptor(cx).map_ok(|fd| Socket::new(fd, Arc::clone(&self.remote_queue)))
    }

    /// The next connection's descriptor.
    pub fn poll_descriptor(&self, cx: &mut Context<'_>) -> Poll<io::Result<OwnedFd>> {
        let (taken, ask) = {
            let mut state = self.shared.state();
            let taken = state.waiting.pop_front();
            if taken.is_none() {
                state.waker = Some(cx.waker().clone());
            }
            let ask = state.key.is_none() && !state.asked;
            state.asked |= ask;
            (taken, ask)
        };
        if ask {
            self.remote_queue.run(RemoteOperation::Accept(Arc::clone(&self.shared)));
        }
        match taken {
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
            let mut state = self.shared.state();
            state.closed = true;
            state.waiting.clear();
            state.key
        };
        if let Some(key) = key {
            self.remote_queue.run(RemoteOperation::Cancel(key));
        }
    }
}
