//! Records which relays the circuits of one instance's introduction points use, so that each new
//! circuit can prefer a guard and vanguards that the instance's other points do not use.
//!
//! A relay that hangs stops every circuit through it, while the introduction points at the end of
//! those circuits still acknowledge clients' introductions. If each circuit drew its second hop
//! independently from four vanguards, one instance in sixteen would have all three of its points
//! behind the same relay. Spreading the circuits changes neither the vanguard sets nor each
//! vanguard's mean share of circuits.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use rustbalance_types::sync::Mutex;
use rustbalance_types::token_bucket::{TokenBucket, TokenRate};
use tor_llcrypto::pk::ed25519::Ed25519Identity;

use crate::limits::health as limits;

/// The relays of a circuit, up to the hop before its introduction point. The circuit holds this
/// `Arc`, so the record of its path lapses when the circuit is dropped.
pub(crate) type PointPath = Arc<[Ed25519Identity]>;

/// The slot of an introduction point, and the path of its circuit. A *slot* is the point's number
/// within its instance; it is `None` for a point that has been replaced.
type RecordedPath = (Option<u8>, Weak<[Ed25519Identity]>);

/// The paths of one instance's points.
#[derive(Default)]
pub struct PointPaths {
    recorded: Mutex<Vec<RecordedPath>>,
    /// For each slot whose point has moved to another path: the limit on further moves.
    moves: Mutex<BTreeMap<Option<u8>, TokenBucket>>,
}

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
        let paths = self.paths.recorded.lock();
        let paths_through_relay = paths
            .iter()
            .filter(|(_, path)| path.upgrade().is_some_and(|path| path.contains(relay)));
        let other_slots =
            paths_through_relay.clone().filter(|(slot, _)| slot.is_some() && *slot != self.slot);
        (other_slots.count(), paths_through_relay.count())
    }

    /// Whether this point should move because all of the instance's points use `guard`. Only the
    /// point in slot 0 moves for that reason, and only if the instance has several points.
    pub(super) fn should_leave_common_guard(self, guard: &Ed25519Identity) -> bool {
        let paths = self.paths.recorded.lock();
        let mut guards =
            paths.iter().filter_map(|(slot, path)| slot.and(path.upgrade()?.first().copied()));
        self.slot == Some(0) && guards.clone().count() > 1 && guards.all(|other| other == *guard)
    }

    /// Returns the earliest time at which the slot's point may move to another path.
    pub(super) fn next_move_at(self, now: Instant) -> Instant {
        self.paths.moves.lock().get(&self.slot).map_or(now, |rate| rate.next_token_at(now))
    }

    pub(super) fn note_move(self, now: Instant) {
        let interval = Duration::from_secs(limits::POINT_MOVE_SECONDS);
        let new =
            || TokenBucket::new(TokenRate { burst: limits::POINT_MOVES_BURST, interval }, now);
        self.paths.moves.lock().entry(self.slot).or_insert_with(new).take(now);
    }

    /// Records `path` as the path of this slot. The slot's earlier path stays recorded without a
    /// slot, for as long as its circuit lives.
    pub(crate) fn record(self, path: &PointPath) {
        let mut paths = self.paths.recorded.lock();
        paths.retain(|(_, recorded)| {
            recorded.upgrade().is_some_and(|recorded| !Arc::ptr_eq(&recorded, path))
        });
        for (slot, _) in paths.iter_mut().filter(|(slot, _)| *slot == self.slot) {
            *slot = None;
        }
        paths.push((self.slot, Arc::downgrade(path)));
    }
}

#[cfg(test)]
mod tests {
    use rustbalance_types::clock;

    use super::{Duration, PointPath, PointPaths, limits};

    #[test]
    fn a_point_that_always_wants_to_move_does_so_once_in_five_minutes() {
        let paths = PointPaths::default();
        let start = clock::now();
        let mut now = start;
        for _ in 0..limits::POINT_MOVES_BURST + 12 {
            now = now.max(paths.slot(Some(1)).next_move_at(now));
            paths.slot(Some(1)).note_move(now);
        }
        assert_eq!(now - start, Duration::from_secs(3600));
        assert_eq!(paths.slot(Some(0)).next_move_at(now), now, "another point");
    }

    #[test]
    fn one_point_leaves_a_guard_that_has_them_all() {
        let paths = PointPaths::default();
        let guard = [1; 32].into();
        let leaving =
            || [0, 1, 2].map(|slot| paths.slot(Some(slot)).should_leave_common_guard(&guard));
        let built = [1, 1, 2].map(|guard| PointPath::from([[guard; 32].into()]));
        let after_each = [0, 1, 2].map(|slot| {
            paths.slot(Some(slot)).record(&built[usize::from(slot)]);
            leaving()
        });
        assert_eq!(after_each, [[false; 3], [true, false, false], [false; 3]]);
    }
}
