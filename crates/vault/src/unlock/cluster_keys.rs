//! Sealed files whose contents another node of the cluster has opened.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use digest::Digest as _;
use tor_llcrypto::d::Sha3_256;
use zeroize::Zeroizing;

use super::{IN_MEMORY, KeyError, KeySource, ServiceKeys, Unlocker, file, is_sealed, lock};

impl Unlocker {
    /// Accept `contents` as the decrypted contents of the sealed file of `source`. The caller has
    /// checked that they are the keys of the right address.
    ///
    /// # Errors
    /// [`KeyError`], also where the file is not sealed.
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

    /// The sealed file of `source`, if it is still the one that these keys are from.
    pub fn sealed_file(&self, source: &KeySource, keys: &Arc<ServiceKeys>) -> Option<Vec<u8>> {
        let (sealed, _) = file::read(source.path(), source.bytes_max()).ok()?;
        let digest: [u8; 32] = Sha3_256::digest(&*sealed).into();
        let opened = lock(&self.opened);
        let mut of_keys = opened.iter().filter(|(_, known)| known.as_ptr() == Arc::as_ptr(keys));
        of_keys.any(|(known, _)| *known == digest).then(|| sealed.to_vec())
    }
}

/// Returns a placeholder file for credentials that are kept in memory. It is treated as a sealed
/// file that cannot be opened, and its digest is unique.
pub fn in_memory_file() -> Vec<u8> {
    [IN_MEMORY, format!("{:032x}\n", rand::random::<u128>()).as_bytes()].concat()
}
