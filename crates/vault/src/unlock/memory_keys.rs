//! The methods of [`Unlocker`] for a master key that an embedding program provides from its memory.
//!
//! No node stores such a key, or credentials that are derived from it. A node has a *placeholder*
//! at the path of the key file instead, with the onion address and nothing secret. The placeholder
//! counts as a sealed file that no passphrase opens. So a lock, a reload and a node's restart treat
//! the key as they treat a sealed one.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use digest::Digest as _;
use tor_llcrypto::d::Sha3_256;

use super::{KeyError, MasterKey, OnionAddress, ServiceKeys, Unlocker, file};
use crate::format::MEMORY_KEY_HEADER;
use crate::limits::CREDENTIALS_FILE_BYTES_MAX;
use crate::service::KeysKind;

impl Unlocker {
    /// Makes [`Unlocker::load`] return `key` for `path`, until [`Unlocker::forget`]. Writes
    /// nothing.
    pub fn provide(&self, path: PathBuf, key: MasterKey) {
        let keys = self.open_from_memory(key);
        self.provided.lock().insert(path, keys);
    }

    /// Writes the placeholders for the keys of [`Unlocker::provide`].
    ///
    /// # Errors
    /// As [`store_placeholder`].
    pub fn store_placeholders(&self) -> Result<(), KeyError> {
        let provided = self.provided.lock();
        provided.iter().try_for_each(|(path, keys)| store_placeholder(path, keys.onion_address()))
    }

    /// Takes `key` as the contents of its placeholder. This ends a lock by the operator.
    pub fn open_from_memory(&self, key: MasterKey) -> Arc<ServiceKeys> {
        let address = key.onion_address();
        let keys = Arc::new(key.into());
        self.note_memory_only(address);
        self.note_opened(Sha3_256::digest(placeholder(address, KeysKind::Master)).into(), &keys);
        self.is_locked.store(false, Ordering::Relaxed);
        keys
    }

    /// Records, for the life of the process, that no keys of this address may be stored.
    pub fn note_memory_only(&self, address: OnionAddress) {
        self.memory_only.lock().insert(address);
    }

    /// Whether the master key of this address comes from a program's memory, on any node.
    pub fn is_memory_only(&self, address: OnionAddress) -> bool {
        self.memory_only.lock().contains(&address)
    }

    /// Returns the key that was provided for `path`. Fails if another file is there.
    pub(super) fn provided_keys(&self, path: &Path) -> Result<Option<Arc<ServiceKeys>>, KeyError> {
        let Some(keys) = self.provided.lock().get(path).cloned() else { return Ok(None) };
        has_placeholder(path, keys.onion_address())?;
        Ok(Some(keys))
    }
}

/// Returns the contents of the placeholder for the keys of an address.
pub fn placeholder(address: OnionAddress, kind: KeysKind) -> Vec<u8> {
    let kind = if kind == KeysKind::Master { "master" } else { "credentials" };
    [MEMORY_KEY_HEADER, format!("{address}\n{kind}\n").as_bytes()].concat()
}

/// Writes the placeholder for a master key, unless it exists.
///
/// # Errors
/// If the write fails, or if another file is at `path`. That file is kept.
pub fn store_placeholder(path: &Path, address: OnionAddress) -> Result<(), KeyError> {
    if has_placeholder(path, address)? {
        return Ok(());
    }
    file::create_new(path, &placeholder(address, KeysKind::Master))
}

/// Returns the onion address in a placeholder; `None` for any other file.
pub(super) fn address_in(contents: &[u8]) -> Option<OnionAddress> {
    str::from_utf8(contents.strip_prefix(MEMORY_KEY_HEADER)?).ok()?.lines().next()?.parse().ok()
}

/// Whether the placeholder for a master key exists. Fails if another file is at `path`.
fn has_placeholder(path: &Path, address: OnionAddress) -> Result<bool, KeyError> {
    let contents = match file::read(path, CREDENTIALS_FILE_BYTES_MAX) {
        Err(KeyError::Missing { .. }) => return Ok(false),
        read => read?.0,
    };
    if *contents == placeholder(address, KeysKind::Master) {
        return Ok(true);
    }
    let (reason, fix) = match address_in(&contents) {
        Some(earlier) if earlier != address => (
            "the service has had another onion address",
            "provide the earlier key, or remove this file to change the address",
        ),
        _ => ("the service has this key file", "back the file up, and remove it"),
    };
    Err(KeyError::io("use the program's key", path, std::io::Error::other(reason), fix))
}
