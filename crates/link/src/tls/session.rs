//! Encrypts (seals) and decrypts (opens) a link's TLS records, through one interface for TLS 1.3
//! and TLS 1.2.

use std::io::{self, Read as _, Write as _};
use std::ops::Range;

use rustls::ClientConnection;

use super::record::{Plaintext, RecordError, SealedBytes};
use super::record_layer::RecordLayer;

/// A TLS connection after its handshake, without I/O.
pub(crate) enum TlsSession {
    /// TLS 1.3: our record layer encrypts and decrypts in place.
    InPlace(Box<RecordLayer>),
    /// TLS 1.2: rustls handles the records.
    Rustls(Box<ClientConnection>),
}

impl TlsSession {
    /// Encrypt the range `data` of `sealed.buffer`, split into as few records as possible.
    pub(crate) fn seal(&mut self, sealed: &mut SealedBytes, data: Range<usize>) {
        match self {
            TlsSession::InPlace(layer) => layer.seal(sealed, data),
            TlsSession::Rustls(connection) => {
                // rustls's send buffer has no limit. If the connection has failed, `open` reports
                // the error.
                let _ = connection.writer().write_all(&sealed.buffer[data]);
                append_records(connection, sealed);
            }
        }
    }

    /// Decrypt every record that ends in `received`, the next bytes from the relay. Returns `false`
    /// if the relay has closed the session.
    ///
    /// # Errors
    /// `InvalidData` for an invalid record. `plaintext` then holds the data before that record, and
    /// `alert` the TLS alert to send.
    pub(crate) fn open(
        &mut self,
        received: &mut [u8],
        plaintext: &mut Plaintext,
        alert: &mut SealedBytes,
    ) -> io::Result<bool> {
        match self {
            TlsSession::InPlace(layer) => match layer.open(received, plaintext) {
                Ok(()) => Ok(true),
                Err(RecordError::Closed) => Ok(false),
                Err(error) => {
                    layer.seal_alert(error, alert);
                    Err(io::Error::new(io::ErrorKind::InvalidData, error))
                }
            },
            TlsSession::Rustls(connection) => {
                read_records(connection, received, &mut plaintext.copied)
                    .inspect_err(|_| append_records(connection, alert))
            }
        }
    }
}

/// Append to `sealed` the records that rustls has queued for sending.
pub(super) fn append_records(connection: &mut ClientConnection, sealed: &mut SealedBytes) {
    let start = sealed.buffer.len();
    while let Ok(1..) = connection.write_tls(&mut sealed.buffer) {}
    sealed.parts.push(start..sealed.buffer.len());
}

/// Pass received bytes to rustls, and append the plaintext to `data`. Returns `false` if the relay
/// has closed the session.
fn read_records(
    connection: &mut ClientConnection,
    mut bytes: &[u8],
    data: &mut Vec<u8>,
) -> io::Result<bool> {
    while !bytes.is_empty() {
        connection.read_tls(&mut bytes)?;
        let processed = connection.process_new_packets();
        // The reader ends with `WouldBlock` unless the relay has sent close_notify.
        let is_closed = connection.reader().read_to_end(data).is_ok();
        processed.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        if is_closed {
            return Ok(false);
        }
    }
    Ok(true)
}
