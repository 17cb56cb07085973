//! A connection in memory that, like TCP, tells an orderly end from a reset. It joins the proxy
//! with a *handler*: a backend inside this process.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};

/// One end of the connection. If it is dropped without a shutdown, its peer reads the remaining
/// bytes, and then `ConnectionReset`.
#[derive(Debug)]
pub struct Duplex {
    bytes: DuplexStream,
    /// Whether each end has ended in good order. An end writes its own flag, and reads the other.
    has_ended: Arc<[AtomicBool; 2]>,
    /// The index of this end's flag.
    index: usize,
}

impl Duplex {
    /// Returns both ends of a connection that holds `capacity_bytes` in each direction.
    pub fn pair(capacity_bytes: usize) -> (Duplex, Duplex) {
        let (first, second) = tokio::io::duplex(capacity_bytes);
        let has_ended = Arc::<[AtomicBool; 2]>::default();
        let first = Duplex { bytes: first, has_ended: Arc::clone(&has_ended), index: 0 };
        (first, Duplex { bytes: second, has_ended, index: 1 })
    }

    /// Makes dropping this end count as a shutdown.
    pub fn end_on_drop(&self) {
        self.has_ended[self.index].store(true, Ordering::Release);
    }
}

impl AsyncRead for Duplex {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        ready!(Pin::new(&mut self.bytes).poll_read(cx, buffer))?;
        let is_end = room > 0 && buffer.remaining() == room;
        if is_end && !self.has_ended[1 - self.index].load(Ordering::Acquire) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Duplex {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.bytes).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.bytes).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.end_on_drop();
        Pin::new(&mut self.bytes).poll_shutdown(cx)
    }
}
