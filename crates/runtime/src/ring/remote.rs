//! The queue of remote operations: how a socket's handle, on any thread, has the ring's own thread
//! begin or cancel an operation. `Ring::turn` empties the queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crossbeam_queue::SegQueue;

use super::connect::Connect;
use super::connected_socket::ConnectedSocket;
use super::listening_socket::ListeningSocket;
use super::slots::OpKey;
use super::wake::Bell;
use super::watched_socket::WatchedSocket;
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
    pub(super) parking: Parking,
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
