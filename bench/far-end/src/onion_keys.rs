//! The relays' onion keys. Each is another small multiple of the curve's base point, so a relay's
//! key agreement takes a few steps of the ladder, and the service's takes as many as ever.

use std::collections::HashMap;

use curve25519_dalek::MontgomeryPoint;
use rustbalance_fake_relay::BASE_POINT;

/// The private key of each public one.
#[derive(Default)]
pub(crate) struct OnionKeys(HashMap<[u8; 32], usize>);

impl OnionKeys {
    /// Returns a public key that no other relay has.
    pub(crate) fn generate(&mut self) -> [u8; 32] {
        let secret = self.0.len() + 2;
        let public = multiply(&BASE_POINT, secret);
        self.0.insert(public, secret);
        public
    }

    /// Returns the secret that the relay with `onion_key` shares with `public`.
    pub(crate) fn agree(&self, onion_key: &[u8], public: &[u8]) -> Option<[u8; 32]> {
        Some(multiply(public.first_chunk()?, *self.0.get(onion_key)?))
    }
}

fn multiply(point: &[u8; 32], factor: usize) -> [u8; 32] {
    let bits = (0..=factor.ilog2()).rev().map(|bit| factor >> bit & 1 == 1);
    MontgomeryPoint(*point).mul_bits_be(bits).0
}
