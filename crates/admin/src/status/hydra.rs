//! Hydra and Roulette in the status document.

pub use rustbalance_policy::hydra::HydraState;
use serde::{Deserialize, Serialize};

/// Hydra within a service: standby instances, floods and swaps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HydraStatus {
    /// Whether swaps are off, manual or automatic.
    pub mode: HydraMode,
    /// The current state.
    pub state: HydraState,
    /// How often an instance was replaced.
    pub swaps_total: u64,
    /// When one was last replaced (RFC 3339, UTC).
    pub last_swap_at: Option<String>,
    /// Instances that were replaced and do not stand by yet.
    pub out: Vec<u16>,
    /// Instances that stand by.
    pub standby: Vec<u16>,
    /// Instances whose introduction points are flooded.
    #[serde(default)]
    pub flooded: Vec<u16>,
}

/// Hydra within a cluster: standby nodes, floods and swaps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodesHydraStatus {
    /// Whether swaps are off, manual or automatic.
    pub mode: HydraMode,
    /// The current state.
    pub state: HydraState,
    /// How often a node took the place of another one, for a flood or as the operator said.
    pub swaps_total: u64,
    /// When this node last saw a swap (RFC 3339, UTC).
    pub last_swap_at: Option<String>,
    /// Nodes that are flooded and not published.
    pub out: Vec<String>,
    /// Nodes that stand by: they have introduction points, which are not published.
    pub standby: Vec<String>,
}

/// How a flooded instance or node is replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HydraMode {
    /// No instance is replaced.
    #[default]
    Off,
    /// On the operator's command.
    Manual,
    /// Automatically.
    Auto,
}

impl HydraMode {
    /// All modes, with their words in the status.
    pub const ALL: &[(HydraMode, &str)] =
        &[(HydraMode::Off, "off"), (HydraMode::Manual, "manual"), (HydraMode::Auto, "auto")];
}

/// The role of a local instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum InstanceRole {
    /// Its introduction points are published.
    Named,
    /// It has introduction points that are not published.
    Standby,
    /// It was replaced; its points close.
    Out,
    /// Its node's turn of Roulette is over; its old points still answer, and fresh ones wait.
    Grace,
}

/// Roulette's selection of nodes, and its schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouletteStatus {
    /// How often other nodes are drawn.
    pub level: RouletteLevel,
    /// The current state.
    pub state: RouletteState,
    /// How often nodes were drawn.
    pub epoch: u64,
    /// The published nodes.
    #[serde(rename = "in")]
    pub named: Vec<String>,
    /// When other nodes are drawn at the latest (RFC 3339, UTC).
    pub next_at: Option<String>,
    /// Relays at which the service had introduction points since midnight (UTC): each has seen its
    /// circuits.
    #[serde(default)]
    pub relays_today: u64,
}

/// How often other nodes are drawn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum RouletteLevel {
    /// Never.
    #[default]
    Off,
    /// After each epoch that is configured.
    Calm,
    /// As often as clients can follow.
    Panic,
}

/// The state of Roulette.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RouletteState {
    /// No draws take place.
    #[default]
    Off,
    /// The drawn nodes are published.
    Running,
    /// All nodes are published: there are fewer than twice as many as are drawn.
    PoolTooSmall,
    /// The epoch is over, and the next one waits for the introduction points of its nodes.
    PutOff,
}
