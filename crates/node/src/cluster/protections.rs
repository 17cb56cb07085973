//! Compares the *protections* that the nodes of a cluster have for a service: anonymity, client
//! authorization and proof of work. The result shapes the descriptors, and appears in the status.
//!
//! Descriptors have every protection that any node has, and list the introduction points of only
//! the best protected nodes. The rules are in [`rustbalance_cluster::protections`].

use std::collections::BTreeMap;

use rustbalance_cluster::command::MemberId;
use rustbalance_cluster::member::Serves;
use rustbalance_cluster::node::Node;
use rustbalance_cluster::protections::{ComparedNode, Comparison, PointSupply, Protections};
use rustbalance_cluster::protocol::Served;
use rustbalance_onion::Service;
use rustbalance_onion::instance_table::ClusterTerms;

use super::local_node::LocalNode;
use super::report::{offered_points, own_protections};
use crate::services::registry::ServiceShared;

/// The protections that a member has reported for a service.
pub(super) fn of_member(node: &Node, id: MemberId, service: &ServiceShared) -> Option<Protections> {
    node.member().protections(id).get(&service.onion).copied()
}

/// The requirements that the other nodes' protections put on this node's descriptors. `effort` is
/// the highest proof-of-work effort that another node asks for.
pub(super) fn descriptor_terms(
    service: &Service,
    comparison: &Comparison,
    effort: u32,
) -> ClusterTerms {
    let needs_puzzle = service.pow.is_none() && comparison.requires_pow();
    ClusterTerms {
        is_left_out: comparison.is_left_out(Some(own_protections(service))),
        pow_effort: needs_puzzle.then_some(effort),
        is_private: comparison.requires_authorization(),
        is_single_onion: comparison.published().map(|published| !published.anonymity),
    }
}

/// Classifies a node by whether it has introduction points, and whether it asks for a share
/// (`percent`) of the points in the descriptors.
fn point_supply(has_points: bool, percent: u8) -> PointSupply {
    match (has_points, percent) {
        (false, _) => PointSupply::None,
        (true, 0) => PointSupply::WithoutShare,
        (true, _) => PointSupply::WithShare,
    }
}

impl LocalNode {
    /// Compare the protections of all machines of the cluster for a service. `peers` has the
    /// reports of the nodes that answer. For the other machines, this uses the protections that
    /// [`Self::remember_protections`] has stored.
    pub(super) fn compare_protections(
        &self,
        service: &ServiceShared,
        node: Option<&Node>,
        peers: &BTreeMap<MemberId, Serves>,
    ) -> Comparison {
        let mut nodes = self.vault.remembered_nodes(&service.onion);
        if let Some(node) = node {
            let state = node.member().current();
            for (id, member) in state.members() {
                let mut reported = peers.get(id).into_iter().flat_map(|serves| serves.iter());
                let Some(Served { points, percent, .. }) =
                    reported.find(|served| served.onion == service.onion)
                else {
                    continue;
                };
                let compared = ComparedNode {
                    name: member.name.clone(),
                    protections: of_member(node, *id, service),
                    supply: point_supply(!points.is_empty(), *percent),
                };
                nodes.insert(member.machine, compared);
            }
        }
        let offered = offered_points(service);
        let this_node = ComparedNode {
            name: self.membership.name().to_owned(),
            protections: Some(own_protections(&service.service)),
            supply: point_supply(!offered.points.is_empty(), offered.percent),
        };
        Comparison(nodes.into_values().chain([this_node]).collect())
    }

    /// Store the protections of the live peers, so that they still count while a peer is away.
    pub(super) fn remember_protections(&self, node: &Node) {
        let state = node.member().current();
        let peers = node.live_peers();
        // Skip a peer that reports no service: its process has just started.
        for (id, _) in peers.iter().filter(|(_, serves)| !serves.is_empty()) {
            if let Some(member) = state.members().get(id) {
                self.vault.note_protections(member.machine, &node.member().protections(*id));
            }
        }
    }

    /// Returns a message if the nodes differ in the protections of a service.
    pub(super) fn protection_difference(&self, service: &ServiceShared) -> Option<String> {
        let node = self.membership.node().ok();
        let peers = node.as_deref().map(Node::live_peers).unwrap_or_default();
        self.compare_protections(service, node.as_deref(), &peers).difference()
    }

    /// Returns a status sentence for each member that lacks a protection which another node has
    /// for some service.
    pub(super) fn missing_protections(&self, node: &Node) -> BTreeMap<MemberId, String> {
        let mut peers = node.live_peers();
        let mut sentences = BTreeMap::new();
        let services = self.keys.registry.cluster_wide();
        let compared: Vec<_> = services
            .iter()
            .map(|service| (service, self.compare_protections(service, Some(node), &peers)))
            .collect();
        peers.insert(node.member().id(), node.serves());
        for (service, comparison) in compared {
            let has_service =
                |list: &Serves| list.iter().any(|served| served.onion == service.onion);
            for (id, _) in peers.iter().filter(|(_, list)| has_service(list)) {
                if let Some(protections) = of_member(node, *id, service)
                    && let Some(clause) = comparison.shortfall(protections)
                {
                    sentences
                        .entry(*id)
                        .or_insert(format!("for service {:?} it {clause}", service.name()));
                }
            }
        }
        sentences
    }
}
