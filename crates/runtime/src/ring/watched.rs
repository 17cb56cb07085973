//! The handle of a socket whose readiness the ring reports, for code that makes the system calls
//! itself.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use super::RemoteQueue;
use super::completion::error;
use super::remote::RemoteOperation;
use super::watched_socket::{BROKEN, WatchState, WatchedSocket, bits};

/// The direction in which a socket may be ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interest {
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
        bits(events) | BROKEN
    }
}

/// A non-blocking socket whose readiness a ring reports. Dropping the handle closes the socket.
#[derive(Debug)]
pub struct Watched {
    shared: Arc<WatchedSocket>,
    remote_queue: Arc<RemoteQueue>,
}

impl Watched {
    /// Take over a socket in non-blocking mode, on the calling thread's ring. The kernel watches it
    /// from the first time that a task has to wait.
    ///
    /// # Errors
    /// `ENOTCONN` on a thread without a ring.
    pub fn adopt(fd: OwnedFd) -> io::Result<Watched> {
        let remote_queue = super::current_remote_queue().ok_or(io::ErrorKind::NotConnected)?;
        // Until the first event, the socket counts as ready and is tried.
        let state = WatchState {
            ready: bits(libc::POLLIN | libc::POLLOUT),
            wanted: 0,
            waker: None,
            asked: false,
            key: None,
            failed: None,
            closed: false,
        };
        Ok(Watched {
            shared: Arc::new(WatchedSocket { fd, state: Mutex::new(state) }),
            remote_queue,
        })
    }

    /// Ready if the socket may be ready for `interest`; otherwise wakes the task later. Only one
    /// task may wait at a time.
    ///
    /// # Errors
    /// When the socket cannot be watched: out of memory, or the ring has ended.
    pub fn poll_ready(&self, cx: &mut Context<'_>, interest: Interest) -> Poll<io::Result<()>> {
        let mut state = self.shared.state();
        if state.ready & interest.events() != 0 {
            return Poll::Ready(Ok(()));
        }
        if let Some(number) = state.failed {
            return Poll::Ready(Err(error(number)));
        }
        if self.remote_queue.has_ended() {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        }
        state.wanted |= interest.events();
        match &mut state.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            slot => *slot = Some(cx.waker().clone()),
        }
        let ask = state.key.is_none() && !state.asked;
        state.asked |= ask;
        drop(state);
        if ask {
            self.remote_queue.run(RemoteOperation::Watch(Arc::clone(&self.shared)));
        }
        Poll::Pending
    }

    /// Whether the kernel has reported that no more bytes will arrive.
    pub fn has_end(&self) -> bool {
        self.shared.state().ready & END_EVENTS != 0
    }

    /// Clear the readiness until the next event, after a system call returned `EAGAIN` or a short
    /// count. A socket whose end was reported stays readable, because the end is reported only
    /// once.
    pub fn drained(&self, interest: Interest) {
        let mut state = self.shared.state();
        if interest == Interest::Write || state.ready & END_EVENTS == 0 {
            state.ready &= !(interest.events() & !END_EVENTS);
        }
    }

    /// Returns the written bytes that have not reached the peer (`SIOCOUTQ`, tcp(7)). For TCP these
    /// are the unacknowledged bytes. For a unix socket this is the memory of the unread bytes,
    /// which exceeds their number. 0 if the ioctl fails.
    pub fn unsent(&self) -> usize {
        let mut bytes: libc::c_int = 0;
        // SAFETY: the descriptor is open for as long as `self` lives; this request writes one `int`
        // to the address that it is given, which is that of `bytes`, before the call is over.
        let result = unsafe {
            libc::ioctl(self.shared.fd.as_raw_fd(), libc::TIOCOUTQ, std::ptr::from_mut(&mut bytes))
        };
        if result == 0 { usize::try_from(bytes).unwrap_or_default() } else { 0 }
    }

    /// Clear the readiness, including a reported end, after a system call returned `EAGAIN` despite
    /// that end.
    pub fn would_block(&self, interest: Interest) {
        self.shared.state().ready &= !interest.events();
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
            let mut state = self.shared.state();
            state.closed = true;
            state.waker = None;
            state.key
        };
        // The operation holds the socket until it has ended.
        if let Some(key) = key {
            self.remote_queue.run(RemoteOperation::Cancel(key));
        }
    }
}

/// The events which mean that no more bytes will arrive. They are reported only once.
const END_EVENTS: u32 = bits(libc::POLLRDHUP) | BROKEN;
