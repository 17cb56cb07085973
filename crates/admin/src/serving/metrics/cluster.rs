//! Metrics of the cluster, as this node knows it. Without one they have no value.

use super::family::Measure::{Seconds, Unitless};
use super::family::{Family, counter, gauge};
use super::services::{HYDRA_STATES, minute};
use crate::status::{ClusterStatus, HydraMode, KeysState, NodeState};

pub(super) static FAMILIES: &[Family] = &[
    gauge(
        "cluster_quorum",
        Unitless,
        &[],
        "Whether more than half of the cluster's nodes that vote answer this one.",
        |status, out| out.known(&[], status.cluster.as_ref().map(|cluster| cluster.quorum)),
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
            out.known(&[], publishes);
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
            out.known(&[], counts.map(|(heard, all)| (all - heard) as u64));
        },
    ),
    gauge(
        "cluster_nodes_open",
        Unitless,
        &[],
        "Nodes of the cluster that answer and whose keys are open.",
        |status, out| {
            let inside = status.cluster.as_ref().filter(|cluster| cluster.member.is_some());
            let open = |all: &ClusterStatus| {
                all.members.iter().filter(|one| one.keys == Some(KeysState::Open)).count() as u64
            };
            out.known(&[], inside.map(open));
        },
    ),
    gauge(
        "cluster_services_without_keys",
        Unitless,
        &[],
        "Services that this node does not serve, because their keys have not come.",
        |status, out| {
            let cluster = status.cluster.as_ref();
            out.known(&[], cluster.map(|cluster| cluster.services_without_keys.len() as u64));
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
                out.known(&[&node.node], node.heard_ms.map(|ms| ms as f64 / 1000.0));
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
            let most = nodes.filter_map(|node| node.skew_ms).map(i64::unsigned_abs).max();
            out.known(&[], most.map(|ms| ms as f64 / 1000.0));
        },
    ),
    gauge(
        "cluster_hydra_state",
        Unitless,
        &["state"],
        "Whether nodes of the cluster are flooded, and Hydra's response: 1 for the current state.",
        |status, out| {
            let inside = status.cluster.iter().filter(|cluster| cluster.member.is_some());
            inside.for_each(|cluster| out.state(&[], HYDRA_STATES, &cluster.hydra.state));
        },
    ),
    gauge(
        "cluster_hydra_mode",
        Unitless,
        &["mode"],
        "Whether a flooded node is replaced automatically: 1 for the current mode.",
        |status, out| {
            let inside = status.cluster.iter().filter(|cluster| cluster.member.is_some());
            inside.for_each(|cluster| out.state(&[], HydraMode::ALL, &cluster.hydra.mode));
        },
    ),
    gauge(
        "cluster_hydra_last_swap_timestamp",
        Seconds,
        &[],
        "When this node last saw a node replaced, in seconds since 1970, to the minute.",
        |status, out| {
            let hydra = status.cluster.as_ref().map(|cluster| &cluster.hydra);
            out.known(&[], hydra.and_then(|hydra| minute(hydra.last_swap_at.as_deref()?)));
        },
    ),
    counter(
        "cluster_hydra_swaps",
        Unitless,
        &[],
        "How often a node took the place of another one in the descriptors.",
        |status, out| {
            // A node outside the cluster does not know the count.
            let inside = status.cluster.as_ref().filter(|cluster| cluster.member.is_some());
            out.known(&[], inside.map(|cluster| cluster.hydra.swaps_total));
        },
    ),
    counter(
        "cluster_takeovers",
        Unitless,
        &[],
        "How often a node began to publish before the previous publisher's term was over.",
        |status, out| {
            out.known(&[], status.cluster.as_ref().map(|cluster| cluster.takeovers_total));
        },
    ),
    counter(
        "cluster_islands",
        Unitless,
        &[],
        "How often this node has lost contact with more than half of the other nodes.",
        |status, out| {
            out.known(&[], status.cluster.as_ref().map(|cluster| cluster.islands_total));
        },
    ),
    counter(
        "cluster_wrong_frames",
        Unitless,
        &[],
        "Frames from other machines that were not valid requests; each closed its link.",
        |status, out| {
            out.known(&[], status.cluster.as_ref().map(|cluster| cluster.wrong_frames_total));
        },
    ),
];
