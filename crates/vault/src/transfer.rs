//! Encrypts secrets that one node of a cluster sends to another. Used by `cluster::keys`.
//!
//! The receiver generates a [`ReceiverKey`], and the sender encrypts to its public half with
//! [`seal`]. The message consists of the encapsulated key and the ciphertext. It decrypts only if
//! both sides give the same [`TransferPurpose`].
//!
//! The scheme is HPKE (RFC 9180) in base mode, with X25519, HKDF-SHA256 and ChaCha20Poly1305. Base
//! mode does not authenticate the sender, so the connection between the nodes must do so.

use std::fmt;

use hpke::aead::ChaCha20Poly1305;
use hpke::kdf::HkdfSha256;
use hpke::kem::X25519HkdfSha256;
use hpke::{Deserializable as _, Kem, OpModeR, OpModeS, Serializable as _};
use rustbalance_types::redact::REDACTED;
use zeroize::Zeroizing;

/// Bytes of a public key, and of the encapsulated key that a sealed message begins with.
const KEY_BYTES: usize = 32;

/// The first part of HPKE's `info`, so that no other protocol's message is taken for one of ours.
const DOMAIN: &[u8] = b"rustbalance transfer 1";

/// Why a message cannot be sealed or opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// The receiver's public key is invalid.
    #[error("this is no public key")]
    Key,
    /// The message was modified, or was sealed for another receiver or another purpose.
    #[error("the message is not for this key and this purpose, or it was changed")]
    Refused,
}

/// The context that a message is bound to. Opening needs the same values as sealing.
#[derive(Clone, Copy, Debug)]
pub struct TransferPurpose<'a> {
    /// Identifies the cluster.
    pub cluster: &'a [u8],
    /// The node that seals.
    pub sender: &'a [u8],
    /// The node that opens.
    pub receiver: &'a [u8],
    /// A name for the message's contents, such as the service whose keys it carries.
    pub contents: &'a str,
    /// A fresh value that the receiver has chosen, so that a replayed message is refused.
    pub nonce: &'a [u8; 32],
}

impl TransferPurpose<'_> {
    /// Returns the purpose as HPKE's `info`. Each field is preceded by its length, so that no two
    /// purposes have the same encoding.
    fn info(&self) -> Vec<u8> {
        let parts = [DOMAIN, self.cluster, self.sender, self.receiver, self.contents.as_bytes()];
        let mut info = Vec::new();
        for part in parts.into_iter().chain([&self.nonce[..]]) {
            info.extend_from_slice(&(part.len() as u64).to_be_bytes());
            info.extend_from_slice(part);
        }
        info
    }
}

/// A receiver's key pair, which may be used for several messages. `Debug` prints `[redacted]`.
pub struct ReceiverKey {
    secret: <X25519HkdfSha256 as Kem>::PrivateKey,
    public: [u8; KEY_BYTES],
}

impl ReceiverKey {
    /// A new key from the kernel's random numbers.
    pub fn generate() -> ReceiverKey {
        let (secret, public) = X25519HkdfSha256::gen_keypair();
        ReceiverKey { secret, public: public.to_bytes().into() }
    }

    /// Returns the public key, which the sender passes to [`seal`].
    pub fn public(&self) -> &[u8; KEY_BYTES] {
        &self.public
    }

    /// Open a message.
    ///
    /// # Errors
    /// [`TransferError::Refused`].
    pub fn open(
        &self,
        purpose: &TransferPurpose<'_>,
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, TransferError> {
        self.open_with(&purpose.info(), &[], sealed)
    }

    fn open_with(
        &self,
        info: &[u8],
        associated: &[u8],
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, TransferError> {
        let refused = |_| TransferError::Refused;
        let (encapsulated, ciphertext) =
            sealed.split_at_checked(KEY_BYTES).ok_or(TransferError::Refused)?;
        let encapsulated =
            <X25519HkdfSha256 as Kem>::EncappedKey::from_bytes(encapsulated).map_err(refused)?;
        hpke::single_shot_open::<ChaCha20Poly1305, HkdfSha256, X25519HkdfSha256>(
            &OpModeR::Base,
            &self.secret,
            &encapsulated,
            info,
            ciphertext,
            associated,
        )
        .map(Zeroizing::new)
        .map_err(refused)
    }
}

impl fmt::Debug for ReceiverKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ReceiverKey({REDACTED})")
    }
}

