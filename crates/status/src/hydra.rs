//! Hydra, which replaces a flooded instance or node with a standby.

use serde::{Deserialize, Serialize};

/// Hydra within a service: standby instances, floods and swaps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HydraStatus {
    /// Whether swaps are off, manual or automatic.
    pub mode: HydraMode,
    /// The current state.
    pub state: HydraState,
    /// How often an instance was replaced.
    pub swaps_total: u64,
    /// When an instance was last replaced (RFC 3339, UTC).
    pub last_swap_at: Option<String>,
    /// The numbers of the instances that were replaced, and are not standbys yet.
    pub out: Vec<u16>,
    /// The numbers of the standby instances.
    pub standby: Vec<u16>,
    /// The numbers of the instances whose introduction points are flooded.
    pub flooded: Vec<u16>,
}

/// Hydra within a cluster: standby nodes, floods and swaps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodesHydraStatus {
    /// Whether swaps are off, manual or automatic.
    pub mode: HydraMode,
    /// The current state.
    pub state: HydraState,
    /// How often a node was replaced, because of a flood or on the operator's command.
    pub swaps_total: u64,
    /// When this node last saw a swap (RFC 3339, UTC).
    pub last_swap_at: Option<String>,
    /// The names of the nodes that are flooded and not published.
    pub out: Vec<String>,
    /// The names of the standby nodes.
    pub standby: Vec<String>,
}

/// How a flooded instance or node is replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HydraMode {
    /// Floods are not detected, and nothing is replaced.
    #[default]
    Off,
    /// Floods are detected and logged, and the operator commands each swap.
    Manual,
    /// Automatically.
    Auto,
}

impl HydraMode {
    /// All modes, each with its name in the configuration and in JSON.
    pub const ALL: [(&'static str, HydraMode); 3] =
        [("off", HydraMode::Off), ("manual", HydraMode::Manual), ("auto", HydraMode::Auto)];
}

/// Whether a service is flooded, and what Hydra does about it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum HydraState {
    /// No published instance is flooded.
    #[default]
    Calm,
    /// An instance is flooded. The mode is not automatic, so the operator has to order a swap.
    Attack,
    /// An instance is being replaced.
    Swapping,
    /// An instance is flooded, and no standby is ready.
    NoStandby,
    /// All published instances are flooded, so none is replaced.
    All,
    /// An instance is flooded, and the limit of swaps is reached.
    Exhausted,
}
