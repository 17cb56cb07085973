//! Records which relays have an introduction point of this process for a service, or are about to
//! get one, so that two instances do not choose the same relay by accident.
//!
//! Every core that chooses a relay for a point reads and writes the reservations.

use std::collections::HashMap;

use rustbalance_types::sync::Mutex;
use tor_linkspec::RelayIds;

/// The number of points at each reserved relay.
#[derive(Debug, Default)]
pub(crate) struct RelayReservations(Mutex<HashMap<RelayIds, usize>>);

impl RelayReservations {
    /// Reserves `relay` for a point. Returns `false`, and reserves nothing, if the relay already
    /// has a point and `may_share` is false.
    pub(crate) fn reserve(&self, relay: &RelayIds, may_share: bool) -> bool {
        let mut relays = self.0.lock();
        let points = relays.entry(relay.clone()).or_default();
        let reserved = may_share || *points == 0;
        *points += usize::from(reserved);
        reserved
    }

    /// Releases the reservation of one point at `relay`.
    pub(crate) fn release(&self, relay: &RelayIds) {
        let mut relays = self.0.lock();
        match relays.get_mut(relay) {
            Some(points) if *points > 1 => *points -= 1,
            _ => drop(relays.remove(relay)),
        }
    }

    pub(crate) fn relays(&self) -> Vec<RelayIds> {
        self.0.lock().keys().cloned().collect()
    }
}
