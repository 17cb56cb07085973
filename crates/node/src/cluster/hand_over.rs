//! Leaves this node's clients to the other nodes before the process stops. The drain calls it.
//!
//! The node reports that it leaves and wants no clients. The leader then gives the publish permit
//! to another node, and selects a successor if no other selected node serves. This node goes on
//! serving until the HSDirs have descriptors with another node. If they have those already,
//! it takes no further client, since its end could cut that client's streams.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustbalance_cluster::command::MemberId;
use rustbalance_cluster::member::Serves;
use rustbalance_cluster::protocol::Served;
use rustbalance_runtime as runtime;

use super::Cluster;
use super::local_node::{LocalNode, POLL};
use crate::services::registry::ServiceShared;

/// Returns the reports of those `peers` that serve every port of an onion address.
pub(super) fn other_servers<'a>(
    peers: &'a BTreeMap<MemberId, Serves>,
    onion: &'a str,
) -> impl Iterator<Item = &'a Served> {
    let services = peers.values().flat_map(|list| list.iter());
    services.filter(move |served| {
        served.onion == onion && served.percent == 100 && !served.points.is_empty()
    })
}

impl Cluster {
    /// Whether each service of this node has another node that serves every port.
    pub fn can_hand_over(&self) -> bool {
        let Some(local_node) = &self.0 else { return false };
        let Ok(node) = local_node.membership.node() else { return false };
        let peers = node.live_peers();
        let services = local_node.configured_services();
        services.iter().all(|service| other_servers(&peers, &service.onion).next().is_some())
    }

    /// Waits until clients find another node, or no other node can serve them. Has no timeout.
    /// This node never publishes again.
    pub async fn hand_over(&self) {
        let Some(local_node) = &self.0 else { return };
        local_node.hands_over.store(true, Ordering::Relaxed);
        let has_other =
            |shared: &Arc<ServiceShared>| shared.service.table.do_hsdirs_list_another_node();
        while self.can_hand_over() && !local_node.configured_services().iter().all(has_other) {
            runtime::sleep(POLL).await;
        }
    }
}

impl LocalNode {
    /// Returns the cluster-wide services that are in the configuration.
    pub(super) fn configured_services(&self) -> Vec<Arc<ServiceShared>> {
        let mut services = self.keys.registry.cluster_wide();
        services.retain(|service| !service.is_added);
        services
    }
}
