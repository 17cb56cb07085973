//! The methods of [`Unlocker`] for keys that nodes of a cluster hand to each other. A node with a
//! *sealed* (encrypted) key file can get its decrypted contents from another node, and then needs
//! no passphrase.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use digest::Digest as _;
use tor_llcrypto::d::Sha3_256;
use zeroize::Zeroizing;

use super::{KeyError, KeySource, ServiceKeys, Unlocker, file, is_sealed};
use crate::format::PLACEHOLDER_HEADER;

impl Unlocker {
    /// Accept `contents` as the decrypted contents of the sealed file of `source`. This ends a lock
    /// by the operator. The caller must have checked that the keys belong to the service's onion
    /// address.
    ///
    /// # Errors
    /// [`KeyError`], also if the file is not sealed.
    pub fn adopt(
        &self,
        source: &KeySource,
        contents: Zeroizing<Vec<u8>>,
    ) -> Result<Arc<ServiceKeys>, KeyError> {
        let (sealed, file_protection) = file::read(source.path(), source.bytes_max())?;
        if !is_sealed(&sealed) {
            return Err(KeyError::Exists { path: source.path().to_owned() });
        }
        let keys = Arc::new(source.parse(contents, file_protection)?);
        self.note_opened(Sha3_256::digest(&*sealed).into(), &keys);
        self.is_locked.store(false, Ordering::Relaxed);
        Ok(keys)
    }

    /// Returns the encrypted contents of the file of `source`, if it is still the file that `keys`
    /// were decrypted from.
    pub fn sealed_file(&self, source: &KeySource, keys: &Arc<ServiceKeys>) -> Option<Vec<u8>> {
        let (sealed, _) = file::read(source.path(), source.bytes_max()).ok()?;
        let digest: [u8; 32] = Sha3_256::digest(&*sealed).into();
        let opened = self.opened.lock();
        let mut entries = opened.iter().filter(|(_, open)| open.as_ptr() == Arc::as_ptr(keys));
        entries.any(|(stored, _)| *stored == digest).then(|| sealed.to_vec())
    }
}

/// Returns the contents of a placeholder file, which a node stores in place of credentials that it
/// keeps in memory only. It is treated as a sealed file that cannot be decrypted. A random line
/// makes its digest unique, because open keys are looked up by their file's digest.
pub fn in_memory_file() -> Vec<u8> {
    [PLACEHOLDER_HEADER, format!("{:032x}\n", rand::random::<u128>()).as_bytes()].concat()
}
