//! Keeps the authorized clients of private services the same in both processes of an upgrade, until
//! one process has ended.
//!
//! * The new process sends each revocation to the old process, and awaits the acknowledgement.
//!   A revocation may come from a command, a reload or another node, or be found at the start.
//! * The old process also polls the stored client lists. This covers a new process of an earlier
//!   release, which sends nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_admin::revocations::{OldProcess, Unreached};
use rustbalance_components::registry::{ServiceRegistry, ServiceShared};
use rustbalance_onion::publish::permit::Reason;

use crate::limits;

/// Send the authorized clients of an onion address to the old process, if the service is private.
pub(super) async fn send_clients(
    old_process: Arc<OldProcess>,
    registry: &ServiceRegistry,
    onion: &str,
) -> Result<(), Unreached> {
    let update = registry.forms(onion).pop().and_then(|shared| shared.service.clients_update());
    let Some(update) = update else { return Ok(()) };
    old_process.send_clients(onion.to_owned(), update).await
}

/// Send the authorized clients of each onion address, and again after each revocation, for as long
/// as the future is polled.
pub(super) async fn send_changes(old_process: &Arc<OldProcess>, registry: &ServiceRegistry) {
    let mut sent = BTreeMap::new();
    loop {
        for shared in registry.served() {
            let revocations = shared.service.revocations();
            if sent.insert(shared.onion.clone(), revocations) != Some(revocations)
                && let Err(error) =
                    send_clients(Arc::clone(old_process), registry, &shared.onion).await
            {
                tracing::warn!(
                    service = shared.name(),
                    "{error}; until it ends, it can serve clients that are not authorized here"
                );
            }
        }
        tokio::time::sleep(Duration::from_millis(limits::REVOCATIONS_POLL_MS)).await;
    }
}

/// Poll the stored client lists for as long as the new process publishes in place of this process.
pub(super) async fn poll_client_lists(registry: Arc<ServiceRegistry>) {
    let is_handed_over =
        |shared: &Arc<ServiceShared>| shared.service.publish_right.is_withheld(Reason::HandedOver);
    while registry.served().iter().any(is_handed_over) {
        for shared in registry.served() {
            if let Err(error) = shared.service.follow_client_book() {
                tracing::debug!(service = shared.name(), "{error}");
            }
        }
        tokio::time::sleep(Duration::from_millis(limits::DISCONNECT_POLL_MS)).await;
    }
}
