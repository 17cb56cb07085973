//! Keeps the credentials of [`stored_credentials`] as the configuration wants them.

use std::sync::Arc;

use rustbalance_vault::{ServiceKeys, Window, file};

use super::{Vault, on_own_thread};
use crate::keys::stored_credentials;
use crate::registry::ServiceShared;

/// Keep the credentials of a service as the configuration says, until it ends: written when its
/// sealed keys are opened, and with each new time period.
pub async fn keep(service: &Arc<ServiceShared>, vault: &Arc<Vault>) {
    let (mut told, mut keys) = (service.publisher.subscribe(), service.keys.subscribe());
    let mut count = vault.stored_periods.subscribe();
    let mut last = None;
    loop {
        if keys.has_changed().unwrap_or(false) {
            last = None;
        }
        let now = Arc::clone(&keys.borrow_and_update());
        let periods = *count.borrow_and_update();
        let live = told.borrow_and_update().live;
        let wanted = match *now {
            // Another process or form publishes, and owns the stored credentials.
            _ if service.service.publish_right.is_elsewhere() => None,
            ServiceKeys::Locked(_) => None,
            _ if periods == 0 || !vault.unlocker().has_opened(&now) => Some(None),
            // Until there is a directory, the length of a time period is not known.
            _ => live.map(|live| live.lasting(periods)),
        };
        // The keys are not held on to while nothing is to be done.
        let work = Some(now).filter(|_| wanted.is_some() && wanted != last);
        if let Some(now) = work {
            last = wanted;
            let (vault, service) = (Arc::clone(vault), Arc::clone(service));
            if let Err(error) =
                on_own_thread(move || vault.store(&service, &now, wanted.flatten())).await
            {
                tracing::warn!("cannot store credentials: {error}");
            }
        }
        tokio::select! {
            biased;
            _ = keys.changed() => last = None,
            _ = told.changed() => {}
            _ = count.changed() => {}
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
        let _locks = self.locks();
        let is_configured = self.source(service.name()).is_some();
        if !is_configured || !Arc::ptr_eq(&service.keys.borrow(), keys) {
            return;
        }
        let (state_dir, name) = (self.state_dir(), service.name());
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
            // They end, or begin, too soon.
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
