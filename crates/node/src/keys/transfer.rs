//! Sends services' keys to other nodes of the cluster, and installs the keys that other nodes send.
//! A service with `key = "cluster"` starts when its keys have arrived. The keys are either the
//! master key or *credentials*, which allow publishing for some time periods only.
//!
//! After `cluster join TICKET`, the new node requests the keys from the node that made the ticket.
//! There the crate `cluster` gets them from this module, through the trait [`HostServices`]. The
//! new node writes the keys to its state directory, and starts the services.
//!
//! Received keys are stored like keys that were copied by hand: a start and a reload read them from
//! their files. If the sender's key file is sealed (encrypted), the receiver stores the master key
//! sealed too, and keeps credentials in memory only. A service whose own sealed master key is
//! locked *borrows* credentials: it stays locked, and keeps them in memory beside it.

mod error;
mod files;

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use rustbalance_admin::ClusterGrant;
use rustbalance_cluster::keys::join::HostServices;
use rustbalance_cluster::keys::vault::record::VaultRecord;
use rustbalance_cluster::keys::vault::{ClusterVault, LocalKeys, LocalService, LockOrWipe};
use rustbalance_cluster::keys::{Handed, NotGiven};
use rustbalance_cluster::member::MemberError;
use rustbalance_cluster::membership::CommandError;
use rustbalance_cluster::protocol::vault::{DiskReport, GrantTerms, StoredKeys, WriteState};
use rustbalance_cluster::services::Configured;
use rustbalance_cluster::ticket::Grant;
use rustbalance_onion::ServiceSettings;
use rustbalance_onion::rendezvous::referral::Taken;
use rustbalance_status::KeyOnDisk;
use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;
use rustbalance_vault::client_keys::ClientEntries;
use rustbalance_vault::{
    Credentials, KeyError, KeysKind, Locked, MasterKey, NoCredentials, ServiceKeys, Window,
};
use zeroize::Zeroizing;

pub(crate) use self::error::NotTaken;
use self::files::store;
use crate::change_lock::ChangeLock;
use crate::keys::receiving::ReceivingService;
use crate::keys::vault::{Vault, VaultError, VaultObserver};
use crate::limits::{CLUSTER_CREDENTIALS_PERIODS, CLUSTER_RENEWAL_PERIODS};
use crate::run_command::ChangeKind;
use crate::services::registry::{ServiceRegistry, ServiceShared};
use crate::traffic::listeners::Listeners;

/// How long a request for keys waits for this node's first Tor directory.
const DIRECTORY_WAIT: Duration = Duration::from_secs(15);

/// Sends this node's service keys to other nodes, and installs the keys that it receives.
pub(crate) struct KeyTransfer {
    pub(crate) registry: Arc<ServiceRegistry>,
    change_lock: Arc<ChangeLock>,
    /// Used to open the C tor daemons' listeners for a service whose keys have arrived.
    listeners: Arc<Listeners>,
    /// The services with `key = "cluster"`, including services whose keys have arrived.
    receiving_services: Mutex<Vec<ReceivingService>>,
    pub(crate) vault: Arc<Vault>,
    /// Exchanges keys and lock commands with the other nodes' vaults.
    cluster_vault: OnceLock<Weak<ClusterVault>>,
}

impl VaultObserver for Weak<KeyTransfer> {
    fn locked(&self, wipes: bool) {
        cluster_vault(self).inspect(|vault| vault.note_lock(wipes));
    }

    fn store(&self) -> Result<(), KeyError> {
        let Some(keys) = self.upgrade() else { return Ok(()) };
        keys.vault().map_or(Ok(()), |vault| vault.store()).map_err(|source| KeyError::Io {
            action: "write it",
            path: VaultRecord::path(&keys.registry.common().state_dir),
            source,
            fix: "make the disk writable before a restart",
        })
    }

    fn unlocked(&self) -> bool {
        cluster_vault(self).is_some_and(|vault| vault.note_unlock())
    }

    fn resends_keys(&self, service: &ServiceShared) -> bool {
        self.upgrade().is_some_and(|keys| keys.receiving_service(service.name()).is_some())
            && cluster_vault(self).is_some_and(|vault| vault.has_own_grant(&service.onion))
    }

    fn nodes_with_plain_keys(&self) -> Vec<String> {
        cluster_vault(self).map(|vault| vault.nodes_with_plain_keys()).unwrap_or_default()
    }
}

