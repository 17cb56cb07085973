//! The TLS handshake with a relay. It uses rustls with arti's settings, so the ClientHello is that
//! of an arti that is built with rustls and *ring*.
//!
//! After a TLS 1.3 handshake, our own [`RecordLayer`] replaces rustls. It needs the sequence
//! numbers and the traffic secrets. The secrets also let a process that imports the link derive the
//! next keys after a KeyUpdate. rustls's interface for kernel TLS provides the numbers but not the
//! secrets, so these are taken from rustls's key log.

use std::io;
use std::sync::Arc;

use futures::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use rustbalance_types::sync::Mutex;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, KeyLog, SignatureScheme};
use zeroize::Zeroizing;

use super::keys::{TlsSuite, TrafficKeys};
use super::record::{HEADER_BYTES, SealedBytes};
use super::record_layer::RecordLayer;
use super::session::{TlsSession, append_records};

/// The key log's names of our traffic secret and of the relay's.
const SECRET_LABELS: [&str; 2] = ["CLIENT_TRAFFIC_SECRET_0", "SERVER_TRAFFIC_SECRET_0"];

/// Accepts any certificate whose key has signed the handshake. arti then requires that the relay's
/// CERTS cell names this certificate (tor-spec, "Negotiating and initializing channels").
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

/// An in-memory key log for one connection. It holds the secrets in the order of `SECRET_LABELS`.
#[derive(Default)]
struct TrafficSecrets(Mutex<[Option<Zeroizing<Vec<u8>>>; 2]>);

/// Returns the TLS configuration for links. It is the same in every program.
pub(crate) fn client_config() -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(Arc::new(rustbalance_types::tls::provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider has suites for TLS 1.2 and 1.3");
    let verifier = AnyCertificate(builder.crypto_provider().signature_verification_algorithms);
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = builder.with_no_client_auth();
    config.resumption = Resumption::disabled();
    // A program can switch on features of rustls that add an extension for compression.
    config.cert_decompressors.clear();
    config.enable_secret_extraction = true;
    config
}

/// Does the handshake without reading past its end. Returns the session and the relay's
/// certificate.
pub(crate) async fn connect(
    mut config: ClientConfig,
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    server_name: &str,
) -> io::Result<(TlsSession, Option<Vec<u8>>)> {
    let secrets = Arc::new(TrafficSecrets::default());
    config.key_log = secrets.clone();
    let name = ServerName::try_from(server_name.to_owned()).map_err(invalid)?;
    let mut connection = Box::new(ClientConnection::new(config.into(), name).map_err(invalid)?);
    let mut received = Ok(());
    loop {
        // If the last receive failed, rustls's TLS alert is sent before the error is returned.
        let mut flight = SealedBytes::default();
        append_records(&mut connection, &mut flight);
        received.and(stream.write_all(&flight.buffer).await)?;
        if !connection.is_handshaking() {
            break;
        }
        received = receive_record(&mut connection, stream).await;
    }
    let certificate =
        connection.peer_certificates().and_then(|chain| Some(chain.first()?.to_vec()));
    let suite =
        connection.negotiated_cipher_suite().and_then(|suite| TlsSuite::new(suite.suite().into()));
    let secrets = std::mem::take(&mut *secrets.0.lock());
    let (Some(suite), [Some(ours), Some(theirs)]) = (suite, secrets) else {
        // TLS 1.2: rustls keeps handling the records.
        connection.set_buffer_limit(None);
        return Ok((TlsSession::Rustls(connection), certificate));
    };
    let extracted = connection.dangerous_extract_secrets().map_err(invalid)?;
    let sending = TrafficKeys::new(suite, ours, extracted.tx.0);
    let receiving = TrafficKeys::new(suite, theirs, extracted.rx.0);
    Ok((TlsSession::InPlace(Box::new(RecordLayer::new(sending, receiving))), certificate))
}

/// Feeds rustls exactly one record. The header is fed first, so a peer without TLS fails at once.
async fn receive_record(
    connection: &mut ClientConnection,
    stream: &mut (impl AsyncRead + Unpin),
) -> io::Result<()> {
    let mut process = |mut bytes: &[u8]| {
        while !bytes.is_empty() {
            if connection.read_tls(&mut bytes)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            connection.process_new_packets().map_err(invalid)?;
        }
        io::Result::Ok(())
    };
    let mut header = [0; HEADER_BYTES];
    stream.read_exact(&mut header).await?;
    process(&header)?;
    let mut body = vec![0; u16::from_be_bytes([header[3], header[4]]).into()];
    stream.read_exact(&mut body).await?;
    process(&body)
}

fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

impl KeyLog for TrafficSecrets {
    fn will_log(&self, label: &str) -> bool {
        SECRET_LABELS.contains(&label)
    }

    fn log(&self, label: &str, _: &[u8], secret: &[u8]) {
        if let Some(index) = SECRET_LABELS.iter().position(|known| *known == label) {
            self.0.lock()[index] = Some(secret.to_vec().into());
        }
    }
}

impl std::fmt::Debug for TrafficSecrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("[redacted]")
    }
}

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        ParsedCertificate::try_from(certificate).map(|_| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        signed: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(signed, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        signed: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(signed, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
