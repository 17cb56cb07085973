//! The ntor-v3 handshake (tor-spec, "The ntor-v3 handshake"), which carries an encrypted message in
//! each direction. The caller interprets the messages.
//!
//! The *client* is the side that builds the circuit. Short names such as `b`, `x` and `y` are the
//! specification's public keys `B`, `X` and `Y`; `bx` and `yx` are shared secrets.

use zeroize::Zeroizing;

use super::error::HandshakeError;
use super::relay_keys::RelayKeys;
use super::x25519::{Exchange, KeyBytes};
use crate::crypto::portable::aes256_ctr;
use crate::crypto::{CipherBackend, HashFunction, are_equal, bytes_at};

const PROTOID: &[u8] = b"ntor3-curve25519-sha3_256-1";

/// The size of the final key derivation's output. It has room for the 32-byte key that decrypts the
/// relay's message, followed by the largest key material of a hop.
const KEY_BYTES_MAX: usize = 216;

/// The client's state while it waits for the reply.
pub(super) struct NtorV3 {
    pub(super) exchange: Exchange,
    identity: [u8; 32],
    verification: &'static [u8],
    message_mac: [u8; 32],
}

impl NtorV3 {
    /// Starts the handshake, and appends `ID | B | X | encrypted message | MAC` to `request`.
    pub(super) fn begin(
        backend: CipherBackend,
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
        let keys = hash::<64, 1>(backend, HashFunction::Shake, ["kdf_phase1"], &input);
        let encryption_key = bytes_at::<32>(&keys[0], 0);
        let mac_key = bytes_at::<32>(&keys[0], 32);

        request.extend([id, b, x].into_iter().flatten());
        let message_at = request.len();
        request.extend(message);
        let encrypted = &mut request[message_at..];
        aes256_ctr(encryption_key, encrypted);
        let input = [&length(mac_key), &mac_key[..], id, b, x, encrypted];
        let message_mac = hash(backend, HashFunction::Sha3, ["msg_mac"], &input)[0];
        request.extend(message_mac);
        Self { exchange, identity: *id, verification, message_mac }
    }

    /// Checks the relay's reply, `Y | AUTH | encrypted message`, which must be no longer than a
    /// cell's body. Fills `keys` with the hop's key material, and returns the decrypted message.
    /// `yx` is the secret that is shared with `Y`.
    pub(super) fn finish(
        &self,
        backend: CipherBackend,
        reply: &[u8],
        yx: &KeyBytes,
        keys: &mut [u8],
    ) -> Result<Vec<u8>, HandshakeError> {
        let (y, rest) = reply.split_first_chunk::<32>().ok_or(HandshakeError::Malformed)?;
        let (auth, encrypted) = rest.split_first_chunk::<32>().ok_or(HandshakeError::Malformed)?;
        let id = &self.identity;
        let b = &self.exchange.onion_key;
        let x = &self.exchange.public;
        let bx = &self.exchange.shared_secret[..];
        let verification = self.verification;
        let mac = &self.message_mac;

        let secret_input = [&yx[..], bx, id, b, x, y, PROTOID, &length(verification), verification];
        let hashes =
            hash::<32, 2>(backend, HashFunction::Sha3, ["verify", "key_seed"], &secret_input);
        let verify = &hashes[0];
        let seed = &hashes[1];
        let auth_input =
            [&verify[..], id, b, y, x, mac, &length(encrypted), encrypted, PROTOID, b"Server"];
        let expected = hash(backend, HashFunction::Sha3, ["auth_final"], &auth_input);
        if !bool::from(are_equal(&expected[0], auth)) {
            return Err(HandshakeError::NotAuthentic);
        }

        let stream = hash::<KEY_BYTES_MAX, 1>(backend, HashFunction::Shake, ["kdf_final"], &[seed]);
        let mut message = encrypted.to_vec();
        aes256_ctr(bytes_at(&stream[0], 0), &mut message);
        keys.copy_from_slice(&stream[0][32..][..keys.len()]);
        Ok(message)
    }
}

/// Returns the length prefix that the specification's `ENCAP` puts before `bytes`.
fn length(bytes: &[u8]) -> [u8; 8] {
    (bytes.len() as u64).to_be_bytes()
}

/// Returns the hash of `ENCAP(PROTOID | ":" | tweak)` and the parts, for each tweak.
fn hash<const BYTES: usize, const TWEAKS: usize>(
    backend: CipherBackend,
    function: HashFunction,
    tweaks: [&str; TWEAKS],
    parts: &[&[u8]],
) -> Zeroizing<Vec<[u8; BYTES]>> {
    let lengths = tweaks.map(|tweak| ((PROTOID.len() + 1 + tweak.len()) as u64).to_be_bytes());
    let prefixes: [[&[u8]; 4]; TWEAKS] =
        std::array::from_fn(|index| [&lengths[index], PROTOID, b":", tweaks[index].as_bytes()]);
    function.hash(backend, &prefixes.each_ref().map(|prefix| [&prefix[..], parts]))
}
