//! Requests from other threads to a *ring*, the io_uring or epoll driver of one core.
//!
//! A socket's handle may be used on any thread, but only the ring's own thread can start or cancel
//! an operation. So the handle queues a request here, and `Ring::turn` carries it out in the next
//! iteration of the ring's event loop.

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
    /// End the operations of a socket whose handle was dropped. Written bytes are still sent.
    Close(Arc<ConnectedSocket>),
    Connect(Connect),
    /// Start accepting on a listener, unless an accept is in flight.
    Accept(Arc<ListeningSocket>),
    /// Start polling a socket's readiness, unless such a poll is in flight.
    Watch(Arc<WatchedSocket>),
    Cancel(OpKey),
}

// The requests that one socket can queue take less memory than the buffer of an idle socket.
const _: () = assert!(
    limits::REMOTE_OPERATIONS_PER_SOCKET_MAX * size_of::<RemoteOperation>()
        < limits::SOCKET_BYTES_KEPT
);

/// The part of a ring that other threads share.
#[derive(Debug)]
pub struct RemoteQueue {
    /// Requests from other threads. Each socket has at most
    /// [`limits::REMOTE_OPERATIONS_PER_SOCKET_MAX`] requests here, so the queue needs no bound.
    pub(super) operations: SegQueue<RemoteOperation>,
    /// Whether the ring's thread waits in the kernel.
    pub(crate) parking: Parking,
    /// Whether the ring has shut down, or is cancelling its operations in order to do so.
    pub(super) ended: AtomicBool,
    /// The number of bytes that the ring's sockets have received and that no task has read yet.
    pub(super) unread_bytes: AtomicU64,
    /// Wakes the ring's thread.
    pub(super) wake_fd: Arc<WakeFd>,
}

impl RemoteQueue {
    pub(super) fn new(wake_fd: &Arc<WakeFd>) -> RemoteQueue {
        RemoteQueue {
            operations: SegQueue::new(),
            parking: Parking::default(),
            ended: AtomicBool::new(false),
            unread_bytes: AtomicU64::new(0),
            wake_fd: Arc::clone(wake_fd),
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    /// Mark the ring as asleep, so that a thread that queues a request wakes it. Returns whether
    /// the ring may sleep, which it may not if a request is already queued.
    pub(crate) fn fall_asleep(&self) -> bool {
        self.parking.fall_asleep();
        self.operations.is_empty()
    }
}
