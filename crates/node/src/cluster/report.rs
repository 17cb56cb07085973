//! Builds this node's report to the other nodes of its cluster: the introduction points that it
//! offers for the descriptors, and whether it can publish descriptors itself. The control core
//! calls `report_services` at every poll.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use rustbalance_cluster::node::Node;
use rustbalance_cluster::protections::Protections;
use rustbalance_cluster::protocol::{Served, Unable};
use rustbalance_onion::descriptor::point_text;
use rustbalance_onion::instance_table::ClusterTerms;
use rustbalance_onion::service::permit::Reason;
use rustbalance_onion::{OwnPoints, Service};
use rustbalance_status::ServingStep;
use rustbalance_types::clock;

use super::local_node::LocalNode;
use super::{fence, selection, shared_points, status};
use crate::health::serving;
use crate::hydra::Hydra;
use crate::limits;
use crate::services::registry::ServiceShared;

impl LocalNode {
    /// Update what `node` reports about the cluster-wide `services`.
    pub(super) fn report_services(
        &self,
        node: &Node,
        services: &[Arc<ServiceShared>],
        hydra: &Hydra,
    ) {
        let protections_of = |service: &Arc<ServiceShared>| {
            (service.onion.clone(), own_protections(&service.service))
        };
        node.note_protections(services.iter().map(protections_of).collect());
        self.remember_protections(node);
        // These points are in descriptors that HSDirs have accepted from this node.
        let accepted_points = |service: &Arc<ServiceShared>| {
            (service.onion.clone(), service.service.table.accepted_points())
        };
        node.note_accepted_points(services.iter().map(accepted_points).collect());
        self.point_recipients.lock().follow(&self.vault.known_machines(), services);
        node.member().share_points(shared_points::sharing(Some(node), services));
        node.note_ports(self.own_ports());
        let hands_over = self.hands_over.load(Ordering::Relaxed);
        let bytes_max = limits::CLUSTER_SERVES_BYTES_MAX / services.len().max(1);
        let mut serves =
            Vec::from_iter(services.iter().map(|shared| report(node, shared, hydra, bytes_max)));
        if hands_over {
            serves.iter_mut().for_each(|served| served.percent = 0);
        }
        node.note_serves(serves);
        let clients = services.iter().map(|shared| shared.service.table.open_circuits() as u64);
        node.member().note_clients(clients.sum());
        let lacks_keys = !self.keys.services_without_keys().is_empty();
        let unable = if hands_over {
            Some(Unable::Leaves)
        } else if lacks_keys {
            Some(Unable::NoKeys)
        } else {
            let of_service = services.iter().find_map(|service| why_unable_to_publish(service));
            of_service.or_else(|| is_clock_behind(node, services).then_some(Unable::Behind))
        };
        node.note_unable(unable);
        let signable = services.iter().filter(|service| can_sign(service)).count();
        node.note_signs(u16::try_from(signable).unwrap_or(u16::MAX));
        node.note_flooded(services.iter().any(|service| hydra.is_flooded(service)));
    }
}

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
            OwnPoints { percent: 0, ..service.service.table.own_points() }
        }
        // A node keeps its share while it hears no other one, but must not seem to serve.
        _ if service.serving.lock().stops_all(ServingStep::Backend) => {
            OwnPoints { percent: 0, ..service.service.table.own_points() }
        }
        _ => service.service.table.own_points(),
    }
}

/// Returns why this node cannot publish a service's descriptors; `None` if it can.
pub(super) fn why_unable_to_publish(service: &ServiceShared) -> Option<Unable> {
    let state = service.serving.lock().clone();
    let publisher = service.publisher.borrow();
    // The last check can be a second old. For a service that has just started, it would still say
    // that the publisher has no directory, and the cluster would drop this node's points.
    let is_offline =
        serving::lacks_directory(service, &publisher) || state.stops_all(ServingStep::Guards);
    let permit = &service.service.permit;
    let is_recent = |at: Instant| clock::since(at).as_secs() < limits::CLUSTER_DISK_SECONDS;
    if is_offline {
        Some(Unable::Offline)
    } else if permit.is_withheld(Reason::Clock) {
        Some(Unable::Clock)
    } else if publisher.lacks_a_period {
        // The keys cannot sign for one of the current time periods.
        Some(Unable::NoCredentials)
    } else if publisher.unwritten_at.is_some_and(is_recent) {
        // Writing a revision counter to disk has failed recently.
        Some(Unable::Disk)
    } else {
        None
    }
}

