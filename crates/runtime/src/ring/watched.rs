//! The handle of a socket whose user makes the system calls itself. The core's *ring* (its io_uring
//! or epoll driver) moves no bytes for such a socket; it only reports when the socket is ready.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::task::{Context, Poll};

use rustbalance_types::sync::Mutex;

use super::RemoteQueue;
use super::completion::error;
use super::remote::RemoteOperation;
use super::socket::store_waker;
use super::watched_socket::{ERROR_EVENTS, WatchState, WatchedSocket, event_bits};

/// The direction in which a socket may be ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interest {
    /// Bytes are available, the peer has closed, or the socket has an error.
    Read,
    /// The send buffer has room, or the socket has an error.
    Write,
}

impl Interest {
    /// Returns the `poll(2)` events that signal this readiness.
    fn events(self) -> u32 {
        let events = match self {
            Interest::Read => libc::POLLIN | libc::POLLRDHUP,
            Interest::Write => libc::POLLOUT,
        };
        event_bits(events) | ERROR_EVENTS
    }
}

/// A non-blocking socket whose readiness a ring reports. Dropping the handle closes the socket.
#[derive(Debug)]
pub(crate) struct Watched {
    /// The socket and its readiness, shared with the ring's poll operation.
    shared: Arc<WatchedSocket>,
    /// Carries requests to the ring, from any thread.
    remote_queue: Arc<RemoteQueue>,
}

impl Watched {
    /// Take ownership of a socket that is in non-blocking mode. The calling thread's ring starts to
    /// watch it when a task first has to wait for it.
    ///
    /// # Errors
    /// `ENOTCONN` on a thread without a ring.
    pub(crate) fn adopt(fd: OwnedFd) -> io::Result<Watched> {
        let remote_queue = super::current_remote_queue().ok_or(io::ErrorKind::NotConnected)?;
        // The socket starts out as ready, so that the caller tries a system call before it waits.
        let ready_events = event_bits(libc::POLLIN | libc::POLLOUT);
        let state = Mutex::new(WatchState { ready_events, ..WatchState::default() });
        Ok(Watched { shared: Arc::new(WatchedSocket { fd, state }), remote_queue })
    }

    /// Wait until the socket is believed to be ready for `interest`. A system call may still return
    /// `EAGAIN` then. Only one task may wait at a time.
    ///
    /// # Errors
    /// When the socket cannot be watched: out of memory, or the ring has ended.
    pub(crate) fn poll_ready(
        &self,
        cx: &mut Context<'_>,
        interest: Interest,
    ) -> Poll<io::Result<()>> {
        let mut state = self.shared.state.lock();
        if state.ready_events & interest.events() != 0 {
            return Poll::Ready(Ok(()));
        }
        if let Some(errno) = state.errno {
            return Poll::Ready(Err(error(errno)));
        }
        if self.remote_queue.has_ended() {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        }
        state.awaited_events |= interest.events();
        store_waker(&mut state.waker, cx);
        let must_request = state.operation_key.is_none() && !state.is_start_requested;
        state.is_start_requested |= must_request;
        drop(state);
        if must_request {
            self.remote_queue.run(RemoteOperation::Watch(Arc::clone(&self.shared)));
        }
        Poll::Pending
    }

    /// Whether the kernel has reported that no more bytes will arrive.
    pub(crate) fn has_end(&self) -> bool {
        self.shared.state.lock().ready_events & END_EVENTS != 0
    }

    /// Mark the socket as not ready for `interest` until the next event. Call this after a system
    /// call has returned `EAGAIN` or a short count. If [`Watched::has_end`] is true, the socket
    /// stays readable, because the kernel reports the end of input only once.
    pub(crate) fn drained(&self, interest: Interest) {
        let mut state = self.shared.state.lock();
        if interest == Interest::Write || state.ready_events & END_EVENTS == 0 {
            state.ready_events &= !(interest.events() & !END_EVENTS);
        }
    }

    /// Returns how many written bytes have not reached the peer (`SIOCOUTQ`, tcp(7)), or 0 if the
    /// ioctl fails. For TCP these are the unacknowledged bytes. For a unix socket the result is the
    /// kernel memory that the unread bytes occupy, which is more than their number.
    pub(crate) fn unsent(&self) -> usize {
        crate::unsent::undelivered_bytes(self.as_fd())
    }

    /// Mark the socket as not ready for `interest`, after a system call has returned `EAGAIN`.
    /// Unlike [`Watched::drained`], this also forgets a reported end of input or error.
    pub(crate) fn would_block(&self, interest: Interest) {
        self.shared.state.lock().ready_events &= !interest.events();
    }
}

impl AsFd for Watched {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.shared.fd.as_fd()
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        let key = {
            let mut state = self.shared.state.lock();
            state.closed = true;
            state.waker = None;
            state.operation_key
        };
        // The poll operation keeps the socket open, so it has to be cancelled.
        if let Some(key) = key {
            self.remote_queue.run(RemoteOperation::Cancel(key));
        }
    }
}

/// The events which mean that no more bytes will arrive. They are reported only once.
const END_EVENTS: u32 = event_bits(libc::POLLRDHUP) | ERROR_EVENTS;
