//! In an upgrade, makes the old process revoke each authorized client that the new process revokes,
//! for as long as both run. This concerns private services, which require client authorization.
//!
//! The new process sends each revocation to the old process, and awaits the acknowledgement. A
//! revocation may come from a command, a reload or another node of a cluster, or the new process
//! may find it when it starts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::services::registry::ServiceRegistry;
use rustbalance_admin::revocations::{OldProcess, Unreached};
use rustbalance_admin::{Revocation, VerdictRequest};

use super::old_streams;
use crate::lifecycle::context::ProcessContext;
use crate::limits;
use crate::traffic::{admission, backends, circuits};
use crate::wiring::Components;

/// In the old process: carries out a command that the new process has forwarded. Returns whether
/// its address, backend or circuit was found; `None` if it is malformed or comes too early.
pub(super) async fn follow(process: &ProcessContext, revocation: Revocation) -> Option<bool> {
    let Components { registry, listeners, change_lock, .. } = &process.components;
    Some(match revocation {
        Revocation::Clients { onion, update } => {
            let update = serde_json::from_value(update).ok()?;
            // During a reload the service runs in two generations; use the newest.
            let Some(newest) = registry.generations(&onion).pop() else { return Some(false) };
            newest.service.clients.import(&update);
            true
        }
        Revocation::Verdict { circuit, verdict, seconds, spares_streams } => {
            let lifetime = Duration::from_secs(seconds);
            let request = VerdictRequest { circuit: circuit.parse().ok()?, verdict, lifetime };
            circuits::set_verdict(registry, listeners, request, spares_streams)
        }
        Revocation::Close { circuit } => {
            circuits::close(registry, listeners, circuit.parse().ok()?).await
        }
        Revocation::Backend(request) => backends::command(registry, &request) > 0,
        Revocation::Admission(request) => {
            admission::command(registry, change_lock, &request).is_ok()
        }
        Revocation::Drain(command) => old_streams::obey(process, command)?,
    })
}

/// Send the authorized clients of an onion address to the old process, if the service is private.
pub(crate) async fn send_clients(
    old_process: Arc<OldProcess>,
    registry: &ServiceRegistry,
    onion: &str,
) -> Result<(), Unreached> {
    // During a reload, a service runs in two generations (old and new settings); use the newest.
    let update =
        registry.generations(onion).pop().and_then(|shared| shared.service.clients.export());
    let Some(update) = update else { return Ok(()) };
    let update = serde_json::to_value(update);
    let update = update.map_err(|error| Unreached::Connection(error.to_string()))?;
    old_process.send(Revocation::Clients { onion: onion.to_owned(), update }).await.map(drop)
}

/// Send the authorized clients of each onion address to the old process: once at first, and again
/// after each revocation. Never returns.
pub(super) async fn send_changes(old_process: &Arc<OldProcess>, registry: &ServiceRegistry) {
    // For each address, its count of revocations when its clients were last sent.
    let mut sent_counts = BTreeMap::new();
    loop {
        for shared in registry.served() {
            let count = shared.service.clients.revocations();
            if sent_counts.insert(shared.onion.clone(), count) != Some(count)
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
