//! The traffic keys of one direction of a TLS 1.3 connection, which encrypt (seal) or decrypt
//! (open) single records (RFC 8446, sections 5.2, 5.3 and 7). The ciphers and HKDF come from the
//! crate `ring`.

use std::ops::Range;

use ring::aead::{self, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{self, KeyType, Prk};
use tor_bytes::Reader;
use zeroize::Zeroizing;

use super::record::{APPLICATION_DATA, HEADER_BYTES, RecordError, SealedBytes, TAG_BYTES};
use crate::limits;

/// A cipher suite of TLS 1.3.
#[derive(Clone, Copy)]
pub(crate) struct TlsSuite {
    /// The suite's IANA number.
    number: u16,
    aead: &'static aead::Algorithm,
    hkdf: hkdf::Algorithm,
}

/// The keys and the sequence number of one direction. The type must not be `Clone`: two copies
/// would use the same nonces.
pub(crate) struct TrafficKeys {
    suite: TlsSuite,
    secret: Zeroizing<Vec<u8>>,
    key: LessSafeKey,
    iv: Zeroizing<Vec<u8>>,
    /// The sequence number of the next record.
    sequence: u64,
}

/// The length of an HKDF output.
struct OutputBytes(u8);

impl KeyType for OutputBytes {
    fn len(&self) -> usize {
        self.0.into()
    }
}

impl TlsSuite {
    /// Returns the suite with this IANA number, if it is among the three that we offer.
    pub(crate) fn new(number: u16) -> Option<TlsSuite> {
        let (aead, hkdf) = match number {
            0x1301 => (&aead::AES_128_GCM, hkdf::HKDF_SHA256),
            0x1302 => (&aead::AES_256_GCM, hkdf::HKDF_SHA384),
            0x1303 => (&aead::CHACHA20_POLY1305, hkdf::HKDF_SHA256),
            _ => return None,
        };
        Some(TlsSuite { number, aead, hkdf })
    }

    /// HKDF-Expand-Label without a context.
    fn expand(self, secret: &[u8], label: &str, length: usize) -> Zeroizing<Vec<u8>> {
        let info: [&[u8]; 4] =
            [&[0, length as u8, 6 + label.len() as u8], b"tls13 ", label.as_bytes(), &[0]];
        let mut output = Zeroizing::new(vec![0; length]);
        Prk::new_less_safe(self.hkdf, secret)
            .expand(&info, OutputBytes(length as u8))
            .and_then(|material| material.fill(&mut output))
            .expect("keys and secrets are no longer than a digest");
        output
    }
}

impl TrafficKeys {
    /// Derive the keys from a traffic secret that has already protected `sequence` records.
    pub(crate) fn new(suite: TlsSuite, secret: Zeroizing<Vec<u8>>, sequence: u64) -> TrafficKeys {
        let key = UnboundKey::new(suite.aead, &suite.expand(&secret, "key", suite.aead.key_len()));
        let key = LessSafeKey::new(key.expect("the key has the cipher's length"));
        let iv = suite.expand(&secret, "iv", aead::NONCE_LEN);
        TrafficKeys { suite, secret, key, iv, sequence }
    }

    /// Switch to the next traffic secret, after a KeyUpdate.
    pub(crate) fn update(&mut self) {
        let secret = self.suite.expand(&self.secret, "traffic upd", self.suite.hkdf.len());
        *self = TrafficKeys::new(self.suite, secret, 0);
    }

    /// Whether the key has reached its limit of records, so that the next record has to be a
    /// KeyUpdate. ChaCha20's limit is so high that no connection reaches it.
    pub(super) fn needs_update(&self) -> bool {
        self.sequence >= limits::RECORDS_PER_KEY_MAX - 1
            && self.suite.aead != &aead::CHACHA20_POLY1305
    }

    /// Encrypt the range `content` of `sealed` in place, as one record of the content type `kind`.
    /// The header and the tag are appended to the buffer, and `sealed.parts` gets the order in
    /// which to send header, content and tag.
    pub(super) fn seal(&mut self, kind: u8, sealed: &mut SealedBytes, content: Range<usize>) {
        let [high, low] = ((content.len() + 1 + TAG_BYTES) as u16).to_be_bytes();
        let header = [APPLICATION_DATA, 3, 3, high, low];
        sealed.append(&header);
        // The cipher needs the content type directly after the content, so the byte at that
        // position is saved, overwritten and restored.
        let next_byte = std::mem::replace(&mut sealed.buffer[content.end], kind);
        let inner = &mut sealed.buffer[content.start..=content.end];
        let nonce = self.next_nonce();
        let tag = self.key.seal_in_place_separate_tag(nonce, Aad::from(header), inner);
        let mut trailer = [0; 1 + TAG_BYTES];
        trailer[0] = std::mem::replace(&mut sealed.buffer[content.end], next_byte);
        trailer[1..]
            .copy_from_slice(tag.expect("a record is shorter than the cipher's limit").as_ref());
        sealed.parts.push(content);
        sealed.append(&trailer);
    }

    /// Append `message` to `sealed`, and encrypt it as one record.
    pub(crate) fn seal_message(&mut self, kind: u8, sealed: &mut SealedBytes, message: &[u8]) {
        let start = sealed.buffer.len();
        sealed.buffer.extend_from_slice(message);
        self.seal(kind, sealed, start..start + message.len());
    }

    /// Decrypt a whole record in place. Returns its content type and its content. The content
    /// starts right after the header.
    pub(super) fn open<'a>(&mut self, record: &'a mut [u8]) -> Result<(u8, &'a [u8]), RecordError> {
        let (header, body) = record.split_at_mut(HEADER_BYTES);
        let nonce = self.next_nonce();
        let inner = self.key.open_in_place(nonce, Aad::from(header), body);
        let inner = inner.map_err(|_| RecordError::BadRecordMac)?;
        let length = inner.iter().rposition(|byte| *byte != 0);
        let length = length.ok_or(RecordError::UnexpectedMessage)?;
        Ok((inner[length], &inner[..length]))
    }

    /// Serialize the keys to `state`, with these sizes in bytes: `suite: 2 | sequence: 8 | secret`.
    pub(super) fn export(self, state: &mut Vec<u8>) {
        state.extend(self.suite.number.to_be_bytes());
        state.extend(self.sequence.to_be_bytes());
        state.extend_from_slice(&self.secret);
    }

    /// Parse the output of [`Self::export`]; `None` if it is malformed.
    pub(super) fn import(state: &mut Reader<'_>) -> Option<TrafficKeys> {
        let suite = TlsSuite::new(state.take_u16().ok()?)?;
        // No link lives long enough to overflow a sequence number that starts below this bound.
        let sequence = state.take_u64().ok().filter(|sequence| *sequence < u64::MAX / 2)?;
        let secret = state.take(suite.hkdf.len()).ok()?;
        Some(TrafficKeys::new(suite, secret.to_vec().into(), sequence))
    }

    fn next_nonce(&mut self) -> Nonce {
        let mut nonce = [0; aead::NONCE_LEN];
        nonce[4..].copy_from_slice(&self.sequence.to_be_bytes());
        nonce.iter_mut().zip(self.iv.iter()).for_each(|(byte, iv)| *byte ^= iv);
        self.sequence += 1;
        Nonce::assume_unique_for_key(nonce)
    }
}
