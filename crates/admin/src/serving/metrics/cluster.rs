//! Metrics of the cluster, as this node knows it. A process that is not a node omits them.
//!
//! A node's keys are *open* if the node can sign descriptors.

use rustbalance_status::{ClusterStatus, FullStatus, KeysState, NodeState};

use super::family::{Family, counter, gauge, seconds};
use super::services::{HYDRA_MODES, HYDRA_STATES, coarse_timestamp};

pub(super) static FAMILIES: &[Family] = &[
    gauge(
        "cluster_quorum",
        &[],
        "Whether more than half of the cluster's nodes that vote answer this one.",
        |status, out| out.add_if_known(&[], status.cluster.as_ref().map(|cluster| cluster.quorum)),
    ),
    gauge(
        "cluster_publisher",
        &[],
        "Whether this node is the cluster's publisher.",
        |status, out| {
            let Some(cluster) = &status.cluster else { return };
            out.add(&[], cluster.publisher.as_ref() == Some(&cluster.node));
        },
    ),
    gauge(
        "cluster_nodes",
        &["state"],
        "Nodes of the cluster by their state: a suspect one is not heard.",
        |status, out| {
            let Some(cluster) = &status.cluster else { return };
            for (name, state) in [
                ("joining", NodeState::Joining),
                ("serving", NodeState::Serving),
                ("suspect", NodeState::Suspect),
                ("leaving", NodeState::Leaving),
            ] {
                let nodes = cluster.members.iter().filter(|node| node.state == state);
                out.add(&[&name], nodes.count() as u64);
            }
        },
    ),
    gauge(
        "cluster_nodes_missing",
        &[],
        "Nodes of the cluster that do not answer, with those that are away and not evicted.",
        |status, out| {
            let counts = status.cluster.as_ref().map(ClusterStatus::nodes_heard);
            out.add_if_known(&[], counts.map(|(answering, total)| (total - answering) as u64));
        },
    ),
    gauge(
        "cluster_nodes_open",
        &[],
        "Nodes of the cluster that answer and whose keys are open.",
        |status, out| {
            let Some(cluster) = joined_cluster(status) else { return };
            let open = cluster.members.iter().filter(|node| node.keys == Some(KeysState::Open));
            out.add(&[], open.count() as u64);
        },
    ),
    gauge(
        "cluster_services_without_keys",
        &[],
        "Services that this node does not serve, because their keys have not come.",
        |status, out| {
            let cluster = status.cluster.as_ref();
            let count = cluster.map(|cluster| cluster.services_without_keys.len() as u64);
            out.add_if_known(&[], count);
        },
    ),
    gauge(
        "cluster_needs_unlock",
        &["service"],
        "Whether a service runs on credentials while no node has its sealed master key open.",
        |status, out| {
            if status.cluster.is_some() {
                for service in &status.services {
                    out.add(&[&service.name], service.needs_unlock);
                }
            }
        },
    ),
    gauge(
        "cluster_node_points",
        &["node"],
        "Introduction points of a node of the cluster, of all its services.",
        |status, out| {
            for node in status.cluster.iter().flat_map(|cluster| &cluster.members) {
                out.add(&[&node.node], node.points);
            }
        },
    ),
    gauge(
        "cluster_node_silence_seconds",
        &["node"],
        "How long ago another node of the cluster was heard.",
        |status, out| {
            for node in status.cluster.iter().flat_map(|cluster| &cluster.members) {
                out.add_if_known(&[&node.node], node.heard_ms.map(seconds));
            }
        },
    ),
    gauge(
        "cluster_clock_skew_seconds",
        &[],
        "How far the clock of another node is from this one's, at most.",
        |status, out| {
            let nodes = status.cluster.iter().flat_map(|cluster| &cluster.members);
            let max_ms = nodes.filter_map(|node| node.skew_ms).map(i64::unsigned_abs).max();
            out.add_if_known(&[], max_ms.map(seconds));
        },
    ),
    gauge(
        "cluster_hydra_state",
        &["state"],
        "Whether nodes of the cluster are flooded, and Hydra's response: 1 for the current state.",
        |status, out| {
            let Some(cluster) = joined_cluster(status) else { return };
            out.add_states(&[], HYDRA_STATES, &cluster.hydra.state);
        },
    ),
    gauge(
        "cluster_hydra_mode",
        &["mode"],
        "Whether a flooded node is replaced automatically: 1 for the current mode.",
        |status, out| {
            let Some(cluster) = joined_cluster(status) else { return };
            out.add_states(&[], HYDRA_MODES, &cluster.hydra.mode);
        },
    ),
    gauge(
        "cluster_hydra_last_swap_timestamp_seconds",
        &[],
        "When this node last saw a node replaced, in seconds since 1970, to the minute.",
        |status, out| {
            let hydra = status.cluster.as_ref().map(|cluster| &cluster.hydra);
            let time = hydra.and_then(|hydra| coarse_timestamp(hydra.last_swap_at.as_deref()?));
            out.add_if_known(&[], time);
        },
    ),
    counter(
        "cluster_hydra_swaps",
        &[],
        "How often a node took the place of another one in the descriptors.",
        |status, out| {
            // A node outside the cluster does not know the count.
            out.add_if_known(&[], joined_cluster(status).map(|cluster| cluster.hydra.swaps_total));
        },
    ),
    counter(
        "cluster_takeovers",
        &[],
        "How often a node began to publish before the previous publisher's term was over.",
        |status, out| {
            out.add_if_known(&[], status.cluster.as_ref().map(|cluster| cluster.takeovers_total));
        },
    ),
    counter(
        "cluster_islands",
        &[],
        "How often this node has lost contact with more than half of the other nodes.",
        |status, out| {
            out.add_if_known(&[], status.cluster.as_ref().map(|cluster| cluster.islands_total));
        },
    ),
    counter(
        "cluster_wrong_frames",
        &[],
        "Frames from other machines that were not valid requests; each closed its link.",
        |status, out| {
            let cluster = status.cluster.as_ref();
            out.add_if_known(&[], cluster.map(|cluster| cluster.wrong_frames_total));
        },
    ),
];

/// Returns the cluster's status if this node is a member of the cluster.
fn joined_cluster(status: &FullStatus) -> Option<&ClusterStatus> {
    status.cluster.as_ref().filter(|cluster| cluster.member.is_some())
}
