//! Manages the keys of the running services.
//!
//! A *sealed* key file is encrypted, and *opening* it decrypts the keys into memory. *Locking*
//! drops those keys from memory, and *wiping* also removes their files. *Credentials* are derived
//! from a master key, and allow publishing for some time periods without it.
//!
//! The configuration names the key files. The [`Vault`] opens them with its [`Unlocker`], and puts
//! the keys into each [`ServiceShared`], from which the publisher reads them. The commands to lock,
//! unlock and wipe come from the admin handler, or from an embedding program through `Running`.

mod address;
#[cfg(feature = "cluster")]
mod cluster;
mod disk;
mod left_keys;
mod lock;
mod new_key;
mod other_holder;
pub(crate) mod provided;
mod removal;
pub(crate) mod renewal;
mod room;
mod seal;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use futures::channel::oneshot;
use rustbalance_config::{FullConfig, ServiceConfig};
use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;
use rustbalance_vault::config::Unlock;
use rustbalance_vault::file::sealed_address_file;
use rustbalance_vault::sealed::Passphrase;
use rustbalance_vault::unlock::{Found, KeySource, Unlocker, is_in_memory};
use rustbalance_vault::{KeyError, KeysKind, Locked, OnionAddress, ServiceKeys};
use tokio::sync::watch;

use self::address::save_address;
pub(crate) use self::address::{address_file, read_address};
use self::disk::InspectedFiles;
pub(crate) use self::other_holder::{KeyRemoval, OtherKeyHolder};
use self::removal::PendingRemoval;
use self::room::with_room_check;
use crate::change_lock::ChangeLock;
use crate::keys::stored_credentials;
use crate::limits::UNLOCK_TRIES_A_MINUTE;
use crate::services::registry::{ServiceRegistry, ServiceShared};

/// Why not all keys were locked, opened or wiped.
#[derive(Debug, thiserror::Error)]
pub enum VaultError {
    /// No key is sealed.
    #[error("no key is sealed: `rustbalance vault seal` seals the keys")]
    NothingSealed,
    /// The command has done what it could, and has not reached every key.
    #[error("{summary}:\n  {}", .lines.join("\n  "))]
    Incomplete {
        /// The outcome in a few words.
        summary: &'static str,
        /// A line for each key that was not reached, and then for each one that was.
        lines: Vec<String>,
    },
    /// No key is locked.
    #[error(
        "nothing is locked that this machine can open; in a cluster, run this on a node that has \
         the sealed master key"
    )]
    NothingLocked,
    /// Too many passphrases were tried in the last minute.
    #[error("{UNLOCK_TRIES_A_MINUTE} tries a minute are allowed; try again in a minute")]
    TooManyTries,
    /// The named service needs a passphrase: `[vault] unlock` does not open its keys.
    #[error("service {0:?}: a passphrase is needed")]
    WantsPassphrase(String),
    /// A service's key file cannot be opened.
    #[error("service {service:?}: {source}")]
    Key {
        /// The service.
        service: String,
        /// The cause.
        #[source]
        source: KeyError,
    },
    /// The named service's file now has the keys of another address.
    #[error("service {0:?}: the key file now has the keys of another onion address")]
    OtherAddress(String),
    /// The configuration names no key file for this service.
    #[error("service {0:?} has no key file")]
    NoFile(String),
    /// An upgrade is under way, so a second process may have the keys as well.
    #[error(
        "an upgrade is under way, and its other process cannot be reached: nothing was locked; try \
         again when the old process has ended"
    )]
    HandingOver,
    /// The keys were locked while they were being opened.
    #[error("the keys were locked meanwhile: try again")]
    LockedMeanwhile,
    /// All sealed keys are locked, but a file could not be removed or written. The process keeps
    /// trying.
    #[error(
        "everything is locked, but that is NOT STORED on this machine, which keeps trying: {0}"
    )]
    Left(#[source] KeyError),
}

/// Receives the operator's lock and unlock commands, to pass them on to the cluster's other nodes.
pub(crate) trait VaultObserver: Send + Sync {
    /// The keys are about to be locked. If `wipes` is set, their files are removed too.
    fn locked(&self, wipes: bool);

    /// Store the lock, so that it outlives a restart. Blocks.
    fn store(&self) -> Result<(), KeyError>;

    /// `vault unlock` has succeeded on this node. Returns whether that opens another node.
    fn unlocked(&self) -> bool;

