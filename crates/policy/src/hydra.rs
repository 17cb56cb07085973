//! Hydra, the defence against floods of introductions. In a swap, a standby replaces a flooded
//! instance in the descriptors:
//!
//! | step | what happens |
//! |---|---|
//! | 1 | [`detector`] finds from an instance's counters that it is flooded |
//! | 2 | [`swaps`] picks a standby, automatically or on the command `hydra swap` |
//! | 3 | new descriptors list the standby's points instead of the flooded points |
//! | 4 | once HSDirs have these descriptors, the flooded points close; client circuits stay open |
//! | 5 | the replaced instance gets fresh points, and becomes a standby |
//!
//! The crate `node` runs these steps. Hydra's swaps of whole nodes are decided in
//! [`crate::roulette`].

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
    /// The number of in-process instances that are kept as standbys.
    pub standby: u16,
    /// A flood is suspected when the rate of introductions exceeds this multiple of the *baseline*,
    /// the usual rate.
    pub rate_factor: u32,
    /// The minimum for the baseline, in introductions per second.
    pub rate_floor: u32,
    /// The half-life of the baseline's moving average.
    pub half_life: Duration,
    /// A high rate is a flood only if it does harm. It counts as harm if this percentage of
    /// introductions, or of rendezvous, fails.
    pub harm_percent: u8,
    /// The minimum number of rendezvous attempts before their failures count as harm.
    pub rendezvous_floor: u32,
    /// The CPU load from which a core counts as overloaded.
    pub busy_percent: u8,
    /// How long the rate must stay high before it counts as a flood.
    pub hold: Duration,
    /// The maximum number of swaps in an hour.
    pub swaps_per_hour: u32,
}

/// How a flooded instance is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HydraMode {
    /// Floods are not detected, and no instance is replaced.
    Off,
    /// Floods are detected and logged, but an instance is replaced only on the operator's command.
    Manual,
    /// A flooded instance is replaced automatically.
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
    /// All modes, each with its name in the configuration.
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
