//! The state that a connected socket's handle (`socket`) shares with its operations (`receive`,
//! `send`).

use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Instant;

use rustbalance_types::overload;

use super::RemoteQueue;
use super::bytes::ByteQueue;
use super::outgoing::OutgoingBytes;
use super::slots::OpKey;
use crate::limits;

/// Returns how many received bytes may wait for a reader.
pub(super) fn unread_bytes_max() -> usize {
    match overload::is_scarce() {
        true => limits::SOCKET_RECEIVED_BYTES_SHORT,
        false => limits::SOCKET_RECEIVED_BYTES_MAX,
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum ReceiveEnd {
    /// The peer has closed its sending direction.
    Done,
    Failed(i32),
}

/// The buffers, operations and wakers of a connected socket.
#[derive(Debug, Default)]
pub(super) struct SocketState {
    /// Received and not read yet.
    pub(super) received: ByteQueue,
    /// Whether the ring was asked to receive and has not begun yet.
    pub(super) asked: bool,
    /// The operation that receives, while there is one.
    pub(super) receiving: Option<OpKey>,
    /// Whether the receive operation is being cancelled.
    pub(super) stopping: bool,
    /// Whether receiving has stopped for good, so that another process can read the further bytes.
    pub(super) has_stopped_receiving: bool,
    /// Single receives that are left before the socket returns to a multishot receive.
    pub(super) single_receives_left: u8,
    /// Buffers that the multishot receive has filled, in a row.
    pub(super) full_in_a_row: u8,
    /// Whether the last receive filled a long buffer. The next receive then waits until the reader
    /// has emptied the queue.
    pub(super) is_reader_behind: bool,
    /// When the last receive began that writes directly into a piece (a vector) of `received`.
    pub(super) piece_begun_at: Option<Instant>,
    /// Whether the reader takes whole pieces, as a link does.
    pub(super) takes_pieces: bool,
    /// Set when nothing more will be received.
    pub(super) end: Option<ReceiveEnd>,
    /// The task that waits for bytes.
    pub(super) reader: Option<Waker>,
    /// Written and not given to the kernel yet.
    pub(super) outgoing: Option<Box<OutgoingBytes>>,
    /// The operation that sends, while there is one.
    pub(super) sending: Option<OpKey>,
    /// Whether the ring was already asked to send the outgoing bytes.
    pub(super) dirty: bool,
    /// The errno value, once nothing more can be sent.
    pub(super) send_failed: Option<i32>,
    /// The task that waits for room, or for everything to be sent.
    pub(super) writer: Option<Waker>,
    /// Whether the handle is gone.
    pub(super) closed: bool,
}

impl SocketState {
    pub(super) fn is_sent(&self) -> bool {
        self.outgoing.is_none() && self.sending.is_none()
    }

    /// Returns how many more bytes may be written.
    pub(super) fn room(&self) -> usize {
        let waiting = self.outgoing.as_ref().map_or(0, |outgoing| outgoing.len());
        limits::SOCKET_OUTGOING_BYTES_MAX.saturating_sub(waiting)
    }

    /// Whether the reader has caught up, and no operation receives.
    pub(super) fn should_receive(&self) -> bool {
        let low = if self.is_reader_behind { 0 } else { unread_bytes_max() / 2 };
        self.received.len() <= low && self.receiving.is_none() && self.end.is_none()
    }

    /// Whether the caller must ask the ring to receive. Returns `true` only once until the ring has
    /// handled the request.
    pub(super) fn ask_to_receive(&mut self) -> bool {
        self.should_receive() && !std::mem::replace(&mut self.asked, true)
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
    pub(super) fn state(&self) -> MutexGuard<'_, SocketState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the raw descriptor, for an operation that keeps this socket alive.
    pub(super) fn fd(&self) -> RawFd {
        self.fd.as_raw_fd()
    }

    pub(super) fn note_received(&self, bytes: usize) {
        self.remote_queue.received.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Subtract bytes that were read or discarded from the ring's count of unread bytes.
    pub(super) fn note_read(&self, bytes: usize) {
        if bytes > 0 {
            self.remote_queue.received.fetch_sub(bytes as u64, Ordering::Relaxed);
        }
    }
}

impl Drop for ConnectedSocket {
    fn drop(&mut self) {
        let left = self.state().received.len();
        self.note_read(left);
    }
}
