//! Renders the table with the figures of each node of a cluster. `overview` has the cluster's part
//! of the first screen.

use std::time::Duration;

use maud::{Markup, html};

use super::parts::table_head;
use super::service::key_on_disk;
use super::words::{UNKNOWN, byte_rate, count, duration, label, truncate};
use crate::status::pairs::members_of;
use crate::status::view::node_label;
use crate::status::{
    ClusterStatus, NodeState, NodeStatus, NodeStatusExtension, ProcessStatus, StatusExtension,
};

/// Renders the table; empty if this process is not a member of a cluster.
pub(super) fn nodes(status: &ProcessStatus, extension: &StatusExtension) -> Markup {
    let Some(cluster) = &status.cluster else { return html! {} };
    let sum = |rate: fn(&NodeStatus) -> Option<u64>| cluster.members.iter().filter_map(rate).sum();
    html! {
        @if !cluster.members.is_empty() {
            h2 { "Nodes" }
            div .scroll {
                table {
                    (table_head(
                        &["Node", "State", "Key on disk"],
                        &["Points", "To clients", "From clients", "Last heard"],
                    ))
                    tbody {
                        @for (node, fields) in members_of(cluster, extension) {
                            (node_row(cluster, node, fields))
                        }
                    }
                    tfoot {
                        tr {
                            th scope="row" colspan="4" { "All nodes" }
                            td .n { (byte_rate(Some(sum(|node| node.bytes_out_per_second)))) }
                            td .n { (byte_rate(Some(sum(|node| node.bytes_in_per_second)))) }
                            td {}
                        }
                    }
                }
            }
        }
    }
}

/// Renders a row of the table of nodes.
fn node_row(cluster: &ClusterStatus, node: &NodeStatus, fields: &NodeStatusExtension) -> Markup {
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
            td {
                (key_on_disk(fields.key_on_disk))
                @if fields.unstored {
                    span .why { "cannot store changes" }
                }
            }
            td .n { (count(node.points)) }
            td .n { (byte_rate(node.bytes_out_per_second)) }
            td .n { (byte_rate(node.bytes_in_per_second)) }
            td .n { (last_heard) }
        }
    }
}
