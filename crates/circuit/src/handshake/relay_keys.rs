//! The public keys of a relay, to which each handshake is bound.

/// A relay's identities and its onion key.
#[derive(Clone)]
pub struct RelayKeys {
    /// The Ed25519 identity, for ntor-v3.
    pub ed_identity: [u8; 32],
    /// The digest of the RSA identity, for ntor.
    pub rsa_identity: [u8; 20],
    /// The ntor onion key.
    pub ntor_key: [u8; 32],
}
