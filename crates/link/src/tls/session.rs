//! Encrypts (seals) and decrypts (opens) a link's TLS records, through one interface for TLS 1.3
//! and TLS 1.2.

use std::io::{self, Write as _};

use openssl::ssl::ErrorCode;

use super::lengths;
use super::memory::OpensslConnection;
use super::record::{Plaintext, RecordError, SealedBytes};
use super::record_layer::RecordLayer;
use crate::limits::CHUNK_BYTES;

/// A TLS connection after its handshake, without I/O.
pub(crate) enum TlsSession {
    /// TLS 1.3: our record layer encrypts and decrypts in place.
    InPlace(Box<RecordLayer>),
    /// TLS 1.2: OpenSSL handles the records.
    Openssl(Box<OpensslConnection>),
}

impl TlsSession {
    /// Encrypt all of `sealed.buffer`, in records of [C tor's lengths](lengths).
    pub(crate) fn seal(&mut self, sealed: &mut SealedBytes) {
        let records = lengths::records(sealed.buffer.len());
        match self {
            TlsSession::InPlace(layer) => records.for_each(|data| layer.seal(sealed, data)),
            TlsSession::Openssl(connection) => {
                for data in records {
                    // If the connection has failed, `open` has reported the error.
                    let _ = connection.write_all(&sealed.buffer[data]);
                }
                append_unsent(connection, sealed);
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
            TlsSession::Openssl(connection) => {
                connection.get_mut().received.extend(&*received);
                read_records(connection, &mut plaintext.copied)
                    .inspect_err(|_| append_unsent(connection, alert))
            }
        }
    }
}

/// Move the records that OpenSSL has written to `sealed`.
fn append_unsent(connection: &mut OpensslConnection, sealed: &mut SealedBytes) {
    sealed.append(&std::mem::take(&mut connection.get_mut().unsent));
}

/// Append the plaintext of the received records to `data`. Returns `false` if the relay has closed
/// the session.
fn read_records(connection: &mut OpensslConnection, data: &mut Vec<u8>) -> io::Result<bool> {
    let mut buffer = [0; CHUNK_BYTES];
    loop {
        match connection.ssl_read(&mut buffer) {
            Ok(length) => data.extend_from_slice(&buffer[..length]),
            Err(error) if error.code() == ErrorCode::WANT_READ => break,
            Err(error) if error.code() == ErrorCode::ZERO_RETURN => return Ok(false),
            Err(error) => return Err(io::Error::new(io::ErrorKind::InvalidData, error)),
        }
    }
    // OpenSSL refuses a renegotiation with an alert, and goes on. A relay could ask without end,
    // and leave the alerts to pile up.
    if !connection.get_ref().unsent.is_empty() {
        return Err(io::Error::new(io::ErrorKind::InvalidData, RecordError::UnexpectedMessage));
    }
    Ok(true)
}
