//! The methods of the [`Vault`] that lock and wipe keys. A lock reaches every copy on this machine:
//! if the old process of an upgrade has one, that process ends first.

use std::path::PathBuf;
use std::sync::Arc;

use rustbalance_types::clock;
use rustbalance_vault::{Locked, ServiceKeys, file};

use super::{KeyRemoval, Vault, VaultError, read_address, save_address};
use crate::keys::stored_credentials;
use crate::run_command::ChangeKind;

impl Vault {
    /// Drop from memory the keys that come from sealed files. Returns the locked services' names.
    ///
    /// `all` is the option `--all`, which stops publishing. It also drops the credentials of the
    /// time periods that are published now, and removes all stored credentials. `others` names
    /// further keys that the caller knows to be left.
    ///
    /// # Errors
    /// [`VaultError::NothingSealed`], [`VaultError::HandingOver`]; with [`VaultError::Left`] and
    /// [`VaultError::Incomplete`] the sealed keys are locked despite the error.
    pub fn lock(&self, all: bool, others: Vec<String>) -> Result<Vec<String>, VaultError> {
        let locked = self.notify_and_lock(all, &|| {
            self.observer.get().into_iter().for_each(|observer| observer.locked(false))
        });
        let describe = |name: &String| format!("{name}: locked");
        self.conclude(locked, describe, [self.open_plain_keys(false), others].concat())
    }

    /// Stores a lock or a wipe, and fails if it has not reached every key. `describe` words an item
    /// of its `result`. `left` names the keys that only this kind of command leaves.
    fn conclude<T>(
        &self,
        result: Result<Vec<T>, VaultError>,
        describe: impl Fn(&T) -> String,
        mut left: Vec<String>,
    ) -> Result<Vec<T>, VaultError> {
        left.extend(self.unused_plain_keys());
        let done = match result {
            Err(VaultError::NothingSealed) if !left.is_empty() => {
                return Err(VaultError::Incomplete { summary: "no key is sealed", lines: left });
            }
            result => result?,
        };
        self.store_lock()?;
        if left.is_empty() {
            return Ok(done);
        }
        left.extend(done.iter().map(describe));
        Err(VaultError::Incomplete { summary: "some keys are left", lines: left })
    }

    /// Store a node's lock. Without that, another node would open its keys after a restart.
    fn store_lock(&self) -> Result<(), VaultError> {
        self.observer.get().map_or(Ok(()), |observer| observer.store()).map_err(VaultError::Left)
    }

    /// As [`Self::lock`], but calls `notify` in place of the observer, before the keys are dropped.
    pub(super) fn notify_and_lock(
        &self,
        all: bool,
        notify: &dyn Fn(),
    ) -> Result<Vec<String>, VaultError> {
        let mut locks = self.lock_count();
        let removal = if all { KeyRemoval::LockAll } else { KeyRemoval::Lock };
        let locked = self.drop_open_keys(&mut locks, removal, notify)?;
        if all {
            self.remove_files(&[]).map_err(VaultError::Left)?;
        }
        Ok(locked)
    }

    /// Drop the keys of sealed files from memory, and leave all files alone. `locks` is behind
    /// the guard of [`Self::lock_count`].
    fn drop_open_keys(
        &self,
        locks: &mut u64,
        removal: KeyRemoval,
        notify: &dyn Fn(),
    ) -> Result<Vec<String>, VaultError> {
        if !self.change_lock.allows(ChangeKind::KeyLock) {
            return Err(VaultError::HandingOver);
        }
        let sealed = self.registry.all().into_iter().filter(|service| self.is_sealed(service));
        let onions: Vec<String> = sealed.map(|service| service.onion.clone()).collect();
        if !onions.is_empty() {
            if self.old_process.get().is_some_and(|old| !old.give_up_keys(onions, removal)) {
                return Err(VaultError::HandingOver);
            }
            notify();
        }
        let all = removal != KeyRemoval::Lock;
        let may_use_stored = !all && *self.stored_periods.borrow() > 0;
        let mut locked = Vec::new();
        for service in self.registry.all() {
            let keys = Arc::clone(&service.keys.borrow());
            let (kind, since) = match &*keys {
                ServiceKeys::Locked(earlier) => (earlier.kind, earlier.since),
                keys_in_use if self.unlocker.has_opened(&keys) => {
                    (keys_in_use.kind(), clock::wall())
                }
                _ => continue,
            };
            let address = keys.onion_address();
            let stored = if may_use_stored {
                stored_credentials::load(self.state_dir(), service.name(), address)
            } else {
                None
            };
            let keys = ServiceKeys::Locked(Locked { address, kind, since, all, stored });
            service.set_keys(Arc::new(keys));
            // While a service is reconfigured, the registry has its old and its new generation.
            if !locked.iter().any(|name| name == service.name()) {
                locked.push(service.name().to_owned());
            }
        }
        if locked.is_empty() {
            return Err(VaultError::NothingSealed);
        }
        *locks += 1;
        self.unlocker.lock();
        tracing::info!("the operator has locked the keys of {}", locked.join(", "));
        Ok(locked)
    }

    /// Lock all sealed keys, and remove their files. Returns the removed paths.
    ///
    /// # Errors
    /// [`VaultError`]; with [`VaultError::Left`] and [`VaultError::Incomplete`] all other sealed
    /// files were removed.
    pub fn wipe(&self, others: Vec<String>) -> Result<Vec<PathBuf>, VaultError> {
        let removed = self.notify_and_wipe(&|| {
            self.observer.get().into_iter().for_each(|observer| observer.locked(true))
        });
        let describe = |path: &PathBuf| format!("removed {}", path.display());
        let left = [self.open_plain_keys(true), others, self.stray_sealed_keys()];
        self.conclude(removed, describe, left.concat())
    }

    /// As [`Self::wipe`], but calls `notify` in place of the observer, before the keys are dropped.
    pub(super) fn notify_and_wipe(&self, notify: &dyn Fn()) -> Result<Vec<PathBuf>, VaultError> {
        let mut locks = self.lock_count();
        // This includes the files of services that are configured, but do not run.
        let mut sealed = self.sources.lock().clone();
        sealed.retain(|(_, source)| file::is_sealed(source.path()));
        let mut services = match self.drop_open_keys(&mut locks, KeyRemoval::Wipe, notify) {
            Err(VaultError::NothingSealed) if !sealed.is_empty() => {
                notify();
                *locks += 1;
                Vec::new()
            }
            locked => locked?,
        };
        let running = self.registry.all();
        for (name, source) in sealed {
            let keys = running.iter().find(|shared| shared.name() == name);
            let address = keys
                .map(|shared| shared.keys.borrow().onion_address())
                .or_else(|| read_address(&file::sealed_address_file(source.path())));
            // The stored address keeps a later start from making a new key.
            if let Some(address) = address {
                save_address(self.state_dir(), &name, source.path(), address);
            }
            if keys.is_none() {
                services.push(name);
            }
        }
        self.remove_files(&services).map_err(VaultError::Left)
    }
}
