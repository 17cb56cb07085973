//! Renders the dashboard's cluster section: the nodes, and which node publishes the descriptors.
//!
//! A node is *published* if the descriptors list its introduction points; otherwise it is a
//! *standby*. *Hydra* detects floods, and a *swap* replaces a flooded node with a standby.
//! *Roulette* draws a new selection of published nodes for each *epoch*.

use std::time::{Duration, SystemTime};

use maud::{Markup, html};

use super::parts::{csrf_field, table_head};
use super::service::swap_summary;
use super::words::{UNKNOWN, byte_rate, count, duration, label, time_until, truncate};
use crate::status::view::{node_flood_label, node_label};
use crate::status::{
    ClusterStatus, HydraState, NodeRole, NodeState, NodeStatus, NodesHydraStatus, ProcessStatus,
    RouletteLevel, RouletteState, RouletteStatus,
};

/// Renders the cluster section; empty if this process is not a cluster node.
pub(super) fn nodes(status: &ProcessStatus, csrf: &str, now: SystemTime) -> Markup {
    let Some(cluster) = &status.cluster else { return html! {} };
    let sum = |rate: fn(&NodeStatus) -> Option<u64>| cluster.members.iter().filter_map(rate).sum();
    html! {
        h2 { "Cluster" }
        @match (cluster.role, &cluster.publisher) {
            (NodeRole::Outside, _) => p .quiet {
                "This node is in no cluster. " code { "rustbalance cluster init" } " creates one, "
                code { "cluster join" } " joins one."
            },
            // This node has lost contact with the majority.
            (NodeRole::Island, _) => p .quiet {
                "No quorum: more than half of the voting nodes do not answer."
            },
            (_, Some(publisher)) => p .quiet {
                (truncate(publisher)) " publishes"
                @if let Some(next) = &cluster.next_draw_at {
                    "; another node takes over " (time_until(next, now)) " at the latest"
                }
                "."
            },
            (_, None) => p .quiet { "No node publishes yet." },
        }
        @if let Some(missing) = cluster.missing_nodes() { p .reason { (truncate(&missing)) "." } }
        // `lost` lists the nodes that were missing when the cluster was re-created.
        @if !cluster.lost.is_empty() {
            p .quiet {
                "Lost: " (truncate(&cluster.lost.join(", "))) ". Until they are back, or "
                code { "rustbalance cluster evict" } " removes them, this "
                "cluster publishes only where clients find nothing."
            }
        }
        @if !cluster.members.is_empty() {
            div .scroll {
                table {
                    (table_head(
                        &["Node", "State"],
                        &["Points", "To clients", "From clients", "Last heard"],
                    ))
                    tbody { @for node in &cluster.members { (node_row(cluster, node)) } }
                    tfoot {
                        tr {
                            th scope="row" colspan="3" { "All nodes" }
                            td .n { (byte_rate(Some(sum(|node| node.bytes_out_per_second)))) }
                            td .n { (byte_rate(Some(sum(|node| node.bytes_in_per_second)))) }
                            td {}
                        }
                    }
                }
            }
            @let hydra = &cluster.hydra;
            (flood_state(hydra))
            (swap_summary(hydra.mode, hydra.swaps_total, hydra.last_swap_at.as_deref(), now))
            @if let Some(service) = status.services.first() {
                (roulette(&service.roulette, csrf, now))
            }
        }
    }
}

/// Renders a line on the flood that Hydra has detected at the nodes; empty if there is none.
fn flood_state(hydra: &NodesHydraStatus) -> Markup {
    html! { @if hydra.state != HydraState::Calm { p .flood { (label(node_flood_label(hydra))) } } }
}

/// Renders Roulette's state, and the buttons that set its level: how often it draws.
fn roulette(roulette: &RouletteStatus, csrf: &str, now: SystemTime) -> Markup {
    let levels = [
        (RouletteLevel::Off, "off", "Off"),
        (RouletteLevel::Calm, "calm", "Calm"),
        (RouletteLevel::Panic, "panic", "Panic"),
    ];
    html! {
        h3 { "Roulette" }
        p {
            @match roulette.state {
                RouletteState::Off => "Off: all nodes are published, except standbys.",
                RouletteState::PoolTooSmall => "There are too few nodes, so all are published.",
                RouletteState::PutOff => "The next draw waits for nodes with introduction points.",
                RouletteState::Running => {
                    // `named` lists the published nodes.
                    "Epoch " (roulette.epoch) ". Published now: "
                    (truncate(&roulette.named.join(", ")))
                    @if let Some(next) = &roulette.next_at {
                        "; next draw " (time_until(next, now))
                    }
                    ". Introduction relays used today: " (roulette.relays_today) "."
                },
            }
        }
        form .commands method="post" action="/actions/roulette" {
            (csrf_field(csrf))
            @for (level, value, word) in levels {
                button .plain name="level" value=(value) disabled[level == roulette.level]
                    aria-label={ "Roulette: " (word) } { (word) }
            }
        }
    }
}

/// Renders a row of the table of nodes.
fn node_row(cluster: &ClusterStatus, node: &NodeStatus) -> Markup {
    let last_heard = match node.heard_ms {
        Some(ms @ 10_000..) => format!("{} ago", duration(Duration::from_millis(ms))),
        Some(ms) => format!("{}\u{a0}ms ago", count(ms)),
        None if node.state == NodeState::Suspect => UNKNOWN.to_owned(),
        None => "this node".to_owned(),
    };
    html! {
        tr {
            th scope="row" { (truncate(&node.node)) }
            td {
                (label(node_label(cluster, node)))
                // `named` means published.
                @if !node.named { span .why { "standby" } }
                @if node.flooded { span .why { "flooded" } }
                @if let Some(reason) = &node.reason { span .why { (truncate(reason)) } }
            }
            td .n { (count(node.points)) }
            td .n { (byte_rate(node.bytes_out_per_second)) }
            td .n { (byte_rate(node.bytes_in_per_second)) }
            td .n { (last_heard) }
        }
    }
}
