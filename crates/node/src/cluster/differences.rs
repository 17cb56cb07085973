//! Finds the services and ports that some nodes of a cluster lack, for the status. A client of such
//! a service or port is lost whenever it comes to one of those nodes.
//!
//! No node takes settings from another, so only the operator can end a difference.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rustbalance_cluster::command::MemberId;
use rustbalance_cluster::node::Node;
use rustbalance_cluster::protocol::{ServicePorts, Unable};

use super::local_node::LocalNode;
use crate::services::registry::ServiceShared;

/// A range of ports, by its first and last port.
type PortRange = (u16, u16);

/// The part of one service that a member lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MissingPart {
    Service,
    Port(u16),
}

impl LocalNode {
    /// Returns the ports of this node's configured services.
    pub(super) fn own_ports(&self) -> ServicePorts {
        let entry =
            |service: &Arc<ServiceShared>| (service.onion.clone(), service.proxy.virtual_ports());
        self.configured_services().iter().map(entry).collect()
    }

    /// Returns a message if a node lacks `service`, or one of its ports.
    pub(super) fn port_difference(&self, service: &ServiceShared) -> Option<String> {
        let node = self.membership.node().ok()?;
        let (id, part) = missing_parts(&reported_ports(&node), &service.onion).pop_first()?;
        let state = node.member().current();
        let name = &state.members().get(&id)?.name;
        Some(match part {
            MissingPart::Service => format!("node {name:?} does not serve this address"),
            MissingPart::Port(port) => format!("node {name:?} lacks port {port}"),
        })
    }

    /// Returns a status sentence for each member that lacks a service or a port of another member.
    pub(super) fn missing_ports(&self, node: &Node) -> BTreeMap<MemberId, String> {
        let reported = reported_ports(node);
        let services = self.configured_services();
        let mut sentences = BTreeMap::new();
        for onion in BTreeSet::from_iter(reported.values().flat_map(BTreeMap::keys)) {
            let local = services.iter().find(|service| service.onion == *onion);
            let name = local.map_or(onion.as_str(), |service| service.name());
            for (id, part) in missing_parts(&reported, onion) {
                sentences.entry(id).or_insert_with(|| match part {
                    MissingPart::Service => format!(
                        "it lacks service {name:?} of another node, or has another key for it"
                    ),
                    MissingPart::Port(port) => {
                        format!("for service {name:?} it lacks port {port}, which another node has")
                    }
                });
            }
        }
        sentences
    }
}

/// Returns the ports of the members that answer. Leaves out the members that report none, and those
/// that still wait for keys.
fn reported_ports(node: &Node) -> BTreeMap<MemberId, ServicePorts> {
    let ids = node.live_peers().into_keys().chain([node.member().id()]);
    let ids = ids.filter(|id| node.report(*id).cannot_publish != Some(Unable::NoKeys));
    let ports = ids.map(|id| (id, ServicePorts::clone(&node.member().ports(id))));
    ports.filter(|(_, ports)| !ports.is_empty()).collect()
}

/// Returns the members that lack the service `onion` of another member, or one of its ports.
fn missing_parts(
    reported: &BTreeMap<MemberId, ServicePorts>,
    onion: &str,
) -> BTreeMap<MemberId, MissingPart> {
    let all = Vec::from_iter(reported.values().filter_map(|ports| ports.get(onion)));
    let wanted = BTreeSet::from_iter(all.iter().copied().flatten().copied());
    let missing = |(id, ports): (&MemberId, &ServicePorts)| match ports.get(onion) {
        None => (!all.is_empty()).then_some((*id, MissingPart::Service)),
        Some(own) => {
            let port = wanted.iter().find_map(|range| first_missing(*range, own))?;
            Some((*id, MissingPart::Port(port)))
        }
    };
    reported.iter().filter_map(missing).collect()
}

/// Returns the first port of `wanted` that none of the sorted ranges `own` has.
fn first_missing((mut port, wanted_last): PortRange, own: &[PortRange]) -> Option<u16> {
    for (first, last) in own {
        if (*first..=*last).contains(&port) {
            port = last.checked_add(1)?;
        }
    }
    (port <= wanted_last).then_some(port)
}

#[cfg(test)]
mod tests {
    use super::MissingPart::{Port, Service};
    use super::{PortRange, missing_parts};

    #[test]
    fn a_node_lacks_what_another_has_however_the_ranges_are_divided() {
        let missing = |nodes: &[(&str, &[PortRange])]| {
            let ports =
                nodes.iter().map(|(onion, ranges)| [((*onion).to_owned(), ranges.to_vec())]);
            Vec::from_iter(missing_parts(&(1..).zip(ports.map(Into::into)).collect(), "a"))
        };
        assert_eq!(missing(&[("a", &[(1, 65535)]), ("a", &[(1, 80), (81, 65535)])]), []);
        assert_eq!(missing(&[("a", &[(80, 80)]), ("a", &[(80, 90)])]), [(1, Port(81))]);
        assert_eq!(missing(&[("a", &[(80, 80)]), ("b", &[(80, 80)])]), [(2, Service)]);
        assert_eq!(missing(&[("b", &[(80, 80)]), ("c", &[(80, 80)])]), []);
    }
}
