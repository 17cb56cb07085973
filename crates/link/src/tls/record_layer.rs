//! Both directions of a TLS 1.3 client after the handshake, without I/O.

use std::ops::Range;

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
/// An upper bound on the size of an exported state. It is allocated at once, since a reallocation
/// would leave secrets in freed memory.
const STATE_BYTES_MAX: usize = RECORD_DATA_BYTES_MAX + 256;
/// The level of a fatal alert.
const FATAL: u8 = 2;

/// Encrypts (seals) and decrypts (opens) a link's records in place.
pub struct RecordLayer {
    outward: TrafficKeys,
    /// The receiving direction, or its first error, after which no record is decrypted.
    inward: Result<RecordOpener, RecordError>,
}

impl RecordLayer {
    pub(crate) fn new(outward: TrafficKeys, inward: TrafficKeys) -> RecordLayer {
        RecordLayer { outward, inward: Ok(RecordOpener::new(inward)) }
    }

    /// Encrypt the range `data` of `sealed` as records of maximum size, and a last record with the
    /// rest. A KeyUpdate is sent first if the relay has asked for it, or if the key has reached its
    /// limit of records.
    pub(crate) fn seal(&mut self, sealed: &mut SealedBytes, data: Range<usize>) {
        for start in data.clone().step_by(RECORD_DATA_BYTES_MAX) {
            let is_owed =
                self.inward.as_mut().is_ok_and(|inward| std::mem::take(&mut inward.owes_update));
            if is_owed || self.outward.is_worn_out() {
                // As in rustls, an update that we initiate asks the relay to update its keys too.
                self.outward.seal_message(
                    HANDSHAKE,
                    sealed,
                    &[KEY_UPDATE, 0, 0, 1, (!is_owed).into()],
                );
                self.outward.update();
            }
            let end = data.end.min(start + RECORD_DATA_BYTES_MAX);
            self.outward.seal(APPLICATION_DATA, sealed, start..end);
        }
    }

    /// Decrypt the records that the received bytes in `piece` complete. `plaintext` must be empty,
    /// and receives their data.
    pub(crate) fn open(
        &mut self,
        piece: &mut [u8],
        plaintext: &mut Plaintext,
    ) -> Result<(), RecordError> {
        let inward = self.inward.as_mut().map_err(|error| *error)?;
        inward.open(piece, plaintext).inspect_err(|error| self.inward = Err(*error))
    }

    /// Append the alert for an error of [`Self::open`], if the error calls for an alert.
    pub(crate) fn seal_alert(&mut self, error: RecordError, sealed: &mut SealedBytes) {
        if let Some(description) = error.alert() {
            self.outward.seal_message(ALERT, sealed, &[FATAL, description]);
        }
    }

    /// Serialize the state, so that another process can continue the connection; `None` if the
    /// connection has ended. The bytes hold the traffic secrets, and may be imported only once.
    pub fn export(self) -> Option<Zeroizing<Vec<u8>>> {
        let mut state = Zeroizing::new(Vec::with_capacity(STATE_BYTES_MAX));
        state.push(STATE_VERSION);
        self.outward.export(&mut state);
        self.inward.ok()?.export(&mut state);
        Some(state)
    }

    /// Restore a state from [`Self::export`]; `None` if the bytes are malformed.
    pub fn import(state: &[u8]) -> Option<RecordLayer> {
        let mut state = Reader::from_slice(state.strip_prefix(&[STATE_VERSION])?);
        let outward = TrafficKeys::import(&mut state)?;
        let inward = Ok(RecordOpener::import(&mut state)?);
        (state.remaining() == 0).then_some(RecordLayer { outward, inward })
    }
}
