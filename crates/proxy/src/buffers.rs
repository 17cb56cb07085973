//! Buffers that the proxy's streams borrow to copy bytes between a client and a backend.
//!
//! Each direction of a stream takes a buffer to read into, and returns it once all its bytes are
//! written. So an idle stream holds no buffer. Each core keeps a few returned buffers for reuse
//! (the *spare* buffers), so taking a buffer needs no lock, and usually no allocation.

use rustbalance_runtime::spare::Spare;

use crate::limits;

thread_local! {
    static SPARE: Spare<Box<[u8]>> = const { Spare::new(limits::RELAY_BUFFERS_SPARE_MAX) };
}

/// Frees the spare buffers of the calling thread.
pub fn drop_spare() {
    Spare::drop_all(&SPARE);
}

/// A borrowed buffer. The core that drops it keeps its memory as a spare buffer.
pub(crate) struct Buffer {
    /// The memory; [`limits::RELAY_BUFFER_BYTES`] long.
    bytes: Box<[u8]>,
    /// The start of the bytes that are not written yet.
    start: usize,
    /// The end of the bytes that are not written yet; never before `start`.
    end: usize,
}

impl Buffer {
    /// Returns an empty buffer: a spare one if this core has any, otherwise a new one.
    pub(crate) fn take() -> Buffer {
        let new = || vec![0; limits::RELAY_BUFFER_BYTES].into_boxed_slice();
        Buffer { bytes: Spare::take(&SPARE).unwrap_or_else(new), start: 0, end: 0 }
    }

    /// Returns a buffer with a copy of `bytes`, which must fit into it.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Buffer {
        let mut buffer = Buffer::take();
        buffer.room()[..bytes.len()].copy_from_slice(bytes);
        buffer.filled(bytes.len())
    }

    /// Returns the whole memory, to read into. It may still contain the bytes of other streams.
    pub(crate) fn room(&mut self) -> &mut [u8] {
        &mut self.bytes
    }

    /// Records that `length` bytes were read into [`Buffer::room`].
    pub(crate) fn filled(mut self, length: usize) -> Buffer {
        self.start = 0;
        self.end = length.min(self.bytes.len());
        self
    }

    /// Returns the bytes that are not written yet.
    pub(crate) fn unwritten(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    /// Records that `length` bytes were written. Returns whether unwritten bytes remain.
    pub(crate) fn advance(&mut self, length: usize) -> bool {
        self.start = self.end.min(self.start + length);
        self.start < self.end
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        Spare::recycle(&SPARE, std::mem::take(&mut self.bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::{Buffer, SPARE, Spare};
    use crate::limits;

    #[test]
    fn buffers_are_used_again_and_only_so_many_are_kept() {
        let first = Buffer::take();
        let address = first.bytes.as_ptr();
        drop(first);
        assert_eq!(Buffer::take().bytes.as_ptr(), address);
        let many: Vec<Buffer> =
            (0..limits::RELAY_BUFFERS_SPARE_MAX * 2).map(|_| Buffer::take()).collect();
        drop(many);
        let kept = std::iter::from_fn(|| Spare::take(&SPARE)).count();
        assert_eq!(kept, limits::RELAY_BUFFERS_SPARE_MAX);
    }

    #[test]
    fn what_waits_is_what_was_filled_and_not_yet_written() {
        let mut buffer = Buffer::take();
        buffer.room()[..4].copy_from_slice(b"tor!");
        let mut buffer = buffer.filled(4);
        assert!(buffer.advance(3));
        assert_eq!(buffer.unwritten(), b"!");
        assert!(!buffer.advance(1));
        assert!(buffer.unwritten().is_empty());
    }
}
