//! Scales a cluster's timeouts by the distance between its members.

use std::time::Duration;

use crate::limits::CLUSTER_LEASE_MS;

/// The factor of all timeouts. Every member has the same pace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace(u32);

impl Pace {
    /// In one data centre, or near each other.
    pub const LAN: Pace = Pace(1);
    /// On several continents: answers may take half a second.
    pub const WAN: Pace = Pace(4);

    /// Scale a time that is `near` milliseconds in a LAN.
    pub fn ms(self, near: u64) -> Duration {
        Duration::from_millis(near) * self.0
    }

    /// How long a publish permit lasts from the request for its renewal.
    pub fn lease(self) -> Duration {
        self.ms(CLUSTER_LEASE_MS)
    }
}
