//! The queue of remote operations: how a socket's handle, on any thread, has the ring's own thread
//! begin or cancel an operation. `Ring::turn` empties the queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crossbeam_queue::SegQueue;

use super::accept::ListeningSocket;
use super::connect::Connect;
use super::current::RING;
use super::slots::OpKey;
use super::socket::ConnectedSocket;
use super::wake::Bell;
use super::watch::WatchedSocket;
use crate::limits;
use crate::park::Parking;

/// A request that only the ring's own thread can carry out.
#[derive(Debug)]
pub(super) enum RemoteOperation {
    /// Receive for a socket, unless it receives already.
    Receive(Arc<ConnectedSocket>),
    /// Send a socket's outgoing bytes.
    Send(Arc<ConnectedSocket>),
    /// The socket's handle is gone.
    Close(Arc<ConnectedSocket>),
    Connect(Connect),
    /// Accept for a listener, unless it accepts already.
    Accept(Arc<ListeningSocket>),
    /// Watch a socket, unless it is watched.
    Watch(Arc<WatchedSocket>),
    Cancel(OpKey),
}

// A socket's remote operations take less memory than the socket keeps anyway.
const _: () = assert!(
    limits::REMOTE_OPERATIONS_PER_SOCKET_MAX * size_of::<RemoteOperation>()
        < limits::SOCKET_BYTES_KEPT
);

/// What other threads see of a ring.
#[derive(Debug)]
pub struct RemoteQueue {
    /// Requests from other threads; of one descriptor no more than
    /// [`limits::REMOTE_OPERATIONS_PER_SOCKET_MAX`], so the queue needs no other bound.
    pub(super) operations: SegQueue<RemoteOperation>,
    /// Whether the ring's thread waits in the kernel.
    parking: Parking,
    pub(super) ended: AtomicBool,
    /// Bytes that the sockets have received and that are not read yet.
    pub(super) received: AtomicU64,
    /// Wakes the ring's thread.
    pub(super) bell: Arc<Bell>,
}

impl RemoteQueue {
    pub(super) fn new(bell: &Arc<Bell>) -> RemoteQueue {
        RemoteQueue {
            operations: SegQueue::new(),
            parking: Parking::default(),
            ended: AtomicBool::new(false),
            received: AtomicU64::new(0),
            bell: Arc::clone(bell),
        }
    }

    /// Run the operation at once on the ring's thread; on any other thread, queue it.
    pub(super) fn run(self: &Arc<Self>, operation: RemoteOperation) {
        let mut operation = Some(operation);
        // The ring is borrowed only while it takes in completions, which calls no task.
        let _ = RING.try_with(|ring| {
            let Ok(mut ring) = ring.try_borrow_mut() else { return };
            if let Some(ring) = &mut *ring
                && Arc::ptr_eq(&ring.remote_queue, self)
                && let Some(operation) = operation.take()
            {
                ring.run_remote(operation);
            }
        });
        let Some(operation) = operation else { return };
        self.operations.push(operation);
        if self.parking.must_be_woken() {
            self.bell.ring();
        }
        if self.has_ended() {
            while self.operations.pop().is_some() {}
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    /// From now on a thread that queues an operation wakes the ring. `false` if one is queued.
    pub(crate) fn fall_asleep(&self) -> bool {
        self.parking.fall_asleep();
        self.operations.is_empty()
    }

    /// From now on no thread needs to wake the ring.
    pub(crate) fn wake_up(&self) {
        self.parking.wake_up();
    }
}
