//! Implements arti's TLS traits for a link. [`Connector`] does the TLS handshake and puts the
//! connection into a [`SharedLink`], which arti shares with RustBalance's own circuit code. arti
//! gets a [`LinkPipe`], a plaintext stream that carries only arti's cells.

use std::borrow::Cow;
use std::io;

use async_trait::async_trait;
use tor_rtcompat::tls::TlsConnector;
use tor_rtcompat::{CertifiedConn, StreamOps};

use crate::shared::{LinkPipe, SharedLink};
use crate::stream::LinkStream;
use crate::{replay, tls};

// arti cannot set socket options through this stream, so the consensus's KIST parameters have no
// effect. `LinkStream::open` sets TCP_NOTSENT_LOWAT itself.
impl StreamOps for LinkPipe {}

impl CertifiedConn for LinkPipe {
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

/// Does the TLS handshake with a relay, and returns a [`LinkPipe`].
pub struct Connector;

#[async_trait]
impl TlsConnector<LinkStream> for Connector {
    type Conn = LinkPipe;

    /// arti's server name is not used, since it has another form than C tor's.
    async fn negotiate_unvalidated(&self, mut stream: LinkStream, _: &str) -> io::Result<LinkPipe> {
        // arti may be adopting a link that another process has opened. Such a link needs
        // no TLS handshake.
        if let Some(pipe) = replay::take_pipe() {
            return Ok(pipe);
        }
        let (session, certificate) = tls::connect(&mut stream).await?;
        let link = SharedLink::start(stream, session, certificate.clone().unwrap_or_default());
        Ok(LinkPipe::new(link, certificate))
    }
}
