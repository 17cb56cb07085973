//! Hydra: an instance whose introduction points are flooded leaves the descriptors, and a standby
//! takes its place.
//!
//! ```text
//!   counters of each instance --> detector: is it flooded? --.
//!                                                            v
//!   `hydra swap` ---------------------------------------> swaps --> roles --> publisher, points
//!                                                            ^
//!   HSDirs that have a descriptor without it ----------------'
//! ```
//!
//! The standby's points are up before they are published. The flooded instance's points close when
//! clients get descriptors without them; its streams and circuits go on. Later it gets fresh points
//! and stands by. [`crate::roulette`] replaces whole nodes.

pub mod detector;
pub mod peers;
pub mod swaps;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::limits;

/// Hydra's settings: what counts as a flood, and how it is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hydra {
    /// Whether swaps are off, manual or automatic.
    pub mode: HydraMode,
    /// In-process instances that stand by.
    pub standby: u16,
    /// The multiple of the baseline rate of introductions above which a flood is suspected.
    pub rate_factor: u32,
    /// The lowest baseline, in introductions per second.
    pub rate_floor: u32,
    /// The half-life of the baseline's moving average.
    pub half_life: Duration,
    /// The share of introductions, or of rendezvous, that must fail to count as harm.
    pub harm_percent: u8,
    /// Rendezvous that have to be tried before their failures are harm.
    pub rendezvous_floor: u32,
    /// The CPU load from which a core counts as overloaded.
    pub busy_percent: u8,
    /// How long a flood has to last.
    pub hold: Duration,
    /// Swaps in an hour at most.
    pub swaps_per_hour: u32,
}

/// How a flooded instance is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HydraMode {
    /// Floods are not detected, and no instance is replaced.
    Off,
    /// On the operator's command. The log reports the flood.
    Manual,
    /// Automatically.
    Auto,
}

impl Default for Hydra {
    fn default() -> Hydra {
        Hydra {
            mode: HydraMode::Manual,
            standby: 0,
            rate_factor: limits::HYDRA_RATE_FACTOR_DEFAULT,
            rate_floor: limits::HYDRA_RATE_FLOOR_DEFAULT,
            half_life: Duration::from_secs(limits::HYDRA_HALF_LIFE_SECONDS_DEFAULT),
            harm_percent: limits::HYDRA_HARM_PERCENT_DEFAULT,
            rendezvous_floor: limits::HYDRA_RENDEZVOUS_FLOOR_DEFAULT,
            busy_percent: limits::HYDRA_BUSY_PERCENT_DEFAULT,
            hold: Duration::from_secs(limits::HYDRA_HOLD_SECONDS_DEFAULT),
            swaps_per_hour: limits::HYDRA_SWAPS_PER_HOUR_DEFAULT,
        }
    }
}

impl HydraMode {
    /// All of them, with their names.
    pub const ALL: [(&'static str, HydraMode); 3] =
        [("off", HydraMode::Off), ("manual", HydraMode::Manual), ("auto", HydraMode::Auto)];
}

/// Whether a service is flooded, and what Hydra does about it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HydraState {
    /// No published instance is flooded.
    #[default]
    Calm,
    /// An instance is flooded, and the operator decides.
    Attack,
    /// An instance is being replaced.
    Swapping,
    /// An instance is flooded, and no standby is ready.
    NoStandby,
    /// All published instances are flooded.
    All,
    /// An instance is flooded, and the limit of swaps is reached.
    Exhausted,
}
