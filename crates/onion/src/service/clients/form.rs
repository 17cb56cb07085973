//! A form's handle on the authorized clients of its address, and the points and circuits that a
//! revocation acts on. A *form* is the service under one configuration; a reload can create a new
//! form.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use digest::Digest as _;
use rustbalance_vault::client_keys::ClientKey;
use tor_llcrypto::d::Sha3_256;

use super::ClientsError;
use super::address::AddressClients;
use crate::config::ServiceSettings;
use crate::limits::CLIENT_GRACE_SECONDS;
use crate::rendezvous::dispatch::Dispatcher;

const GRACE: Duration = Duration::from_secs(CLIENT_GRACE_SECONDS);

/// The clients of a service, for all cores.
#[derive(Debug)]
pub(crate) struct ServiceClients {
    /// Replaced once, when the form takes the place of an older one.
    address: Mutex<Arc<Mutex<AddressClients>>>,
    form: Arc<ServiceForm>,
}

/// The points and circuits of one form of a service.
#[derive(Debug)]
pub(super) struct ServiceForm {
    pub(super) dispatcher: Arc<Dispatcher>,
    /// Whether the clients have changed since the publisher last asked.
    has_changed: AtomicBool,
    /// When the first and the last pending grace period end. A revocation starts a grace period, in
    /// which the retired points still answer; all circuits close after it.
    disconnect_after: Mutex<Option<(Instant, Instant)>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ServiceClients {
    /// Creates the first form of an address. No client is authorized until the client list is read.
    pub(crate) fn new(settings: &ServiceSettings, dispatcher: Arc<Dispatcher>) -> ServiceClients {
        let has_changed = AtomicBool::new(false);
        let form =
            Arc::new(ServiceForm { dispatcher, has_changed, disconnect_after: Mutex::default() });
        let mut address = AddressClients::new(settings);
        address.add_form(&form);
        ServiceClients { address: Mutex::new(Arc::new(Mutex::new(address))), form }
    }

    /// Run `work` on the clients of the address.
    pub(crate) fn with<T>(&self, work: impl FnOnce(&mut AddressClients) -> T) -> T {
        let address = Arc::clone(&lock(&self.address));
        work(&mut lock(&address))
    }

    /// Share the clients of `other`, and apply `settings` to all forms. Blocks.
    pub(crate) fn join(
        &self,
        other: &ServiceClients,
        settings: &ServiceSettings,
        state_dir: &Path,
    ) -> Result<(), ClientsError> {
        let address = Arc::clone(&lock(&other.address));
        *lock(&self.address) = address;
        self.with(|address| {
            let read = address.configure(settings, state_dir);
            // Added after `configure`, whose revocations must not affect the new form: it has not
            // served any of the revoked clients.
            address.add_form(&self.form);
            read
        })
    }

    /// Whether the clients have changed since the last call. Only the publisher may call this.
    pub(crate) fn take_change(&self) -> bool {
        self.form.has_changed.swap(false, Ordering::Relaxed)
    }

    /// Returns the keys that descriptors are encrypted for; `None` for public descriptors.
    pub(crate) fn published(&self) -> Option<Vec<ClientKey>> {
        self.with(|address| address.published())
    }

    /// Returns a digest of this node's authorized clients; zeros for a public service.
    pub(crate) fn digest(&self) -> [u8; 32] {
        let Some(clients) = self.with(|address| address.list()) else { return [0; 32] };
        let mut keys: Vec<String> = clients.iter().map(|(_, key)| key.to_string()).collect();
        keys.sort();
        Sha3_256::digest(keys.concat()).into()
    }

    /// Retires the points if one of the `readers` is no longer authorized. These are the keys for
    /// which earlier descriptors were encrypted; `None` stands for public descriptors.
    pub(crate) fn retire_points_if_revoked(&self, readers: Option<&[ClientKey]>) {
        let Some(authorized) = self.published() else { return };
        if readers.is_none_or(|readers| readers.iter().any(|key| !authorized.contains(key))) {
            self.form.revoke(false);
        }
    }

    /// Closes all circuits if a disconnect is due, and returns whether it was. A disconnect is due
    /// half a grace period after the grace period ends, so that few rendezvous are cut while they
    /// are being built.
    pub(crate) fn disconnect_if_due(&self, now: Instant) -> bool {
        let mut pending = lock(&self.form.disconnect_after);
        let is_due = |grace_ends: Instant| grace_ends + GRACE / 2 <= now;
        let Some((first, last)) = pending.take_if(|(first, _)| is_due(*first)) else {
            return false;
        };
        *pending = (!is_due(last)).then_some((last, last));
        self.form.dispatcher.disconnect(if is_due(last) { last } else { first });
        true
    }
}

impl ServiceForm {
    /// Makes the publisher build descriptors for the current clients.
    pub(super) fn republish(&self) {
        self.has_changed.store(true, Ordering::Relaxed);
        self.dispatcher.table.wake_publisher();
        self.dispatcher.table.form_points().wake_writer();
    }

    /// Retires the published points. With `disconnects`, all circuits close after the grace period.
    pub(super) fn revoke(&self, disconnects: bool) {
        let end = Instant::now() + GRACE;
        if disconnects {
            let mut pending = lock(&self.disconnect_after);
            *pending = Some((pending.map_or(end, |(first, _)| first), end));
        }
        self.dispatcher.table.retire_points(end);
    }
}
