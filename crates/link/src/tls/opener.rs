//! Reassembles and decrypts the TLS records from a relay: data, alerts, tickets and key updates
//! (RFC 8446, sections 4.6, 5 and 6). A record may be split at any byte between two receives.
//! Session tickets are skipped, since no link is resumed.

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
    record: Vec<u8>,
    /// The start of a handshake message: at most its type and length.
    message: Vec<u8>,
    /// The remaining bytes of the session ticket that is being skipped.
    ticket_bytes: u32,
    /// The number of records since the last record with application data.
    idle_records: u8,
    /// Whether the relay has asked for a KeyUpdate that was not sent yet.
    pub(super) owes_update: bool,
}

impl RecordOpener {
    pub(super) fn new(keys: TrafficKeys) -> RecordOpener {
        RecordOpener {
            keys,
            record: Vec::new(),
            message: Vec::new(),
            ticket_bytes: 0,
            idle_records: 0,
            owes_update: false,
        }
    }

    /// Decrypt every record that ends in `piece`, the next received bytes. An incomplete last
    /// record is buffered.
    pub(super) fn open(
        &mut self,
        piece: &mut [u8],
        plaintext: &mut Plaintext,
    ) -> Result<(), RecordError> {
        let mut at = 0;
        while at < piece.len() {
            let rest = &mut piece[at..];
            if self.record.is_empty() && record_bytes(rest)? <= rest.len() {
                let length = record_bytes(rest)?;
                let data_bytes = self.open_record(&mut rest[..length])?;
                plaintext.in_place.push(at + HEADER_BYTES..at + HEADER_BYTES + data_bytes);
                at += length;
                continue;
            }
            let missing = record_bytes(&self.record)? - self.record.len();
            let more = &rest[..missing.min(rest.len())];
            self.record.reserve_exact(missing);
            self.record.extend_from_slice(more);
            at += more.len();
            if self.record.len() == record_bytes(&self.record)? {
                let mut record = std::mem::take(&mut self.record);
                let data_bytes = self.open_record(&mut record)?;
                record.truncate(HEADER_BYTES + data_bytes);
                record.drain(..HEADER_BYTES);
                plaintext.copied = record;
            }
        }
        Ok(())
    }

    /// Serialize the keys to `state`, followed by these fields (sizes in bytes):
    /// `ticket_bytes: 4 | idle_records: 1 | owes_update: 1`, `length: 1 | message`,
    /// `length: 2 | record`.
    pub(super) fn export(self, state: &mut Vec<u8>) {
        self.keys.export(state);
        state.extend(self.ticket_bytes.to_be_bytes());
        state.extend([self.idle_records, self.owes_update.into(), self.message.len() as u8]);
        state.extend(self.message);
        state.extend((self.record.len() as u16).to_be_bytes());
        state.extend(self.record);
    }

    /// Parse the output of [`Self::export`]; `None` if it is malformed.
    pub(super) fn import(state: &mut Reader<'_>) -> Option<RecordOpener> {
        let keys = TrafficKeys::import(state)?;
        let ticket_bytes = state.take_u32().ok()?;
        let &[idle_records @ ..=limits::IDLE_RECORDS_MAX, owes @ ..=1, length @ ..=4] =
            state.take(3).ok()?
        else {
            return None;
        };
        let message = state.take(length.into()).ok()?.to_vec();
        let length = state.take_u16().ok()?;
        let record = state.take(length.into()).ok()?.to_vec();
        let owes_update = owes == 1;
        (record.len() < record_bytes(&record).ok()?).then_some(RecordOpener {
            keys,
            record,
            message,
            ticket_bytes,
            idle_records,
            owes_update,
        })
    }

    /// Decrypt a record in place. Returns the number of application data bytes after its header.
    fn open_record(&mut self, record: &mut [u8]) -> Result<usize, RecordError> {
        let is_in_message = !self.message.is_empty() || self.ticket_bytes > 0;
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
        (self.idle_records <= limits::IDLE_RECORDS_MAX)
            .then_some(0)
            .ok_or(RecordError::UnexpectedMessage)
    }

    /// Read the content of a record with handshake messages, or with parts of them.
    fn read_messages(&mut self, mut content: &[u8]) -> Result<(), RecordError> {
        loop {
            let skipped = content.len().min(self.ticket_bytes as usize);
            self.ticket_bytes -= skipped as u32;
            let Some((byte, rest)) = content[skipped..].split_first() else { return Ok(()) };
            content = rest;
            self.message.push(*byte);
            match self.message[..] {
                [_] | [_, _] | [_, _, _] | [KEY_UPDATE, 0, 0, 1] => continue,
                [NEW_SESSION_TICKET, a, b, c] => {
                    self.ticket_bytes = u32::from_be_bytes([0, a, b, c])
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
            self.message.clear();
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
