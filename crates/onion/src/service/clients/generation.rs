//! Gives a service access to the authorized clients of its onion address, and carries out
//! revocations.
//!
//! After a reload, the old and the new generation of the service share one client list. To revoke a
//! client, each generation *retires* its introduction points: it replaces them, and the old points
//! answer only for a grace period.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use digest::Digest as _;
use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;
use rustbalance_vault::client_keys::{ClientEntries, ClientKey};
use tor_llcrypto::d::Sha3_256;

use super::address::AddressClients;
use super::{ClientsError, ExportedClients};
use crate::config::ServiceSettings;
use crate::limits::CLIENT_GRACE_SECONDS;
use crate::rendezvous::dispatch::Dispatcher;

/// How long retired introduction points still answer.
const GRACE: Duration = Duration::from_secs(CLIENT_GRACE_SECONDS);

/// One generation's handle on the authorized clients. All cores may use it.
#[derive(Debug)]
pub struct ServiceClients {
    /// The clients that all generations of the address share. The outer mutex lets [`Self::join`]
    /// switch once to the clients of an older generation.
    address: Mutex<Arc<Mutex<AddressClients>>>,
    generation: Arc<ServiceGeneration>,
}

/// The part of a generation that a change of the clients acts on: its descriptors, introduction
/// points and circuits.
#[derive(Debug)]
pub(super) struct ServiceGeneration {
    pub(super) dispatcher: Arc<Dispatcher>,
    /// Whether the clients have changed since the publisher last asked.
    has_changed: AtomicBool,
    /// Set while one or more revocations have asked to close all circuits, and that is not done
    /// yet. Holds two times: when the grace period of the first such revocation ends, and when the
    /// grace period of the last one ends.
    pending_disconnects: Mutex<Option<(Instant, Instant)>>,
}

impl ServiceClients {
    /// Creates the first generation of an address. No client is authorized until the client list is
    /// read.
    pub(crate) fn new(settings: &ServiceSettings, dispatcher: Arc<Dispatcher>) -> ServiceClients {
        let has_changed = AtomicBool::new(false);
        let generation = Arc::new(ServiceGeneration {
            dispatcher,
            has_changed,
            pending_disconnects: Mutex::default(),
        });
        let mut address = AddressClients::new(settings);
        address.add_generation(&generation);
        ServiceClients { address: Mutex::new(Arc::new(Mutex::new(address))), generation }
    }

    /// Run `work` on the clients of the address.
    pub(crate) fn with<T>(&self, work: impl FnOnce(&mut AddressClients) -> T) -> T {
        let address = Arc::clone(&self.address.lock());
        work(&mut address.lock())
    }

    /// Switches this generation to the client list of `other`, and applies the service name and
    /// client directory of `settings` to all generations. Blocks.
    pub(crate) fn join(
        &self,
        other: &ServiceClients,
        settings: &ServiceSettings,
        state_dir: &Path,
        stem: &str,
    ) -> Result<(), ClientsError> {
        let address = Arc::clone(&other.address.lock());
        *self.address.lock() = address;
        self.with(|address| {
            let read = address.configure(settings, state_dir, stem);
            // Added after `configure`, whose revocations must not affect the new generation: it has
            // not served any of the revoked clients.
            address.add_generation(&self.generation);
            read
        })
    }

    /// Returns the name and key of each authorized client; `None` for a public service.
    pub fn list(&self) -> Option<Vec<(String, ClientKey)>> {
        self.with(|address| address.list())
    }

    /// Reads the client list in `state_dir`, and the directory of `*.auth` files. Blocks.
    pub fn read(&self, state_dir: &Path) -> Result<(), ClientsError> {
        self.with(|address| address.read(state_dir))
    }

    /// Takes note that the list's file has been renamed to this `stem`.
    pub fn set_stem(&self, stem: &str) {
        self.with(|address| address.set_stem(stem));
    }

    /// Revokes the clients whose files are gone from the client directory, or from `moved_to` if
    /// that is to replace it. Authorizes no client. Blocks.
    pub fn revoke_withdrawn(&self, moved_to: Option<&Path>) -> Result<(), ClientsError> {
        self.with(|address| address.revoke_withdrawn(moved_to))
    }

    /// Authorize a client. Blocks.
    pub fn add(&self, name: &str, key: ClientKey) -> Result<(), ClientsError> {
        self.with(|address| address.add(name, key))
    }

    /// Revokes a client. With `disconnects`, the circuits of all clients are closed as well, after
    /// a grace period. Blocks.
    pub fn remove(&self, name: &str, disconnects: bool) -> Result<(), ClientsError> {
        self.with(|address| address.remove(name, disconnects))
    }

