//! Cuts a connection's bytes into lines. Lines hold passwords and keys, so they stay in one buffer
//! that never grows, and are wiped once they are answered.

use zeroize::{Zeroize as _, Zeroizing};

use crate::limits::CONTROL_LINE_BYTES_MAX;

/// The bytes that were received and not answered yet.
pub(crate) struct LineBuffer {
    bytes: Zeroizing<Vec<u8>>,
    /// Where the first line begins.
    start: usize,
    /// There is no LF between `start` and here.
    searched: usize,
    /// Where the received bytes end.
    end: usize,
}

impl LineBuffer {
    pub(crate) fn new() -> LineBuffer {
        let bytes = Zeroizing::new(vec![0; CONTROL_LINE_BYTES_MAX]);
        LineBuffer { bytes, start: 0, searched: 0, end: 0 }
    }

    /// Returns the free space for further bytes, which is empty if the first line is too long.
    pub(crate) fn room(&mut self) -> &mut [u8] {
        if self.start > 0 {
            let length = self.end - self.start;
            self.bytes.copy_within(self.start..self.end, 0);
            self.bytes[length..self.end].zeroize();
            self.searched -= self.start;
            self.start = 0;
            self.end = length;
        }
        &mut self.bytes[self.end..]
    }

    /// Note that `count` bytes were written to [`LineBuffer::room`].
    pub(crate) fn filled(&mut self, count: usize) {
        self.end += count;
    }

    /// Returns the first line without its LF or CR LF, if it is complete.
    pub(crate) fn first(&mut self) -> Option<&[u8]> {
        let unsearched = &self.bytes[self.searched..self.end];
        self.searched += unsearched.iter().take_while(|byte| **byte != b'\n').count();
        let line = &self.bytes[self.start..self.searched];
        (self.searched < self.end).then(|| line.strip_suffix(b"\r").unwrap_or(line))
    }

    /// Wipe the line that [`LineBuffer::first`] has returned.
    pub(crate) fn remove_first(&mut self) {
        self.bytes[self.start..self.searched].zeroize();
        self.searched += 1;
        self.start = self.searched;
    }
}

#[cfg(test)]
mod tests {
    use super::LineBuffer;

    #[test]
    fn an_answered_line_leaves_no_copy_in_the_buffer() {
        let mut buffer = LineBuffer::new();
        for (piece, line) in [("QUIT\r\nsec", "QUIT"), ("ret\n", "secret")] {
            buffer.room()[..piece.len()].copy_from_slice(piece.as_bytes());
            buffer.filled(piece.len());
            assert_eq!(buffer.first(), Some(line.as_bytes()));
            buffer.remove_first();
            assert_eq!(buffer.first(), None);
        }
        assert!(buffer.bytes.iter().all(|byte| b"\0\n".contains(byte)));
    }
}
