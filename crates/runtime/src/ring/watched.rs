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
    /// There are bytes, the peer is done, or something is wrong.
    Read,
    /// There is room, or something is wrong.
    Write,
}

impl Interest {
    /// The events of `poll(2)` that mean this.
    fn events(self) -> u32 {
        let own = match self {
            Interest::Read => libc::POLLIN | libc::POLLRDHUP,
            Interest::Write => libc::POLLOUT,
        };
        bits(own) | BROKEN
    }
}

/// A socket in non-blocking mode; a ring tells when it is ready. Dropping it closes it.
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

    /// Whether it may be ready. Otherwise the task is woken when it is; one task waits at a time.
    ///
    /// # Errors
    /// When the kernel does not watch it: out of memory, or the ring has ended.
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
            place => *place = Some(cx.waker().clone()),
        }
        let ask = state.key.is_none() && !state.asked;
        state.asked |= ask;
        drop(state);
        if ask {
            self.remote_queue.run(RemoteOperation::Watch(Arc::clone(&self.shared)));
        }
        Poll::Pending
    }

    /// Whether the kernel has reported that no more bytes come.
    pub fn has_end(&self) -> bool {
        self.shared.state().ready & LAST != 0
    }

    /// A system call has said `EAGAIN`, or brought less than it could: not ready until the next
    /// event. Bytes that are followed by an end stay ready, for the end is reported only once.
    pub fn drained(&self, interest: Interest) {
        let mut state = self.shared.state();
        if interest == Interest::Write || state.ready & LAST == 0 {
            state.ready &= !(interest.events() & !LAST);
        }
    }

    /// Bytes that were written and have not arrived (`SIOCOUTQ`, tcp(7)): over TCP those that the
    /// peer's kernel has not acknowledged; of a unix socket the memory of those that the peer has
    /// not read, which is more than their number. 0 where the kernel does not say.
    pub fn unsent(&self) -> usize {
        let mut bytes: libc::c_int = 0;
        // SAFETY: the descriptor is open for as long as `self` lives; this request writes one `int`
        // to the address that it is given, which is that of `bytes`, before the call is over.
        let result = unsafe {
            libc::ioctl(self.shared.fd.as_raw_fd(), libc::TIOCOUTQ, std::ptr::from_mut(&mut bytes))
        };
        if result == 0 { usize::try_from(bytes).unwrap_or_default() } else { 0 }
    }

    /// A system call has said `EAGAIN` although the kernel had reported an end.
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

/// No more bytes come: these events are reported only once.
const LAST: u32 = bits(libc::POLLRDHUP) | BROKEN;