fn cluster_vault(keys: &Weak<KeyTransfer>) -> Option<Arc<ClusterVault>> {
    keys.upgrade()?.vault()
}

impl std::fmt::Debug for KeyTransfer {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("KeyTransfer")
    }
}

/// Returns the time periods for which a service is published now (its *live* periods). They are
/// unknown until the process has a Tor directory, so this waits at most [`DIRECTORY_WAIT`]. A new
/// process gets its directory within seconds. The requesting node waits longer than
/// [`DIRECTORY_WAIT`] for its answer.
fn wait_for_periods(service: &ServiceShared) -> Option<Window> {
    let begun = clock::now();
    loop {
        let live = service.publisher.borrow().live;
        if live.is_some() || clock::since(begun) > DIRECTORY_WAIT {
            return live;
        }
        std::thread::sleep(DIRECTORY_WAIT / 100);
    }
}

/// Returns a service's credentials for another node. `excerpt` makes credentials for those periods
/// of a window that this node's keys cover.
fn credentials_for_node(
    service: &ServiceShared,
    excerpt: impl FnOnce(Window) -> Result<Option<Credentials>, NoCredentials>,
) -> Result<Handed, NotGiven> {
    let name = service.name();
    let refused = |why: &str| NotGiven(format!("service {name:?}: {why}"));
    let live = wait_for_periods(service);
    let window = live.and_then(|live| live.lasting(CLUSTER_CREDENTIALS_PERIODS));
    let window = window
        .ok_or_else(|| refused("the other node has no Tor directory yet: try again in a minute"))?;
    let excerpt = excerpt(window).map_err(|error| refused(&error.to_string()))?;
    let excerpt =
        excerpt.ok_or_else(|| refused("the credentials of the other node end too soon"))?;
    let contents = Zeroizing::new(excerpt.as_bytes().to_vec());
    Ok(Handed { service: name.to_owned(), kind: KeysKind::Credentials, contents })
}

/// Whether credentials end so soon that a node asks for later ones.
fn ends_soon(credentials: &Credentials) -> bool {
    let window = credentials.window();
    window.until() < clock::wall() + window.period_length() * CLUSTER_RENEWAL_PERIODS
}

/// Returns a locked master key with borrowed credentials, and a text that says how they are kept.
fn with_borrowed(locked: &Locked, credentials: Credentials) -> (Arc<ServiceKeys>, String) {
    let locked = Locked { stored: Some(Arc::new(credentials)), ..locked.clone() };
    let how = "the credentials are in memory only, and the master key stays locked";
    (Arc::new(ServiceKeys::Locked(locked)), how.to_owned())
}

/// Returns those settings of a service that must be the same on all nodes.
fn common_settings(settings: &ServiceSettings, onion: Option<&str>) -> Configured {
    let pairs = [
        ("intro_points_per_instance", settings.intro_points_per_instance.to_string()),
        ("intro_points_max", settings.intro_points_max.to_string()),
        ("clients", if settings.clients_directory.is_some() { "private" } else { "public" }.into()),
        ("single_onion", settings.single_onion.is_some().to_string()),
        ("distinct_descriptors", settings.distinct_descriptors.to_string()),
    ];
    Configured {
        name: settings.name.clone(),
        onion: onion.map(str::to_owned),
        settings: pairs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
    }
}

impl LocalKeys for KeyTransfer {
    fn local_services(&self) -> Vec<LocalService> {
        let local = |shared: &Arc<ServiceShared>| {
            let keys = Arc::clone(&shared.keys.borrow());
            let needs_keys = match &*keys {
                ServiceKeys::Master(_) => false,
                ServiceKeys::Locked(locked) => {
                    // A service whose master key is locked can always use keys from another node. A
                    // service whose credentials are locked can use them only if it has
                    // `key = "cluster"`. In both cases its key file must exist.
                    let can_store = locked.kind == KeysKind::Master
                        || self.receiving_service(shared.name()).is_some();
                    can_store && self.vault.existing_source(shared.name()).is_some()
                }
                ServiceKeys::Credentials(credentials) => {
                    ends_soon(credentials) && self.receiving_service(shared.name()).is_some()
                }
            };
            let takes_credentials = match &*keys {
                ServiceKeys::Locked(locked) => {
                    needs_keys && locked.stored.as_deref().is_none_or(ends_soon)
                }
                _ => needs_keys,
            };
            let name = shared.name().to_owned();
            let onion = shared.onion.clone();
            let is_sealed = self.vault.is_sealed(shared);
            let is_memory_only =
                is_sealed && self.vault.unlocker().is_memory_only(keys.onion_address());
            let clients = shared.service.clients.entries();
            LocalService {
                name,
                onion,
                keys,
                is_sealed,
                is_memory_only,
                needs_keys,
                takes_credentials,
                clients,
            }
        };
        self.registry.cluster_wide().iter().map(local).collect()
    }

