//! The ntor handshake (tor-spec, "The ntor handshake"), for relays without ntor-v3. The *client* is
//! the side that builds the circuit. Short names such as `b`, `x` and `y` are the specification's
//! public keys `B`, `X` and `Y`; `xy` and `xb` are shared secrets.

use hkdf::Hkdf;
use hmac::{Hmac, Mac};
use sha2::Sha256;
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use super::error::HandshakeError;
use super::relay_keys::RelayKeys;
use super::x25519::{Exchange, KeyBytes, agree, public_key};

const PROTOID: &[u8] = b"ntor-curve25519-sha256-1";
const T_MAC: &[u8] = b"ntor-curve25519-sha256-1:mac";
const T_KEY: &[u8] = b"ntor-curve25519-sha256-1:key_extract";
const T_VERIFY: &[u8] = b"ntor-curve25519-sha256-1:verify";
const M_EXPAND: &[u8] = b"ntor-curve25519-sha256-1:key_expand";

/// The client's state while it waits for the reply.
pub(super) struct Ntor {
    pub(super) exchange: Exchange,
    identity: [u8; 20],
}

impl Ntor {
    /// Starts the handshake, and appends `ID | B | X` to `request`.
    pub(super) fn begin(exchange: Exchange, relay: &RelayKeys, request: &mut Vec<u8>) -> Self {
        request.extend(relay.rsa_identity);
        request.extend(exchange.onion_key);
        request.extend(exchange.public);
        Self { exchange, identity: relay.rsa_identity }
    }

    /// Checks the relay's reply, `Y | AUTH`, and fills `keys` with the hop's key material. Trailing
    /// bytes are ignored, as C tor and arti do. `xy` is the secret that is shared with `Y`.
    pub(super) fn finish(
        &self,
        reply: &[u8],
        xy: &KeyBytes,
        keys: &mut [u8],
    ) -> Result<(), HandshakeError> {
        let ([y, auth, ..], _) = reply.as_chunks::<32>() else {
            return Err(HandshakeError::Malformed);
        };
        let id = &self.identity;
        let b = &self.exchange.onion_key;
        let x = &self.exchange.public;
        let xb = &self.exchange.shared_secret;
        let secret_input = Zeroizing::new([&xy[..], &xb[..], id, b, x, y, PROTOID].concat());
        let verify = hmac(T_VERIFY, &[&secret_input]);
        let expected = hmac(T_MAC, &[&*verify, id, b, y, x, PROTOID, b"Server"]);
        if expected.ct_ne(auth).into() {
            return Err(HandshakeError::NotAuthentic);
        }
        Hkdf::<Sha256>::new(Some(T_KEY), &secret_input)
            .expand(M_EXPAND, keys)
            .expect("a layer's keys are shorter than 255 digests");
        Ok(())
    }
}

/// Plays the relay: returns the reply `Y | AUTH` to the request `ID | B | X`, and the hop's key
/// material. It wipes no secrets, so it is only for the simulated relays of [`crate::speed`].
pub(crate) fn answer_ntor(
    onion_secret: &[u8; 32],
    secret: &[u8; 32],
    request: &[u8],
) -> Option<(Vec<u8>, [u8; 72])> {
    let (id, rest) = request.split_first_chunk::<20>()?;
    let ([b, x, ..], _) = rest.as_chunks::<32>() else { return None };
    let y = &public_key(secret);
    let xy = agree(secret, x).ok()?;
    let xb = agree(onion_secret, x).ok()?;
    let secret_input = [&xy[..], &xb[..], id, b, x, y, PROTOID].concat();
    let verify = hmac(T_VERIFY, &[&secret_input]);
    let auth = hmac(T_MAC, &[&*verify, id, b, y, x, PROTOID, b"Server"]);
    let mut keys = [0; 72];
    Hkdf::<Sha256>::new(Some(T_KEY), &secret_input).expand(M_EXPAND, &mut keys).ok()?;
    Some(([*y, *auth].concat(), keys))
}

fn hmac(key: &[u8], parts: &[&[u8]]) -> KeyBytes {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    for part in parts {
        mac.update(part);
    }
    KeyBytes::new(mac.finalize().into_bytes().into())
}
