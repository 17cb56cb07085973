//! The introduction points that this node offers to the other nodes, and whether it can publish.

use std::time::Instant;

use rustbalance_cluster::protocol::Unable;
use rustbalance_onion::OwnPoints;
use rustbalance_onion::publish::permit::Reason;

use super::selection;
use crate::limits;
use crate::registry::ServiceShared;

/// The points that this node offers for a service; none while it has no timely Tor directory. A
/// timely directory is enough: with it, the cores know the subcredential of each published time
/// period hours before clients use it.
pub(super) fn offered_points(service: &ServiceShared) -> OwnPoints {
    match unable(service) {
        Some(Unable::Offline) => OwnPoints::default(),
        // Points that are about to close cannot take another node's place.
        _ if selection::is_closing(service) => {
            OwnPoints { percent: 0, ..service.service.own_points() }
        }
        _ => service.service.own_points(),
    }
}

/// Why this node cannot publish a service; `None` if it can.
pub(super) fn unable(service: &ServiceShared) -> Option<Unable> {
    let publisher = service.publisher.borrow();
    let permit = &service.service.publish_right;
    let is_recent = |at: Instant| at.elapsed().as_secs() < limits::CLUSTER_DISK_SECONDS;
    match () {
        () if publisher.live.is_none() || permit.is_withheld(Reason::Offline) => {
            Some(Unable::Offline)
        }
        () if permit.is_withheld(Reason::Clock) => Some(Unable::Clock),
        () if publisher.lacks_a_period => Some(Unable::NoCredentials),
        () if publisher.unwritten_at.is_some_and(is_recent) => Some(Unable::Disk),
        () => None,
    }
}
