//! Holds the calling thread's ring (its io_uring or epoll driver) in a thread-local variable. The
//! core's event loop installs the ring and runs it; sockets find it here to start their operations.

use std::cell::RefCell;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;
use std::time::Duration;

use super::remote::RemoteOperation;
use super::{Poller, RemoteQueue, Ring, outgoing, pool};

thread_local! {
    /// The ring of this thread, if it has one.
    pub(super) static RING: RefCell<Option<Ring>> = const { RefCell::new(None) };
}

/// A guard that keeps the calling thread's ring installed; dropping it drops the ring.
pub(crate) struct Installed(());

pub(crate) fn install(ring: Ring) -> Installed {
    RING.with_borrow_mut(|slot| *slot = Some(ring));
    Installed(())
}

impl Drop for Installed {
    fn drop(&mut self) {
        // Drop the ring outside the borrow: that wakes tasks, which may access the thread's ring.
        let ring = RING.with_borrow_mut(Option::take);
        drop(ring);
    }
}

/// Submits operations and processes completions on the thread's ring: see [`Ring::turn`].
///
/// The caller must mark the core as awake before it wakes the tasks in `wake`. Otherwise the core
/// would write to its own wake-up eventfd.
///
/// # Errors
/// `NotConnected` on a thread without a ring; else as [`Ring::turn`].
pub(crate) fn turn(wait_max: Option<Duration>, wake: &mut Vec<Waker>) -> io::Result<()> {
    RING.with_borrow_mut(|ring| match ring {
        Some(ring) => ring.turn(wait_max, wake),
        None => Err(io::ErrorKind::NotConnected.into()),
    })
}

/// Free the unused buffers that the calling thread keeps for reuse by its sockets.
pub(crate) fn drop_spare() {
    pool::drop_spare();
    outgoing::drop_spare();
}

/// Returns the queue through which sockets, on any thread, make requests to the calling thread's
/// ring. `None` if this thread has no ring.
pub fn current_remote_queue() -> Option<Arc<RemoteQueue>> {
    RING.try_with(|ring| ring.try_borrow().ok()?.as_ref().map(Ring::remote_queue)).ok().flatten()
}

pub(super) fn runs_on_epoll() -> bool {
    RING.with_borrow(|ring| {
        ring.as_ref().is_some_and(|ring| matches!(ring.poller, Poller::Readiness(_)))
    })
}

/// Returns the number of operations in flight on the calling thread's ring, excluding the poll of
/// the wake-up eventfd; 0 without a ring.
pub fn in_flight() -> usize {
    RING.with_borrow(|ring| ring.as_ref().map_or(0, Ring::in_flight))
}

/// Bytes that sockets of the calling thread's ring have received and that are not read yet.
pub fn received_bytes() -> u64 {
    current_remote_queue()
        .map_or(0, |remote_queue| remote_queue.unread_bytes.load(Ordering::Relaxed))
}

impl RemoteQueue {
    /// Have this queue's ring carry out `operation`. On the ring's own thread that happens at once;
    /// any other thread queues the operation and wakes the ring's thread.
    pub(super) fn run(self: &Arc<Self>, operation: RemoteOperation) {
        let mut operation = Some(operation);
        // For a task, `try_borrow_mut` succeeds: no task runs while the ring is borrowed.
        let _ = RING.try_with(|ring| {
            let Ok(mut ring) = ring.try_borrow_mut() else { return };
            if let Some(ring) = &mut *ring
                && Arc::ptr_eq(&ring.remote_queue, self)
                && let Some(operation) = operation.take()
            {
                ring.carry_out(operation);
            }
        });
        let Some(operation) = operation else { return };
        self.operations.push(operation);
        if self.parking.must_be_woken() {
            self.wake_fd.signal();
        }
        // A ring that has shut down no longer empties its queue.
        if self.has_ended() {
            while self.operations.pop().is_some() {}
        }
    }
}
