//! Records which relays the circuits of one instance's introduction points use, so that each new
//! circuit can prefer vanguards that the instance's other points do not use.
//!
//! A relay that hangs stops every circuit through it, while the introduction points at the end of
//! those circuits still acknowledge clients' introductions. If each circuit drew its second hop
//! independently from four vanguards, one instance in sixteen would have all three of its points
//! behind the same relay. Spreading the circuits changes neither the vanguard sets nor each
//! vanguard's mean share of circuits.

use std::sync::{Arc, Mutex, Weak};

use tor_llcrypto::pk::ed25519::Ed25519Identity;

use super::mutex::lock;

/// The relays of a circuit, up to the hop before its introduction point. The circuit holds this
/// `Arc`, so the record of its path lapses when the circuit is dropped.
pub(crate) type PointPath = Arc<[Ed25519Identity]>;

/// The slot of an introduction point, and the path of its circuit. A *slot* is the point's number
/// within its instance; it is `None` for a point that has been replaced.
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
    /// Returns the handle for the point in `slot`. Pass `None` for a point that has been replaced
    /// but still accepts introductions.
    pub fn slot(&self, slot: Option<u8>) -> PathSlot<'_> {
        PathSlot { paths: self, slot }
    }
}

impl PathSlot<'_> {
    /// Returns two counts of the paths through `relay`: those of the points in other slots, and all
    /// paths. The caller prefers the vanguard with the lowest counts.
    pub(super) fn uses_of(self, relay: &Ed25519Identity) -> (usize, usize) {
        let paths = lock(&self.paths.0);
        let paths_through_relay = paths
            .iter()
            .filter(|(_, path)| path.upgrade().is_some_and(|path| path.contains(relay)));
        let other_slots =
            paths_through_relay.clone().filter(|(slot, _)| slot.is_some() && *slot != self.slot);
        (other_slots.count(), paths_through_relay.count())
    }

    /// Records `path` as the path of this slot. The slot's earlier path stays recorded without a
    /// slot, for as long as its circuit lives.
    pub(crate) fn record(self, path: &PointPath) {
        let mut paths = lock(&self.paths.0);
        paths.retain(|(_, recorded)| {
            recorded.upgrade().is_some_and(|recorded| !Arc::ptr_eq(&recorded, path))
        });
        for (slot, _) in paths.iter_mut().filter(|(slot, _)| *slot == self.slot) {
            *slot = None;
        }
        paths.push((self.slot, Arc::downgrade(path)));
    }
}