    /// Returns a warning if the client directory does not show that the client `name` was added or
    /// removed.
    pub fn file_warning(&self, name: &str) -> Option<String> {
        self.with(|address| address.file_warning(name))
    }

    /// Returns the entries of the client list, to be sent to other nodes; `None` for a public
    /// service.
    pub fn entries(&self) -> Option<ClientEntries> {
        self.with(|address| address.entries())
    }

    /// Whether the client list is on the disk as it is in memory.
    pub fn are_stored(&self) -> bool {
        self.with(|address| address.is_stored())
    }

    /// Repeats a failed write of the client list. Blocks.
    pub fn store_again(&self) -> Result<(), ClientsError> {
        self.with(|address| address.store_again())
    }

    /// Merges another node's entries into the client list. Blocks.
    pub fn merge(&self, theirs: &ClientEntries) -> Result<(), ClientsError> {
        self.with(|address| address.merge(theirs))
    }

    /// How often this process has revoked access: by removing clients, or by making the service
    /// private.
    pub fn revocations(&self) -> u64 {
        self.with(|address| address.revocations())
    }

    /// How many of the [`Self::revocations`] have closed the circuits.
    pub fn disconnects(&self) -> u64 {
        self.with(|address| address.disconnects())
    }

    /// Exports the client list for another process that serves the same address; `None` for a
    /// public service.
    pub fn export(&self) -> Option<ExportedClients> {
        self.with(|address| address.export())
    }

    /// Imports the client list that another process has exported, and so revokes the clients that
    /// the other process has revoked. Writes no file.
    pub fn import(&self, exported: &ExportedClients) {
        self.with(|address| address.import(exported));
    }

    /// Whether the clients have changed since the last call. Only the publisher may call this.
    pub(crate) fn take_change(&self) -> bool {
        self.generation.has_changed.swap(false, Ordering::Relaxed)
    }

    /// Returns the keys that descriptors are encrypted for; `None` for public descriptors.
    pub(crate) fn descriptor_readers(&self) -> Option<Vec<ClientKey>> {
        self.with(|address| address.descriptor_readers())
    }

    /// Returns a digest of this node's authorized clients; zeros for a public service.
    pub(crate) fn digest(&self) -> [u8; 32] {
        let Some(clients) = self.list() else { return [0; 32] };
        let mut keys: Vec<String> = clients.iter().map(|(_, key)| key.to_string()).collect();
        keys.sort();
        Sha3_256::digest(keys.concat()).into()
    }

    /// Retires the introduction points if one of the `readers` is no longer authorized. `readers`
    /// are the keys for which earlier descriptors were encrypted; `None` means that those
    /// descriptors were public.
    pub(crate) fn retire_points_if_revoked(&self, readers: Option<&[ClientKey]>) {
        let Some(authorized) = self.descriptor_readers() else { return };
        if readers.is_none_or(|readers| readers.iter().any(|key| !authorized.contains(key))) {
            // These points answer for longer than the others, so the circuits close later too.
            let disconnects = self.generation.pending_disconnects.lock().is_some();
            self.generation.revoke(disconnects);
        }
    }

    /// Closes all circuits if a revocation has requested that and the time has come. Returns
    /// whether the circuits were closed.
    ///
    /// The time comes one and a half grace periods after the revocation. The extra half lets most
    /// rendezvous circuits that are being built finish first.
    pub fn disconnect_if_due(&self, now: Instant) -> bool {
        let mut pending = self.generation.pending_disconnects.lock();
        let is_due = |grace_ends: Instant| grace_ends + GRACE / 2 <= now;
        let Some((first, last)) = pending.take_if(|(first, _)| is_due(*first)) else {
            return false;
        };
        *pending = (!is_due(last)).then_some((last, last));
        self.generation.dispatcher.disconnect(if is_due(last) { last } else { first });
        true
    }
}

impl ServiceGeneration {
    /// Makes the publisher build descriptors for the current clients.
    pub(super) fn republish(&self) {
        self.has_changed.store(true, Ordering::Relaxed);
        self.dispatcher.table.wake_publisher();
        self.dispatcher.table.point_store().wake_writer();
    }

    /// Retires the published points. With `disconnects`, all circuits close after the grace period;
    /// without, they close at the age limit.
    pub(super) fn revoke(&self, disconnects: bool) {
        let end = clock::now() + GRACE;
        if disconnects {
            let mut pending = self.pending_disconnects.lock();
            *pending = Some((pending.map_or(end, |(first, _)| first), end));
        } else {
            self.dispatcher.spare(end);
        }
        self.dispatcher.table.retire_points(end);
    }
}
