//! Receive: into the core's provided buffers, for as long as the socket's reader keeps up.
//!
//! ```text
//!                      much comes at once, or the reader is behind
//!   goes on (multishot) ------------------------------------------> one at a time
//!    short buffers      <------------------------------------------   long buffers
//!                      a few that brought little, each read at once
//! ```
//!
//! **What is in flight is bounded.** In a multishot receive the kernel does not ask before it goes
//! on: it fills up to [`limits::RING_MULTISHOT_RETRIES`] buffers in a row before a cancellation
//! takes effect. So such a receive gets short buffers, and is for sockets with little at a time:
//! requests, answers, cells. Where much comes, single receives fill long buffers.
//!
//! **A full long buffer ends the reading ahead.** Bytes that wait here leave the processor's cache,
//! and are copied once more. So they stay in the kernel until the reader has used up the last
//! piece, and are then received straight into the next one, until less than a long buffer comes.
//! Such a receive never waits, so an idle socket holds no piece. A reader that uses its pieces up
//! quickly gets larger ones.
//!
//! When [`limits::SOCKET_RECEIVED_BYTES_MAX`] bytes wait for the reader, receiving stops; it starts
//! again when the reader reads. While memory is scarce ([`overload::is_scarce`]) the bound is
//! lower. When the kernel finds no buffer (`ENOBUFS`), the socket waits until the buffers of this
//! turn are provided again, and never for a timer.

use std::sync::Arc;
use std::time::Duration;

use io_uring::{opcode, squeue, types};
use nix::sys::socket::{self, MsgFlags};
use rustbalance_types::overload;

use super::RemoteOperation;
use super::buffers::{self, Buffers};
use super::completion::{Completion, Next, OpAttempt};
use super::connected_socket::{ConnectedSocket, ReceiveEnd, SocketState, waiting_max};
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
    /// By the kernel, over and over (multishot), into short buffers.
    GoesOn,
    /// By the kernel, once, into a long buffer.
    Once,
    /// By the kernel, once and without waiting, into a piece of the socket's queue.
    IntoPiece,
    /// By this thread, over and over, into long buffers.
    Attempted,
}

/// Operations of this thread that were begun, and their completions.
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

/// Returns the piece for a reader that has used up its last one.
fn next_piece(state: &mut SocketState) -> Vec<u8> {
    let now = time::now();
    let last = state.piece_at.replace(now);
    let is_quick = last.is_some_and(|at| now < at + Duration::from_millis(limits::PIECE_QUICK_MS));
    pool::take(match is_quick && !overload::is_scarce() {
        true if state.takes_pieces => limits::LINK_PIECE_BYTES_MAX,
        true => rustbalance_circuit::limits::SHARED_BUFFER_BYTES_MAX,
        false => limits::RING_BUFFER_BYTES,
    })
}

impl Receive {
    /// Receive for a socket under this key, unless it receives already or no more bytes will come.
    pub(super) fn next(
        socket: Arc<ConnectedSocket>,
        key: OpKey,
        by_kernel: bool,
    ) -> Option<Receive> {
        let mut state = socket.state();
        state.asked = false;
        let has_to_read = state.is_behind && state.received.len() > 0;
        let is_over = state.closed || state.is_given_up || state.end.is_some();
        if state.receiving.is_some() || has_to_read || is_over {
            return None;
        }
        (state.receiving, state.full_in_a_row) = (Some(key), 0);
        let mode = match by_kernel {
            false => ReceiveMode::Attempted,
            true if state.is_behind => ReceiveMode::IntoPiece,
            true if state.receives_once == 0 && !overload::is_scarce() => ReceiveMode::GoesOn,
            true => ReceiveMode::Once,
        };
        let piece =
            if mode == ReceiveMode::IntoPiece { next_piece(&mut state) } else { Vec::new() };
        drop(state);
        #[cfg(test)]
        COUNTS.with(|counts| counts.update(|one| ReceiveCounts { begun: one.begun + 1, ..one }));
        Some(Receive { socket, mode, piece })
    }

    pub(super) fn entry(&self) -> squeue::Entry {
        let fd = types::Fd(self.socket.fd());
        if self.mode == ReceiveMode::GoesOn {
            return opcode::RecvMulti::new(fd, buffers::SHORT).build();
        }
        if self.mode == ReceiveMode::IntoPiece {
            let (start, room) = (self.piece.as_ptr().cast_mut(), self.piece.capacity() as u32);
            return opcode::Recv::new(fd, start, room).flags(libc::MSG_DONTWAIT).build();
        }
        // The kernel chooses the buffer; this bounds the number of bytes.
        opcode::Recv::new(fd, std::ptr::null_mut(), limits::RING_BUFFER_BYTES as u32)
            .buf_group(buffers::LONG)
            .build()
            .flags(squeue::Flags::BUFFER_SELECT)
    }

