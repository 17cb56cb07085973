//! The stream that OpenSSL reads and writes. It is two buffers, so OpenSSL never touches a socket.

use std::collections::VecDeque;
use std::io::{self, Read, Write};

use openssl::ssl::SslStream;

/// A connection of OpenSSL, without I/O.
pub(crate) type OpensslConnection = SslStream<MemoryStream>;

/// The bytes between OpenSSL and the relay.
#[derive(Default)]
pub(crate) struct MemoryStream {
    /// Bytes from the relay that OpenSSL has not read yet.
    pub(super) received: VecDeque<u8>,
    /// Bytes from OpenSSL that are not sent yet.
    pub(super) unsent: Vec<u8>,
}

impl Read for MemoryStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.received.is_empty() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.received.read(buffer)
    }
}

impl Write for MemoryStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.unsent.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