    /// Whether the configuration has `[vault] rejoin = "approve"`.
    fn is_strict(&self) -> bool {
        self.vault.requires_approval.load(Ordering::Relaxed)
    }

    fn keys_for(&self, service: &str, grant: Grant) -> Result<Handed, NotGiven> {
        if grant == Grant::Credentials
            && let Some(shared) =
                self.registry.served().into_iter().find(|shared| shared.name() == service)
        {
            let keys = Arc::clone(&shared.keys.borrow());
            if let ServiceKeys::Locked(Locked { stored: Some(stored), .. }) = &*keys {
                return credentials_for_node(&shared, |window| stored.excerpt(window));
            }
        }
        self.give(service, grant)
    }

    fn sealed_file(&self, service: &str) -> Result<Vec<u8>, NotGiven> {
        let found = self.registry.served().into_iter().find(|shared| shared.name() == service);
        found.and_then(|found| self.vault.sealed_file(&found)).ok_or_else(|| {
            NotGiven(format!(
                "the sealed file of service {service:?} has changed on the other node since it was \
                 opened; lock and unlock that node"
            ))
        })
    }

    fn accept(
        &self,
        handed: &Handed,
        terms: &GrantTerms,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<(), NotGiven> {
        self.install(handed, terms, is_wanted)
            .map(drop)
            .map_err(|error| NotGiven(error.to_string()))
    }

    fn merge_clients(&self, onion: &str, entries: &ClientEntries) {
        for shared in self.registry.generations(onion) {
            if let Err(error) = shared.service.clients.merge(entries) {
                tracing::error!(
                    service = shared.name(),
                    "cannot apply the authorized clients from another node: {error}"
                );
            }
        }
    }

    fn disk(&self) -> DiskReport {
        let services = self.registry.cluster_wide();
        let found: Vec<_> =
            services.iter().filter_map(|shared| self.vault.key_on_disk(shared)).collect();
        let keys = if found.contains(&KeyOnDisk::Plain) {
            StoredKeys::Plain
        } else if found.contains(&KeyOnDisk::Sealed) {
            StoredKeys::Sealed
        } else {
            StoredKeys::None
        };
        let is_stored =
            !self.vault.has_files_left() && crate::services::clients::are_stored(&self.registry);
        DiskReport { keys, write: if is_stored { WriteState::Stored } else { WriteState::Failed } }
    }

    fn has_unused_plain_keys(&self) -> bool {
        self.vault.has_unused_plain_keys.load(Ordering::Relaxed)
    }

    fn obey(&self, command: LockOrWipe) -> Result<(), NotGiven> {
        self.vault.obey(command).map_err(|error| NotGiven(error.to_string()))
    }
}

impl HostServices for KeyTransfer {
    fn vault(&self) -> Option<Arc<ClusterVault>> {
        self.cluster_vault.get()?.upgrade()
    }

    /// Serve a client whose introduction another node has received and passed on. Returns whether
    /// the client was accepted. A process that is ending accepts no client.
    fn serve(&self, onion: &str, client: &str) -> bool {
        let served = self.registry.cluster_wide();
        let Some(shared) = served.iter().find(|shared| shared.onion == onion) else { return false };
        self.change_lock.allows(ChangeKind::Settings)
            && shared.service.take_referral(client) != Taken::Unable
    }

    fn services(&self) -> Vec<Configured> {
        let served = self.registry.cluster_wide();
        let mut services: Vec<Configured> = served
            .iter()
            .map(|shared| common_settings(&shared.service.settings, Some(&shared.onion)))
            .collect();
        for receiver in self.receiving_services.lock().iter() {
            match services.iter().position(|listed| listed.name == receiver.name()) {
                // Report `key = "cluster"`. If the two nodes have different addresses for the
                // service, the error message depends on this setting.
                Some(at) => {
                    services[at].settings.insert("key".to_owned(), "cluster".to_owned());
                }
                None => services.push(common_settings(&receiver.config.settings, None)),
            }
        }
        services
    }

