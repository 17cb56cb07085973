//! The state of a connected socket on a ring (a data core's io_uring or epoll driver). It is shared
//! between the *handle* that tasks read and write (`socket.rs`) and the ring's operations
//! (`receive.rs`, `send.rs`).

use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;
use std::time::Instant;

use rustbalance_types::overload;
use rustbalance_types::sync::Mutex;

use super::RemoteQueue;
use super::bytes::ByteQueue;
use super::outgoing::OutgoingBytes;
use super::slots::OpKey;
use crate::limits;

/// Returns how many received bytes may wait for a reader: fewer while memory is scarce.
pub(super) fn unread_bytes_max() -> usize {
    if overload::is_scarce() {
        limits::SOCKET_RECEIVED_BYTES_SHORT
    } else {
        limits::SOCKET_RECEIVED_BYTES_MAX
    }
}

/// Why a socket receives nothing more.
#[derive(Clone, Copy, Debug)]
pub(super) enum ReceiveEnd {
    /// The peer has closed its sending direction.
    Eof,
    /// Receiving has failed with this errno value.
    Failed(i32),
}

/// The buffers, operations and wakers of a connected socket.
#[derive(Debug, Default)]
pub(super) struct SocketState {
    /// Received and not read yet.
    pub(super) received: ByteQueue,
    /// Whether the ring was asked to receive and has not begun yet.
    pub(super) is_receive_requested: bool,
    /// The operation that receives, while there is one.
    pub(super) receiving: Option<OpKey>,
    /// Whether the receive operation is being cancelled.
    pub(super) is_cancelling_receive: bool,
    /// Whether the handle has stopped receiving for good. Further bytes stay in the kernel, where
    /// another process can read them.
    pub(super) has_stopped_receiving: bool,
    /// Selects the kind of receive. At 0 the socket normally uses one multishot receive. Above 0 it
    /// uses single receives, which complete only once. Each small single receive counts this down,
    /// and a larger one resets it to [`limits::RING_RECEIVES_ONCE`].
    pub(super) single_receives_left: u8,
    /// How many buffers in a row the multishot receive has filled completely.
    pub(super) full_in_a_row: u8,
    /// Whether the last receive returned at least [`limits::RING_BUFFER_BYTES`], which shows that
    /// bytes arrive faster than they are read. The next receive then waits until the reader has
    /// emptied `received`.
    pub(super) is_reader_behind: bool,
    /// Whether every receive waits until the reader has emptied `received`.
    pub(super) has_stopped_reading_ahead: bool,
    /// The start time of the last receive that went directly into a *piece*, one of the vectors of
    /// `received`. It shows how fast the reader consumes pieces.
    pub(super) piece_begun_at: Option<Instant>,
    /// Whether the reader takes whole pieces out of `received` instead of copying their bytes. The
    /// reader of a link to a relay does that.
    pub(super) takes_pieces: bool,
    /// Set when nothing more will be received.
    pub(super) receive_end: Option<ReceiveEnd>,
    /// The task that waits for bytes.
    pub(super) reader: Option<Waker>,
    /// Written and not given to the kernel yet.
    pub(super) outgoing: Option<Box<OutgoingBytes>>,
    /// Lowers the bound of `outgoing`, which is [`limits::SOCKET_OUTGOING_BYTES_MAX`], by this many
    /// bytes. It is 0 except on a slow link to a relay.
    pub(super) outgoing_reduction_bytes: u16,
    /// The operation that sends, while there is one.
    pub(super) sending: Option<OpKey>,
    /// Whether the ring was already asked to send the outgoing bytes.
    pub(super) is_send_requested: bool,
    /// The errno value, once nothing more can be sent.
    pub(super) send_failed: Option<i32>,
    /// The task that waits for room, or for everything to be sent.
    pub(super) writer: Option<Waker>,
    /// Whether the handle is gone.
    pub(super) closed: bool,
}

impl SocketState {
    /// Whether all written bytes were sent.
    pub(super) fn has_sent_all(&self) -> bool {
        self.outgoing.is_none() && self.sending.is_none()
    }

    /// Returns how many more bytes may be written.
    pub(super) fn room(&self) -> usize {
        let waiting = self.outgoing.as_ref().map_or(0, |outgoing| outgoing.len());
        limits::SOCKET_OUTGOING_BYTES_MAX
            .saturating_sub(waiting + usize::from(self.outgoing_reduction_bytes))
    }

    /// Whether the next receive has to wait until the reader has emptied the queue.
    pub(super) fn waits_for_reader(&self) -> bool {
        (self.is_reader_behind || self.has_stopped_reading_ahead) && self.received.len() > 0
    }

    /// Whether a receive should start: the reader has caught up, and no receive is in flight.
    pub(super) fn should_receive(&self) -> bool {
        let has_caught_up =
            !self.waits_for_reader() && self.received.len() <= unread_bytes_max() / 2;
        has_caught_up && self.receiving.is_none() && self.receive_end.is_none()
    }

    /// Whether the caller must ask the ring to receive. Returns `true` only once until the ring has
    /// handled the request.
    pub(super) fn ask_to_receive(&mut self) -> bool {
        self.should_receive() && !std::mem::replace(&mut self.is_receive_requested, true)
    }
}

/// The part of a connected socket that its handle and its operations share.
#[derive(Debug)]
pub(super) struct ConnectedSocket {
    /// The descriptor; closed when the handle and the last operation are gone.
    pub(super) fd: OwnedFd,
    pub(super) remote_queue: Arc<RemoteQueue>,
    pub(super) state: Mutex<SocketState>,
}

impl ConnectedSocket {
    /// Returns the raw descriptor, for an operation that keeps this socket alive.
    pub(super) fn fd(&self) -> RawFd {
        self.fd.as_raw_fd()
    }

    /// Add received bytes to the ring's count of unread bytes.
    pub(super) fn note_received(&self, bytes: usize) {
        self.remote_queue.unread_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Subtract bytes that were read or discarded from the ring's count of unread bytes.
    pub(super) fn note_read(&self, bytes: usize) {
        if bytes > 0 {
            self.remote_queue.unread_bytes.fetch_sub(bytes as u64, Ordering::Relaxed);
        }
    }
}

impl Drop for ConnectedSocket {
    fn drop(&mut self) {
        let unread = self.state.lock().received.len();
        self.note_read(unread);
    }
}
