//! Represents the other nodes as external instances of a service, so that the service's descriptors
//! list their introduction points. The control core calls `follow_peers` for each service at every
//! poll.
//!
//! Each node reports its services and their points: `Serves` is a node's whole report, and `Served`
//! is the entry for one service. *Protections* are anonymity, client authorization and proof of
//! work. The *selection* is the set of nodes whose points the cluster currently publishes.

use std::collections::BTreeMap;
use std::num::NonZeroU8;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustbalance_cluster::command::MemberId;
use rustbalance_cluster::member::Serves;
use rustbalance_cluster::node::Node;
use rustbalance_cluster::protocol::{Served, Unable};
use rustbalance_cluster::state::State;
use rustbalance_onion::descriptor::point_text;
use rustbalance_onion::{ExternalConfig, ExternalInstance};
use rustbalance_policy::standing::BackendStanding;
use rustbalance_status::Engine;
use rustbalance_types::clock;

use super::local_node::LocalNode;
use super::{protections, selection};
use crate::services::registry::ServiceShared;

/// The other nodes that are instances of one service, by member ID.
pub(super) type PeerNodes = BTreeMap<MemberId, PeerNode>;

/// Another node as an instance of a service.
pub(super) struct PeerNode {
    external: Arc<ExternalInstance>,
    /// How many instances of the service run on that node.
    instances: u16,
    /// The report from which `external` was last updated.
    last_report: Serves,
}

/// Pass the other nodes' *accepted points* to the service. A node's accepted points are those in
/// the descriptors that HSDirs have accepted from that node.
fn follow_accepted_points(
    service: &ServiceShared,
    node: Option<&Node>,
    peers: &BTreeMap<MemberId, Serves>,
) {
    let reported = |id: &MemberId| node?.member().accepted_points(*id).get(&service.onion).cloned();
    let leaves = |id: &MemberId| {
        node.is_some_and(|node| node.report(*id).cannot_publish == Some(Unable::Leaves))
    };
    service.service.table.set_peer_stopping(peers.keys().any(leaves));
    let accepted = peers.keys().filter_map(reported).flatten();
    service.service.table.set_accepted_points_of_peers(accepted.collect());
}

/// Passes the other nodes' efforts of proof of work to the service, and returns the highest. A
/// node without points counts too: a swap closes them in the middle of a flood.
fn follow_efforts(
    service: &ServiceShared,
    state: Option<&State>,
    peers: &BTreeMap<MemberId, Serves>,
) -> u32 {
    let effort_of = |(id, report): (&MemberId, &Serves)| {
        let served = report.iter().find(|served| served.onion == service.onion)?;
        Some((state?.members().get(id)?.machine, served.pow_effort.unwrap_or(0)))
    };
    let efforts: BTreeMap<_, u32> = peers.iter().filter_map(effort_of).collect();
    let highest = efforts.values().copied().max().unwrap_or(0);
    if let Some(pow) = &service.service.pow {
        pow.set_peer_efforts(efforts, clock::now());
    }
    highest
}

/// Returns how well another node serves; `None` if it takes no clients.
fn standing_of(served: &Served) -> Option<BackendStanding> {
    match served.percent {
        0 => None,
        100 => Some(served.standing),
        _ => Some(served.standing.max(BackendStanding::Impaired)),
    }
}

impl LocalNode {
    /// Update a service from the other nodes' reports: its external instances, and the protections
    /// that its descriptors need. Returns a message if the nodes differ in their protections.
    pub(super) fn follow_peers(
        &self,
        service: &ServiceShared,
        node: Option<&Node>,
        externals: &mut PeerNodes,
    ) -> Option<String> {
        let is_selected =
            |node: &Node| selection::is_selected(&node.member().current(), node.member().id());
        service.service.table.set_selected_here(node.is_none_or(is_selected));
        let peers = node.map(Node::live_peers).unwrap_or_default();
        let state = node.map(|node| node.member().current());
        self.warn_if_alone(service, peers.values());
        let has_points =
            |served: &&Served| served.onion == service.onion && !served.points.is_empty();
        let mut offers: BTreeMap<MemberId, (&Serves, &Served)> = peers
            .iter()
            .filter_map(|(id, report)| Some((*id, (report, report.iter().find(has_points)?))))
            .collect();
        let effort = follow_efforts(service, state.as_deref(), &peers);
        follow_accepted_points(service, node, &peers);
        let comparison = self.compare_protections(service, node, &peers);
        let terms = protections::descriptor_terms(&service.service, &comparison, effort);
        service.service.table.set_cluster_terms(terms);
        // Leave out the nodes whose protections are weaker than those of the others.
        let protections_of = |id| node.and_then(|node| protections::of_member(node, id, service));
        offers.retain(|id, _| !comparison.is_left_out(protections_of(*id)));
        externals.retain(|id, peer| {
            let stays =
                offers.get(id).is_some_and(|(_, served)| served.instances == peer.instances);
            if !stays {
                service.service.table.remove_external(&peer.external);
            }
            stays
        });
        // Flood detection needs the other nodes' usual rate of introductions as a baseline.
        let baseline = offers.values().map(|(_, served)| served.usual_introductions).max();
        if let Some(baseline) = baseline {
            service.peer_state.note_baseline(baseline, clock::now());
        }
        // Clients can be referred to other nodes only if one of those takes clients.
        let best = offers.values().filter_map(|(_, served)| standing_of(served)).min();
        service.standing.lock().note_elsewhere(best);
        service.service.referrals.open(best.is_some());
        for (id, (report, served)) in offers {
            let record = state.as_ref().and_then(|state| state.members().get(&id));
            let peer = externals.entry(id).or_insert_with(|| {
                let label = record.map_or_else(|| id.to_string(), |member| member.name.clone());
                let weight = served.instances.max(1);
                let config = ExternalConfig { engine: Engine::Node, label, address: None, weight };
                let external = service.service.table.add_external(config);
                PeerNode { external, instances: served.instances, last_report: Serves::default() }
            });
            let external = &peer.external;
            // Apply the selection before the points are set: the points of a node that is not
            // selected must not wake the publisher.
            let is_selected = node.is_none_or(|node| selection::is_peer_selected(node, id));
            service.service.table.set_external_selected(external, is_selected);
            if Arc::ptr_eq(&peer.last_report, report) {
                continue;
            }
            let points = served.points.iter().filter_map(|text| point_text::read(text)).collect();
            // The value is a SENDME increment, but only its presence matters: every node takes the
            // real increment from the consensus.
            let congestion_control = served.congestion_control.then_some(NonZeroU8::MIN);
            service.service.table.set_external_points(external, points, congestion_control);
            service.service.table.set_external_percent(external, served.percent);
            peer.last_report = Arc::clone(report);
        }
        comparison.difference()
    }

    /// Warn once if the other nodes report services, but none of them has this service's address.
    fn warn_if_alone<'a>(&self, service: &ServiceShared, peers: impl Iterator<Item = &'a Serves>) {
        let mut reported = peers.flat_map(|serves| serves.iter()).peekable();
        if reported.peek().is_some()
            && reported.all(|served| served.onion != service.onion)
            && !self.has_warned_alone.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(
                service = service.name(),
                "no other node of the cluster serves this address: do they have the same key?"
            );
        }
    }
}
