//! The constants, buffers and errors of TLS 1.3 records (RFC 8446, sections 5 and 6). A record has
//! this layout, with sizes in bytes:
//!
//! ```text
//!   outer type: 1 | version: 2 | length: 2 | encrypted: [ content | type: 1 | zeros ] | tag: 16
//! ```
//!
//! The outer type is always 23 (application data), and the version is always 0x0303.

use std::ops::Range;

pub(super) const HEADER_BYTES: usize = 5;
pub(super) const TAG_BYTES: usize = 16;

/// The content types.
pub(super) const ALERT: u8 = 21;
pub(super) const HANDSHAKE: u8 = 22;
pub(super) const APPLICATION_DATA: u8 = 23;

/// The types of the handshake messages that a server may send after the handshake.
pub(super) const NEW_SESSION_TICKET: u8 = 4;
pub(super) const KEY_UPDATE: u8 = 24;

/// Records that were encrypted (sealed) in place. Each record's content stays where its plaintext
/// was in `buffer`, and its header and tag are appended at the end of `buffer`. So the caller can
/// write its cells back to back, without leaving gaps between records.
#[derive(Default)]
pub(crate) struct SealedBytes {
    pub(crate) buffer: Vec<u8>,
    /// The ranges of `buffer` to send, in the order of sending.
    pub(crate) parts: Vec<Range<usize>>,
}

/// The decrypted data of the records that end in one receive buffer.
#[derive(Default)]
pub(crate) struct Plaintext {
    /// The data of the first record, if that record began in an earlier buffer.
    pub(crate) copied: Vec<u8>,
    /// The ranges of the buffer that hold the data of the other records.
    pub(crate) in_place: Vec<Range<usize>>,
}

/// The reason why a connection decrypts no further record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RecordError {
    #[error("the relay has closed the link")]
    Closed,
    #[error("the relay has sent the TLS alert {0}")]
    Alert(u8),
    #[error("a TLS record is not authentic")]
    BadRecordMac,
    #[error("a TLS record is too long")]
    RecordOverflow,
    #[error("a TLS record or message is unexpected")]
    UnexpectedMessage,
    #[error("a TLS message is malformed")]
    Decode,
    #[error("a TLS message has an illegal value")]
    IllegalParameter,
}

impl SealedBytes {
    /// Append `bytes` to `buffer`, as the next part to send.
    pub(super) fn append(&mut self, bytes: &[u8]) {
        self.parts.push(self.buffer.len()..self.buffer.len() + bytes.len());
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the bytes as the relay gets them.
    #[cfg(any(test, fuzzing))]
    pub(crate) fn to_wire(&self) -> Vec<u8> {
        self.parts.iter().map(|part| &self.buffer[part.clone()]).collect::<Vec<_>>().concat()
    }
}

impl Plaintext {
    pub(crate) fn is_empty(&self) -> bool {
        self.copied.is_empty() && self.in_place.iter().all(Range::is_empty)
    }

    /// Append all decrypted data to `data`. `received` is the buffer that was decrypted in place.
    #[cfg(any(test, fuzzing))]
    pub(crate) fn append_to(self, data: &mut Vec<u8>, received: &[u8]) {
        data.extend(self.copied);
        self.in_place.into_iter().for_each(|range| data.extend_from_slice(&received[range]));
    }
}

impl RecordError {
    /// Returns the code (`AlertDescription`) of the fatal alert to send for this error, if any.
    pub(super) fn alert(self) -> Option<u8> {
        match self {
            RecordError::Closed | RecordError::Alert(_) => None,
            RecordError::UnexpectedMessage => Some(10),
            RecordError::BadRecordMac => Some(20),
            RecordError::RecordOverflow => Some(22),
            RecordError::IllegalParameter => Some(47),
            RecordError::Decode => Some(50),
        }
    }
}
