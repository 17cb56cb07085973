//! The record layer of a TLS 1.3 client: it encrypts and decrypts a link's records after the
//! handshake, and does no I/O. Its state can be exported to another process.

use std::ops::Range;

use rustbalance_circuit::cell::CELL_BYTES;
use tor_bytes::Reader;
use zeroize::Zeroizing;

use super::keys::TrafficKeys;
use super::opener::RecordOpener;
use super::record::{
    ALERT, APPLICATION_DATA, HANDSHAKE, KEY_UPDATE, Plaintext, RecordError, SealedBytes,
};
use crate::limits::RECORD_DATA_BYTES_MAX;

/// The first byte of an exported state.
const STATE_VERSION: u8 = 1;
/// An upper bound on the size of an exported state. The buffer is allocated with this size, since a
/// reallocation would leave secrets in freed memory.
const STATE_BYTES_MAX: usize = RECORD_DATA_BYTES_MAX + 256;
/// The level of a fatal alert.
const FATAL: u8 = 2;

/// Encrypts (seals) and decrypts (opens) a link's records in place.
pub(crate) struct RecordLayer {
    sending: TrafficKeys,
    /// The receiving direction, or its first error, after which no record is decrypted.
    receiving: Result<RecordOpener, RecordError>,
}

impl RecordLayer {
    pub(crate) fn new(sending: TrafficKeys, receiving: TrafficKeys) -> RecordLayer {
        RecordLayer { sending, receiving: Ok(RecordOpener::new(receiving)) }
    }

    /// Encrypt the range `data` of `sealed.buffer` as one record. A KeyUpdate is sent first if the
    /// relay has asked for it, or if the key has reached its limit of records.
    pub(crate) fn seal(&mut self, sealed: &mut SealedBytes, data: Range<usize>) {
        let is_requested =
            self.receiving.as_mut().is_ok_and(|opener| std::mem::take(&mut opener.owes_update));
        if is_requested || self.sending.needs_update() {
            // C tor never updates its keys. So the record is padded to the length of a cell's, and
            // does not ask the relay for an update, whose length would show. The padding follows
            // the content type, and its last zero is sealed in the type's place.
            let mut key_update = vec![KEY_UPDATE, 0, 0, 1, 0, HANDSHAKE];
            key_update.resize(CELL_BYTES, 0);
            self.sending.seal_message(0, sealed, &key_update);
            self.sending.update();
        }
        self.sending.seal(APPLICATION_DATA, sealed, data);
    }

    /// Decrypt every record that ends in `received`, the next bytes from the relay. `plaintext`
    /// must be empty, and is filled with the data of these records.
    pub(crate) fn open(
        &mut self,
        received: &mut [u8],
        plaintext: &mut Plaintext,
    ) -> Result<(), RecordError> {
        let opener = self.receiving.as_mut().map_err(|error| *error)?;
        opener.open(received, plaintext).inspect_err(|error| self.receiving = Err(*error))
    }

    /// Append to `sealed` the TLS alert for `error`, if it calls for one.
    pub(crate) fn seal_alert(&mut self, error: RecordError, sealed: &mut SealedBytes) {
        if let Some(description) = error.alert() {
            self.sending.seal_message(ALERT, sealed, &[FATAL, description]);
        }
    }

    /// Serialize the state, so that another process can continue the connection; `None` if the
    /// connection has ended. The bytes hold the traffic secrets, and may be imported only once.
    pub(crate) fn export(self) -> Option<Zeroizing<Vec<u8>>> {
        let mut state = Zeroizing::new(Vec::with_capacity(STATE_BYTES_MAX));
        state.push(STATE_VERSION);
        self.sending.export(&mut state);
        self.receiving.ok()?.export(&mut state);
        Some(state)
    }

    /// Restore a state from [`Self::export`]; `None` if the bytes are malformed.
    pub(crate) fn import(state: &[u8]) -> Option<RecordLayer> {
        let mut state = Reader::from_slice(state.strip_prefix(&[STATE_VERSION])?);
        let sending = TrafficKeys::import(&mut state)?;
        let receiving = Ok(RecordOpener::import(&mut state)?);
        (state.remaining() == 0).then_some(RecordLayer { sending, receiving })
    }
}
