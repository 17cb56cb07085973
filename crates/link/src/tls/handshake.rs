//! The TLS handshake with a relay. The calling task moves the bytes, and OpenSSL computes on the
//! threads `tls`. In single onion mode a client chooses the relay, and the relay chooses how much
//! work its certificates are, so that work must not run on a data core.
//!
//! After a TLS 1.3 handshake, our own [`RecordLayer`] replaces OpenSSL. OpenSSL has then used
//! neither traffic secret, so both sequence numbers are 0.

use std::io;

use futures::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use openssl::ssl::{ErrorCode, SslRef};
use rustbalance_runtime::blocking;

use super::client::TlsClient;
use super::keys::{TlsSuite, TrafficKeys};
use super::memory::{MemoryStream, OpensslConnection};
use super::record::{Plaintext, SealedBytes};
use super::record_layer::RecordLayer;
use super::session::TlsSession;
use crate::limits;

/// The state of a handshake after OpenSSL has read all that has arrived.
enum TlsProgress {
    WantsBytes(OpensslConnection),
    /// The session, and the relay's certificate.
    Done(TlsSession, Option<Vec<u8>>),
}

/// Does the handshake. Returns the session and the relay's certificate.
pub(crate) async fn connect(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> io::Result<(TlsSession, Option<Vec<u8>>)> {
    let client = TlsClient::get()?;
    let mut connection = OpensslConnection::new(client.connection()?, MemoryStream::default())?;
    let mut received = vec![0; limits::HANDSHAKE_READ_BYTES];
    loop {
        let step = blocking::for_tls(move || advance(client, connection)).await;
        let step = step.map_err(|_| io::Error::other("no thread can do the TLS handshake"))?;
        let (flight, progress) = step.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        // After a failure, the flight is OpenSSL's alert.
        let sent = stream.write_all(&flight).await;
        connection = match progress? {
            TlsProgress::WantsBytes(connection) => sent.map(|()| connection)?,
            TlsProgress::Done(session, certificate) => {
                return sent.map(|()| (session, certificate));
            }
        };
        match stream.read(&mut received).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            length => connection.get_mut().received.extend(&received[..length]),
        }
    }
}

/// Lets OpenSSL go on. Returns the bytes to send, and the progress.
fn advance(
    client: &TlsClient,
    mut connection: OpensslConnection,
) -> (Vec<u8>, io::Result<TlsProgress>) {
    let outcome = connection.do_handshake();
    let flight = std::mem::take(&mut connection.get_mut().unsent);
    let progress = match outcome {
        Ok(()) => finish(client, connection),
        Err(error) if error.code() == ErrorCode::WANT_READ => {
            Ok(TlsProgress::WantsBytes(connection))
        }
        Err(error) => Err(io::Error::new(io::ErrorKind::InvalidData, error)),
    };
    (flight, progress)
}

fn finish(client: &TlsClient, mut connection: OpensslConnection) -> io::Result<TlsProgress> {
    let certificate = connection.ssl().peer_certificate().map(|own| own.to_der()).transpose()?;
    let mut unread = Vec::from(std::mem::take(&mut connection.get_mut().received));
    let mut session = match record_layer(client, connection.ssl()) {
        Some(layer) => TlsSession::InPlace(Box::new(layer)),
        None => TlsSession::Openssl(Box::new(connection)),
    };
    // Session tickets may follow the relay's Finished at once. Cells may not: VERSIONS is ours.
    let mut early = Plaintext::default();
    let is_open = session.open(&mut unread, &mut early, &mut SealedBytes::default())?;
    if !is_open || !early.is_empty() {
        let text = "the relay has sent data, or closed the link, within the TLS handshake";
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    Ok(TlsProgress::Done(session, certificate))
}

/// Returns the record layer that continues `connection`; `None` for TLS 1.2.
fn record_layer(client: &TlsClient, connection: &SslRef) -> Option<RecordLayer> {
    let suite = TlsSuite::new(u16::from_be_bytes(connection.current_cipher()?.protocol_id()))?;
    let [sending, receiving] =
        client.secrets(connection)?.map(|secret| TrafficKeys::new(suite, secret, 0));
    Some(RecordLayer::new(sending, receiving))
}
