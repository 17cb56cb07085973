//! The cluster in the status document.

use serde::{Deserialize, Serialize};

use super::{KeysState, NodesHydraStatus};

/// A cluster, as one of its nodes knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterStatus {
    /// The cluster's id in hexadecimal; `None` while this node is in no cluster.
    pub id: Option<String>,
    /// This node's name.
    pub node: String,
    /// This node's member number; each process gets a new one.
    pub member: Option<u64>,
    /// This node's role.
    pub role: NodeRole,
    /// Whether more than half of the nodes that vote answer.
    pub quorum: bool,
    /// The node that publishes.
    pub publisher: Option<String>,
    /// The number of the publish permit: a higher permit ends all lower ones.
    pub token: Option<u64>,
    /// When another node takes over publishing at the latest (RFC 3339, UTC).
    pub next_draw_at: Option<String>,
    /// The nodes.
    pub members: Vec<NodeStatus>,
    /// How often this node has lost contact with more than half of the other nodes.
    pub islands_total: u64,
    /// How often a node had to take over before the publisher's time was over, as this one has
    /// seen.
    pub takeovers_total: u64,
    /// Frames from other machines that were not valid requests; each closed its link.
    #[serde(default)]
    pub wrong_frames_total: u64,
    /// Nodes that were lost when the cluster was re-created, and were neither heard since nor
    /// evicted: they may be a cluster of their own, so little is published.
    #[serde(default)]
    pub lost: Vec<String>,
    /// Other nodes that are away, and come back without a ticket.
    #[serde(default)]
    pub away: Vec<String>,
    /// Hydra: standby nodes, floods and swaps.
    #[serde(default)]
    pub hydra: NodesHydraStatus,
    /// Why this node cannot take part at all, if it cannot.
    #[serde(default)]
    pub trouble: Option<String>,
    /// Services with `key = "cluster"` whose keys have not come: they are not in `services`.
    #[serde(default)]
    pub services_without_keys: Vec<String>,
    /// What the cluster has published last, whichever node has.
    #[serde(default)]
    pub published: Vec<ClusterDescriptor>,
}

/// The last descriptor that a node of the cluster has announced for a time period.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterDescriptor {
    /// The service's name.
    pub service: String,
    /// Number of the time period.
    pub period: u64,
    /// Its revision counter.
    pub revision: u64,
}

impl ClusterStatus {
    /// How many nodes answer, and how many there are with those that are away or lost.
    pub fn nodes_heard(&self) -> (usize, usize) {
        let heard = self.members.iter().filter(|one| one.state != NodeState::Suspect).count();
        (heard, self.members.len() + self.away.len() + self.lost.len())
    }

    /// A sentence on the nodes that do not answer, if there are any.
    pub fn missing_nodes(&self) -> Option<String> {
        let silent = self.members.iter().filter(|one| one.state == NodeState::Suspect);
        let silent = silent.map(|one| match one.heard_ms {
            Some(ms) => format!("{} was last heard {} s ago", one.node, ms / 1000),
            None => format!("{} has not been heard", one.node),
        });
        let away = self.away.iter().chain(&self.lost).map(|name| format!("{name} is away"));
        let (missing, (heard, all)) = (silent.chain(away).collect::<Vec<_>>(), self.nodes_heard());
        (heard < all).then(|| format!("{heard} of {all} nodes answer; {}", missing.join(", ")))
    }

    /// A sentence on each thing that keeps this node from serving.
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

/// A node's role in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeRole {
    /// It is in no cluster.
    #[default]
    Outside,
    /// It draws the publisher.
    Leader,
    /// It votes for a leader.
    Voter,
    /// It votes as soon as a voter's place is free.
    Learner,
    /// It has lost contact with more than half of the other nodes.
    Island,
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// Its name.
    pub node: String,
    /// Its member number.
    pub member: u64,
    /// Its state.
    pub state: NodeState,
    /// Introduction points of all its services.
    pub points: u64,
    /// How far its clock is ahead of this node's; `None` for this node.
    pub skew_ms: Option<i64>,
    /// How long ago it was heard; `None` for this node.
    pub heard_ms: Option<u64>,
    /// Whether its introduction points are published; if not, the node is a standby.
    #[serde(default)]
    pub named: bool,
    /// Whether its introduction points are flooded, and none of its own instances could take their
    /// place.
    #[serde(default)]
    pub flooded: bool,
    /// Whether its keys are open; `None` where that is not known.
    #[serde(default)]
    pub keys: Option<KeysState>,
    /// What keeps it from publishing or from serving clients, if something does.
    #[serde(default)]
    pub reason: Option<String>,
    /// Bytes a second from its clients.
    #[serde(default)]
    pub bytes_in_per_second: Option<u64>,
    /// Bytes a second to its clients.
    #[serde(default)]
    pub bytes_out_per_second: Option<u64>,
}

impl NodeStatus {
    /// Its state in a word, with that of its keys where they are not open.
    #[cfg(feature = "admin")]
    pub fn word(&self) -> &'static str {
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// It has no introduction point yet.
    Joining,
    /// It has introduction points.
    Serving,
    /// It is not heard.
    Suspect,
    /// It takes no new client, and is about to go.
    Leaving,
}
