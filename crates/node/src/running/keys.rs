//! The methods of [`Running`] for the keys: those of this process, and those of all nodes.

use std::path::PathBuf;

use rustbalance_admin::{AdminCommand, AdminError, ClusterVaultCommand};
use rustbalance_vault::MasterKey;
use rustbalance_vault::sealed::Passphrase;

use super::Running;
use crate::error::{Error, ErrorKind};
use crate::keys::provided_keys::check_provided_key;

/// # Keys
impl Running {
    /// Open a service that has had its key from [`Launch::key`](crate::Launch::key), here or on
    /// another node. Call it after a lock, or when all nodes have restarted without the key. The
    /// other nodes then get the key from this one. Blocks while it reads a small file.
    ///
    /// # Errors
    /// [`ErrorKind::Key`] if the service has another address, a key file, or a grant of
    /// credentials only. [`ErrorKind::Busy`] in the old process of an upgrade.
    pub fn provide_key(&self, service: &str, key: MasterKey) -> Result<(), Error> {
        let _one_at_a_time = self.components.change_lock.begin().map_err(AdminError::from)?;
        let config = self.components.config.borrow().clone();
        check_provided_key(&config, service, &key)?;
        let provided = self.components.vault.provide(service, key);
        provided.map_err(|error| Error::from_cause(ErrorKind::Key, error))
    }

    /// Erase from memory the keys that came from a program or from sealed (encrypted) key files, as
    /// `rustbalance vault lock` does. Returns the names of the services whose keys were erased.
    ///
    /// Without `all`, descriptors are still published for the time periods that have already begun.
    /// With `all`, the credentials for these periods are erased too, and nothing is published any
    /// more.
    ///
    /// Blocks while it changes files, and for some seconds if the old process of an upgrade has to
    /// end.
    ///
    /// # Errors
    /// [`ErrorKind::Key`] if a key is not sealed; the message names it, and the sealed keys are
    /// locked. The services that the program has added keep their keys, which is no error.
    /// [`ErrorKind::Busy`] in an upgrade.
    /// [`ErrorKind::StateDir`] means that the keys are locked, but a file could not be removed.
    pub fn lock_keys(&self, all: bool) -> Result<Vec<String>, Error> {
        Ok(self.components.vault.lock(all, Vec::new()).map_err(AdminError::from)?)
    }

    /// Open the locked keys with `passphrase`, or else as `[vault] unlock` says. Returns the names
    /// of the services whose keys are now open. Blocks for about a second for each service.
    ///
    /// # Errors
    /// If a service stays locked. The message names it, and the other keys are open.
    pub fn unlock_keys(&self, passphrase: Option<&Passphrase>) -> Result<Vec<String>, Error> {
        Ok(self.components.vault.unlock(passphrase).map_err(AdminError::from)?)
    }

    /// Lock the sealed keys and delete their files, as `rustbalance vault wipe` does. Returns the
    /// deleted paths. Without a backup, the onion addresses are lost for good. Blocks as
    /// [`Running::lock_keys`] does.
    ///
    /// # Errors
    /// As [`Running::lock_keys`]. A plain key is never deleted. If a file is left, all other
    /// sealed files are deleted.
    pub fn wipe_keys(&self) -> Result<Vec<PathBuf>, Error> {
        Ok(self.components.vault.wipe(Vec::new()).map_err(AdminError::from)?)
    }

    /// As [`Running::lock_keys`], on every node of the cluster.
    ///
    /// # Errors
    /// Unless every node has obeyed and stored the lock. [`Error::problems`] then names each node
    /// that has not; the others stay locked.
    pub async fn lock_cluster_keys(&self, all: bool) -> Result<(), Error> {
        self.command_vaults(ClusterVaultCommand::Lock { all }).await
    }

    /// As [`Running::wipe_keys`], on every node of the cluster. The nodes then need new tickets.
    ///
    /// # Errors
    /// As [`Running::lock_cluster_keys`].
    pub async fn wipe_cluster_keys(&self) -> Result<(), Error> {
        self.command_vaults(ClusterVaultCommand::Wipe).await
    }

    /// Hand the keys to a restarted node that needs an approval, as `rustbalance cluster approve`
    /// does. That node shows the `code` in its log, and in `vault.reason` of its status.
    ///
    /// # Errors
    /// If no node asks with this code, or that node may not have the keys.
    pub async fn approve_node(&self, code: &str) -> Result<(), Error> {
        self.command_vaults(ClusterVaultCommand::Approve { code: code.to_owned() }).await
    }

    async fn command_vaults(&self, command: ClusterVaultCommand) -> Result<(), Error> {
        let failures = self.ask(AdminCommand::ClusterVault, command).await?.failures();
        if failures.is_empty() { Ok(()) } else { Err(Error::new(ErrorKind::Key, failures)) }
    }
}
