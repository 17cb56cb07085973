//! Reports the published descriptors, and has the HSDirs asked for them.

use std::sync::Arc;
use std::time::Duration;

use rustbalance_onion::status::LiveDescriptor;
use rustbalance_status::Engine;
use rustbalance_status::hsdirs::{PublishedDescriptor, PublishedStatus, VerifiedStatus};

use crate::limits;
use crate::services::registry::{ServiceRegistry, ServiceShared};
use crate::status::descriptor;

/// The published descriptors, with the result of the upload to each HSDir.
pub(super) fn published(registry: &ServiceRegistry) -> Vec<PublishedStatus> {
    let published = |current: &LiveDescriptor| PublishedDescriptor {
        descriptor: descriptor(current),
        documents: current.variants.clone(),
        hsdirs: current.uploads.clone(),
    };
    let served = registry.served();
    let service = |shared: &Arc<ServiceShared>| PublishedStatus {
        service: shared.name().to_owned(),
        onion: shared.onion.clone(),
        descriptors: shared.publisher.borrow().descriptors.iter().map(published).collect(),
    };
    served.iter().map(service).collect()
}

/// Asks the HSDirs of the service with this name, or of all services, which descriptors they hold.
pub(super) async fn verify(
    registry: &ServiceRegistry,
    name: Option<String>,
) -> Vec<VerifiedStatus> {
    let mut services = registry.served();
    services.retain(|shared| name.as_ref().is_none_or(|name| shared.name() == name));
    futures::future::join_all(services.iter().map(|shared| verify_service(shared))).await
}

async fn verify_service(shared: &ServiceShared) -> VerifiedStatus {
    let mut publisher = shared.publisher.subscribe();
    let is_published = !publisher.borrow().descriptors.is_empty();
    let request_number = shared.service.want_check();
    let wait_max = Duration::from_secs(limits::VERIFY_SECONDS_WAIT_MAX);
    // Requests for a verification are numbered. `found.answers` is the number of the latest request
    // that the result `found` covers.
    let checked = publisher.wait_for(|status| {
        status.verification.as_ref().is_some_and(|found| found.answers >= request_number)
    });
    let is_done = is_published
        && tokio::time::timeout(wait_max, checked).await.is_ok_and(|done| done.is_ok());
    let status = shared.publisher.borrow().clone();
    let reason = if is_done {
        status.alarm.clone()
    } else if is_published {
        Some(status.reason.unwrap_or_else(|| "the HSDirs take too long".to_owned()))
    } else if status.by_another {
        Some("another node publishes; run this command on that node".to_owned())
    } else {
        Some("nothing is published yet".to_owned())
    };
    let externals = shared.service.table.external_instances();
    let nodes = externals.iter().filter(|external| external.config.engine == Engine::Node);
    VerifiedStatus {
        nodes: nodes.map(|external| (external.number, external.config.label.clone())).collect(),
        service: shared.name().to_owned(),
        onion: shared.onion.clone(),
        reason,
        alarm: status.alarm.is_some(),
        verification: status.verification.filter(|_| is_done),
    }
}