/// Builds this node's report on a service for the other nodes, in at most `bytes_max` bytes.
fn report(node: &Node, service: &Arc<ServiceShared>, hydra: &Hydra, bytes_max: usize) -> Served {
    let offered = offered_points(service);
    let own_effort = service.service.pow.as_ref().map(|pow| pow.own_effort());
    let standing = service.standing.lock().own();
    Served {
        onion: service.onion.clone(),
        instances: status::reported_instances(service, offered.instances),
        // A node with weaker protections than the others is left out of the descriptors. It reports
        // 0 %, so that the other nodes neither select it nor send it clients.
        percent: if service.service.table.cluster_terms().is_left_out {
            0
        } else {
            offered.percent
        },
        congestion_control: offered.congestion_control,
        usual_introductions: hydra.rounded_baseline(service),
        accepted: service.peer_state.accepted_selection(),
        lacks_points: offered.lacks_points,
        pow_effort: own_effort.filter(|effort| *effort > 0),
        standing,
        doubts_backends: fence::doubts_backends(node, service),
        points: publishable(
            offered.points.iter().filter_map(point_text::write),
            service.service.settings.intro_points_max,
            bytes_max.saturating_sub(service.onion.len()),
        ),
    }
}

/// Truncates a list of encoded introduction points. The result fits into `bytes`, and has no more
/// points than the descriptors of one time period can list.
fn publishable(
    points: impl Iterator<Item = String>,
    per_descriptor_max: u8,
    mut bytes: usize,
) -> Vec<String> {
    let fits = |point: &String| {
        let Some(left) = bytes.checked_sub(point.len()) else { return false };
        bytes = left;
        true
    };
    let points_max = limits::DOCUMENTS_PER_PERIOD_MAX * usize::from(per_descriptor_max);
    points.take(points_max).take_while(fits).collect()
}

/// Whether this node can sign descriptors of a service, for at least one current time period.
fn can_sign(service: &ServiceShared) -> bool {
    // `live` has the time periods that are published now. They are unknown without a Tor directory.
    let has_directory = service.publisher.borrow().live.is_some();
    has_directory && !service.service.permit.is_withheld(Reason::NoKeys)
}

/// Whether both the relays and another node report that this machine's clock is slow. Both must
/// agree, so that a lying guard alone cannot stop this node from publishing.
fn is_clock_behind(node: &Node, services: &[Arc<ServiceShared>]) -> bool {
    // `ahead_ms` is how far the clock of the relays, or of another node, is ahead of this one.
    let exceeds_limit = |ahead_ms: i64| ahead_ms >= limits::CLOCK_SKEW_PUBLISH_MS_MAX.cast_signed();
    let skews = services.iter().map(|service| service.publisher.borrow().clock_skew_ms);
    node.member().clocks().values().any(|(_, ahead_ms)| exceeds_limit(*ahead_ms))
        && skews.flatten().any(exceeds_limit)
}

/// The protections that this node enforces for a service.
pub(super) fn own_protections(service: &Service) -> Protections {
    Protections {
        anonymity: service.settings.single_onion.is_none(),
        authorization: service.is_private(),
        pow: service.pow.is_some(),
        writes_puzzles: ClusterTerms::CAN_WRITE_POW_PARAMS,
    }
}

#[cfg(test)]
mod tests {
    use super::{limits, publishable};

    #[test]
    fn the_points_of_the_largest_node_fit_into_a_message() {
        let points = || std::iter::repeat_n("x".repeat(242), 256 * 20);
        assert_eq!(publishable(points(), 16, limits::CLUSTER_SERVES_BYTES_MAX / 12).len(), 96);
        let share = limits::CLUSTER_SERVES_BYTES_MAX / limits::SERVICES_MAX;
        assert_eq!(publishable(points(), 20, share).len(), share / 242);
    }
}
