//! The methods of the [`Vault`] that only a cluster needs; `keys::transfer` calls them. They read
//! the sealed (encrypted) key files that are sent to other nodes, register the files of received
//! keys, and carry out other nodes' commands to lock or wipe keys.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustbalance_cluster::keys::vault::LockOrWipe;
use rustbalance_vault::OnionAddress;
use rustbalance_vault::unlock::KeySource;

use super::{Vault, VaultError, save_address};
use crate::services::registry::ServiceShared;

impl Vault {
    /// The file of a service's keys, if it exists.
    pub(crate) fn existing_source(&self, service: &str) -> Option<KeySource> {
        self.source(service).filter(|source| source.path().exists())
    }

    /// Returns the contents of the sealed file from which a service's keys were opened.
    pub(crate) fn sealed_file(&self, service: &ServiceShared) -> Option<Vec<u8>> {
        let keys = Arc::clone(&service.keys.borrow());
        self.unlocker.sealed_file(&self.source(service.name())?, &keys)
    }

    /// Use `source` as the file of a service's keys from now on. If the file is sealed, pass the
    /// service's onion `address`, which is stored so that the service can start with locked keys.
    pub(crate) fn set_source(
        &self,
        service: &str,
        source: KeySource,
        address: Option<OnionAddress>,
    ) {
        if let Some(address) = address {
            save_address(self.state_dir(), service, source.path(), address);
        }
        let mut sources = self.sources.lock();
        sources.retain(|(name, _)| name != service);
        sources.push((service.to_owned(), source));
    }

    /// Locks the keys of a node that has left its cluster, and removes no file. Returns a line for
    /// each key that is now locked, and for each plain one.
    pub(crate) fn lock_after_leave(&self) -> Result<Vec<String>, VaultError> {
        // A stored lock would outlast the next join, and keep the node from asking for its keys.
        let locked = match self.notify_and_lock(false, &|| ()) {
            Err(VaultError::NothingSealed) => Vec::new(),
            locked => locked?,
        };
        let locked = locked.iter().map(|name| format!("service {name:?}: its keys are locked"));
        Ok(locked
            .chain(self.open_plain_keys(false))
            .chain(self.added_keys())
            .chain(self.unused_plain_keys())
            .collect())
    }

    /// Carry out a cluster-wide command to lock keys (drop them from memory) or to wipe them (also
    /// remove their files). Keys whose file is not encrypted are not affected. A file that cannot
    /// be removed is no error, but shows in [`Self::has_files_left`].
    pub(crate) fn obey(&self, command: LockOrWipe) -> Result<(), VaultError> {
        // The command came from the cluster, so the empty closures do not pass it on.
        let result = match command {
            // `all` is the option of `vault lock --all`, which also stops publishing.
            LockOrWipe::Lock(all) => self.notify_and_lock(all, &|| ()).map(drop),
            LockOrWipe::Wipe => self.notify_and_wipe(&|| ()).map(drop),
        };
        let unused = self.unused_plain_keys();
        self.has_unused_plain_keys.store(!unused.is_empty(), Ordering::Relaxed);
        let kept = if command == LockOrWipe::Wipe { self.stray_sealed_keys() } else { Vec::new() };
        for line in [self.open_plain_keys(false), self.added_keys(), unused, kept].concat() {
            tracing::warn!("{line}");
        }
        match result {
            Ok(()) | Err(VaultError::NothingSealed) => Ok(()),
            // The keys are locked, but a file is left on the disk.
            Err(error @ VaultError::Left(_)) => {
                tracing::error!("{error}");
                Ok(())
            }
            Err(error) => Err(error),
        }
    }
}
