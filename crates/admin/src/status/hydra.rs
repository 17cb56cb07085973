//! The parts of the status document that describe two defences, Hydra and Roulette.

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
    /// When an instance was last replaced (RFC 3339, UTC).
    pub last_swap_at: Option<String>,
    /// The numbers of the instances that were replaced, and are not standbys yet.
    pub out: Vec<u16>,
    /// The numbers of the standby instances.
    pub standby: Vec<u16>,
    /// The numbers of the instances whose introduction points are flooded.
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
    /// No instance or node is replaced.
    #[default]
    Off,
    /// On the operator's command.
    Manual,
    /// Automatically.
    Auto,
}

impl HydraMode {
    /// All modes, each with its name in the status document.
    pub const ALL: &[(HydraMode, &str)] =
        &[(HydraMode::Off, "off"), (HydraMode::Manual, "manual"), (HydraMode::Auto, "auto")];
}

/// The role of an instance that runs in this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum InstanceRole {
    /// The descriptors list ("name") the instance's introduction points.
    Named,
    /// The instance has introduction points that are not published.
    Standby,
    /// The instance was replaced, and its introduction points are being closed.
    Out,
    /// Roulette no longer publishes the instance's node. The old introduction points still answer
    /// for a grace period, and the new points are not published yet.
    Grace,
}

/// Roulette's selection of nodes, and its schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouletteStatus {
    /// The frequency of the draws.
    pub level: RouletteLevel,
    /// The current state.
    pub state: RouletteState,
    /// The number of the current epoch, which is the number of draws so far.
    pub epoch: u64,
    /// The names of the nodes whose introduction points are published.
    #[serde(rename = "in")]
    pub named: Vec<String>,
    /// The latest time of the next draw (RFC 3339, UTC).
    pub next_at: Option<String>,
    /// The number of relays at which the service has had introduction points since midnight (UTC).
    /// Each of these relays has seen circuits of the service.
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
    /// All nodes are published, because the cluster is too small. It needs at least twice as many
    /// nodes as one draw selects.
    PoolTooSmall,
    /// The epoch is over, but the next epoch is postponed until its nodes have introduction points.
    PutOff,
}