    /// Whether another node sends this service's credentials again after a restart.
    fn resends_keys(&self, service: &ServiceShared) -> bool;

    /// Returns the names of the other nodes that are not known to be without plain keys.
    fn nodes_with_plain_keys(&self) -> Vec<String>;
}

/// Opens, locks and wipes the keys of this process's services.
pub struct Vault {
    /// Set only on a node of a cluster.
    pub(crate) observer: OnceLock<Box<dyn VaultObserver>>,
    /// The old process, in the new process of an upgrade.
    pub(crate) old_process: OnceLock<Box<dyn OtherKeyHolder>>,
    /// Whether a restarted node gets keys from other nodes only with the operator's approval
    /// (`[vault] rejoin = "approve"`).
    pub(crate) requires_approval: AtomicBool,
    /// Whether the last command of the cluster has found a plain key that no service runs with.
    #[cfg(feature = "cluster")]
    pub(crate) has_unused_plain_keys: AtomicBool,
    unlocker: Unlocker,
    /// The file of each service's keys.
    sources: Mutex<Vec<(String, KeySource)>>,
    /// The times of recent passphrase attempts, for the rate limit.
    attempts: Mutex<Vec<Instant>>,
    /// The number of time periods for which a service with sealed keys stores credentials.
    stored_periods: watch::Sender<u32>,
    /// The number of times that keys were locked or sealed. The mutex is held while open keys are
    /// put in use, and while credentials derived from them are written.
    lock_count: Mutex<u64>,
    /// The files that a lock or a wipe could not remove yet.
    pending_removal: Mutex<Option<PendingRemoval>>,
    /// The last result of [`Self::key_on_disk`], by service.
    inspected: Mutex<BTreeMap<String, InspectedFiles>>,
    change_lock: Arc<ChangeLock>,
    registry: Arc<ServiceRegistry>,
}

/// Run slow work on its own thread: scrypt takes a second and 256 MiB, and deriving credentials
/// takes some milliseconds for each time period.
///
/// # Errors
/// When the thread cannot be started, or the work panics.
pub(crate) async fn on_own_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> std::io::Result<T> {
    let (sender, receiver) = oneshot::channel();
    let work = move || drop(sender.send(work()));
    std::thread::Builder::new().name("vault".to_owned()).spawn(work)?;
    receiver.await.map_err(|_| std::io::Error::other("the vault operation failed; see the log"))
}

/// Returns the file from which a service's keys are read, according to the configuration.
pub fn source(config: &FullConfig, service: &ServiceConfig) -> KeySource {
    match &service.credentials_path {
        Some(path) => KeySource::Credentials(path.clone(), config.vault.warn_before),
        None => {
            let master = config.key_file(service);
            let credentials = config.clusters_credentials_file(service);
            // A service with `key = "cluster"` may have received credentials, and no master key.
            if service.has_clusters_key && !master.exists() && credentials.exists() {
                KeySource::Credentials(credentials, config.vault.warn_before)
            } else {
                KeySource::Master(master)
            }
        }
    }
}

/// Returns the address of the keys that were `found` for a service. That of sealed keys is known
/// only from a file: `rustbalance key seal` writes one next to the keys, and `save_address`
/// writes one to the state directory.
pub(crate) fn address_of(
    config: &FullConfig,
    service: &ServiceConfig,
    found: &Found,
) -> Option<OnionAddress> {
    if let Found::Keys(keys) = found {
        return Some(keys.onion_address());
    }
    read_address(&sealed_address_file(source(config, service).path()))
        .or_else(|| read_address(&address_file(&config.state_dir, &service.settings.name)))
}

/// Returns the name and the key file of each configured service.
pub(crate) fn sources(config: &FullConfig) -> Vec<(String, KeySource)> {
    let entry = |service: &ServiceConfig| (service.settings.name.clone(), source(config, service));
    config.services.iter().map(entry).collect()
}

/// Decides, for a start or a reload, with which keys a service runs. A service whose sealed file
/// cannot be opened may still run, with locked keys.
pub(crate) struct SealedKeysContext<'a> {
    /// The unlocker that opens sealed files.
    pub unlocker: &'a Unlocker,
    /// The running services.
    pub served: Vec<Arc<ServiceShared>>,
}

