//! The queue through which a socket's handle, on any thread, asks the ring's own thread to start or
//! cancel an operation. `Ring::turn` empties the queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crossbeam_queue::SegQueue;

use super::connect::Connect;
use super::connected_socket::ConnectedSocket;
use super::listening_socket::ListeningSocket;
use super::slots::OpKey;
use super::wake::WakeFd;
use super::watched_socket::WatchedSocket;
use crate::limits;
use crate::park::Parking;

/// A request that only the ring's own thread can carry out.
#[derive(Debug)]
pub(super) enum RemoteOperation {
    /// Start receiving on a socket, unless a receive is in flight.
    Receive(Arc<ConnectedSocket>),
    /// Send a socket's outgoing bytes.
    Send(Arc<ConnectedSocket>),
    /// The socket's handle is gone.
    Close(Arc<ConnectedSocket>),
    Connect(Connect),
    /// Start accepting on a listener, unless an accept is in flight.
    Accept(Arc<ListeningSocket>),
    /// Start watching a socket, unless it is already watched.
    Watch(Arc<WatchedSocket>),
    Cancel(OpKey),
}

// A socket's queued operations take less memory than the buffer that an idle socket keeps.
const _: () = assert!(
    limits::REMOTE_OPERATIONS_PER_SOCKET_MAX * size_of::<RemoteOperation>()
        < limits::SOCKET_BYTES_KEPT
);

/// The part of a ring that other threads share.
#[derive(Debug)]
pub struct RemoteQueue {
    /// Requests from other threads. Each descriptor has at most
    /// [`limits::REMOTE_OPERATIONS_PER_SOCKET_MAX`], so the queue needs no other bound.
    pub(super) operations: SegQueue<RemoteOperation>,
    /// Whether the ring's thread waits in the kernel.
    pub(super) parking: Parking,
    pub(super) ended: AtomicBool,
    /// Bytes that the sockets have received and that are not read yet.
    pub(super) received: AtomicU64,
    /// Wakes the ring's thread.
    pub(super) wake_fd: Arc<WakeFd>,
}

impl RemoteQueue {
    pub(super) fn new(wake_fd: &Arc<WakeFd>) -> RemoteQueue {
        RemoteQueue {
            operations: SegQueue::new(),
            parking: Parking::default(),
            ended: AtomicBool::new(false),
            received: AtomicU64::new(0),
            wake_fd: Arc::clone(wake_fd),
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    /// Mark the ring as asleep, so that a thread that queues an operation wakes it. Returns `false`
    /// if an operation is already queued.
    pub(crate) fn fall_asleep(&self) -> bool {
        self.parking.fall_asleep();
        self.operations.is_empty()
    }

    /// Mark the ring as awake, so that other threads need not wake it.
    pub(crate) fn wake_up(&self) {
        self.parking.wake_up();
    }
}
