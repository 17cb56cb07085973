//! The connection of one health check, with or without TLS.
//!
//! A check asks whether the backend answers, and sends no secret. So TLS accepts any certificate:
//! a backend's certificate is usually self-signed, or made for the onion address. Clients' streams
//! never pass through this module.

use std::io::{self, Read as _, Write as _};
use std::net::Ipv4Addr;
use std::sync::Arc;

use rustbalance_runtime::net;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, SignatureScheme};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::limits::CHECK_PIECE_BYTES;

/// A health check's connection to a backend.
pub(super) struct CheckConnection {
    read: net::ReadHalf,
    write: net::WriteHalf,
    /// Set by [`CheckConnection::start_tls`].
    tls: Option<Box<ClientConnection>>,
    /// Decrypted bytes that [`CheckConnection::receive`] has not returned yet.
    received: Vec<u8>,
}

/// Accepts every certificate and every signature. It holds the signature schemes to offer.
#[derive(Debug)]
struct UncheckedCertificate(WebPkiSupportedAlgorithms);

impl CheckConnection {
    pub(super) fn new(connection: net::Stream) -> CheckConnection {
        let (read, write) = connection.into_split();
        CheckConnection { read, write, tls: None, received: Vec::new() }
    }

    /// Does the TLS handshake. `host` is the value of a `Host` header; if it has a DNS name, that
    /// is sent as the server's name.
    pub(super) async fn start_tls(&mut self, host: &str) -> io::Result<()> {
        self.tls = Some(Box::new(tls_client(host).map_err(io::Error::other)?));
        loop {
            self.send_records().await?;
            if self.tls.as_ref().is_none_or(|tls| !tls.is_handshaking()) {
                return Ok(());
            }
            if !self.receive_piece().await? {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    pub(super) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(tls) = &mut self.tls else { return self.write.write_all(bytes).await };
        tls.writer().write_all(bytes)?;
        self.send_records().await
    }

    /// Returns the next bytes of the answer, or an empty vector at the end of the answer.
    pub(super) async fn receive(&mut self) -> io::Result<Vec<u8>> {
        while self.received.is_empty() {
            if !self.receive_piece().await? {
                break;
            }
        }
        Ok(std::mem::take(&mut self.received))
    }

    /// Sends the pending TLS records.
    async fn send_records(&mut self) -> io::Result<()> {
        let mut records: Vec<u8> = Vec::new();
        if let Some(tls) = &mut self.tls {
            while tls.wants_write() {
                tls.write_tls(&mut records)?;
            }
        }
        self.write.write_all(&records).await
    }

    /// Reads from the socket once, and appends the payload to `received`. Returns `false` at the
    /// end of the connection.
    async fn receive_piece(&mut self) -> io::Result<bool> {
        let mut buffer = [0_u8; CHECK_PIECE_BYTES];
        let length = self.read.read(&mut buffer).await?;
        let mut piece = &buffer[..length];
        let Some(tls) = &mut self.tls else {
            self.received.extend_from_slice(piece);
            return Ok(length > 0);
        };
        while !piece.is_empty() {
            if tls.read_tls(&mut piece)? == 0 {
                return Ok(false);
            }
            tls.process_new_packets().map_err(io::Error::other)?;
            // `read_to_end` fails when no more bytes are decrypted yet. It has then still appended
            // the available bytes.
            let _ = tls.reader().read_to_end(&mut self.received);
        }
        Ok(length > 0)
    }
}

/// Returns a TLS client for the server `host`.
fn tls_client(host: &str) -> Result<ClientConnection, rustls::Error> {
    let provider = rustbalance_types::tls::provider();
    let verifier = UncheckedCertificate(provider.signature_verification_algorithms);
    let config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    let name = host.split_once(':').map_or(host, |(name, _port)| name);
    // If the server name is an IP address, rustls sends no name (SNI).
    let no_name = ServerName::IpAddress(Ipv4Addr::LOCALHOST.into());
    let name = ServerName::try_from(name.to_owned()).unwrap_or(no_name);
    ClientConnection::new(Arc::new(config), name)
}

impl ServerCertVerifier for UncheckedCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
