//! Reassembles and decrypts the TLS records from a relay: data, alerts, tickets and key updates
//! (RFC 8446, sections 4.6, 5 and 6). A record may be split at any byte between two receives.
//! Session tickets are skipped, since TLS sessions are never resumed. `RecordLayer` calls this
//! module for the receiving direction.

use tor_bytes::Reader;

use super::keys::TrafficKeys;
use super::record::{
    ALERT, APPLICATION_DATA, HANDSHAKE, HEADER_BYTES, KEY_UPDATE, NEW_SESSION_TICKET, Plaintext,
    RecordError, TAG_BYTES,
};
use crate::limits;

const CLOSE_NOTIFY: u8 = 0;
/// The only alert that is no error and does not close the connection.
const USER_CANCELED: u8 = 90;

/// The receiving direction of a TLS 1.3 connection.
pub(super) struct RecordOpener {
    keys: TrafficKeys,
    /// The start of a record whose end has not arrived yet.
    partial_record: Vec<u8>,
    /// The start of a handshake message that is being read: at most its type and length.
    partial_message: Vec<u8>,
    /// The remaining bytes of the session ticket that is being skipped.
    ticket_bytes_left: u32,
    /// The number of records since the last record with application data.
    idle_records: u8,
    /// Whether the relay has asked for a KeyUpdate that we have not sent yet.
    pub(super) owes_update: bool,
}

impl RecordOpener {
    pub(super) fn new(keys: TrafficKeys) -> RecordOpener {
        RecordOpener {
            keys,
            partial_record: Vec::new(),
            partial_message: Vec::new(),
            ticket_bytes_left: 0,
            idle_records: 0,
            owes_update: false,
        }
    }

    /// Decrypt every record that ends in `received`, the next bytes from the relay. An incomplete
    /// last record is buffered.
    pub(super) fn open(
        &mut self,
        received: &mut [u8],
        plaintext: &mut Plaintext,
    ) -> Result<(), RecordError> {
        let mut offset = 0;
        while offset < received.len() {
            let rest = &mut received[offset..];
            if self.partial_record.is_empty() && record_bytes(rest)? <= rest.len() {
                let length = record_bytes(rest)?;
                let data_bytes = self.open_record(&mut rest[..length])?;
                plaintext.in_place.push(offset + HEADER_BYTES..offset + HEADER_BYTES + data_bytes);
                offset += length;
                continue;
            }
            let missing = record_bytes(&self.partial_record)? - self.partial_record.len();
            let more = &rest[..missing.min(rest.len())];
            self.partial_record.reserve_exact(missing);
            self.partial_record.extend_from_slice(more);
            offset += more.len();
            if self.partial_record.len() == record_bytes(&self.partial_record)? {
                let mut record = std::mem::take(&mut self.partial_record);
                let data_bytes = self.open_record(&mut record)?;
                record.truncate(HEADER_BYTES + data_bytes);
                record.drain(..HEADER_BYTES);
                plaintext.copied = record;
            }
        }
        Ok(())
    }

    /// Serialize the keys to `state`, followed by these fields (sizes in bytes):
    /// `ticket_bytes_left: 4 | idle_records: 1 | owes_update: 1`,
    /// `length: 1 | partial_message`, `length: 2 | partial_record`.
    pub(super) fn export(self, state: &mut Vec<u8>) {
        self.keys.export(state);
        state.extend(self.ticket_bytes_left.to_be_bytes());
        let message_length = self.partial_message.len() as u8;
        state.extend([self.idle_records, self.owes_update.into(), message_length]);
        state.extend(self.partial_message);
        state.extend((self.partial_record.len() as u16).to_be_bytes());
        state.extend(self.partial_record);
    }

