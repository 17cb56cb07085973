//! The receive operation of a connected socket. It moves bytes from the kernel to the socket's
//! queue. The *reader* is the task that reads that queue. Bytes are normally received before the
//! reader asks for them, which is called *read-ahead*.
//!
//! The ring, which is the core's io_uring or epoll driver, provides the kernel with *short* and
//! *long* buffers. On io_uring a socket changes between three modes:
//!
//! | mode | receives into | is chosen when |
//! |---|---|---|
//! | multishot | short buffers | the socket is new, or several receives in a row were small |
//! | once | a long buffer | several short buffers in a row were full, or unread bytes pile up |
//! | into a piece | a new `Vec` for the queue, called a *piece* | a long buffer was full |
//!
//! **Bytes in flight are bounded.** A multishot receive fills many buffers in a row before a
//! cancellation takes effect, so the kernel is told to end it after
//! [`limits::RING_MULTISHOT_BYTES_MAX`], if it can. It gets short buffers, and serves sockets with
//! small messages: requests, answers, cells. Bulk data uses *single* receives (the mode *once*),
//! each of which fills at most one long buffer.
//!
//! **A full long buffer ends the read-ahead.** Bytes that wait in the socket's queue drop out of
//! the CPU cache, and are copied once more. So after a full long buffer, further bytes stay in the
//! kernel until the reader has emptied the queue. They are then received directly into pieces,
//! until a receive returns fewer bytes than a short buffer holds. A receive into a piece never
//! waits, so an idle socket holds no piece. A reader that consumes its pieces quickly gets larger
//! pieces.
//!
//! Two fields of [`SocketState`] choose the mode of the next receive:
//!
//! * `is_reader_behind` means that the read-ahead has ended: the last receive filled a long
//!   buffer, or put at least a short buffer's bytes into a piece. The next one goes into a piece.
//! * `single_receives_left` is 0 while the socket may use the multishot mode. Otherwise it counts
//!   the small single receives that must still occur in a row before the socket returns to that
//!   mode.
//!
//! When [`limits::SOCKET_RECEIVED_BYTES_MAX`] bytes wait for the reader, receiving stops; it starts
//! again when the reader reads. While memory is scarce ([`overload::is_scarce`]) the bound is
//! lower. When the kernel finds no free buffer (`ENOBUFS`), the receive restarts as soon as the
//! ring has processed the pending completions and given their buffers back; no timer is involved.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use io_uring::{opcode, squeue, types};
use nix::sys::socket::{self, MsgFlags};
use rustbalance_types::overload;

use super::RemoteOperation;
use super::buffers::{self, Buffers};
use super::completion::{Completion, Next, OpAttempt};
use super::connected_socket::{ConnectedSocket, ReceiveEnd, SocketState, unread_bytes_max};
use super::pool;
use super::slots::OpKey;
use super::tick::Tick;
use crate::{limits, time};

/// Whether the kernel accepts a limit for a multishot receive. The ring that sees the first refusal
/// clears it, and every ring reads it.
static HAS_MULTISHOT_LIMIT: AtomicBool = AtomicBool::new(true);

/// Sets the field `optlen` of a `struct io_uring_sqe`, which limits a multishot receive. Only the
/// latest versions of the crate `io-uring` can set it, and a program may have an earlier one.
fn with_optlen(mut entry: squeue::Entry, optlen: u32) -> squeue::Entry {
    const OPTLEN_AT: usize = 44;
    const { assert!(size_of::<squeue::Entry>() == 64) };
    // SAFETY: an `Entry` is `repr(C)`, and has only the kernel's struct. That has an aligned `u32`
    // at this offset, for which any value is valid.
    unsafe { std::ptr::from_mut(&mut entry).byte_add(OPTLEN_AT).cast::<u32>().write(optlen) };
    entry
}

#[derive(Debug)]
pub(super) struct Receive {
    pub(super) socket: Arc<ConnectedSocket>,
    mode: ReceiveMode,
    /// Whether this is a multishot receive with a limit of bytes.
    is_limited: bool,
    /// The destination in [`ReceiveMode::IntoPiece`]. Not touched while the operation is in flight.
    piece: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReceiveMode {
    /// io_uring receives repeatedly, into short buffers.
    Multishot,
    /// io_uring receives once, into a long buffer.
    Once,
    /// io_uring receives once, without waiting, into a piece that then joins the socket's queue.
    IntoPiece,
    /// Without io_uring: this thread calls `recv(2)` repeatedly, into long buffers.
    Epoll,
}

/// How many receives this thread has started, and how many completions they had.
#[cfg(test)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ReceiveCounts {
    pub(super) begun: u64,
    pub(super) completed: u64,
}

#[cfg(test)]
thread_local! {
    pub(super) static COUNTS: std::cell::Cell<ReceiveCounts> = const {
        std::cell::Cell::new(ReceiveCounts { begun: 0, completed: 0 })
    };
}

