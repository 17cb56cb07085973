//! Computes two parts of this node's report to the other nodes of its cluster: the introduction
//! points that it offers for the descriptors, and why it cannot publish descriptors itself.

use std::time::Instant;

use rustbalance_cluster::protocol::Unable;
use rustbalance_onion::OwnPoints;
use rustbalance_onion::publish::permit::Reason;
use rustbalance_types::clock;
use rustbalance_types::serving::ServingStep;

use super::selection;
use crate::registry::ServiceShared;
use crate::{limits, serving};

/// Returns the introduction points that this node offers for a service. It offers none while it has
/// no up-to-date Tor directory, or no guard.
///
/// A node that reaches Tor offers its points even if it cannot publish. Serving clients needs
/// each time period's subcredential, and the data cores know that hours before clients use it.
pub(super) fn offered_points(service: &ServiceShared) -> OwnPoints {
    match why_unable_to_publish(service) {
        Some(Unable::Offline) => OwnPoints::default(),
        // A standby node has just replaced this node, whose points are about to close. They cannot
        // replace another node's points, so ask for 0 % of the points in the descriptors.
        _ if selection::is_closing_points(service) => {
            OwnPoints { percent: 0, ..service.service.own_points() }
        }
        _ => service.service.own_points(),
    }
}

/// Returns why this node cannot publish a service's descriptors; `None` if it can.
pub(super) fn why_unable_to_publish(service: &ServiceShared) -> Option<Unable> {
    let state = serving::last_state(service);
    let publisher = service.publisher.borrow();
    // The last check can be a second old. After a reload or an upgrade it would still say that the
    // publisher has no directory, and the cluster would drop this node's points.
    let is_offline =
        serving::lacks_directory(service, &publisher) || state.stops_all(ServingStep::Guards);
    let permit = &service.service.publish_right;
    let is_recent = |at: Instant| clock::since(at).as_secs() < limits::CLUSTER_DISK_SECONDS;
    match () {
        () if is_offline => Some(Unable::Offline),
        () if permit.is_withheld(Reason::Clock) => Some(Unable::Clock),
        // The keys cannot sign for one of the current time periods.
        () if publisher.lacks_a_period => Some(Unable::NoCredentials),
        // Writing a revision counter to disk has failed recently.
        () if publisher.unwritten_at.is_some_and(is_recent) => Some(Unable::Disk),
        () => None,
    }
}
