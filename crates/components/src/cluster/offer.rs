//! Computes two parts of this node's report to the other nodes of its cluster: the introduction
//! points that it offers for the descriptors, and why it cannot publish descriptors itself.

use std::time::Instant;

use rustbalance_cluster::protocol::Unable;
use rustbalance_onion::OwnPoints;
use rustbalance_onion::publish::permit::Reason;

use super::selection;
use crate::limits;
use crate::registry::ServiceShared;

/// Returns the introduction points that this node offers for a service. It offers none while it has
/// no up-to-date Tor directory.
///
/// The other reasons why a node cannot publish do not stop it from serving. With a directory, the
/// data cores know each time period's subcredential hours before clients use it.
pub(super) fn offered_points(service: &ServiceShared) -> OwnPoints {
    match why_unable_to_publish(service) {
        Some(Unable::Offline) => OwnPoints::default(),
        // Ask for no share of the descriptors: points that are about to close cannot replace those
        // of another node.
        _ if selection::is_closing_points(service) => {
            OwnPoints { percent: 0, ..service.service.own_points() }
        }
        _ => service.service.own_points(),
    }
}

/// Returns why this node cannot publish a service's descriptors; `None` if it can.
pub(super) fn why_unable_to_publish(service: &ServiceShared) -> Option<Unable> {
    let publisher = service.publisher.borrow();
    let permit = &service.service.publish_right;
    let is_recent = |at: Instant| at.elapsed().as_secs() < limits::CLUSTER_DISK_SECONDS;
    match () {
        () if publisher.live.is_none() || permit.is_withheld(Reason::Offline) => {
            Some(Unable::Offline)
        }
        () if permit.is_withheld(Reason::Clock) => Some(Unable::Clock),
        () if publisher.lacks_a_period => Some(Unable::NoCredentials),
        // Writing a revision counter to disk has failed recently.
        () if publisher.unwritten_at.is_some_and(is_recent) => Some(Unable::Disk),
        () => None,
    }
}