    fn give(&self, service: &str, grant: Grant) -> Result<Handed, NotGiven> {
        let served = self.registry.cluster_wide();
        let found = served.iter().find(|shared| shared.name() == service);
        let found =
            found.ok_or_else(|| NotGiven(format!("the other node has no service {service:?}")))?;
        let keys = Arc::clone(&found.keys.borrow());
        let refused = |why: &str| NotGiven(format!("service {service:?}: {why}"));
        match (grant, &*keys) {
            (_, ServiceKeys::Locked(_)) => Err(refused(
                "its keys are locked on the other node: open them there (`rustbalance vault \
                 unlock`), and join again with the same ticket",
            )),
            (Grant::None, _) => Err(refused("the ticket grants no keys")),
            (Grant::Master, ServiceKeys::Master(master)) => {
                let contents = master.to_tor_file_bytes();
                Ok(Handed { service: service.to_owned(), kind: KeysKind::Master, contents })
            }
            (Grant::Master, ServiceKeys::Credentials(_)) => {
                Err(refused("the other node has credentials, and no master key"))
            }
            (Grant::Credentials, keys) => {
                credentials_for_node(found, |window| keys.excerpt(window))
            }
        }
    }
}

impl KeyTransfer {
    /// Create the key exchange for the services of `registry`, and for `receiving_services`, which
    /// get their keys from another node.
    pub(crate) fn new(
        registry: &Arc<ServiceRegistry>,
        change_lock: &Arc<ChangeLock>,
        listeners: &Arc<Listeners>,
        vault: &Arc<Vault>,
        receiving_services: Vec<ReceivingService>,
    ) -> KeyTransfer {
        KeyTransfer {
            registry: Arc::clone(registry),
            change_lock: Arc::clone(change_lock),
            listeners: Arc::clone(listeners),
            receiving_services: Mutex::new(receiving_services),
            vault: Arc::clone(vault),
            cluster_vault: OnceLock::new(),
        }
    }

    /// Connect this process's vault to the other nodes' vaults.
    pub(crate) fn connect_vaults(self: &Arc<Self>, cluster_vault: &Arc<ClusterVault>) {
        self.cluster_vault.get_or_init(|| Arc::downgrade(cluster_vault));
        self.vault.observer.get_or_init(|| Box::new(Arc::downgrade(self)));
    }

    /// Returns the service with this name, if it has `key = "cluster"`.
    fn receiving_service(&self, service: &str) -> Option<ReceivingService> {
        self.receiving_services.lock().iter().find(|entry| entry.name() == service).cloned()
    }

    /// Returns the total bytes received from all clients, and the total bytes sent to them.
    pub(crate) fn bytes_total(&self) -> (u64, u64) {
        let mut bytes_in = 0;
        let mut bytes_out = 0;
        for service in self.registry.served() {
            for local in service.service.table.local_instances().iter() {
                bytes_in += local.counters.bytes_in_total();
                bytes_out += local.counters.bytes_out_total();
            }
        }
        for status in self.listeners.all().iter().map(|listener| listener.status()) {
            bytes_in += status.bytes_in_total;
            bytes_out += status.bytes_out_total;
        }
        (bytes_in, bytes_out)
    }

    /// Replace the list of services with `key = "cluster"`.
    pub(crate) fn set_receiving_services(&self, services: Vec<ReceivingService>) {
        *self.receiving_services.lock() = services;
    }

    /// Returns the keys that a new ticket grants, as the operator has `requested`. Fails if the
    /// ticket is to grant the master key, and this node has no master key.
    pub(crate) fn ticket_grant(&self, requested: ClusterGrant) -> Result<Grant, CommandError> {
        let has_master =
            |shared: &Arc<ServiceShared>| shared.keys.borrow().kind() == KeysKind::Master;
        match requested {
            ClusterGrant::None => Ok(Grant::None),
            ClusterGrant::Credentials => Ok(Grant::Credentials),
            ClusterGrant::Master if self.registry.cluster_wide().iter().any(has_master) => {
                Ok(Grant::Master)
            }
            ClusterGrant::Master => {
                let why = "this node has no master key; make the ticket on one that has it";
                Err(CommandError::Member(MemberError::NoKeys(why.to_owned())))
            }
        }
    }

    /// The names of the services that do not run yet, because their keys have not arrived.
    pub(crate) fn services_without_keys(&self) -> Vec<String> {
        let served = self.registry.served();
        let receivers = self.receiving_services.lock();
        let names = receivers.iter().map(ReceivingService::name);
        let is_waiting = |name: &&str| served.iter().all(|shared| shared.name() != *name);
        names.filter(is_waiting).map(str::to_owned).collect()
    }

