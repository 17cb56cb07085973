//! The vault's part in a cluster: sealed keys that are sent to or received from other nodes, and
//! lock commands from other nodes.

use std::sync::{Arc, PoisonError};

use rustbalance_cluster::keys::vault::ClosingCommand;
use rustbalance_vault::OnionAddress;
use rustbalance_vault::unlock::KeySource;

use super::{Vault, VaultError, save_address};
use crate::registry::ServiceShared;

impl Vault {
    /// The file of a service's keys, if it exists.
    pub(crate) fn existing_source(&self, service: &str) -> Option<KeySource> {
        self.source(service).filter(|source| source.path().exists())
    }

    /// The sealed file that a service's keys are from.
    pub(crate) fn sealed_file(&self, service: &ServiceShared) -> Option<Vec<u8>> {
        let keys = Arc::clone(&service.keys.borrow());
        self.unlocker.sealed_file(&self.source(service.name())?, &keys)
    }

    /// Use `source` as the file of a service's keys from now on. If the file is sealed, pass its
    /// `address`, which is stored so that the service can start with locked keys.
    pub(crate) fn set_source(
        &self,
        service: &str,
        source: KeySource,
        address: Option<OnionAddress>,
    ) {
        if let Some(address) = address {
            save_address(self.state_dir(), service, source.path(), address);
        }
        let mut sources = self.sources.lock().unwrap_or_else(PoisonError::into_inner);
        sources.retain(|(name, _)| name != service);
        sources.push((service.to_owned(), source));
    }

    /// Carry out a cluster-wide lock or wipe on this node. Unsealed keys stay as they are.
    /// Returns `false` if the keys were locked but a file could not be removed.
    pub(crate) fn obey(&self, command: ClosingCommand) -> Result<bool, VaultError> {
        let obeyed = match command {
            ClosingCommand::Lock(all) => self.notify_and_lock(all, &|| ()).map(drop),
            ClosingCommand::Wipe => self.notify_and_wipe(&|| ()).map(drop),
        };
        match obeyed {
            Ok(()) | Err(VaultError::NothingSealed) => Ok(true),
            Err(error @ VaultError::Left(_)) => {
                tracing::error!("{error}");
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}
