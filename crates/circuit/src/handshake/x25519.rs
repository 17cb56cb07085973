//! The X25519 key agreement (RFC 7748), which all handshakes use.
//!
//! The crate `graviola` computes it in half the time of `curve25519-dalek`. The latter is the
//! fallback on processors that lack the instructions that `graviola` needs.

use curve25519_dalek::MontgomeryPoint;
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use super::error::HandshakeError;

/// A private key, a shared secret, or a key that is derived from a shared secret.
pub(super) type Secret = Zeroizing<[u8; 32]>;

/// Our ephemeral key for one handshake, and its shared secret with the relay's onion key.
pub(super) struct Exchange {
    /// `x`: our private key.
    secret: Secret,
    /// `X`: our public key.
    pub public: [u8; 32],
    /// `B`: the relay's onion key.
    pub onion_key: [u8; 32],
    /// `EXP(B, x)`: the secret shared with the onion key.
    pub shared_secret: Secret,
}

impl Exchange {
    pub(super) fn new(secret: Secret, onion_key: &[u8; 32]) -> Result<Self, HandshakeError> {
        let shared_secret = agree(&secret, onion_key)?;
        Ok(Self { public: public_key(&secret), secret, onion_key: *onion_key, shared_secret })
    }

    /// Returns `EXP(Y, x)`: the secret shared with the key `Y` of the relay's reply.
    pub(super) fn agree_with(&self, reply_key: &[u8; 32]) -> Result<Secret, HandshakeError> {
        agree(&self.secret, reply_key)
    }
}

pub(crate) fn public_key(secret: &[u8; 32]) -> [u8; 32] {
    #[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
    if let Some(key) = graviola_key(secret) {
        return key.public_key().as_bytes();
    }
    MontgomeryPoint::mul_base_clamped(*secret).0
}

/// Returns the shared secret of the private key `secret` and the public key `point`. Fails if it is
/// zero.
pub(super) fn agree(secret: &[u8; 32], point: &[u8; 32]) -> Result<Secret, HandshakeError> {
    #[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
    if let Some(key) = graviola_key(secret) {
        let point = graviola::key_agreement::x25519::PublicKey::from_array(point);
        let shared = key.diffie_hellman(&point).map_err(|_| HandshakeError::WeakKey)?;
        return Ok(Secret::new(shared.0));
    }
    agree_portably(secret, point)
}

/// [`agree`] with `curve25519-dalek`, which runs on every processor.
pub(super) fn agree_portably(
    secret: &[u8; 32],
    point: &[u8; 32],
) -> Result<Secret, HandshakeError> {
    let shared = Secret::new(MontgomeryPoint(*point).mul_clamped(*secret).0);
    if shared.ct_eq(&[0; 32]).into() { Err(HandshakeError::WeakKey) } else { Ok(shared) }
}

/// Converts a private key for `graviola`. Returns `None` on a processor on which `graviola` would
/// panic. BMI2 is checked here because `graviola` uses it without checking for it.
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
fn graviola_key(secret: &[u8; 32]) -> Option<graviola::key_agreement::x25519::StaticPrivateKey> {
    #[cfg(target_arch = "x86_64")]
    if !std::is_x86_feature_detected!("bmi2") {
        return None;
    }
    graviola::util::is_cpu_supported()
        .then(|| graviola::key_agreement::x25519::StaticPrivateKey::from_array(secret))
}