/// Returns an empty piece for the next receive. The piece is larger if the reader has consumed the
/// previous one quickly, and largest if the reader also takes whole pieces out of the queue, as a
/// link to a relay does.
fn next_piece(state: &mut SocketState) -> Vec<u8> {
    let now = time::cached_now();
    let previous_at = state.piece_begun_at.replace(now);
    let is_quick =
        previous_at.is_some_and(|at| now < at + Duration::from_millis(limits::PIECE_QUICK_MS));
    let capacity = if !is_quick || overload::is_scarce() {
        limits::RING_BUFFER_BYTES
    } else if state.takes_pieces {
        limits::LINK_PIECE_BYTES_MAX
    } else {
        limits::SHARED_BUFFER_BYTES_MAX
    };
    pool::take(capacity)
}

impl Receive {
    /// Creates the socket's next receive operation, which `key` will identify. Returns `None` if a
    /// receive is in flight, the reader must empty the queue first, or receiving has ended.
    pub(super) fn next(
        socket: Arc<ConnectedSocket>,
        key: OpKey,
        is_uring: bool,
    ) -> Option<Receive> {
        let mut state = socket.state.lock();
        state.is_receive_requested = false;
        let has_ended = state.closed || state.has_stopped_receiving || state.receive_end.is_some();
        if state.receiving.is_some() || state.waits_for_reader() || has_ended {
            return None;
        }
        state.receiving = Some(key);
        state.full_in_a_row = 0;
        let mode = if !is_uring {
            ReceiveMode::Epoll
        } else if state.is_reader_behind {
            ReceiveMode::IntoPiece
        } else if state.single_receives_left == 0
            && !state.has_stopped_reading_ahead
            && !overload::is_scarce()
        {
            ReceiveMode::Multishot
        } else {
            ReceiveMode::Once
        };
        let piece =
            if mode == ReceiveMode::IntoPiece { next_piece(&mut state) } else { Vec::new() };
        drop(state);
        #[cfg(test)]
        COUNTS.with(|counts| counts.update(|old| ReceiveCounts { begun: old.begun + 1, ..old }));
        let is_limited =
            mode == ReceiveMode::Multishot && HAS_MULTISHOT_LIMIT.load(Ordering::Relaxed);
        Some(Receive { socket, mode, is_limited, piece })
    }

    /// Returns the entry for io_uring's submission queue.
    pub(super) fn entry(&self) -> squeue::Entry {
        let fd = types::Fd(self.socket.fd());
        if self.mode == ReceiveMode::Multishot {
            let bytes_max = if self.is_limited { limits::RING_MULTISHOT_BYTES_MAX } else { 0 };
            let receive = opcode::RecvMulti::new(fd, buffers::SHORT_GROUP_ID).build();
            return with_optlen(receive, bytes_max as u32);
        }
        if self.mode == ReceiveMode::IntoPiece {
            let start = self.piece.as_ptr().cast_mut();
            let room = self.piece.capacity() as u32;
            return opcode::Recv::new(fd, start, room).flags(libc::MSG_DONTWAIT).build();
        }
        // The kernel chooses the buffer; the length only bounds the number of bytes.
        opcode::Recv::new(fd, std::ptr::null_mut(), limits::RING_BUFFER_BYTES as u32)
            .buf_group(buffers::LONG_GROUP_ID)
            .build()
            .flags(squeue::Flags::BUFFER_SELECT)
    }

    /// With epoll: receive the available bytes into the buffer `buffer_id`, without blocking.
    pub(super) fn attempt(&self, buffer_id: u16, buffers: &mut Buffers) -> OpAttempt {
        let room = buffers.buffer_mut(buffer_id);
        match socket::recv(self.socket.fd(), room, MsgFlags::MSG_DONTWAIT) {
            Ok(0) => OpAttempt::Ended(Ok(0)),
            Ok(length) => {
                OpAttempt::Continues { result: length as u32, is_drained: length < room.len() }
            }
            Err(error) => OpAttempt::failed(error),
        }
    }

