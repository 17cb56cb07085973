//! Keeps the state files of a service that was added at run time from revealing its address.
//!
//! These files hold values that HSDirs or clients know too: blinded keys, revision counters,
//! digests of descriptors, puzzle seeds and nonces. With any of them, a reader of the disk could
//! confirm that this machine has served the address. So the code that writes such a value first
//! masks it with a secret.

use digest::Digest as _;
use serde::{Deserialize, Serialize};
use tor_llcrypto::d::Sha3_256;

/// A random secret that is never written to disk. It can be serialized for another process.
/// The default has no secret, and changes no value.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct FileMask(Option<[u8; 32]>);

impl FileMask {
    /// Returns a mask with a new secret.
    pub fn random() -> FileMask {
        FileMask(Some(rand::random()))
    }

    /// Returns the bytes that a file has in place of `value`. They cannot be unmasked, only
    /// compared.
    pub(crate) fn bytes(&self, value: [u8; 16]) -> [u8; 16] {
        self.digest(&value).unwrap_or(value)
    }

    /// As [`Self::bytes`], for a text.
    pub(crate) fn name(&self, value: String) -> String {
        let digest = self.digest(value.as_bytes());
        digest.map_or(value, |digest| format!("{:032x}", u128::from_be_bytes(digest)))
    }

    /// Returns a secret number that is derived from `context`, or 0 without a secret. The caller
    /// combines it with a number that has to be read back, for example by XOR.
    pub(crate) fn pad(&self, context: &str) -> u64 {
        let digest = self.digest(format!("pad {context}").as_bytes());
        digest.map_or(0, |digest| u128::from_be_bytes(digest) as u64)
    }

    fn digest(&self, value: &[u8]) -> Option<[u8; 16]> {
        let digest = Sha3_256::new().chain_update(self.0?).chain_update(value).finalize();
        Some(std::array::from_fn(|index| digest[index]))
    }
}

impl std::fmt::Debug for FileMask {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("FileMask").finish_non_exhaustive()
    }
}
