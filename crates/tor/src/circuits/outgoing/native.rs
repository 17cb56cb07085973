//! A stream to another onion service, on the native circuit engine.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::io::{AsyncRead as _, AsyncWrite as _};
use rustbalance_circuit::message::reason;
use rustbalance_types::stream::OnionStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::engine::NativeStream;

struct OutgoingStream(NativeStream);

pub(super) fn split(stream: NativeStream) -> OnionStream {
    let (read, write) = tokio::io::split(OutgoingStream(stream));
    OnionStream { read: Box::new(read), write: Box::new(write) }
}

impl std::fmt::Debug for OutgoingStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OutgoingStream")
    }
}

impl AsyncRead for OutgoingStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.0.is_ended() {
            let length = ready!(Pin::new(&mut self.0).poll_read(cx, buffer.initialize_unfilled()))?;
            buffer.advance(length);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for OutgoingStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    /// Every Tor client gives MISC as the reason of its END.
    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.end(reason::MISC);
        Poll::Ready(Ok(()))
    }
}
