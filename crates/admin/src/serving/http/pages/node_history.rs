//! Sorts the nodes of a cluster into four conditions, and records each node's condition minute by
//! minute for the strip of the last hour. The dashboard's `History` passes its samples on.

use std::collections::{BTreeMap, VecDeque};

use rustbalance_status::{ClusterStatus, NodeState, NodeStatus};

use crate::limits::{PAGES_HISTORY_MINUTES, PAGES_NODES_MAX};

/// A node's condition, as the first screen shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeCondition {
    /// The node is selected for the descriptors.
    Published,
    /// The node is not selected.
    Standby,
    /// The node is flooded, whether it is selected or not.
    Flooded,
    /// The node does not answer, or is away.
    Gone,
}

/// Identifies a node across its restarts, which change its member number.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NodeRowKey {
    pub(super) name: String,
    /// The number of earlier nodes with the same name.
    duplicate: usize,
}

/// A member, a node that is away, or a node that an island remembers.
pub(super) struct NodeRow<'a> {
    pub(super) key: NodeRowKey,
    /// `None` if the node is away or only remembered.
    pub(super) member: Option<&'a NodeStatus>,
    /// Whether the node is only remembered, so that its condition is unknown.
    is_remembered: bool,
}

/// The last hour of each node. A minute without a sample is `None`; the current minute is last.
#[derive(Debug, Default)]
pub(super) struct NodeHistory(BTreeMap<NodeRowKey, VecDeque<Option<NodeCondition>>>);

impl NodeCondition {
    pub(super) const ALL: [Self; 4] = [Self::Published, Self::Standby, Self::Flooded, Self::Gone];

    /// Returns the condition's word, which is also its CSS class.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Published => "published",
            Self::Standby => "standby",
            Self::Flooded => "flooded",
            Self::Gone => "gone",
        }
    }

    fn is_fault(self) -> bool {
        matches!(self, Self::Flooded | Self::Gone)
    }
}

impl NodeRow<'_> {
    /// Returns the nodes of `cluster` by name, so that a restarted node keeps its place.
    pub(super) fn all(cluster: &ClusterStatus) -> Vec<NodeRow<'_>> {
        let members = cluster.members.iter().map(|member| (&member.node, Some(member)));
        let absent = cluster
            .away
            .iter()
            .chain(&cluster.lost)
            .chain(&cluster.remembered)
            .map(|name| (name, None));
        let is_remembered = !cluster.remembered.is_empty();
        let mut rows: Vec<NodeRow<'_>> = Vec::new();
        for (name, member) in members.chain(absent).take(PAGES_NODES_MAX) {
            let duplicate = rows.iter().filter(|row| row.key.name == *name).count();
            rows.push(NodeRow {
                key: NodeRowKey { name: name.clone(), duplicate },
                member,
                is_remembered,
            });
        }
        rows.sort_by(|left, right| left.key.cmp(&right.key));
        rows
    }

    /// Returns the node's condition, if it is known.
    pub(super) fn condition(&self) -> Option<NodeCondition> {
        Some(match self.member.filter(|member| member.state != NodeState::Suspect) {
            None if self.is_remembered => return None,
            None => NodeCondition::Gone,
            Some(member) if member.flooded => NodeCondition::Flooded,
            Some(member) if member.named => NodeCondition::Published,
            Some(_) => NodeCondition::Standby,
        })
    }
}

impl NodeHistory {
    /// Records a sample, before which `new_minutes` have begun.
    pub(super) fn record(&mut self, cluster: &ClusterStatus, new_minutes: usize) {
        let rows = NodeRow::all(cluster);
        // A node that is cut off lists no members. It keeps their past for its return.
        self.0.retain(|key, _| rows.is_empty() || rows.iter().any(|row| row.key == *key));
        self.0.values_mut().for_each(|minutes| advance(minutes, new_minutes));
        for row in rows {
            let minutes = self.minutes(&row, 0);
            self.0.insert(row.key, minutes);
        }
    }

    /// Returns a node's last hour, up to its present condition. `new_minutes` have begun since the
    /// last sample. A minute keeps its fault even if the node has recovered within that minute.
    pub(super) fn minutes(
        &self,
        row: &NodeRow<'_>,
        new_minutes: usize,
    ) -> VecDeque<Option<NodeCondition>> {
        let mut minutes = self.0.get(&row.key).cloned().unwrap_or_default();
        advance(&mut minutes, new_minutes);
        if let Some(condition) = row.condition()
            && let Some(current) = minutes.back_mut()
            && (condition.is_fault() || !current.is_some_and(NodeCondition::is_fault))
        {
            *current = Some(condition);
        }
        minutes
    }
}

/// Drops the oldest `new_minutes`, and fills the hour up with minutes without a sample.
fn advance(minutes: &mut VecDeque<Option<NodeCondition>>, new_minutes: usize) {
    minutes.drain(..new_minutes.min(minutes.len()));
    minutes.resize(PAGES_HISTORY_MINUTES, None);
}