    /// Parse the output of [`Self::export`]; `None` if it is malformed.
    pub(super) fn import(state: &mut Reader<'_>) -> Option<RecordOpener> {
        let keys = TrafficKeys::import(state)?;
        let ticket_bytes_left = state.take_u32().ok()?;
        let &[idle_records @ ..=limits::IDLE_RECORDS_MAX, owes @ ..=1, length @ ..=4] =
            state.take(3).ok()?
        else {
            return None;
        };
        let partial_message = state.take(length.into()).ok()?.to_vec();
        let length = state.take_u16().ok()?;
        let partial_record = state.take(length.into()).ok()?.to_vec();
        let owes_update = owes == 1;
        (partial_record.len() < record_bytes(&partial_record).ok()?).then_some(RecordOpener {
            keys,
            partial_record,
            partial_message,
            ticket_bytes_left,
            idle_records,
            owes_update,
        })
    }

    /// Decrypt a record in place. Returns the number of application data bytes after its header.
    fn open_record(&mut self, record: &mut [u8]) -> Result<usize, RecordError> {
        let is_in_message = !self.partial_message.is_empty() || self.ticket_bytes_left > 0;
        match self.keys.open(record)? {
            (HANDSHAKE, content @ [_, ..]) => self.read_messages(content)?,
            _ if is_in_message => return Err(RecordError::UnexpectedMessage),
            (APPLICATION_DATA, []) | (ALERT, [_, USER_CANCELED]) => {}
            (APPLICATION_DATA, data) => {
                self.idle_records = 0;
                return Ok(data.len());
            }
            (ALERT, [_, CLOSE_NOTIFY]) => return Err(RecordError::Closed),
            (ALERT, [_, description]) => return Err(RecordError::Alert(*description)),
            (ALERT, [_, ..]) => return Err(RecordError::Decode),
            _ => return Err(RecordError::UnexpectedMessage),
        }
        self.idle_records += 1;
        if self.idle_records > limits::IDLE_RECORDS_MAX {
            return Err(RecordError::UnexpectedMessage);
        }
        Ok(0)
    }

    /// Handle the handshake messages in the `content` of one record. A message may span records.
    fn read_messages(&mut self, mut content: &[u8]) -> Result<(), RecordError> {
        loop {
            let skipped = content.len().min(self.ticket_bytes_left as usize);
            self.ticket_bytes_left -= skipped as u32;
            let Some((byte, rest)) = content[skipped..].split_first() else { return Ok(()) };
            content = rest;
            self.partial_message.push(*byte);
            // A message is its type, a length of three bytes, and its body. The body of a KeyUpdate
            // is one byte: 1 if the relay requests an update of our keys too, and otherwise 0.
            match self.partial_message[..] {
                // The message needs more bytes.
                [_] | [_, _] | [_, _, _] | [KEY_UPDATE, 0, 0, 1] => continue,
                [NEW_SESSION_TICKET, a, b, c] => {
                    self.ticket_bytes_left = u32::from_be_bytes([0, a, b, c])
                }
                [KEY_UPDATE, _, _, _] => return Err(RecordError::Decode),
                [KEY_UPDATE, .., 2..=u8::MAX] => return Err(RecordError::IllegalParameter),
                // A KeyUpdate must end its record: a further message would use the old keys.
                [KEY_UPDATE, .., request] if content.is_empty() => {
                    self.keys.update();
                    self.owes_update |= request == 1;
                }
                _ => return Err(RecordError::UnexpectedMessage),
            }
            self.partial_message.clear();
        }
    }
}

/// Returns the length of the record that begins with `start`, or the length of a header if `start`
/// is shorter than a header.
fn record_bytes(start: &[u8]) -> Result<usize, RecordError> {
    const BODY_BYTES_MAX: usize = limits::RECORD_DATA_BYTES_MAX + 1 + TAG_BYTES;
    let Some(&[kind, _, _, high, low]) = start.first_chunk() else { return Ok(HEADER_BYTES) };
    match (kind, u16::from_be_bytes([high, low]).into()) {
        (APPLICATION_DATA, length @ ..=BODY_BYTES_MAX) => Ok(HEADER_BYTES + length),
        (APPLICATION_DATA, _) => Err(RecordError::RecordOverflow),
        _ => Err(RecordError::UnexpectedMessage),
    }
}
