//! Splits the bytes of a control-port connection into lines, for `server`. Lines can hold passwords
//! and keys, so they stay in one buffer that is never reallocated, and each is wiped once it is
//! answered.

use zeroize::{Zeroize as _, Zeroizing};

use crate::limits::CONTROL_LINE_BYTES_MAX;

/// The bytes that were received and not answered yet.
pub(crate) struct LineBuffer {
    bytes: Zeroizing<Vec<u8>>,
    /// Where the first line begins.
    start: usize,
    /// How far the search for the end of the first line has come: there is no LF before this index.
    searched_to: usize,
    /// Where the received bytes end.
    end: usize,
}

impl LineBuffer {
    pub(crate) fn new() -> LineBuffer {
        let bytes = Zeroizing::new(vec![0; CONTROL_LINE_BYTES_MAX]);
        LineBuffer { bytes, start: 0, searched_to: 0, end: 0 }
    }

    /// Returns the free space into which the caller reads further bytes. It is empty if the first
    /// line fills the whole buffer, and so is too long.
    pub(crate) fn free_space(&mut self) -> &mut [u8] {
        if self.start > 0 {
            let length = self.end - self.start;
            self.bytes.copy_within(self.start..self.end, 0);
            self.bytes[length..self.end].zeroize();
            self.searched_to -= self.start;
            self.start = 0;
            self.end = length;
        }
        &mut self.bytes[self.end..]
    }

    /// Note that `count` bytes were written to [`LineBuffer::free_space`].
    pub(crate) fn mark_filled(&mut self, count: usize) {
        self.end += count;
    }

    /// Returns the first line without its LF or CR LF, if it is complete.
    pub(crate) fn first_line(&mut self) -> Option<&[u8]> {
        let unsearched = &self.bytes[self.searched_to..self.end];
        self.searched_to += unsearched.iter().take_while(|byte| **byte != b'\n').count();
        let line = &self.bytes[self.start..self.searched_to];
        (self.searched_to < self.end).then(|| line.strip_suffix(b"\r").unwrap_or(line))
    }

    /// Returns all bytes that were received and not answered yet.
    pub(crate) fn unanswered(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    /// Wipe the line that [`LineBuffer::first_line`] has returned.
    pub(crate) fn remove_first_line(&mut self) {
        self.bytes[self.start..self.searched_to].zeroize();
        self.searched_to += 1;
        self.start = self.searched_to;
    }
}

#[cfg(test)]
mod tests {
    use super::LineBuffer;

    #[test]
    fn an_answered_line_leaves_no_copy_in_the_buffer() {
        let mut buffer = LineBuffer::new();
        for (piece, line) in [("QUIT\r\nsec", "QUIT"), ("ret\n", "secret")] {
            buffer.free_space()[..piece.len()].copy_from_slice(piece.as_bytes());
            buffer.mark_filled(piece.len());
            assert_eq!(buffer.first_line(), Some(line.as_bytes()));
            buffer.remove_first_line();
            assert_eq!(buffer.first_line(), None);
        }
        assert!(buffer.bytes.iter().all(|byte| b"\0\n".contains(byte)));
    }
}
