//! Opens a locked service with the master key that an embedding program provides from its memory.

use std::sync::Arc;

use rustbalance_vault::unlock::KeySource;
use rustbalance_vault::unlock::memory_keys::store_placeholder;
use rustbalance_vault::{KeyError, MasterKey};

use super::Vault;

/// Why a program's key was not taken.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProvideError {
    /// No running service of this name has the key's address.
    #[error("no configured service {0:?} runs with the onion address of this key")]
    NoService(String),
    /// The service has a key file, or a grant of credentials only.
    #[error("service {0:?} has not had a master key from a program's memory")]
    OtherKeys(String),
    /// The placeholder cannot be written.
    #[error(transparent)]
    Placeholder(#[from] KeyError),
}

impl Vault {
    /// Puts `key` in use for the service `name`, and lifts the locks of the other nodes. Blocks.
    ///
    /// # Errors
    /// [`ProvideError`]; nothing has changed then.
    pub(crate) fn provide(&self, name: &str, key: MasterKey) -> Result<(), ProvideError> {
        let _guard = self.lock_count();
        let source = self.source(name).ok_or_else(|| ProvideError::NoService(name.to_owned()))?;
        let address = key.onion_address();
        let generations = self.registry.generations(&address.to_string());
        if generations.iter().all(|generation| generation.name() != name) {
            return Err(ProvideError::NoService(name.to_owned()));
        }
        if !matches!(source, KeySource::Master(_)) || !self.unlocker.is_memory_only(address) {
            return Err(ProvideError::OtherKeys(name.to_owned()));
        }
        // A wipe has removed the placeholder too.
        store_placeholder(source.path(), address)?;
        let keys = self.unlocker.open_from_memory(key);
        generations.iter().for_each(|generation| generation.set_keys(Arc::clone(&keys)));
        self.cancel_removal(name);
        tracing::info!(service = name, "its keys are open");
        if let Some(observer) = self.observer.get() {
            observer.unlocked();
        }
        Ok(())
    }
}
