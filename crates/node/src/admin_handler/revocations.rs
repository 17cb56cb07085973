//! Keeps the clients of an upgrade's two processes in step, until one of them has ended.
//!
//! | process | does | covers |
//! |---|---|---|
//! | new | sends each revocation, and awaits the receipt | commands, its start, reloads, peers |
//! | old | reads the client books | a new process of an earlier release, which sends nothing |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_admin::revocations::{OldProcess, Unreached};
use rustbalance_components::registry::{ServiceRegistry, ServiceShared};
use rustbalance_onion::publish::permit::Reason;

use crate::limits;

/// Send the clients of an address to the old process, if the address is private.
pub(super) async fn send_clients(
    old_process: Arc<OldProcess>,
    registry: &ServiceRegistry,
    onion: &str,
) -> Result<(), Unreached> {
    let update = registry.forms(onion).pop().and_then(|form| form.service.clients_update());
    let Some(update) = update else { return Ok(()) };
    old_process.send_clients(onion.to_owned(), update).await
}

/// Send the clients of each address, and again after each revocation, for as long as the future is
/// polled.
pub(super) async fn send_changes(old_process: &Arc<OldProcess>, registry: &ServiceRegistry) {
    let mut sent = BTreeMap::new();
    loop {
        for form in registry.served() {
            let revocations = form.service.revocations();
            if sent.insert(form.onion.clone(), revocations) != Some(revocations)
                && let Err(error) =
                    send_clients(Arc::clone(old_process), registry, &form.onion).await
            {
                tracing::warn!(
                    service = form.name(),
                    "{error}; until it ends, it can serve clients that are not authorized here"
                );
            }
        }
        tokio::time::sleep(Duration::from_millis(limits::REVOCATIONS_POLL_MS)).await;
    }
}

/// Follow the client books for as long as the new process publishes in place of this one.
pub(super) async fn follow_books(registry: Arc<ServiceRegistry>) {
    let is_handed_over =
        |form: &Arc<ServiceShared>| form.service.publish_right.is_withheld(Reason::HandedOver);
    while registry.served().iter().any(is_handed_over) {
        for form in registry.served() {
            if let Err(error) = form.service.follow_client_book() {
                tracing::debug!(service = form.name(), "{error}");
            }
        }
        tokio::time::sleep(Duration::from_millis(limits::DISCONNECT_POLL_MS)).await;
    }
}
