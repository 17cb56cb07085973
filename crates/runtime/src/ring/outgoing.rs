//! The bytes that a socket has yet to send. `socket.rs` appends to them, and `send.rs` sends them.
//!
//! The bytes are kept in vectors. A *part* is a range of one vector, and the parts are queued in
//! the order in which they are sent. A writer either has its bytes copied, or hands over a vector
//! with the parts to send. A TLS link to a relay does the latter. Its vector holds all cells first,
//! and then the headers and tags of their TLS records; the parts put these in wire order.

use std::collections::VecDeque;
use std::ops::Range;

use rustbalance_types::copy;

use super::pool;
use crate::limits;
use crate::spare::Spare;

thread_local! {
    /// Empty [`OutgoingBytes`] lists that this thread keeps for reuse.
    static SPARE: Spare<Box<OutgoingBytes>> = const { Spare::new(limits::RING_SPARE_VECTORS_MAX) };
}

/// A list of bytes to send, in the order in which they were written.
#[derive(Debug, Default)]
pub(super) struct OutgoingBytes {
    vectors: Vec<Vec<u8>>,
    /// The unsent parts: an index into `vectors`, and a range of that vector. No part is empty.
    parts: VecDeque<(usize, Range<usize>)>,
    /// The total bytes of the unsent parts.
    length: usize,
}

/// Free the empty lists that this thread keeps for reuse.
pub(super) fn drop_spare() {
    Spare::drop_all(&SPARE);
}

impl OutgoingBytes {
    /// Returns an empty list, reusing one of the core's spare lists if possible.
    pub(super) fn spare() -> Box<OutgoingBytes> {
        Spare::take(&SPARE).unwrap_or_default()
    }

    pub(super) fn len(&self) -> usize {
        self.length
    }

    /// Append a copy of the bytes.
    pub(super) fn copy(&mut self, bytes: &[u8]) {
        if self.vectors.last().is_none_or(|last| last.capacity() - last.len() < bytes.len()) {
            self.vectors.push(pool::take(bytes.len()));
        }
        let last = self.vectors.last_mut().expect("the last vector has room");
        let start = last.len();
        copy::append(last, bytes);
        self.add_part(start..start + bytes.len());
    }

    /// Take ownership of `vector`, and append these `parts` of it. The parts of a small vector are
    /// copied instead, so that small writes merge into one part.
    pub(super) fn adopt(&mut self, vector: Vec<u8>, parts: &[Range<usize>]) {
        if vector.len() < limits::SOCKET_ADOPTED_BYTES_MIN {
            parts.iter().for_each(|part| self.copy(&vector[part.clone()]));
            return pool::recycle(vector);
        }
        self.vectors.push(vector);
        parts.iter().for_each(|part| self.add_part(part.clone()));
    }

    /// Returns the next parts, as many as one system call takes.
    pub(super) fn slices(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        let parts = self.parts.iter().take(libc::UIO_MAXIOV as usize);
        parts.map(|(index, part)| &self.vectors[*index][part.clone()])
    }

    /// Remove the first `sent` bytes, which the kernel has taken.
    pub(super) fn advance(&mut self, mut sent: usize) {
        self.length -= sent;
        while let Some((_, first)) = self.parts.front_mut() {
            if sent < first.len() {
                first.start += sent;
                return;
            }
            sent -= first.len();
            self.parts.pop_front();
        }
    }

    /// Return all memory to the core's pools.
    pub(super) fn recycle(mut self: Box<Self>) {
        self.advance(self.length);
        self.vectors.drain(..).for_each(pool::recycle);
        Spare::recycle(&SPARE, self);
    }

    /// Append a range of the last vector. If it continues the last part, the two are merged.
    fn add_part(&mut self, part: Range<usize>) {
        let last_index = self.vectors.len() - 1;
        self.length += part.len();
        match self.parts.back_mut() {
            Some((index, last)) if *index == last_index && last.end == part.start => {
                last.end = part.end
            }
            _ if part.is_empty() => {}
            _ => self.parts.push_back((last_index, part)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::OutgoingBytes;

    #[test]
    fn copied_and_adopted_bytes_leave_in_order_however_many_the_kernel_takes() {
        let vector: Vec<u8> = (0..9000_u32).map(|at| (at % 251) as u8).collect();
        let expected = [b"ab", &vector[8990..], &vector[..8990], b"cde"].concat();
        for step in [1, 2, 12, 4000, 20_000] {
            let mut outgoing = OutgoingBytes::spare();
            let adopted = vector.clone();
            let address = adopted.as_ptr();
            outgoing.copy(b"ab");
            outgoing.adopt(adopted, &[8990..9000, 5..5, 0..100, 100..8990]);
            outgoing.adopt(b"dec".to_vec(), &[2..3, 0..2]);
            assert_eq!(outgoing.slices().len(), 4);
            assert_eq!(outgoing.slices().nth(2).map(<[u8]>::as_ptr), Some(address), "no copy");
            let mut sent = Vec::<u8>::new();
            while outgoing.len() > 0 {
                sent.extend(outgoing.slices().flatten().take(step));
                outgoing.advance(step.min(outgoing.len()));
            }
            assert!(sent == expected, "{step} bytes at a time");
            outgoing.recycle();
        }
    }
}