    /// Receive what is there into buffer `number`.
    pub(super) fn attempt(&self, number: u16, buffers: &mut Buffers) -> OpAttempt {
        let room = buffers.room(number);
        match socket::recv(self.socket.fd(), room, MsgFlags::MSG_DONTWAIT) {
            Ok(0) => OpAttempt::Ended(Ok(0)),
            Ok(length) => OpAttempt::GoesOn { result: length as u32, all: length < room.len() },
            Err(error) => OpAttempt::failed(error),
        }
    }

    /// The kernel has received bytes, or will receive no more.
    pub(super) fn complete(
        self,
        key: OpKey,
        completion: Completion,
        tick: &mut Tick<'_>,
    ) -> Next<Receive> {
        #[cfg(test)]
        COUNTS.with(|counts| {
            counts.update(|one| ReceiveCounts { completed: one.completed + 1, ..one })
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
            // Cancelled by us, or no buffer: see below.
            Err(libc::ECANCELED | libc::ENOBUFS | libc::EINTR) => {}
            Err(number) => state.end = Some(ReceiveEnd::Failed(number)),
        }
        tick.wake.extend(state.reader.take());
        if completion.more {
            let stop = match self.mode {
                ReceiveMode::GoesOn => state.receives_once > 0,
                _ => state.received.len() > waiting_max(),
            };
            if stop && !state.stopping {
                state.stopping = true;
                tick.cancel.push(key);
            }
            drop(state);
            return Next::Wait(self);
        }
        (state.receiving, state.stopping) = (None, false);
        let wanted = state.end.is_none() && !state.closed && !state.is_behind;
        let next = state.received.len() + tick.buffers.long.bytes();
        drop(state);
        if wanted && next <= waiting_max() {
            let starved = completion.result == Err(libc::ENOBUFS);
            let list = if starved { &mut tick.starved } else { &mut tick.later };
            list.push(RemoteOperation::Receive(self.socket));
        }
        Next::Done
    }

    /// Hand the piece to the reader. If little has come, reading ahead begins again.
    fn complete_piece(self, completion: Completion, tick: &mut Tick<'_>) {
        let Receive { socket, mut piece, .. } = self;
        let mut state = socket.state();
        (state.receiving, state.stopping, state.is_behind) = (None, false, false);
        match completion.result {
            Ok(0) => state.end = Some(ReceiveEnd::Done),
            Ok(length) => {
                let length = length as usize;
                assert!(length <= piece.capacity(), "the kernel keeps to the room");
                // SAFETY: the piece was empty, and the kernel has written so many bytes into it.
                unsafe { piece.set_len(length) };
                socket.note_received(length);
                state.is_behind = length >= limits::RING_BUFFER_BYTES;
                state.received.push(std::mem::take(&mut piece));
            }
            Err(libc::EAGAIN | libc::ECANCELED | libc::ENOBUFS | libc::EINTR) => {}
            Err(number) => state.end = Some(ReceiveEnd::Failed(number)),
        }
        pool::give_back(piece);
        tick.wake.extend(state.reader.take());
        let wanted = state.end.is_none() && !state.closed && !state.is_behind;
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
            ReceiveMode::GoesOn => &mut tick.buffers.short,
            _ => &mut tick.buffers.long,
        };
        buffers.take(number, length, &mut state.received);
        self.socket.note_received(length);
        match self.mode {
            ReceiveMode::GoesOn => {
                let full = length == short_bytes;
                state.full_in_a_row = if full { state.full_in_a_row.saturating_add(1) } else { 0 };
                if state.full_in_a_row >= limits::RING_FULL_IN_A_ROW
                    || state.received.len() > limits::RING_BUFFER_BYTES
                {
                    state.receives_once = limits::RING_RECEIVES_ONCE;
                }
            }
            ReceiveMode::Once if before == 0 && length < short_bytes => {
                state.receives_once = state.receives_once.saturating_sub(1);
            }
            ReceiveMode::Once => {
                state.receives_once = limits::RING_RECEIVES_ONCE;
                state.is_behind = length == limits::RING_BUFFER_BYTES;
            }
            ReceiveMode::IntoPiece | ReceiveMode::Attempted => {}
        }
    }
}