impl SealedKeysContext<'_> {
    /// Returns the keys with which to run a service: the open keys in `found`, or locked keys if
    /// its file stayed sealed.
    ///
    /// # Errors
    /// A sentence on why the service cannot run with locked keys.
    pub(crate) fn keys(
        &self,
        config: &FullConfig,
        service: &ServiceConfig,
        found: Found,
    ) -> Result<Arc<ServiceKeys>, String> {
        let name = &service.settings.name;
        if let Found::Keys(keys) = found {
            if self.unlocker.has_opened(&keys) {
                let sealed = source(config, service);
                save_address(&config.state_dir, name, sealed.path(), keys.onion_address());
            }
            return Ok(keys);
        }
        let address = address_of(config, service, &found);
        let is_same = |shared: &&Arc<ServiceShared>| {
            shared.name() == name && address.is_none_or(|known| known.to_string() == shared.onion)
        };
        if let Some(running) = self.served.iter().find(is_same) {
            let keys = Arc::clone(&running.keys.borrow());
            return match *keys {
                ServiceKeys::Locked(_) => Ok(keys),
                _ => Err(format!(
                    "service {name:?}: its key file was replaced by a sealed one: set [vault] \
                     unlock, or restart with its passphrase"
                )),
            };
        }
        let key_source = source(config, service);
        let Some(address) = address else {
            return Err(format!(
                "service {name:?}: its keys are sealed, and its address is not known: put the file \
                 beside them that `rustbalance key seal` has made ({}), or start it once with its \
                 passphrase (at a terminal, or with --passphrase-fd)",
                sealed_address_file(key_source.path()).display()
            ));
        };
        // A running service with this address and another name is the same service, renamed.
        if let Some(running) = self.served.iter().find(|shared| shared.onion == address.to_string())
        {
            let keys = Arc::clone(&running.keys.borrow());
            if matches!(*keys, ServiceKeys::Locked(_)) {
                return Ok(keys);
            }
        }
        let stored = match config.vault.stored_periods {
            0 => None,
            _ => stored_credentials::load(&config.state_dir, name, address),
        };
        let kind = match key_source {
            KeySource::Credentials(..) => KeysKind::Credentials,
            KeySource::Master(_) => KeysKind::Master,
        };
        let remedy = if self.unlocker.is_memory_only(address) {
            "the program or another node has to provide them"
        } else {
            "`rustbalance vault unlock` opens them"
        };
        tracing::warn!(service = name, "its keys are locked: {remedy}");
        // `all` tells the publisher to drop any credentials that it holds for the current time
        // periods. It can still publish with the `stored` credentials.
        let locked = Locked { address, kind, since: clock::wall(), all: true, stored };
        Ok(Arc::new(ServiceKeys::Locked(locked)))
    }
}

/// Returns the result of an unlock that has `opened` some services, and failed for others.
fn conclude_unlock(
    opened: Vec<String>,
    mut errors: Vec<VaultError>,
) -> Result<Vec<String>, VaultError> {
    if opened.is_empty() {
        // The caller acts on these two errors, and the others may follow from them.
        let is_decisive = |error: &VaultError| {
            matches!(error, VaultError::WantsPassphrase(_) | VaultError::LockedMeanwhile)
        };
        if let Some(at) = errors.iter().position(is_decisive).or((errors.len() == 1).then_some(0)) {
            return Err(errors.swap_remove(at));
        }
    } else {
        // Such a service has left the configuration, and only waits for its last streams.
        errors.retain(|error| !matches!(error, VaultError::NoFile(_)));
    }
    if errors.is_empty() {
        return Ok(opened);
    }
    let open = opened.iter().map(|name| format!("{name}: open"));
    let lines = errors.iter().map(ToString::to_string).chain(open).collect();
    Err(VaultError::Incomplete { summary: "some keys stay LOCKED", lines })
}

impl Vault {
    /// Create the vault. `sources` has the name and the key file of each service. From now on
    /// `unlocker` does not prompt, and keeps no passphrase.
    pub fn new(
        unlocker: Unlocker,
        sources: Vec<(String, KeySource)>,
        stored_periods: u32,
        registry: &Arc<ServiceRegistry>,
        change_lock: &Arc<ChangeLock>,
    ) -> Vault {
        unlocker.forget();
        let vault = Vault {
            observer: OnceLock::new(),
            old_process: OnceLock::new(),
            requires_approval: AtomicBool::new(false),
            #[cfg(feature = "cluster")]
            has_unused_plain_keys: AtomicBool::new(false),
            unlocker: with_room_check(unlocker, registry),
            sources: Mutex::new(sources),
            attempts: Mutex::default(),
            stored_periods: watch::channel(stored_periods).0,
            lock_count: Mutex::default(),
            pending_removal: Mutex::default(),
            inspected: Mutex::default(),
            change_lock: Arc::clone(change_lock),
            registry: Arc::clone(registry),
        };
        vault.remove_unused_credentials();
        vault
    }

