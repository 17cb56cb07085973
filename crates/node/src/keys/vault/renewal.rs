//! Writes, renews and removes the files of [`stored_credentials`], as `[vault] stored_periods`
//! asks. These credentials let a service publish while its sealed (encrypted) keys are locked. The
//! control core calls [`run`] for each service.

use std::sync::Arc;

use rustbalance_vault::{ServiceKeys, Window, file};

use super::{Vault, on_own_thread};
use crate::keys::stored_credentials;
use crate::services::registry::ServiceShared;

/// The change that a service's file of credentials needs.
#[derive(Clone, Copy, PartialEq)]
enum FileUpdate {
    Keep,
    Remove,
    /// Store credentials for these time periods.
    Store(Window),
}

/// Keep a service's stored credentials up to date, for as long as the future is polled. They are
/// written when the sealed keys are opened, and in each new time period.
pub(crate) async fn run(service: &Arc<ServiceShared>, vault: &Arc<Vault>) {
    let mut publisher = service.publisher.subscribe();
    let mut keys = service.keys.subscribe();
    let mut stored_periods = vault.stored_periods.subscribe();
    let mut last_update = None;
    loop {
        if keys.has_changed().unwrap_or(false) {
            last_update = None;
        }
        let current_keys = Arc::clone(&keys.borrow_and_update());
        let periods = *stored_periods.borrow_and_update();
        // The time periods that are published now. The stored credentials cover the first of them,
        // and `periods` later ones.
        let live_periods = publisher.borrow_and_update().live;
        let update = match *current_keys {
            // Only the service's publisher writes the file. In this case the publisher is another
            // process, or a copy of the service with another configuration.
            _ if service.service.permit.is_elsewhere() => FileUpdate::Keep,
            ServiceKeys::Locked(_) => FileUpdate::Keep,
            // No credentials are wanted, or the keys do not come from a sealed file.
            _ if periods == 0 || !vault.unlocker().has_opened(&current_keys) => FileUpdate::Remove,
            _ => match live_periods {
                Some(live) => live.lasting(periods).map_or(FileUpdate::Remove, FileUpdate::Store),
                // Until there is a Tor directory, the length of a time period is not known.
                None => FileUpdate::Keep,
            },
        };
        // Move `current_keys` in either case, so that this task holds no keys while it waits.
        let is_due = update != FileUpdate::Keep && Some(update) != last_update;
        if let Some(current_keys) = is_due.then_some(current_keys) {
            last_update = Some(update);
            let window = if let FileUpdate::Store(window) = update { Some(window) } else { None };
            let vault = Arc::clone(vault);
            let service = Arc::clone(service);
            let store = move || vault.store_credentials(&service, &current_keys, window);
            if let Err(error) = on_own_thread(store).await {
                tracing::warn!("cannot store credentials: {error}");
            }
        }
        tokio::select! {
            biased;
            _ = keys.changed() => last_update = None,
            _ = publisher.changed() => {}
            _ = stored_periods.changed() => {}
        }
    }
}

impl Vault {
    /// Store credentials for the time periods of `window`. With `None`, or for a key from a
    /// program's memory, remove the stored credentials.
    pub(super) fn store_credentials(
        &self,
        service: &Arc<ServiceShared>,
        keys: &Arc<ServiceKeys>,
        window: Option<Window>,
    ) {
        // The guard keeps the operator from locking the keys between the check below and the write.
        let _guard = self.lock_count();
        let is_configured = self.source(service.name()).is_some();
        if !is_configured || !Arc::ptr_eq(&service.keys.borrow(), keys) {
            return;
        }
        let state_dir = self.state_dir();
        let name = service.name();
        let path = stored_credentials::path(state_dir, name);
        let may_store = !self.unlocker.is_memory_only(keys.onion_address());
        let Some(window) = window.filter(|_| may_store) else {
            if path.exists()
                && let Err(error) = file::wipe(&path)
            {
                tracing::warn!(service = name, "cannot remove stored credentials: {error}");
            }
            return;
        };
        let written = match keys.excerpt(window) {
            Ok(Some(excerpt)) => stored_credentials::replace(&path, &excerpt),
            // The keys are credentials themselves, and do not cover this window.
            Ok(None) => return,
            Err(error) => Err(std::io::Error::other(error)),
        };
        if let Err(error) = written {
            tracing::warn!(
                service = name,
                "cannot store credentials: {error}; a start with locked keys will not publish"
            );
        }
    }
}
