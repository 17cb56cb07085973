//! How other threads wake a core that sleeps in its *ring*, its io_uring or epoll driver. They
//! write to an eventfd ([`WakeFd`]), which the ring watches with a multishot poll ([`Wake`]).
//!
//! The poll is edge-triggered: each write to the eventfd produces a completion, even if the
//! eventfd's counter was not read in between. So the counter is never read, and one poll serves for
//! all wake-ups.

use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::sync::Arc;

use io_uring::{opcode, squeue, types};

use super::completion::{Completion, Next, OpAttempt};

/// The eventfd that other threads write to in order to wake the ring's thread.
#[derive(Debug)]
pub(super) struct WakeFd(OwnedFd);

impl WakeFd {
    /// Creates the eventfd.
    ///
    /// # Errors
    /// When no file descriptor is available.
    pub(super) fn new() -> io::Result<Arc<WakeFd>> {
        let flags = nix::sys::eventfd::EfdFlags::EFD_CLOEXEC;
        let fd = nix::sys::eventfd::EventFd::from_value_and_flags(0, flags)?;
        Ok(Arc::new(WakeFd(fd.as_fd().try_clone_to_owned()?)))
    }

    /// Wake the thread whose ring polls this eventfd.
    pub(super) fn signal(&self) {
        // The write cannot fail before the counter is full, after 2^64 - 2 writes.
        let _ = nix::unistd::write(&self.0, &1_u64.to_ne_bytes());
    }
}

impl std::task::Wake for WakeFd {
    fn wake(self: Arc<Self>) {
        self.signal();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.signal();
    }
}

/// The operation that polls the eventfd.
#[derive(Debug)]
pub(super) struct Wake {
    pub(super) wake_fd: Arc<WakeFd>,
}

impl Wake {
    /// Returns the entry for io_uring's submission queue.
    pub(super) fn entry(&self) -> squeue::Entry {
        opcode::PollAdd::new(types::Fd(self.fd()), libc::POLLIN as u32).multi(true).build()
    }

    pub(super) fn fd(&self) -> RawFd {
        self.wake_fd.0.as_raw_fd()
    }

    /// The epoll form of the poll. The first call only starts the wait. Each later call means that
    /// epoll has reported a write to the eventfd.
    pub(super) fn attempt(&self, is_first: bool) -> OpAttempt {
        if is_first {
            OpAttempt::WouldBlock
        } else {
            OpAttempt::Continues { result: 1, is_drained: true }
        }
    }

    /// Handle a completion: keep the poll running, unless it was cancelled. A wake-up needs no
    /// other action, because the core checks its queues in every iteration of its event loop.
    pub(super) fn complete(self, completion: Completion) -> Next<Wake> {
        if completion.more {
            Next::Wait(self)
        } else if matches!(completion.result, Err(libc::ECANCELED)) {
            Next::Done
        } else {
            Next::Again(self)
        }
    }
}
