//! Writes, renews and removes the files of [`stored_credentials`], according to the configuration.

use std::sync::Arc;

use rustbalance_vault::{ServiceKeys, Window, file};

use super::{Vault, on_own_thread};
use crate::keys::stored_credentials;
use crate::registry::ServiceShared;

/// Keep a service's stored credentials up to date, for as long as the future is polled. They are
/// written when the sealed keys are opened, and in each new time period.
pub async fn run(service: &Arc<ServiceShared>, vault: &Arc<Vault>) {
    let mut publisher = service.publisher.subscribe();
    let mut keys = service.keys.subscribe();
    let mut stored_periods = vault.stored_periods.subscribe();
    let mut last = None;
    loop {
        if keys.has_changed().unwrap_or(false) {
            last = None;
        }
        let current = Arc::clone(&keys.borrow_and_update());
        let periods = *stored_periods.borrow_and_update();
        let live = publisher.borrow_and_update().live;
        // `None`: leave the file as it is. `Some(None)`: remove it.
        let wanted = match *current {
            // The stored credentials belong to the publisher, which is now another process or
            // another form of the service.
            _ if service.service.publish_right.is_elsewhere() => None,
            ServiceKeys::Locked(_) => None,
            _ if periods == 0 || !vault.unlocker().has_opened(&current) => Some(None),
            // Until there is a Tor directory, the length of a time period is not known.
            _ => live.map(|live| live.lasting(periods)),
        };
        // Drop the reference to the keys if there is nothing to do.
        let work = Some(current).filter(|_| wanted.is_some() && wanted != last);
        if let Some(current) = work {
            last = wanted;
            let vault = Arc::clone(vault);
            let service = Arc::clone(service);
            if let Err(error) =
                on_own_thread(move || vault.store(&service, &current, wanted.flatten())).await
            {
                tracing::warn!("cannot store credentials: {error}");
            }
        }
        tokio::select! {
            biased;
            _ = keys.changed() => last = None,
            _ = publisher.changed() => {}
            _ = stored_periods.changed() => {}
        }
    }
}

impl Vault {
    /// Store credentials for `window`; with `None`, remove the stored ones.
    pub(super) fn store(
        &self,
        service: &Arc<ServiceShared>,
        keys: &Arc<ServiceKeys>,
        window: Option<Window>,
    ) {
        // The keys cannot be locked between the check below and the write.
        let _guard = self.lock_count();
        let is_configured = self.source(service.name()).is_some();
        if !is_configured || !Arc::ptr_eq(&service.keys.borrow(), keys) {
            return;
        }
        let state_dir = self.state_dir();
        let name = service.name();
        let path = stored_credentials::path(state_dir, name);
        let Some(window) = window else {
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
