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

use rustbalance_status::HydraMode;

use crate::limits;

/// Hydra's settings: what counts as a flood, and how it is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HydraConfig {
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

impl Default for HydraConfig {
    fn default() -> HydraConfig {
        HydraConfig {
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