/// Seal a message to the public half of a [`ReceiverKey`].
///
/// # Errors
/// [`TransferError::Key`].
pub fn seal(
    to: &[u8; KEY_BYTES],
    purpose: &TransferPurpose<'_>,
    contents: &[u8],
) -> Result<Vec<u8>, TransferError> {
    let invalid_key = |_| TransferError::Key;
    let to = <X25519HkdfSha256 as Kem>::PublicKey::from_bytes(to).map_err(invalid_key)?;
    let (encapsulated, ciphertext) = hpke::single_shot_seal::<
        ChaCha20Poly1305,
        HkdfSha256,
        X25519HkdfSha256,
    >(&OpModeS::Base, &to, &purpose.info(), contents, &[])
    .map_err(invalid_key)?;
    Ok([&encapsulated.to_bytes()[..], &ciphertext].concat())
}

#[cfg(test)]
mod tests {
    use hpke::kem::X25519HkdfSha256;
    use hpke::{Deserializable as _, Kem};

    use super::{ReceiverKey, TransferError, TransferPurpose, seal};
    use crate::tests::hex;

    /// Proves that we open what the published vector says (RFC 9180, A.2.1, sequence number 0).
    #[test]
    fn the_published_vector_opens() {
        let secret: [u8; 32] =
            hex("8057991eef8f1f1af18f4a9491d16a1ce333f695d4db8e38da75975c4478e0fb");
        let public = hex("4310ee97d88cc1f088a5576c77ab0cf5c3ac797f3d95139c6c84b5429c59662a");
        let secret = <X25519HkdfSha256 as Kem>::PrivateKey::from_bytes(&secret).expect("a key");
        let key = ReceiverKey { secret, public };
        let encapsulated: [u8; 32] =
            hex("1afa08d3dec047a643885163f1180476fa7ddb54c6a8029ea33f95796bf2ac4a");
        let ciphertext: [u8; 45] = hex(
            "1c5250d8034ec2b784ba2cfd69dbdb8af406cfe3ff938e131f0def8c8b60b4db21993c62ce81883d2\
             dd1b51a28",
        );
        let sealed = [&encapsulated[..], &ciphertext].concat();
        let opened = key.open_with(b"Ode on a Grecian Urn", b"Count-0", &sealed);
        assert_eq!(**opened.expect("it is published"), *b"Beauty is truth, truth beauty");
    }

    /// Proves that a changed bit, another receiver or another purpose opens nothing.
    #[test]
    fn a_message_opens_for_its_receiver_and_its_purpose_alone() {
        let (key, other) = (ReceiverKey::generate(), ReceiverKey::generate());
        let purpose = TransferPurpose {
            cluster: b"cluster",
            sender: b"a",
            receiver: b"b",
            contents: "master key",
            nonce: &[7; 32],
        };
        let sealed = seal(key.public(), &purpose, b"secret").expect("it is a key");
        assert_eq!(**key.open(&purpose, &sealed).expect("it is for us"), *b"secret");
        let refused = Err(TransferError::Refused);
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert_eq!(key.open(&purpose, &changed), refused, "byte {at}");
            assert_eq!(key.open(&purpose, &sealed[..at]), refused, "{at} bytes");
        }
        assert_eq!(other.open(&purpose, &sealed), refused);
        let others = [
            TransferPurpose { cluster: b"clusters", sender: b"", ..purpose },
            TransferPurpose { sender: b"b", ..purpose },
            TransferPurpose { receiver: b"a", ..purpose },
            TransferPurpose { contents: "credentials", ..purpose },
            TransferPurpose { nonce: &[8; 32], ..purpose },
        ];
        for other in others {
            assert_eq!(key.open(&other, &sealed), refused, "{other:?}");
        }
        assert_eq!(seal(&[0; 32], &purpose, b""), Err(TransferError::Key));
    }
}
