//! The ntor-v3 handshake (tor-spec, "The ntor-v3 handshake"), which carries an encrypted message in
//! each direction. The caller interprets the messages.
//!
//! The *client* is the side that builds the circuit. Short names such as `b`, `x` and `y` are the
//! specification's public keys `B`, `X` and `Y`; `bx` and `yx` are shared secrets.

use sha3::digest::{ExtendableOutput, FixedOutput, Update, XofReader};
use sha3::{Sha3_256, Shake256};
use subtle::ConstantTimeEq;

use super::error::HandshakeError;
use super::relay_keys::RelayKeys;
use super::x25519::{Exchange, Secret};
use crate::crypto::portable::aes256_ctr;

const PROTOID: &[u8] = b"ntor3-curve25519-sha3_256-1";

/// The client's state while it waits for the reply.
pub(super) struct NtorV3 {
    exchange: Exchange,
    identity: [u8; 32],
    verification: &'static [u8],
    message_mac: [u8; 32],
}

impl NtorV3 {
    /// Starts the handshake, and appends `ID | B | X | encrypted message | MAC` to `request`.
    pub(super) fn begin(
        exchange: Exchange,
        relay: &RelayKeys,
        verification: &'static [u8],
        message: &[u8],
        request: &mut Vec<u8>,
    ) -> Self {
        let id = &relay.ed_identity;
        let b = &exchange.onion_key;
        let x = &exchange.public;
        let bx = &exchange.shared_secret[..];
        let input = [bx, id, x, b, PROTOID, &length(verification), verification];
        let mut keys = tweaked_hash::<Shake256>("kdf_phase1", &input).finalize_xof();
        let encryption_key = read_key(&mut keys);
        let mac_key = read_key(&mut keys);

        request.extend([id, b, x].into_iter().flatten());
        let message_at = request.len();
        request.extend(message);
        let encrypted = &mut request[message_at..];
        aes256_ctr(&encryption_key, encrypted);
        let message_mac = *hash("msg_mac", &[&length(&*mac_key), &*mac_key, id, b, x, encrypted]);
        request.extend(message_mac);
        Self { exchange, identity: *id, verification, message_mac }
    }

    /// Checks the relay's reply, `Y | AUTH | encrypted message`, which must be no longer than a
    /// cell's body. Fills `keys` with the hop's key material, and returns the decrypted message.
    pub(super) fn finish(&self, reply: &[u8], keys: &mut [u8]) -> Result<Vec<u8>, HandshakeError> {
        let (y, rest) = reply.split_first_chunk::<32>().ok_or(HandshakeError::Malformed)?;
        let (auth, encrypted) = rest.split_first_chunk::<32>().ok_or(HandshakeError::Malformed)?;
        let id = &self.identity;
        let b = &self.exchange.onion_key;
        let x = &self.exchange.public;
        let yx = self.exchange.agree_with(y)?;
        let bx = &self.exchange.shared_secret[..];
        let verification = self.verification;
        let mac = &self.message_mac;

        let secret_input = [&yx[..], bx, id, b, x, y, PROTOID, &length(verification), verification];
        let verify = hash("verify", &secret_input);
        let auth_input =
            [&verify[..], id, b, y, x, mac, &length(encrypted), encrypted, PROTOID, b"Server"];
        if hash("auth_final", &auth_input).ct_ne(auth).into() {
            return Err(HandshakeError::NotAuthentic);
        }

        let seed = hash("key_seed", &secret_input);
        let mut stream = tweaked_hash::<Shake256>("kdf_final", &[&*seed]).finalize_xof();
        let mut message = encrypted.to_vec();
        aes256_ctr(&read_key(&mut stream), &mut message);
        stream.read(keys);
        Ok(message)
    }
}

/// Returns the length prefix that the specification's `ENCAP` puts before `bytes`.
fn length(bytes: &[u8]) -> [u8; 8] {
    (bytes.len() as u64).to_be_bytes()
}

/// Returns a hash that has absorbed `ENCAP(PROTOID | ":" | tweak)` and the parts.
fn tweaked_hash<H: Default + Update>(tweak: &str, parts: &[&[u8]]) -> H {
    let tweak_bytes = (PROTOID.len() + 1 + tweak.len()) as u64;
    let hash = H::default().chain(tweak_bytes.to_be_bytes()).chain(PROTOID).chain(":").chain(tweak);
    parts.iter().fold(hash, H::chain)
}

fn hash(tweak: &str, parts: &[&[u8]]) -> Secret {
    Secret::new(tweaked_hash::<Sha3_256>(tweak, parts).finalize_fixed().into())
}

fn read_key(stream: &mut impl XofReader) -> Secret {
    let mut key = Secret::default();
    stream.read(&mut *key);
    key
}
