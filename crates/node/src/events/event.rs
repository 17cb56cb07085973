//! Defines [`Event`], and the sentence that each event displays as.

use std::fmt;

use rustbalance_status::{
    Bottleneck, HydraState, KeysState, NodeState, RouletteLevel, SelectionEvent, ServingLevel,
    ServingStep,
};

/// A new state of a service or of the cluster, from [`Events`](crate::Events).
///
/// An event displays as a line for the operator, whose wording may change. It has no onion address,
/// relay or circuit in it, so it can be logged.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// New clients get through to a service on this machine, or no longer do.
    #[non_exhaustive]
    Serving {
        /// The service's name.
        service: String,
        /// Whether all, some or no clients are served.
        level: ServingLevel,
        /// The first step that fails. The status has the cause.
        step: Option<ServingStep>,
    },
    /// Something else limits the clients of this process, or nothing does any more.
    #[non_exhaustive]
    Bottleneck {
        /// What clients wait for. The status has the evidence.
        cause: Bottleneck,
    },
    /// A service's keys were opened or locked, or have expired.
    #[non_exhaustive]
    Keys {
        /// The service's name.
        service: String,
        /// The keys' state on this machine.
        state: KeysState,
    },
    /// A flood of a service's introduction points has begun, is being answered, or has ended.
    #[non_exhaustive]
    Flood {
        /// The service's name.
        service: String,
        /// Hydra's state in this process.
        state: HydraState,
    },
    /// A standby has replaced an instance of this process.
    #[non_exhaustive]
    InstanceSwapped {
        /// The service's name.
        service: String,
        /// The number of such swaps since the start.
        swaps_total: u64,
    },
    /// A service with proof of work suggests another effort.
    #[non_exhaustive]
    Effort {
        /// The service's name.
        service: String,
        /// The suggested effort; 0 asks for no puzzle.
        effort: u32,
    },
    /// HSDirs hold a descriptor that another holder of the service's key has signed.
    #[non_exhaustive]
    TheftAlarm {
        /// The service's name.
        service: String,
    },
    /// A node has joined the cluster, or has changed its state.
    #[non_exhaustive]
    Node {
        /// The node's name.
        node: String,
        /// The node's state.
        state: NodeState,
        /// Whether the node's introduction points are flooded.
        flooded: bool,
    },
    /// A node is no longer a member: it has stopped, was silent for long, or was evicted.
    #[non_exhaustive]
    NodeGone {
        /// The node's name.
        node: String,
    },
    /// This node has found or lost the majority of its cluster.
    #[non_exhaustive]
    Quorum {
        /// Whether more than half of the voting nodes answer.
        reached: bool,
    },
    /// Another node publishes the descriptors.
    #[non_exhaustive]
    Publisher {
        /// The node's name; `None` while no node publishes.
        node: Option<String>,
    },
    /// The cluster's Roulette has another level.
    #[non_exhaustive]
    Roulette {
        /// The level.
        level: RouletteLevel,
    },
    /// Roulette has drawn nodes, or a standby has replaced a node.
    Selection(SelectionEvent),
    /// The reader was too slow. The next events describe the present state again.
    #[non_exhaustive]
    Lagged {
        /// The number of events that the reader has lost.
        missed: u64,
    },
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Event::Serving { service, level, step: None } => write!(f, "{service}: {level}"),
            Event::Serving { service, level, step: Some(step) } => {
                write!(f, "{service}: {level} at the step `{step}`")
            }
            Event::Bottleneck { cause } => write!(f, "what limits the clients: {cause}"),
            Event::Keys { service, state } => write!(f, "{service}: the keys are {}", word(state)),
            Event::Flood { service, state } => {
                write!(f, "{service}: Hydra's state is {}", word(state))
            }
            Event::InstanceSwapped { service, .. } => {
                write!(f, "{service}: a standby has replaced an instance")
            }
            Event::Effort { service, effort } => write!(f, "{service}: the effort is {effort}"),
            Event::TheftAlarm { service } => {
                write!(f, "{service}: another holder of the key has published a descriptor")
            }
            Event::Node { node, state, flooded } => {
                let flooded = if *flooded { ", and flooded" } else { "" };
                write!(f, "node {node:?} is {}{flooded}", word(state))
            }
            Event::NodeGone { node } => write!(f, "node {node:?} is gone"),
            Event::Quorum { reached: true } => f.write_str("this node has a majority"),
            Event::Quorum { reached: false } => f.write_str("this node has no majority"),
            Event::Publisher { node: Some(node) } => write!(f, "node {node:?} publishes"),
            Event::Publisher { node: None } => f.write_str("no node publishes"),
            Event::Roulette { level } => write!(f, "Roulette's level is {}", word(level)),
            Event::Selection(event) => event.fmt(f),
            Event::Lagged { missed } => write!(f, "{missed} events were not read in time"),
        }
    }
}

/// Returns a state's word in the JSON status.
fn word(state: &impl serde::Serialize) -> String {
    serde_json::json!(state).as_str().unwrap_or_default().to_owned()
}
