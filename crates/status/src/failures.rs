//! Adds up the counters of the status that stand for clients who were not served. The dashboard's
//! chart and [`RecentStatus::failed`](crate::RecentStatus::failed) both use these sums.
//!
//! Both also add `memory.refused_total`, which belongs to no service or instance.

use crate::{Engine, FullStatus, InstanceStatus, ServiceStatus};

/// Returns the introductions that an instance could not serve, and the streams that it refused.
pub fn instance_failures(instance: &InstanceStatus) -> u64 {
    let failures = [
        instance.rendezvous_failed_total,
        instance.queue_full_total,
        instance.introductions_no_directory_total,
        instance.introductions_panicked_total,
        // For a managed C tor daemon, this count is a copy of its listener's count. Leave the copy
        // out, because `listener_failures` counts the listeners.
        instance.streams_refused_total.filter(|_| instance.engine == Engine::Arti),
    ];
    failures.iter().flatten().sum()
}

/// Returns the failures that belong to no instance and no listener: streams without a whole answer,
/// and introductions that were dropped in or after the queue of proof of work.
pub fn service_failures(service: &ServiceStatus) -> u64 {
    let pow = service.pow.as_ref();
    service.answers.unanswered_total
        + service.answers.interrupted_total
        + pow.map_or(0, |pow| pow.trimmed_total + pow.expired_total + pow.dropped_total)
}

/// Returns the streams that the listeners of a service have refused.
pub fn listener_failures(status: &FullStatus, service: &ServiceStatus) -> u64 {
    let listeners = status.listens.iter().filter(|listener| listener.service == service.name);
    listeners.map(|listener| listener.streams_refused_total).sum()
}

/// Returns the part of the failures that a defence has refused: streams by the limits and bans of
/// circuits, and introductions by proof of work.
pub fn service_refusals(service: &ServiceStatus) -> u64 {
    let circuits = &service.circuits;
    circuits.refused_streams_total
        + circuits.refused_rate_total
        + circuits.refused_banned_total
        + circuits.ended_bytes_total
        + circuits.ended_operator_total
        + circuits.unknown_ports_total
        + service.pow.as_ref().map_or(0, |pow| pow.trimmed_total + pow.expired_total)
}
