//! Bytes that a socket has received and that are not read yet: a queue of vectors (*pieces*).
//!
//! ```text
//!   received -> append() -> [ piece | piece | piece ] -> read()
//!                 ^                                        |
//!                 '------ the core's pool of free pieces <-'
//! ```
//!
//! A busy socket's queue is repeatedly filled with hundreds of kilobytes and drained. A single
//! vector would regrow each time, and each step would cost a copy and pages that the kernel has to
//! clear. A piece never grows or moves: it has room for one receive, and once it was read it
//! returns to the core's pool for reuse.
//!
//! When only a few bytes arrive they get a small piece. An idle socket holds at most one small
//! piece.

use std::collections::VecDeque;

use bytes::{Buf as _, Bytes};
use rustbalance_types::copy;

use super::pool;
use crate::limits;

/// The capacity of an ordinary piece, which comes from the core's pool.
const PIECE_BYTES: usize = limits::RING_BUFFER_BYTES;

/// The least capacity of a *small* piece. A small piece is allocated to fit the bytes, and holds at
/// most [`limits::SOCKET_BYTES_KEPT`].
const PIECE_BYTES_MIN: usize = 64;

/// When all bytes were read, the list of pieces shrinks to room for this many pieces.
const PIECES_KEPT: usize = 4;

/// Received bytes, in order.
#[derive(Debug, Default)]
pub(super) struct ByteQueue {
    /// The unread rest of a piece that [`Self::share_first`] has made reference-counted. These
    /// bytes are read before those in `pieces`.
    shared: Option<Bytes>,
    /// The other bytes. The only piece that may be empty is the small piece of an idle socket.
    pieces: VecDeque<Vec<u8>>,
    /// How many bytes of the first of `pieces` were read.
    read_offset: usize,
    /// The number of unread bytes.
    unread: usize,
}

impl ByteQueue {
    pub(super) fn append(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let room = self.pieces.back().map_or(0, |last| last.capacity() - last.len());
            if room == 0 {
                self.add_piece(bytes.len());
                continue;
            }
            let (head, tail) = bytes.split_at(room.min(bytes.len()));
            if let Some(last) = self.pieces.back_mut() {
                copy::append(last, head);
            }
            self.unread += head.len();
            bytes = tail;
        }
    }

    /// Append a piece that the kernel has received into. The queue has to be empty.
    pub(super) fn push(&mut self, piece: Vec<u8>) {
        debug_assert_eq!(self.unread, 0);
        self.unread = piece.len();
        self.pieces.clear();
        self.pieces.push_back(piece);
    }

    /// Add an empty piece for `length` bytes that are about to be appended. They may not all fit.
    fn add_piece(&mut self, length: usize) {
        let piece = if self.unread + length <= limits::SOCKET_BYTES_KEPT {
            Vec::with_capacity(length.next_power_of_two().max(PIECE_BYTES_MIN))
        } else {
            pool::take(PIECE_BYTES)
        };
        self.pieces.push_back(piece);
    }

    /// Move as many bytes as fit into `output`; returns their number.
    pub(super) fn read(&mut self, output: &mut [u8]) -> usize {
        let mut total = 0;
        while let copied @ 1.. = copy::fill(&mut output[total..], self.first()) {
            self.consume(copied);
            total += copied;
        }
        total
    }

    /// Returns the unread bytes of the first piece: empty only if the queue is empty.
    pub(super) fn first(&self) -> &[u8] {
        let unshared = || self.pieces.front().map_or(&[][..], |first| &first[self.read_offset..]);
        self.shared.as_deref().unwrap_or_else(unshared)
    }

    /// Like [`Self::first`], but reference-counted, so that the reader can keep the bytes without a
    /// copy. Returns `None` if the first piece has only a few unread bytes.
    pub(super) fn share_first(&mut self) -> Option<&Bytes> {
        if self.shared.is_none() && self.first().len() > limits::SOCKET_BYTES_KEPT {
            let mut shared = pool::share(self.pieces.pop_front()?);
            shared.advance(std::mem::take(&mut self.read_offset));
            self.shared = Some(shared);
        }
        self.shared.as_ref()
    }

    /// Remove and return [`Self::first`]. Copies only if the piece was shared or partly read.
    pub(super) fn take_first(&mut self) -> Vec<u8> {
        if self.shared.is_some() || self.read_offset > 0 {
            let rest = self.first().to_vec();
            self.consume(rest.len());
            return rest;
        }
        let piece = self.pieces.pop_front().unwrap_or_default();
        self.unread -= piece.len();
        piece
    }

    /// Remove `length` bytes from the start of [`Self::first`].
    pub(super) fn consume(&mut self, length: usize) {
        self.unread -= length;
        if let Some(shared) = &mut self.shared {
            shared.advance(length);
            self.shared.take_if(|shared| shared.is_empty());
            return;
        }
        self.read_offset += length;
        if length > 0 && self.first().is_empty() {
            self.release_first();
        }
    }

    /// Release the first piece, which was read completely.
    fn release_first(&mut self) {
        self.read_offset = 0;
        match self.pieces.front_mut() {
            // An idle socket keeps its last piece only if that piece is small.
            Some(last) if self.unread == 0 && last.capacity() <= limits::SOCKET_BYTES_KEPT => {
                last.clear();
            }
            _ => {
                if let Some(piece) = self.pieces.pop_front() {
                    pool::recycle(piece);
                }
            }
        }
        if self.unread == 0 {
            self.pieces.shrink_to(PIECES_KEPT);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.unread
    }
}

