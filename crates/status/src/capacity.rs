//! The status of a process's capacity: what its guards and vanguards carry, and whether they or the
//! cores are the limit. `status`, `top` and the dashboard show it in the words of this module.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What a process can carry, and how much of that it has used in about the last half minute.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CapacityStatus {
    /// What the guards and vanguards are estimated to carry, in Mbit/s. It is a power of two, so
    /// that it names no relay. `None` until the relays are chosen, in single onion mode, and with
    /// arti's circuits.
    pub relays_mbit: Option<u64>,
    /// Whether small relays get fewer clients, as `[turbo] bandwidth_mbit` asks.
    pub weighted: bool,
    /// The traffic on the links to guards, as a percentage of `relays_mbit`. It can exceed 100.
    pub relays_used_percent: Option<u64>,
    /// The CPU time of the busiest data core, as a percentage of the time.
    pub cores_used_percent: Option<u64>,
    /// Which of the two is fuller; `None` while less than half of each is used.
    pub limit: Option<CapacityLimit>,
    /// How to raise that limit.
    pub advice: Option<String>,
}

/// What limits the bandwidth of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum CapacityLimit {
    /// The CPU time of the data cores.
    Cores,
    /// The bandwidth of the guards and vanguards.
    Relays,
}

/// The figures, as one line.
impl fmt::Display for CapacityStatus {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.relays_mbit {
            Some(mbit) => write!(formatter, "relays about {mbit} Mbit/s")?,
            None => formatter.write_str("relays not estimated")?,
        }
        if let Some(percent) = self.relays_used_percent {
            write!(formatter, " and {percent}% used")?;
        }
        let Some(percent) = self.cores_used_percent else { return Ok(()) };
        write!(formatter, ", cores {percent}% used")
    }
}
