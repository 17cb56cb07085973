//! Scales a cluster's timeouts to the network latency between its members.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::limits::CLUSTER_LEASE_MS;

/// The factor by which the cluster's timeouts are multiplied. Reports and renewals are sent at
/// the fastest pace in any case, so that members with different paces work together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pace(u32);

impl Pace {
    /// For round trips of up to 250 ms between members.
    pub const LAN: Pace = Pace(1);
    /// For round trips of up to a second.
    pub const WAN: Pace = Pace(4);

    /// Returns the value of `profile` that selects this pace.
    pub(crate) fn profile(self) -> &'static str {
        if self == Pace::LAN { "lan" } else { "wan" }
    }

    /// Returns the scaled duration of a timeout that lasts `lan_ms` milliseconds in a LAN.
    pub fn ms(self, lan_ms: u64) -> Duration {
        Duration::from_millis(lan_ms) * self.0
    }

    /// Returns how long a member may go on publishing descriptors after it has asked for a renewal
    /// of its permit to publish.
    pub fn lease(self) -> Duration {
        self.ms(CLUSTER_LEASE_MS)
    }
}
