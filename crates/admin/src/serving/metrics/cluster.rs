//! Metrics of the cluster, as this node knows it. A process that is not a node omits them.
//!
//! `cluster.member` is `None` while the node is not a member of a cluster. The *publisher* is the
//! node that uploads the descriptors. A node's keys are *open* if the node can sign descriptors.
//! *Hydra* is the defence that replaces a flooded node with an unpublished node, a standby.

use super::family::MetricUnit::{Seconds, Unitless};
use super::family::{Family, counter, gauge};
use super::services::{HYDRA_STATES, coarse_timestamp};
use crate::status::{ClusterStatus, HydraMode, KeysState, NodeState};

pub(super) static FAMILIES: &[Family] = &[
    gauge(
        "cluster_quorum",
        Unitless,
        &[],
        "Whether more than half of the cluster's nodes that vote answer this one.",
        |status, out| out.add_if_known(&[], status.cluster.as_ref().map(|cluster| cluster.quorum)),
    ),
    gauge(
        "cluster_publisher",
        Unitless,
        &[],
        "Whether this node is the cluster's publisher.",
        |status, out| {
            let publishes = status.cluster.as_ref().map(|cluster| {
                cluster.publisher.as_ref().is_some_and(|publisher| *publisher == cluster.node)
            });
            out.add_if_known(&[], publishes);
        },
    ),
    gauge(
        "cluster_nodes",
        Unitless,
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
        Unitless,
        &[],
        "Nodes of the cluster that do not answer, with those that are away and not evicted.",
        |status, out| {
            let counts = status.cluster.as_ref().map(ClusterStatus::nodes_heard);
            out.add_if_known(&[], counts.map(|(answering, total)| (total - answering) as u64));
        },
    ),
    gauge(
        "cluster_nodes_open",
        Unitless,
        &[],
        "Nodes of the cluster that answer and whose keys are open.",
        |status, out| {
            let joined = status.cluster.as_ref().filter(|cluster| cluster.member.is_some());
            let count_open = |cluster: &ClusterStatus| {
                let nodes = cluster.members.iter();
                nodes.filter(|node| node.keys == Some(KeysState::Open)).count() as u64
            };
            out.add_if_known(&[], joined.map(count_open));
        },
    ),
    gauge(
        "cluster_services_without_keys",
        Unitless,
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
        Unitless,
        &["service"],
        "Whether a service runs on credentials while no node has its sealed master key open.",
        |status, out| {
            if status.cluster.is_some() {
                for (service, extension) in status.services.iter().zip(&status.extension.services) {
                    out.add(&[&service.name], extension.needs_unlock);
                }
            }
        },
    ),
    gauge(
        "cluster_node_points",
        Unitless,
        &["node"],
        "Introduction points of a node of the cluster, of all its services.",
        |status, out| {
            for node in status.cluster.iter().flat_map(|cluster| &cluster.members) {
                out.add(&[&node.node], node.points);
            }
        },
    ),
    gauge(
        "cluster_node_silence",
        Seconds,
        &["node"],
        "How long ago another node of the cluster was heard.",
        |status, out| {
            for node in status.cluster.iter().flat_map(|cluster| &cluster.members) {
                out.add_if_known(&[&node.node], node.heard_ms.map(|ms| ms as f64 / 1000.0));
            }
        },
    ),
    gauge(
        "cluster_clock_skew",
        Seconds,
        &[],
        "How far the clock of another node is from this one's, at most.",
        |status, out| {
            let nodes = status.cluster.iter().flat_map(|cluster| &cluster.members);
            let max_ms = nodes.filter_map(|node| node.skew_ms).map(i64::unsigned_abs).max();
            out.add_if_known(&[], max_ms.map(|ms| ms as f64 / 1000.0));
        },
    ),
    gauge(
        "cluster_hydra_state",
        Unitless,
        &["state"],
        "Whether nodes of the cluster are flooded, and Hydra's response: 1 for the current state.",
        |status, out| {
            let joined = status.cluster.iter().filter(|cluster| cluster.member.is_some());
            joined.for_each(|cluster| out.add_states(&[], HYDRA_STATES, &cluster.hydra.state));
        },
    ),
    gauge(
        "cluster_hydra_mode",
        Unitless,
        &["mode"],
        "Whether a flooded node is replaced automatically: 1 for the current mode.",
        |status, out| {
            let joined = status.cluster.iter().filter(|cluster| cluster.member.is_some());
            joined.for_each(|cluster| out.add_states(&[], HydraMode::ALL, &cluster.hydra.mode));
        },
    ),
    gauge(
        "cluster_hydra_last_swap_timestamp",
        Seconds,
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
        Unitless,
        &[],
        "How often a node took the place of another one in the descriptors.",
        |status, out| {
            // A node outside the cluster does not know the count.
            let joined = status.cluster.as_ref().filter(|cluster| cluster.member.is_some());
            out.add_if_known(&[], joined.map(|cluster| cluster.hydra.swaps_total));
        },
    ),
    counter(
        "cluster_takeovers",
        Unitless,
        &[],
        "How often a node began to publish before the previous publisher's term was over.",
        |status, out| {
            out.add_if_known(&[], status.cluster.as_ref().map(|cluster| cluster.takeovers_total));
        },
    ),
    counter(
        "cluster_islands",
        Unitless,
        &[],
        "How often this node has lost contact with more than half of the other nodes.",
        |status, out| {
            out.add_if_known(&[], status.cluster.as_ref().map(|cluster| cluster.islands_total));
        },
    ),
    counter(
        "cluster_wrong_frames",
        Unitless,
        &[],
        "Frames from other machines that were not valid requests; each closed its link.",
        |status, out| {
            let cluster = status.cluster.as_ref();
            out.add_if_known(&[], cluster.map(|cluster| cluster.wrong_frames_total));
        },
    ),
];
