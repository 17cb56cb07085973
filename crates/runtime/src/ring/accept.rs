//! Accept: one multishot operation, which lasts as long as the listener.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use io_uring::{opcode, squeue, types};
use nix::sys::socket::{self, SockFlag};
use socket2::SockRef;

use super::op::{Completion, Next, Op, OpAttempt, Tick};
use super::slots::OpKey;
use super::socket::{Socket, error};
use super::{RemoteOperation, RemoteQueue};
use crate::limits;

/// What a listener and its operation share.
#[derive(Debug)]
pub(super) struct ListeningSocket {
    fd: OwnedFd,
    /// The flags of its connections, as for `accept4(2)`.
    flags: SockFlag,
    state: Mutex<AcceptState>,
}

#[derive(Debug, Default)]
struct AcceptState {
    /// Connections that were accepted and not polled for yet.
    waiting: VecDeque<io::Result<OwnedFd>>,
    waker: Option<Waker>,
    /// Whether the ring was asked for the operation and has not begun it yet.
    asked: bool,
    /// The operation, while it is in flight.
    key: Option<OpKey>,
    stopping: bool,
    /// Whether the listener is gone.
    closed: bool,
}

impl ListeningSocket {
    fn state(&self) -> MutexGuard<'_, AcceptState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Note the key of the operation. `false` when there is one already, or none is needed.
    pub(super) fn starts(&self, key: OpKey) -> bool {
        let mut state = self.state();
        state.asked = false;
        if state.key.is_some() || state.closed {
            return false;
        }
        state.key = Some(key);
        true
    }
}

#[derive(Debug)]
pub(super) struct Accept {
    pub(super) listener: Arc<ListeningSocket>,
}

impl Accept {
    pub(super) fn entry(&self) -> squeue::Entry {
        opcode::AcceptMulti::new(types::Fd(self.listener.fd.as_raw_fd()))
            .flags(self.listener.flags.bits())
            .build()
    }

    pub(super) fn fd(&self) -> RawFd {
        self.listener.fd.as_raw_fd()
    }

    /// Take one connection. `accept4(2)` has no flag that keeps it from waiting.
    pub(super) fn attempt(&self) -> OpAttempt {
        // At each accept: another process with the listener, as in an upgrade, may change its mode.
        if let Err(error) = SockRef::from(&self.listener.fd).set_nonblocking(true) {
            return OpAttempt::Ended(Err(error.raw_os_error().unwrap_or(libc::EIO)));
        }
        match socket::accept4(self.fd(), self.listener.flags) {
            Ok(number) => OpAttempt::GoesOn { result: number as u32, all: false },
            Err(error) => OpAttempt::failed(error),
        }
    }

    /// A client has connected, or accepting has failed.
    pub(super) fn complete(self, completion: Completion, tick: &mut Tick<'_>) -> Next {
        let mut state = self.listener.state();
        match completion.result {
            Ok(number) => {
                // SAFETY: the kernel has just made this descriptor for us; no other code knows it.
                let fd = unsafe { OwnedFd::from_raw_fd(number as i32) };
                // A connection that was accepted while the operation was cancelled is closed here.
                if !state.closed {
                    state.waiting.push_back(Ok(fd));
                }
            }
            Err(libc::ECANCELED | libc::EINTR | libc::ECONNABORTED) => {}
            Err(number) => state.waiting.push_back(Err(error(number))),
        }
        tick.wake.extend(state.waker.take());
        let full = state.waiting.len() >= limits::LISTENER_WAITING_MAX;
        if completion.more {
            if (full || state.closed) && !state.stopping {
                state.stopping = true;
                tick.cancel.extend(state.key);
            }
            drop(state);
            return Next::Wait(Op::Accept(self));
        }
        (state.key, state.stopping) = (None, false);
        // After an error (no descriptor left, for example) the next poll begins again.
        let again = !state.closed && !full && completion.result.is_ok();
        drop(state);
        if again {
            tick.later.push(RemoteOperation::Accept(self.listener));
        }
        Next::Done
    }
}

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
    /// `ENOTCONN` on a thread without a ring; what `fcntl(2)` says.
    pub fn new(fd: OwnedFd) -> io::Result<Listener> {
        Listener::with_flags(fd, SockFlag::SOCK_CLOEXEC)
    }

    /// As [`Listener::new`], for connections that will be watched ([`super::Watched`]) and not
    /// become sockets of this ring: they are in non-blocking mode.
    ///
    /// # Errors
    /// As [`Listener::new`].
    pub fn of_watched(fd: OwnedFd) -> io::Result<Listener> {
        Listener::with_flags(fd, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK)
    }

    fn with_flags(fd: OwnedFd, flags: SockFlag) -> io::Result<Listener> {
        let remote_queue = super::current_remote_queue().ok_or(io::ErrorKind::NotConnected)?;
        // All cores that share the socket share its mode: in non-blocking mode an io_uring's accept
        // would not wait; in blocking mode a core that calls accept4(2) itself would.
        if !super::current::is_readiness() {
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
