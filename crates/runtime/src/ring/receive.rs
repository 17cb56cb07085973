//! Receive: into the core's provided buffers, for as long as the socket's reader keeps up.
//!
//! ```text
//!                       several full buffers in a row, or the reader is behind
//!   multishot receive  -------------------------------------------------------->  single receives
//!   (short buffers)    <--------------------------------------------------------  (long buffers)
//!                       several small receives in a row, and the reader keeps up
//! ```
//!
//! **Bytes in flight are bounded.** A multishot receive fills up to
//! [`limits::RING_MULTISHOT_RETRIES`] buffers in a row before a cancellation takes effect. So it
//! gets short buffers, and serves sockets with small messages: requests, answers, cells. For bulk
//! data, single receives fill long buffers.
//!
//! **A full long buffer ends the read-ahead.** Bytes that wait in this process's queue for the
//! socket leave the CPU cache, and are copied once more. So further bytes stay in the kernel until
//! the reader has emptied the queue. They then go directly into a *piece*, a new queued `Vec`,
//! until a receive returns less than a long buffer. A receive into a piece never waits, so an idle
//! socket holds no piece. A reader that consumes its pieces quickly gets larger pieces.
//!
//! When [`limits::SOCKET_RECEIVED_BYTES_MAX`] bytes wait for the reader, receiving stops; it starts
//! again when the reader reads. While memory is scarce ([`overload::is_scarce`]) the bound is
//! lower. When the kernel finds no buffer (`ENOBUFS`), the receive restarts as soon as the ring has
//! given this turn's buffers back to the kernel; no timer is involved.

use std::sync::Arc;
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

