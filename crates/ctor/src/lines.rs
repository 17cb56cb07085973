//! Reads lines of bounded length from a C tor daemon's control port or log.

use std::io;

use tokio::io::{AsyncBufRead, AsyncBufReadExt as _};

/// Splits a byte stream into lines. [`LineReader::next`] is cancel-safe: if its future is dropped,
/// the next call continues with the bytes that were already read.
#[derive(Debug)]
pub(crate) struct LineReader<R> {
    reader: R,
    /// The part of the next line that has been read so far.
    partial: Vec<u8>,
    /// The maximum length of a line, including its newline.
    bytes_max: usize,
}

impl<R: AsyncBufRead + Unpin> LineReader<R> {
    /// Creates a reader for lines of at most `bytes_max` bytes.
    pub(crate) fn new(reader: R, bytes_max: usize) -> LineReader<R> {
        LineReader { reader, partial: Vec::new(), bytes_max }
    }

    /// Returns the underlying stream, so that the caller can write to it.
    pub(crate) fn reader_mut(&mut self) -> &mut R {
        &mut self.reader
    }

    /// Returns the next line without its trailing white space, or `None` at the end of the stream.
    /// Fails if the line is too long.
    pub(crate) async fn next(&mut self) -> io::Result<Option<String>> {
        loop {
            let buffered = self.reader.fill_buf().await?;
            if buffered.is_empty() {
                return Ok(None);
            }
            let newline_at = buffered.iter().position(|byte| *byte == b'\n');
            let length = newline_at.map_or(buffered.len(), |at| at + 1);
            if self.partial.len() + length > self.bytes_max {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "a line is too long"));
            }
            self.partial.extend_from_slice(&buffered[..length]);
            self.reader.consume(length);
            if newline_at.is_some() {
                let line = std::mem::take(&mut self.partial);
                return Ok(Some(String::from_utf8_lossy(&line).trim_end().to_owned()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::{AsyncWriteExt as _, BufReader};

    use super::LineReader;

    #[test]
    fn a_call_that_is_dropped_loses_nothing_and_a_long_line_is_an_error() {
        let (mut there, here) = tokio::io::duplex(64);
        let mut lines = LineReader::new(BufReader::new(here), 12);
        let mut write = |text: &str| {
            there.write_all(text.as_bytes()).now_or_never().expect("there is room").expect("open");
        };
        write("250 ");
        assert!(lines.next().now_or_never().is_none(), "the line has no end yet");
        write("OK\r\n650");
        let line = lines.next().now_or_never().expect("it is whole").expect("it is short");
        assert_eq!(line.as_deref(), Some("250 OK"));
        write(" twelve bytes");
        assert!(lines.next().now_or_never().expect("it is too long").is_err());
    }
}
