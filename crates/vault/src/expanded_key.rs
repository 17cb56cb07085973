//! The 64 bytes of an expanded Ed25519 key. The module `format` parses them, `key` holds them as
//! the master key, and `period` blinds them for a time period.

use tor_hscrypto::pk::{HsIdKey, HsIdKeypair};
use tor_llcrypto::pk::ed25519::ExpandedKeypair;

use crate::memory::SecretMemory;

/// Scalar (32 bytes, little endian) and nonce prefix (32 bytes).
pub(crate) type Secret = SecretMemory<64>;

/// Returns `secret` as arti's type of key pair, which always keeps the scalar and the nonce prefix
/// together. Moving the value leaves copies on the stack: call this inside [`crate::stack::wiped`].
pub(crate) fn keypair(secret: &Secret) -> HsIdKeypair {
    let pair = ExpandedKeypair::from_secret_key_bytes(*secret.expose());
    HsIdKeypair::from(pair.expect("every 64 bytes are an expanded key"))
}

/// Returns the public key of `secret`. Call this inside [`crate::stack::wiped`].
pub(crate) fn public_key(secret: &Secret) -> [u8; 32] {
    *HsIdKey::from(&keypair(secret)).id().as_ref()
}
