//! Keeps the circuits of one instance's introduction points on different vanguards.
//!
//! A relay that hangs stops every circuit through it, while the points behind it still acknowledge
//! introductions. If each circuit drew its second hop independently from four vanguards, one
//! instance in sixteen would have all three points behind the same relay. Avoiding that changes
//! neither the vanguard sets nor each vanguard's mean share of circuits.

use std::sync::{Arc, Mutex, Weak};

use tor_llcrypto::pk::ed25519::Ed25519Identity;

use super::mutex::lock;

/// The relays of a stem. A point's circuit holds them while it lives.
pub(crate) type PointPath = Arc<[Ed25519Identity]>;

/// A path, and the slot of its point: the point's number within its instance. A point that was
/// replaced has no slot.
type RecordedPath = (Option<u8>, Weak<[Ed25519Identity]>);

/// The paths of one instance's points.
#[derive(Default)]
pub struct PointPaths(Mutex<Vec<RecordedPath>>);

/// A handle to one circuit's entry among the paths of its instance.
#[derive(Clone, Copy)]
pub struct PathSlot<'a> {
    paths: &'a PointPaths,
    slot: Option<u8>,
}

impl PointPaths {
    /// Returns the handle for the point in `slot`; `None` stands for a replaced point that still
    /// answers.
    pub fn slot(&self, slot: Option<u8>) -> PathSlot<'_> {
        PathSlot { paths: self, slot }
    }
}

impl PathSlot<'_> {
    /// Returns how many paths use `relay`: in the other slots, and in total. Lower is better.
    pub(super) fn uses_of(self, relay: &Ed25519Identity) -> (usize, usize) {
        let paths = lock(&self.paths.0);
        let through = paths
            .iter()
            .filter(|(_, path)| path.upgrade().is_some_and(|path| path.contains(relay)));
        let other_slots = through.clone().filter(|(slot, _)| slot.is_some() && *slot != self.slot);
        (other_slots.count(), through.count())
    }

    /// Records the path of the slot's circuit, in place of the slot's earlier one.
    pub(crate) fn record(self, path: &PointPath) {
        let mut paths = lock(&self.paths.0);
        paths.retain(|(_, known)| known.upgrade().is_some_and(|known| !Arc::ptr_eq(&known, path)));
        for (slot, _) in paths.iter_mut().filter(|(slot, _)| *slot == self.slot) {
            *slot = None;
        }
        paths.push((self.slot, Arc::downgrade(path)));
    }
}
