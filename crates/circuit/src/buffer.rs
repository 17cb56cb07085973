//! Queues of plaintext bytes, for a stream's unread data and a circuit's unsent cells.
//!
//! A [`StreamBuffer`] holds memory only while it is not empty, and wipes bytes once they are
//! consumed. All buffers of one circuit engine take their vectors from the same [`BufferMemory`].

use rustbalance_types::copy;

use crate::limits;

/// A FIFO queue of bytes.
#[derive(Default)]
pub(crate) struct StreamBuffer {
    /// The bytes from `start` on are queued; the bytes before `start` are zero.
    bytes: Vec<u8>,
    /// The index of the first queued byte.
    start: usize,
}

/// Counts the memory that a circuit engine uses, and keeps empty vectors for reuse.
#[derive(Default)]
pub(crate) struct BufferMemory {
    /// Bytes in use by the buffers, and by the circuits' tables of streams.
    pub(crate) used_bytes: usize,
    /// Empty vectors that are kept for reuse.
    spare: Vec<Vec<u8>>,
}

/// Overwrite bytes with zeros. `black_box` keeps the compiler from removing the writes.
pub(crate) fn wipe(bytes: &mut [u8]) {
    bytes.fill(0);
    std::hint::black_box(bytes);
}

impl StreamBuffer {
    /// Returns the queued bytes.
    pub(crate) fn as_slice(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    /// Returns the queued bytes, mutably.
    pub(crate) fn as_mut_slice(&mut self) -> &mut [u8] {
        &mut self.bytes[self.start..]
    }

    /// Returns the buffer's allocated size in bytes.
    pub(crate) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Make room for `more` bytes, which the caller appends to the returned vector.
    pub(crate) fn reserve(&mut self, more: usize, memory: &mut BufferMemory) -> &mut Vec<u8> {
        if self.bytes.capacity() - self.bytes.len() < more {
            self.grow(more, memory);
        }
        &mut self.bytes
    }

    /// Remove the first `length` bytes.
    pub(crate) fn consume(&mut self, length: usize, memory: &mut BufferMemory) {
        wipe(&mut self.bytes[self.start..self.start + length]);
        self.start += length;
        if self.start == self.bytes.len() {
            self.start = 0;
            memory.recycle(std::mem::take(&mut self.bytes));
        }
    }

    /// Remove all bytes after the first `length`.
    pub(crate) fn truncate(&mut self, length: usize, memory: &mut BufferMemory) {
        wipe(&mut self.bytes[self.start + length..]);
        self.bytes.truncate(self.start + length);
        self.consume(0, memory);
    }

    /// Move the whole vector out without a copy, which leaves the buffer empty. Returns `None` if
    /// the vector begins with bytes that were already consumed.
    pub(crate) fn take_whole(&mut self, memory: &mut BufferMemory) -> Option<Vec<u8>> {
        let bytes = (self.start == 0).then(|| std::mem::take(&mut self.bytes))?;
        memory.used_bytes -= bytes.capacity();
        Some(bytes)
    }

    /// Remove all bytes.
    pub(crate) fn clear(&mut self, memory: &mut BufferMemory) {
        self.consume(self.as_slice().len(), memory);
    }

    /// Make room for `more` bytes: move the queued bytes to the start of this vector, or to a new
    /// vector. `Vec` must never reallocate by itself, which would leave an unwiped copy behind.
    fn grow(&mut self, more: usize, memory: &mut BufferMemory) {
        let queued = self.as_slice().len();
        // Reuse this vector if the queued bytes fit into the consumed part before `start`, and if
        // the move leaves room for `more` bytes.
        if queued <= self.start && queued + more <= self.capacity() {
            let (free, used) = self.bytes.split_at_mut(std::mem::take(&mut self.start));
            copy::fill(free, used);
            wipe(used);
            return self.bytes.truncate(queued);
        }
        // `BufferMemory::allocate` rounds up to a power of two. Together with this headroom, a
        // small vector grows fourfold, which saves copies, and a large vector doubles.
        let headroom = if queued < limits::SMALL_BUFFER_BYTES { queued } else { queued / 2 };
        let mut bytes = memory.allocate(queued + headroom + more);
        copy::append(&mut bytes, self.as_slice());
        self.clear(memory);
        self.bytes = bytes;
    }
}

impl Drop for StreamBuffer {
    fn drop(&mut self) {
        wipe(self.as_mut_slice());
    }
}

impl BufferMemory {
    /// Returns an empty vector with a capacity of at least `length` bytes, and less than twice
    /// that.
    fn allocate(&mut self, length: usize) -> Vec<u8> {
        let capacity = length.next_power_of_two();
        let spare = self.spare.iter().rposition(|bytes| bytes.capacity() == capacity);
        let bytes = spare.map_or_else(|| Vec::with_capacity(capacity), |at| self.spare.remove(at));
        self.used_bytes += bytes.capacity();
        bytes
    }

    /// Stop counting a wiped vector as used, and keep it for reuse unless it is too large. If
    /// `spare` is full, its oldest vector is freed.
    fn recycle(&mut self, mut bytes: Vec<u8>) {
        self.used_bytes -= bytes.capacity();
        if (1..=limits::SPARE_BUFFER_BYTES_MAX).contains(&bytes.capacity()) {
            if self.spare.len() == limits::SPARE_BUFFERS_MAX {
                self.spare.remove(0);
            }
            bytes.clear();
            self.spare.push(bytes);
        }
    }

    /// Free the spare vectors.
    pub(crate) fn trim(&mut self) {
        self.spare = Vec::new();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::{BufferMemory, StreamBuffer};

    #[test]
    fn bytes_leave_in_order_wiped_and_their_memory_is_counted() {
        let mut buffer = StreamBuffer::default();
        let mut memory = BufferMemory::default();
        let mut model = VecDeque::new();
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..2000 {
            let more: Vec<u8> = (0..rng.random_range(0..600)).map(|_| rng.random()).collect();
            buffer.reserve(more.len(), &mut memory).extend_from_slice(&more);
            model.extend(more);
            assert_eq!(buffer.as_slice(), model.make_contiguous());
            let length = rng.random_range(0..=model.len().min(700));
            buffer.consume(length, &mut memory);
            model.drain(..length);
            assert!(buffer.bytes[..buffer.start].iter().all(|byte| *byte == 0));
            assert_eq!(memory.used_bytes, buffer.capacity());
            assert_eq!(buffer.capacity() == 0, model.is_empty());
        }
    }
}