    /// The names of the services that can get keys through a ticket: services with
    /// `key = "cluster"` and no open master key, and services whose own sealed master key is
    /// locked.
    pub(crate) fn names_for_ticket(&self) -> Vec<String> {
        let lacks_keys = |local: &LocalService| match &*local.keys {
            ServiceKeys::Master(_) => false,
            ServiceKeys::Locked(locked) if locked.kind == KeysKind::Master && local.needs_keys => {
                true
            }
            _ => self.receiving_service(&local.name).is_some(),
        };
        let served = self.local_services().into_iter().filter(lacks_keys).map(|local| local.name);
        served.chain(self.services_without_keys()).collect()
    }

    /// Whether every service has keys, and none of them is locked.
    pub(crate) fn are_all_open(&self) -> bool {
        self.services_without_keys().is_empty()
            && !self.registry.served().iter().any(|service| service.is_locked())
    }

    /// Store the received keys of a service, and run the service with them. Blocks. `handed` is the
    /// message with the keys. `terms` says whether they come from a sealed file.
    ///
    /// Returns a sentence that says how the keys are stored, or `None` if the service has no use
    /// for them. Fails if `is_wanted` returns `false`, which means that the operator has locked the
    /// keys in the meantime.
    pub(crate) fn install(
        &self,
        handed: &Handed,
        terms: &GrantTerms,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<Option<String>, NotTaken> {
        // Write nothing while changes are refused: another process may have read the key files.
        let _change_guard = self.change_lock.begin()?;
        // While this guard lives, the operator cannot lock the keys.
        let _vault_guard = self.vault.lock_count();
        if !is_wanted() {
            return Err(VaultError::LockedMeanwhile.into());
        }
        let received: ServiceKeys = match handed.kind {
            KeysKind::Master => MasterKey::from_tor_file_bytes(&handed.contents)?.into(),
            KeysKind::Credentials => {
                ServiceKeys::Credentials(Credentials::from_bytes(handed.contents.clone())?)
            }
        };
        let name = &handed.service;
        let onion = received.onion_address().to_string();
        let served = self.registry.served();
        let existing = served.iter().find(|shared| shared.name() == name);
        match served.iter().find(|shared| shared.onion == onion) {
            Some(same) if same.name() != name => {
                return Err(NotTaken::SameAddress(same.name().to_owned()));
            }
            None if existing.is_some() => return Err(NotTaken::OtherAddress),
            _ => {}
        }
        let before = existing.map(|existing| Arc::clone(&existing.keys.borrow()));
        let replaces_plain =
            terms.is_from_sealed && existing.is_some_and(|shared| !self.vault.is_sealed(shared));
        match before.as_deref() {
            // The service already has the master key, which may have just arrived.
            Some(ServiceKeys::Master(_)) => return Ok(None),
            // The key was sealed since these credentials were stored, so they leave the disk.
            Some(before) if replaces_plain && received.until() == before.until() => {}
            Some(before @ ServiceKeys::Credentials(_))
                if received.until().is_some_and(|until| Some(until) <= before.until()) =>
            {
                return Err(NotTaken::NoLaterExpiry);
            }
            _ => {}
        }
        if terms.is_memory_only {
            self.vault.unlocker().note_memory_only(received.onion_address());
        }
        let receiver = self.receiving_service(name);
        let installed = match (before.as_deref(), received) {
            (Some(ServiceKeys::Locked(locked)), ServiceKeys::Credentials(credentials))
                if locked.kind == KeysKind::Master
                    && self.vault.existing_source(name).is_some() =>
            {
                Some(with_borrowed(locked, credentials))
            }
            (_, received) => {
                store(&self.vault, receiver.as_ref(), handed, terms, received.onion_address())?
            }
        };
        let Some((keys, how)) = installed else { return Ok(None) };
        self.vault.cancel_removal(name);
        tracing::info!(service = name, "keys have come from another node: {how}");
        // While a service is reconfigured, the registry has its old and its new generation.
        let generations = self.registry.generations(&onion);
        generations.iter().for_each(|shared| shared.set_keys(Arc::clone(&keys)));
        if existing.is_none()
            && let Some(receiver) = receiver
        {
            self.registry.add(vec![self.registry.make(receiver.config, keys, Vec::new())?]);
            self.listeners.update_daemon_listeners()?;
        }
        Ok(Some(format!("service {name:?}: {how}")))
    }
}

#[cfg(test)]
mod tests;
