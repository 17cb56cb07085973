//! The relays that carry introduction points of a service's local instances, or will soon.
//!
//! Every core that chooses a relay for a point reads and writes the reservations.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tor_linkspec::RelayIds;

/// The number of points at each reserved relay.
#[derive(Debug, Default)]
pub(crate) struct RelayReservations(Mutex<HashMap<RelayIds, usize>>);

impl RelayReservations {
    /// Reserve a relay for a point. `false` when the relay carries one already, unless it may be
    /// `shared` with another instance's point.
    pub(crate) fn reserve(&self, relay: &RelayIds, shared: bool) -> bool {
        let mut relays = self.lock();
        let points = relays.entry(relay.clone()).or_default();
        let reserved = shared || *points == 0;
        *points += usize::from(reserved);
        reserved
    }

    pub(crate) fn release(&self, relay: &RelayIds) {
        let mut relays = self.lock();
        match relays.get_mut(relay) {
            Some(points) if *points > 1 => *points -= 1,
            _ => drop(relays.remove(relay)),
        }
    }

    pub(crate) fn relays(&self) -> Vec<RelayIds> {
        self.lock().keys().cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<RelayIds, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
