//! Roulette, which draws the cluster's published nodes.

use serde::{Deserialize, Serialize};

/// Roulette's selection of nodes, and its schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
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
    pub relays_today: u64,
}

/// How often other nodes are drawn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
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

impl RouletteLevel {
    /// All levels, each with its name in the configuration and in JSON.
    pub const ALL: [(&'static str, RouletteLevel); 3] = [
        ("off", RouletteLevel::Off),
        ("calm", RouletteLevel::Calm),
        ("panic", RouletteLevel::Panic),
    ];
}

/// The state of Roulette.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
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