    /// Returns a mutex guard with the number of times that keys were locked. While the guard lives,
    /// no other thread can put keys in use or lock them.
    pub(crate) fn lock_count(&self) -> MutexGuard<'_, u64> {
        self.lock_count.lock()
    }

    /// Drop the keys from sealed files, and borrowed credentials, for good. Call it once another
    /// process publishes in place of this one.
    pub(crate) fn drop_keys_for_good(&self) {
        let _guard = self.lock_count();
        for shared in self.registry.all() {
            let keys = Arc::clone(&shared.keys.borrow());
            if self.unlocker.has_opened(&keys) || keys.has_borrowed_credentials(clock::wall()) {
                shared.set_keys(Arc::new(ServiceKeys::Locked(Locked {
                    address: keys.onion_address(),
                    kind: keys.kind(),
                    since: clock::wall(),
                    all: false,
                    stored: None,
                })));
            }
        }
        self.unlocker.lock();
    }

    /// Remove the stored credentials of services that are no longer configured. If `stored_periods`
    /// is 0, remove all stored credentials.
    fn remove_unused_credentials(&self) {
        let wants_any = *self.stored_periods.borrow() > 0;
        for shared in self.registry.all_configured() {
            if wants_any && shared.is_locked() && self.source(shared.name()).is_some() {
                let address = shared.keys.borrow().onion_address();
                stored_credentials::follow_rename(self.state_dir(), shared.name(), address);
            }
        }
        let is_kept = |service: &str| wants_any && self.source(service).is_some();
        if let Err(error) = stored_credentials::remove_except(self.state_dir(), is_kept) {
            tracing::warn!("cannot remove unused stored credentials: {error}");
        }
    }

    /// The state directory.
    fn state_dir(&self) -> &Path {
        &self.registry.common().state_dir
    }

    /// The unlocker that opens sealed files.
    pub(crate) fn unlocker(&self) -> &Unlocker {
        &self.unlocker
    }

    /// Use the key files of a reloaded configuration. The caller holds the guard of
    /// [`Self::lock_count`].
    pub(crate) fn reconfigure(&self, config: &FullConfig) {
        *self.sources.lock() = sources(config);
        self.inspected.lock().clear();
        self.stored_periods.send_replace(config.vault.stored_periods);
        self.requires_approval.store(config.vault.requires_approval, Ordering::Relaxed);
        self.remove_unused_credentials();
    }

    /// The file of a service's keys.
    fn source(&self, service: &str) -> Option<KeySource> {
        let sources = self.sources.lock();
        sources.iter().find(|(name, _)| name == service).map(|(_, source)| source.clone())
    }

    /// Whether a service's keys are from a sealed file, or locked.
    pub(crate) fn is_sealed(&self, service: &ServiceShared) -> bool {
        let keys = Arc::clone(&service.keys.borrow());
        matches!(*keys, ServiceKeys::Locked(_)) || self.unlocker.has_opened(&keys)
    }

    /// Open the locked keys, with this passphrase or by the configured method. Returns the names of
    /// the services whose keys are open now. Takes a second for each service, so never call it on a
    /// core that serves.
    ///
    /// # Errors
    /// [`VaultError`], if a service stays locked. The others are open then.
    pub fn unlock(&self, passphrase: Option<&Passphrase>) -> Result<Vec<String>, VaultError> {
        let locks = *self.lock_count();
        let mut locked = self.registry.all();
        locked.retain(|shared| shared.is_locked());
        // If the keys were locked again meanwhile, that lock wins, and the observer is not
        // notified.
        let notify = || {
            let locks_now = self.lock_count();
            *locks_now == locks && self.observer.get().is_some_and(|observer| observer.unlocked())
        };
        if locked.is_empty() {
            // Nothing is locked on this node. The command still succeeds if this node has open keys
            // from a sealed file, and another node's keys were locked.
            let sealed = self.registry.served().into_iter().filter(|shared| self.is_sealed(shared));
            let open: Vec<String> = sealed.map(|shared| shared.name().to_owned()).collect();
            if let Some(passphrase) = passphrase.filter(|_| !open.is_empty()) {
                self.check_passphrase(&open, passphrase)?;
            }
            return (!open.is_empty() && notify()).then_some(open).ok_or(VaultError::NothingLocked);
        }
        if passphrase.is_some() {
            self.count_attempt()?;
        }
        let mut opened = Vec::new();
        let mut errors = Vec::new();
        for service in locked {
            match self.open(&service, passphrase, locks) {
                Ok(()) => opened.push(service.name().to_owned()),
                Err(error) => errors.push(error),
            }
        }
        if !opened.is_empty() {
            notify();
        }
        conclude_unlock(opened, errors)
    }

    /// Returns the names of the services with a sealed file, if there are some and none is locked.
    pub(crate) fn opened_files(&self) -> Option<Vec<String>> {
        let is_open = self.registry.all().iter().all(|shared| !shared.is_locked());
        Some(self.services_with_sealed_file()).filter(|names| is_open && !names.is_empty())
    }

    /// Returns the names of the services whose keys are in a sealed file on this machine.
    fn services_with_sealed_file(&self) -> Vec<String> {
        let has_file = |shared: &Arc<ServiceShared>| {
            self.is_sealed(shared)
                && self.source(shared.name()).is_some_and(|source| !is_in_memory(source.path()))
        };
        let sealed = self.registry.served().into_iter().filter(has_file);
        sealed.map(|shared| shared.name().to_owned()).collect()
    }

    /// Check that `passphrase` opens the file of one of these services.
    fn check_passphrase(
        &self,
        services: &[String],
        passphrase: &Passphrase,
    ) -> Result<(), VaultError> {
        self.count_attempt()?;
        let unlocker = Unlocker::new(Unlock::Wait).with_passphrase(passphrase.clone());
        let unlocker = with_room_check(unlocker, &self.registry);
        let mut error = VaultError::NothingLocked;
        for name in services {
            match self.source(name).map(|source| unlocker.load(&source)) {
                Some(Ok(Found::Keys(_))) => return Ok(()),
                Some(Err(source)) => error = VaultError::Key { service: name.clone(), source },
                Some(Ok(Found::Sealed(_))) | None => {}
            }
        }
        Err(error)
    }

    /// Open one service's keys. `locks_before` is the value of [`Self::lock_count`] when the unlock
    /// began. Fails if keys were locked since then.
    fn open(
        &self,
        service: &ServiceShared,
        passphrase: Option<&Passphrase>,
        locks_before: u64,
    ) -> Result<(), VaultError> {
        let name = || service.name().to_owned();
        let source = self.source(service.name()).ok_or_else(|| VaultError::NoFile(name()))?;
        let found = self.unlocker.unlock(&source, passphrase.cloned());
        let failed = |source| VaultError::Key { service: name(), source };
        match found.map_err(failed)? {
            Found::Keys(keys) if keys.onion_address().to_string() == service.onion => {
                let locks = self.lock_count();
                if *locks != locks_before {
                    return Err(VaultError::LockedMeanwhile);
                }
                let address = keys.onion_address();
                save_address(self.state_dir(), service.name(), source.path(), address);
                service.set_keys(keys);
                self.cancel_removal(service.name());
                tracing::info!(service = service.name(), "its keys are open");
                Ok(())
            }
            Found::Keys(_) => Err(VaultError::OtherAddress(name())),
            Found::Sealed(_) if is_in_memory(source.path()) => {
                let why = "this node keeps its keys in memory only; run `rustbalance vault unlock` \
                           on a node that has the sealed key, or have its program provide the key";
                let action = "open it";
                let path = source.path().to_owned();
                let source = std::io::Error::other("it holds no keys");
                Err(failed(KeyError::Io { action, path, source, fix: why }))
            }
            Found::Sealed(_) => Err(VaultError::WantsPassphrase(name())),
        }
    }

    /// Count a passphrase attempt, or refuse it if the last minute had too many.
    fn count_attempt(&self) -> Result<(), VaultError> {
        let mut attempts = self.attempts.lock();
        attempts.retain(|tried_at| clock::since(*tried_at) < Duration::from_secs(60));
        if attempts.len() >= UNLOCK_TRIES_A_MINUTE {
            return Err(VaultError::TooManyTries);
        }
        attempts.push(clock::now());
        Ok(())
    }
}

#[cfg(all(test, feature = "sealed"))]
mod tests;
