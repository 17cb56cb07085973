//! Bytes that a socket has to send: vectors, and the order in which their parts leave.
//!
//! A writer either has its bytes copied, or hands its vector over. A link does the latter: its
//! vector holds the cells contiguously, followed by the headers and tags of their TLS records.

use std::collections::VecDeque;
use std::ops::Range;

use rustbalance_circuit::copy;

use super::pool;
use crate::limits;
use crate::spare::Spare;

thread_local! {
    static SPARE: Spare<Box<OutgoingBytes>> = const { Spare::new(limits::RING_SPARE_VECTORS_MAX) };
}

/// Bytes in the order in which they were written.
#[derive(Debug, Default)]
pub(super) struct OutgoingBytes {
    vectors: Vec<Vec<u8>>,
    /// The unsent parts, each with the index of its vector. No part is empty.
    parts: VecDeque<(usize, Range<usize>)>,
    /// The total bytes of the unsent parts.
    length: usize,
}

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

    /// Append these parts of a vector. A small vector is copied, so that small writes merge into
    /// one part.
    pub(super) fn adopt(&mut self, vector: Vec<u8>, parts: &[Range<usize>]) {
        if vector.len() < limits::SOCKET_ADOPTED_BYTES_MIN {
            parts.iter().for_each(|part| self.copy(&vector[part.clone()]));
            return pool::give_back(vector);
        }
        self.vectors.push(vector);
        parts.iter().for_each(|part| self.add_part(part.clone()));
    }

    /// Returns the next parts, as many as one system call takes.
    pub(super) fn slices(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        let parts = self.parts.iter().take(libc::UIO_MAXIOV as usize);
        parts.map(|(vector, part)| &self.vectors[*vector][part.clone()])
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
    pub(super) fn give_back(mut self: Box<Self>) {
        self.advance(self.length);
        self.vectors.drain(..).for_each(pool::give_back);
        Spare::give_back(&SPARE, self);
    }

    /// Append a part of the last vector.
    fn add_part(&mut self, part: Range<usize>) {
        let number = self.vectors.len() - 1;
        self.length += part.len();
        match self.parts.back_mut() {
            Some((vector, last)) if *vector == number && last.end == part.start => {
                last.end = part.end
            }
            _ if part.is_empty() => {}
            _ => self.parts.push_back((number, part)),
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
            outgoing.give_back();
        }
    }
}