    /// Handle a completion: the kernel has received bytes, or will receive no more. `tick` has the
    /// ring's buffers, and collects the work that follows for the ring.
    pub(super) fn complete(
        self,
        key: OpKey,
        completion: Completion,
        tick: &mut Tick<'_>,
    ) -> Next<Receive> {
        #[cfg(test)]
        COUNTS.with(|counts| {
            counts.update(|old| ReceiveCounts { completed: old.completed + 1, ..old })
        });
        if self.mode == ReceiveMode::IntoPiece {
            self.complete_piece(completion, tick);
            return Next::Done;
        }
        let mut state = self.socket.state.lock();
        match completion.result {
            Ok(0) => state.receive_end = Some(ReceiveEnd::Eof),
            Ok(length) => match completion.buffer {
                Some(buffer_id) => self.queue_bytes(buffer_id, length as usize, &mut state, tick),
                None => state.receive_end = Some(ReceiveEnd::Failed(libc::EIO)),
            },
            // Cancelled, interrupted or out of buffers: the code below restarts the receive.
            Err(libc::ECANCELED | libc::ENOBUFS | libc::EINTR) => {}
            // Linux before 6.17 refuses the limit, so the receive restarts without it.
            Err(libc::EINVAL) if self.is_limited => {
                HAS_MULTISHOT_LIMIT.store(false, Ordering::Relaxed);
            }
            Err(errno) => state.receive_end = Some(ReceiveEnd::Failed(errno)),
        }
        tick.to_wake.extend(state.reader.take());
        if completion.more {
            let must_cancel = match self.mode {
                _ if state.has_stopped_reading_ahead => true,
                // `queue_bytes` has decided to change to single receives.
                ReceiveMode::Multishot => state.single_receives_left > 0,
                _ => state.received.len() > unread_bytes_max(),
            };
            if must_cancel && !state.is_cancelling_receive {
                state.is_cancelling_receive = true;
                tick.to_cancel.push(key);
            }
            drop(state);
            return Next::Wait(self);
        }
        state.receiving = None;
        state.is_cancelling_receive = false;
        let may_continue = state.receive_end.is_none() && !state.closed && !state.is_reader_behind;
        let unread_after_next = state.received.len() + tick.buffers.long.bytes();
        drop(state);
        if may_continue && unread_after_next <= unread_bytes_max() {
            let had_no_buffer = completion.result == Err(libc::ENOBUFS);
            let requests =
                if had_no_buffer { &mut tick.starved_receives } else { &mut tick.next_requests };
            requests.push(RemoteOperation::Receive(self.socket));
        }
        Next::Done
    }

    /// Handle the completion of a receive into a piece: queue the piece for the reader. If the
    /// piece has fewer bytes than a short buffer holds, the read-ahead resumes.
    fn complete_piece(self, completion: Completion, tick: &mut Tick<'_>) {
        let Receive { socket, mut piece, .. } = self;
        let mut state = socket.state.lock();
        state.receiving = None;
        state.is_cancelling_receive = false;
        state.is_reader_behind = false;
        match completion.result {
            Ok(0) => state.receive_end = Some(ReceiveEnd::Eof),
            Ok(length) => {
                let length = length as usize;
                assert!(length <= piece.capacity(), "the kernel keeps to the room");
                // SAFETY: the piece was empty, and the kernel has written `length` bytes into it.
                unsafe { piece.set_len(length) };
                socket.note_received(length);
                state.is_reader_behind = length >= limits::RING_SHORT_BUFFER_BYTES;
                state.received.push(std::mem::take(&mut piece));
            }
            Err(libc::EAGAIN | libc::ECANCELED | libc::ENOBUFS | libc::EINTR) => {}
            Err(errno) => state.receive_end = Some(ReceiveEnd::Failed(errno)),
        }
        pool::recycle(piece);
        tick.to_wake.extend(state.reader.take());
        let may_continue = state.receive_end.is_none() && !state.closed && !state.is_reader_behind;
        drop(state);
        if may_continue {
            tick.next_requests.push(RemoteOperation::Receive(socket));
        }
    }

    /// Move `length` received bytes from the buffer `buffer_id` to the socket's queue, and record
    /// which mode the next receive should use.
    fn queue_bytes(
        &self,
        buffer_id: u16,
        length: usize,
        state: &mut SocketState,
        tick: &mut Tick<'_>,
    ) {
        let short_buffer_bytes = tick.buffers.short.bytes();
        let unread_before = state.received.len();
        let buffers = match self.mode {
            ReceiveMode::Multishot => &mut tick.buffers.short,
            _ => &mut tick.buffers.long,
        };
        buffers.take(buffer_id, length, &mut state.received);
        self.socket.note_received(length);
        match self.mode {
            ReceiveMode::Multishot => {
                let is_full = length == short_buffer_bytes;
                state.full_in_a_row =
                    if is_full { state.full_in_a_row.saturating_add(1) } else { 0 };
                if state.full_in_a_row >= limits::RING_FULL_IN_A_ROW
                    || state.received.len() > limits::RING_BUFFER_BYTES
                {
                    state.single_receives_left = limits::RING_RECEIVES_ONCE;
                }
            }
            ReceiveMode::Once if unread_before == 0 && length < short_buffer_bytes => {
                state.single_receives_left = state.single_receives_left.saturating_sub(1);
            }
            ReceiveMode::Once => {
                state.single_receives_left = limits::RING_RECEIVES_ONCE;
                state.is_reader_behind = length == limits::RING_BUFFER_BYTES;
            }
            ReceiveMode::IntoPiece | ReceiveMode::Epoll => {}
        }
    }
}