#[cfg(test)]
mod tests {
    use super::{ByteQueue, PIECE_BYTES};
    use crate::limits;

    /// Returns the capacity of all pieces.
    fn room(bytes: &ByteQueue) -> usize {
        bytes.pieces.iter().map(Vec::capacity).sum()
    }

    /// Bytes that differ between neighbouring pieces and buffers.
    fn some(length: usize) -> Vec<u8> {
        (0..length).map(|at| (at % 251) as u8).collect()
    }

    /// Reads the whole queue, `at_once` bytes at a time.
    fn read_all(bytes: &mut ByteQueue, at_once: usize) -> Vec<u8> {
        let mut all = Vec::new();
        let mut wanted = vec![0; at_once];
        loop {
            match bytes.read(&mut wanted) {
                0 => return all,
                given => all.extend_from_slice(&wanted[..given]),
            }
        }
    }

    #[test]
    fn whatever_is_appended_is_read_in_order() {
        for (appended, read) in [(1, 1), (7, 3), (498, 4096), (32_768, 20_000), (50_000, 131_072)] {
            let sent = some(300_000);
            let mut bytes = ByteQueue::default();
            for part in sent.chunks(appended) {
                bytes.append(part);
            }
            assert_eq!(bytes.len(), sent.len());
            assert!(read_all(&mut bytes, read) == sent, "{appended} appended, {read} read");
            assert_eq!(bytes.len(), 0);
        }
    }

    #[test]
    fn reading_and_appending_may_take_turns() {
        let sent = some(200_000);
        let (mut bytes, mut received) = (ByteQueue::default(), Vec::new());
        let mut wanted = [0; 900];
        for part in sent.chunks(1000) {
            bytes.append(part);
            let given = bytes.read(&mut wanted);
            received.extend_from_slice(&wanted[..given]);
        }
        received.extend(read_all(&mut bytes, 4096));
        assert!(received == sent);
        assert_eq!(bytes.read(&mut []), 0);
    }

    #[test]
    fn an_idle_socket_holds_little() {
        let mut bytes = ByteQueue::default();
        bytes.append(&some(500));
        assert_eq!(room(&bytes), 512);
        assert_eq!(read_all(&mut bytes, 4096).len(), 500);
        assert_eq!(room(&bytes), 512, "what the next 500 go to");
        bytes.append(&some(1_000_000));
        assert_eq!(read_all(&mut bytes, 4096).len(), 1_000_000);
        assert!(room(&bytes) <= limits::SOCKET_BYTES_KEPT);
        assert!(bytes.pieces.capacity() <= 8, "room for {} pieces", bytes.pieces.capacity());
    }

    #[test]
    fn little_that_waits_takes_little_room() {
        let mut bytes = ByteQueue::default();
        for _ in 0..40 {
            bytes.append(&some(100));
        }
        assert!(room(&bytes) <= 2 * limits::SOCKET_BYTES_KEPT, "{} bytes", room(&bytes));
    }

    #[test]
    fn pieces_are_shared_and_taken_without_a_copy() {
        let sent = some(3 * PIECE_BYTES);
        let mut bytes = ByteQueue::default();
        bytes.append(&sent);
        bytes.consume(10);
        let address = bytes.first().as_ptr();
        let kept = bytes.share_first().expect("the piece is a large one").clone();
        bytes.consume(90);
        assert!(bytes.take_first() == sent[100..PIECE_BYTES]);
        assert!(kept.as_ptr() == address && kept == sent[10..PIECE_BYTES]);
        let address = bytes.first().as_ptr();
        let taken = bytes.take_first();
        assert_eq!(taken.as_ptr(), address);
        assert_eq!(bytes.len(), PIECE_BYTES);
        assert!(read_all(&mut bytes, 1000) == sent[2 * PIECE_BYTES..]);
    }
}
