//! Implements arti's TLS traits for a *link*, a TLS connection to a relay. [`Connector`] does the
//! TLS handshake and puts the connection into a [`SharedLink`], which arti shares with
//! RustBalance's own circuit code. arti gets a [`LinkTls`], a plaintext stream that carries only
//! arti's cells.

use std::borrow::Cow;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use async_trait::async_trait;
use futures::io::{AsyncRead, AsyncWrite};
use tor_rtcompat::tls::TlsConnector;
use tor_rtcompat::{CertifiedConn, StreamOps};

use crate::shared::{LinkPipe, SharedLink};
use crate::stream::LinkStream;
use crate::{replay, tls};

/// The stream on which arti reads and writes a link's cells.
pub struct LinkTls {
    stream: LinkPipe,
    /// The relay's TLS certificate. arti checks it against the relay's CERTS cell.
    certificate: Option<Vec<u8>>,
}

impl AsyncRead for LinkTls {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for LinkTls {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(cx)
    }
}

// arti cannot set socket options through this stream, so the consensus's KIST parameters have no
// effect. `LinkStream::open` sets TCP_NOTSENT_LOWAT itself.
impl StreamOps for LinkTls {}

impl CertifiedConn for LinkTls {
    fn export_keying_material(&self, _: usize, _: &[u8], _: Option<&[u8]>) -> io::Result<Vec<u8>> {
        Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "only a relay authenticates itself on a link",
        ))
    }

    fn peer_certificate(&self) -> io::Result<Option<Cow<'_, [u8]>>> {
        Ok(self.certificate.as_deref().map(Cow::Borrowed))
    }

    fn own_certificate(&self) -> io::Result<Option<Cow<'_, [u8]>>> {
        Ok(None)
    }
}

/// Does the TLS handshake with a relay, and returns a [`LinkTls`].
pub struct Connector(pub(crate) rustls::ClientConfig);

#[async_trait]
impl TlsConnector<LinkStream> for Connector {
    type Conn = LinkTls;

    async fn negotiate_unvalidated(
        &self,
        mut stream: LinkStream,
        sni_hostname: &str,
    ) -> io::Result<LinkTls> {
        // arti may be adopting a link that another process has opened. Such a link needs
        // no TLS handshake.
        if let Some((stream, certificate)) = replay::take_stream() {
            return Ok(LinkTls { stream, certificate: Some(certificate) });
        }
        let (session, certificate) =
            tls::connect(self.0.clone(), &mut stream, sni_hostname).await?;
        let link = SharedLink::start(stream, session, certificate.clone().unwrap_or_default());
        Ok(LinkTls { stream: LinkPipe::new(link), certificate })
    }
}
