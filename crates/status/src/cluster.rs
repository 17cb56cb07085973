//! The cluster and its nodes.

use serde::{Deserialize, Serialize};

use crate::{KeyOnDisk, KeysState, NodesHydraStatus, SelectionEvent};

/// A cluster, as one of its nodes knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterStatus {
    /// The cluster's id in hexadecimal; `None` while this node is in no cluster.
    pub id: Option<String>,
    /// This node's name.
    pub node: String,
    /// The number that identifies this process in the cluster; a new process of the same node gets
    /// a new number. `None` while the process is not a member.
    pub member: Option<u64>,
    /// This node's role.
    pub role: NodeRole,
    /// Whether more than half of the voting nodes answer.
    pub quorum: bool,
    /// The name of the node that publishes the descriptors.
    pub publisher: Option<String>,
    /// The publisher's fencing token: a number that comes with the right to publish. A higher
    /// number invalidates all lower numbers.
    pub token: Option<u64>,
    /// The latest time at which another node takes over as the publisher (RFC 3339, UTC).
    pub next_draw_at: Option<String>,
    /// The nodes that are members now, including this node.
    pub members: Vec<NodeStatus>,
    /// How often this node has become an *island*: it lost contact with more than half of the other
    /// nodes.
    pub islands_total: u64,
    /// How often this node has seen a new publisher take over before the previous publisher's term
    /// had ended.
    pub takeovers_total: u64,
    /// Frames from other machines that were not valid requests. The connection was closed after
    /// each such frame.
    pub wrong_frames_total: u64,
    /// Nodes that were missing when the cluster was re-created, and that have neither returned nor
    /// been evicted. They may be running a cluster of their own. So while this list is not empty,
    /// this cluster takes the address over only if they serve no visitor.
    pub lost: Vec<String>,
    /// Nodes that are absent but not evicted: they can return without a new ticket.
    pub away: Vec<String>,
    /// While an island has no `members`: the names of the nodes that it has last known, including
    /// its own.
    pub remembered: Vec<String>,
    /// The state of Hydra, which replaces a flooded node with a standby node.
    pub hydra: NodesHydraStatus,
    /// The problem that keeps this node from taking part in the cluster, if there is one.
    pub trouble: Option<String>,
    /// Services that are configured to get their keys from the cluster (`key = "cluster"`), and
    /// whose keys have not arrived. They are missing from the status document's `services`.
    pub services_without_keys: Vec<String>,
    /// Services whose visitors no published node can serve, by itself or through another node.
    pub unserved: Vec<String>,
    /// A sentence for each service whose sealed keys a restart of this node would leave locked.
    pub key_warnings: Vec<String>,
    /// The descriptors that were last published, by any node of the cluster.
    pub published: Vec<ClusterDescriptor>,
    /// The recent changes of the published nodes, oldest first.
    pub events: Vec<SelectionEvent>,
}

impl ClusterStatus {
    /// Returns the number of nodes that answer, and the number of all nodes. The second number
    /// includes the nodes in `away` and `lost`.
    pub fn nodes_heard(&self) -> (usize, usize) {
        let answering = self.members.iter().filter(|node| node.state != NodeState::Suspect).count();
        (answering, self.members.len() + self.away.len() + self.lost.len())
    }

    /// Returns a sentence about the nodes that do not answer; `None` if all nodes answer.
    pub fn missing_nodes(&self) -> Option<String> {
        let silent = self.members.iter().filter(|node| node.state == NodeState::Suspect);
        let silent = silent.map(|node| match node.heard_ms {
            Some(ms) => format!("{} was last heard {} s ago", node.node, ms / 1000),
            None => format!("{} has not been heard", node.node),
        });
        let away = self.away.iter().chain(&self.lost).map(|name| format!("{name} is away"));
        let missing = silent.chain(away).collect::<Vec<_>>();
        let (heard, all) = self.nodes_heard();
        (heard < all).then(|| format!("{heard} of {all} nodes answer; {}", missing.join(", ")))
    }

    /// Returns one sentence for each problem that keeps this node from serving.
    pub fn problems(&self) -> Vec<String> {
        let without_keys = self.services_without_keys.iter().map(|name| {
            format!(
                "{name}: not served, because its keys have not come; run `rustbalance cluster \
                 join` with a ticket of `cluster ticket --grant`"
            )
        });
        self.trouble.iter().cloned().chain(without_keys).collect()
    }
}

/// The last descriptor that a node of the cluster has announced for a time period.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterDescriptor {
    /// The service's name.
    pub service: String,
    /// Number of the time period.
    pub period: u64,
    /// The descriptor's revision counter.
    pub revision: u64,
}

/// A node's role in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum NodeRole {
    /// The node is in no cluster.
    #[default]
    Outside,
    /// The node is the Raft leader, and draws the publisher.
    Leader,
    /// The node votes in the election of the leader.
    Voter,
    /// The node does not vote. It becomes a voter when the cluster has room for another voter.
    Learner,
    /// The node has lost contact with more than half of the other nodes.
    Island,
}

/// A node of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeStatus {
    /// The node's name.
    pub node: String,
    /// The number that identifies the node's current process in the cluster.
    pub member: u64,
    /// The node's state.
    pub state: NodeState,
    /// The number of the node's introduction points, for all services together.
    pub points: u64,
    /// How far the node's clock is ahead of the local clock; `None` for the local node.
    pub skew_ms: Option<i64>,
    /// The time since the last message from the node; `None` for the local node.
    pub heard_ms: Option<u64>,
    /// Whether the descriptors list the node's introduction points; if not, the node is a standby.
    pub named: bool,
    /// Whether the node's introduction points are flooded, and the node could not replace them with
    /// standby points of its own.
    pub flooded: bool,
    /// Whether the node can use the services' keys; `None` if that is not known.
    pub keys: Option<KeysState>,
    /// The problem that keeps the node from publishing or from serving clients, if there is one.
    pub reason: Option<String>,
    /// Bytes a second from the node's clients.
    pub bytes_in_per_second: Option<u64>,
    /// Bytes a second to the node's clients.
    pub bytes_out_per_second: Option<u64>,
    /// The service keys on the node's disk, as it has last reported them; `None` if unknown.
    pub key_on_disk: Option<KeyOnDisk>,
    /// Whether the node holds a change in memory that it has failed to write to its disk.
    pub unstored: bool,
    /// Whether the node is the publisher. Unlike its name, this tells two nodes of one name apart.
    pub publishes: bool,
}

impl NodeStatus {
    /// Returns the node's state as a short text for display. If a joining or serving node cannot
    /// use its keys, the text gives the state of the keys instead.
    pub(crate) fn word(&self) -> &'static str {
        match (self.state, self.keys) {
            (NodeState::Suspect, _) => "suspect",
            (NodeState::Leaving, _) => "leaving",
            (_, Some(KeysState::Locked)) => "locked",
            (_, Some(KeysState::Missing | KeysState::Expired)) => "no keys",
            (NodeState::Joining, _) => "joining",
            (NodeState::Serving, _) => "serving",
        }
    }
}

/// The state of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum NodeState {
    /// The node has no introduction point yet.
    #[default]
    Joining,
    /// The node has introduction points.
    Serving,
    /// The node has stopped answering.
    Suspect,
    /// The node accepts no new client, and its process is about to exit or to be upgraded.
    Leaving,
}
