//! What the status document says of instances and nodes that stand by.

use serde::{Deserialize, Serialize};

/// Instances that stand by, and what became of those that were flooded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HydraStatus {
    /// Whether swaps are off, manual or automatic.
    pub mode: HydraMode,
    /// How it stands.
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

/// Nodes of a cluster that stand by, and what became of those that were flooded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodesHydraStatus {
    /// Whether swaps are off, manual or automatic.
    pub mode: HydraMode,
    /// How it stands.
    pub state: HydraState,
    /// How often a node took the place of another one, for a flood or as the operator said.
    pub swaps_total: u64,
    /// When one last did, as this node has seen (RFC 3339, UTC).
    pub last_swap_at: Option<String>,
    /// Nodes that are flooded and not named.
    pub out: Vec<String>,
    /// Nodes that stand by: they have introduction points, which are not named.
    pub standby: Vec<String>,
}

/// How a flooded instance or node is replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HydraMode {
    /// No instance is replaced.
    #[default]
    Off,
    /// At the operator's order.
    Manual,
    /// Without an order.
    Auto,
}

impl HydraMode {
    /// All modes, with their words in the status.
    pub const ALL: &[(HydraMode, &str)] =
        &[(HydraMode::Off, "off"), (HydraMode::Manual, "manual"), (HydraMode::Auto, "auto")];
}

/// How a service stands that may be flooded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HydraState {
    /// No instance that clients find is flooded.
    #[default]
    Calm,
    /// One is, and the operator decides.
    Attack,
    /// One is being replaced.
    Swapping,
    /// One is, and no standby is ready.
    NoStandby,
    /// All are.
    All,
    /// One is, and there were as many swaps as there may be.
    Exhausted,
}

/// What an in-process instance is to the descriptors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum InstanceRole {
    /// They name its points.
    Named,
    /// It has points that they do not name.
    Standby,
    /// It was replaced; its points close.
    Out,
    /// Its node's turn of Roulette is over; its old points still answer, and fresh ones wait.
    Grace,
}

/// The nodes whose introduction points the descriptors name, where others are drawn.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouletteStatus {
    /// How often other nodes are drawn.
    pub level: RouletteLevel,
    /// How it stands.
    pub state: RouletteState,
    /// How often nodes were drawn.
    pub epoch: u64,
    /// The nodes that are named.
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

/// How the draws stand.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RouletteState {
    /// There are none.
    #[default]
    Off,
    /// Some nodes are named.
    Running,
    /// All are named: there are fewer than twice as many as are drawn.
    PoolTooSmall,
    /// The epoch is over, and the next one waits for the introduction points of its nodes.
    PutOff,
}