#[derive(Debug)]
pub(super) struct Receive {
    pub(super) socket: Arc<ConnectedSocket>,
    mode: ReceiveMode,
    /// The memory of [`ReceiveMode::IntoPiece`]. Not touched while the operation is in flight.
    piece: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReceiveMode {
    /// By the kernel, repeatedly, into short buffers.
    Multishot,
    /// By the kernel, once, into a long buffer.
    Once,
    /// By the kernel, once and without waiting, into a piece of the socket's queue.
    IntoPiece,
    /// By this thread (with epoll), repeatedly, into long buffers.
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

/// Returns an empty piece for a reader that has consumed its last piece.
fn next_piece(state: &mut SocketState) -> Vec<u8> {
    let now = time::now();
    let last = state.piece_begun_at.replace(now);
    let is_quick = last.is_some_and(|at| now < at + Duration::from_millis(limits::PIECE_QUICK_MS));
    pool::take(match is_quick && !overload::is_scarce() {
        true if state.takes_pieces => limits::LINK_PIECE_BYTES_MAX,
        true => rustbalance_circuit::limits::SHARED_BUFFER_BYTES_MAX,
        false => limits::RING_BUFFER_BYTES,
    })
}

impl Receive {
    /// Creates a socket's next receive, with this key. `None` if a receive is in flight, the reader
    /// must catch up first, or receiving has ended.
    pub(super) fn next(
        socket: Arc<ConnectedSocket>,
        key: OpKey,
        is_uring: bool,
    ) -> Option<Receive> {
        let mut state = socket.state();
        state.asked = false;
        let has_to_read = state.is_reader_behind && state.received.len() > 0;
        let is_over = state.closed || state.has_stopped_receiving || state.end.is_some();
        if state.receiving.is_some() || has_to_read || is_over {
            return None;
        }
        state.receiving = Some(key);
        state.full_in_a_row = 0;
        let mode = match is_uring {
            false => ReceiveMode::Epoll,
            true if state.is_reader_behind => ReceiveMode::IntoPiece,
            true if state.single_receives_left == 0 && !overload::is_scarce() => {
                ReceiveMode::Multishot
            }
            true => ReceiveMode::Once,
        };
        let piece =
            if mode == ReceiveMode::IntoPiece { next_piece(&mut state) } else { Vec::new() };
        drop(state);
        #[cfg(test)]
        COUNTS.with(|counts| counts.update(|old| ReceiveCounts { begun: old.begun + 1, ..old }));
        Some(Receive { socket, mode, piece })
    }

    pub(super) fn entry(&self) -> squeue::Entry {
        let fd = types::Fd(self.socket.fd());
        if self.mode == ReceiveMode::Multishot {
            return opcode::RecvMulti::new(fd, buffers::SHORT).build();
        }
        if self.mode == ReceiveMode::IntoPiece {
            let (start, room) = (self.piece.as_ptr().cast_mut(), self.piece.capacity() as u32);
            return opcode::Recv::new(fd, start, room).flags(libc::MSG_DONTWAIT).build();
        }
        // The kernel chooses the buffer; the length only bounds the number of bytes.
        opcode::Recv::new(fd, std::ptr::null_mut(), limits::RING_BUFFER_BYTES as u32)
            .buf_group(buffers::LONG)
            .build()
            .flags(squeue::Flags::BUFFER_SELECT)
    }

    /// Receive the available bytes into buffer `number`, without blocking.
    pub(super) fn attempt(&self, number: u16, buffers: &mut Buffers) -> OpAttempt {
        let room = buffers.room(number);
        match socket::recv(self.socket.fd(), room, MsgFlags::MSG_DONTWAIT) {
            Ok(0) => OpAttempt::Ended(Ok(0)),
            Ok(length) => {
                OpAttempt::Continues { result: length as u32, is_drained: length < room.len() }
            }
            Err(error) => OpAttempt::failed(error),
        }
    }

    /// Handle a completion: the kernel has received bytes, or will receive no more.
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
        let mut state = self.socket.state();
        match completion.result {
            Ok(0) => state.end = Some(ReceiveEnd::Done),
            Ok(length) => match completion.buffer {
                Some(number) => self.take(number, length as usize, &mut state, tick),
                None => state.end = Some(ReceiveEnd::Failed(libc::EIO)),
            },
            // Cancelled, interrupted or out of buffers: the code below restarts the receive.
            Err(libc::ECANCELED | libc::ENOBUFS | libc::EINTR) => {}
            Err(number) => state.end = Some(ReceiveEnd::Failed(number)),
        }
        tick.wake.extend(state.reader.take());
        if completion.more {
            let stop = match self.mode {
                ReceiveMode::Multishot => state.single_receives_left > 0,
                _ => state.received.len() > unread_bytes_max(),
            };
            if stop && !state.stopping {
                state.stopping = true;
                tick.cancel.push(key);
            }
            drop(state);
            return Next::Wait(self);
        }
        state.receiving = None;
        state.stopping = false;
        let wanted = state.end.is_none() && !state.closed && !state.is_reader_behind;
        let unread_after_next = state.received.len() + tick.buffers.long.bytes();
        drop(state);
        if wanted && unread_after_next <= unread_bytes_max() {
            let starved = completion.result == Err(libc::ENOBUFS);
            let list = if starved { &mut tick.starved } else { &mut tick.later };
            list.push(RemoteOperation::Receive(self.socket));
        }
        Next::Done
    }

    /// Hand the piece to the reader. If it holds less than a long buffer, the read-ahead resumes.
    fn complete_piece(self, completion: Completion, tick: &mut Tick<'_>) {
        let Receive { socket, mut piece, .. } = self;
        let mut state = socket.state();
        state.receiving = None;
        state.stopping = false;
        state.is_reader_behind = false;
        match completion.result {
            Ok(0) => state.end = Some(ReceiveEnd::Done),
            Ok(length) => {
                let length = length as usize;
                assert!(length <= piece.capacity(), "the kernel keeps to the room");
                // SAFETY: the piece was empty, and the kernel has written `length` bytes into it.
                unsafe { piece.set_len(length) };
                socket.note_received(length);
                state.is_reader_behind = length >= limits::RING_BUFFER_BYTES;
                state.received.push(std::mem::take(&mut piece));
            }
            Err(libc::EAGAIN | libc::ECANCELED | libc::ENOBUFS | libc::EINTR) => {}
            Err(number) => state.end = Some(ReceiveEnd::Failed(number)),
        }
        pool::give_back(piece);
        tick.wake.extend(state.reader.take());
        let wanted = state.end.is_none() && !state.closed && !state.is_reader_behind;
        drop(state);
        if wanted {
            tick.later.push(RemoteOperation::Receive(socket));
        }
    }

    /// Take the received bytes, and decide how to receive next.
    fn take(&self, number: u16, length: usize, state: &mut SocketState, tick: &mut Tick<'_>) {
        let short_bytes = tick.buffers.short.bytes();
        let before = state.received.len();
        let buffers = match self.mode {
            ReceiveMode::Multishot => &mut tick.buffers.short,
            _ => &mut tick.buffers.long,
        };
        buffers.take(number, length, &mut state.received);
        self.socket.note_received(length);
        match self.mode {
            ReceiveMode::Multishot => {
                let full = length == short_bytes;
                state.full_in_a_row = if full { state.full_in_a_row.saturating_add(1) } else { 0 };
                if state.full_in_a_row >= limits::RING_FULL_IN_A_ROW
                    || state.received.len() > limits::RING_BUFFER_BYTES
                {
                    state.single_receives_left = limits::RING_RECEIVES_ONCE;
                }
            }
            ReceiveMode::Once if before == 0 && length < short_bytes => {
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
