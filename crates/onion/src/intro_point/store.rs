//! The store of one onion address's introduction points. It lets a point survive the restart of a
//! core, a reload and the end of the process. A point can be taken over with its keys alone,
//! because a relay moves the point to the newest circuit that proves the point's key.
//!
//! * During a reload, the old and the new generation of the service share the store. Only one
//!   generation of one process is *active* and sends ESTABLISH_INTRO for published points, so two
//!   generations never compete for a point.
//! * A *slot* is the place for one of an instance's points. Each slot has a task, which adds its
//!   point to the store or *claims* a stored one ([`PointClaim`]). A point lingers when it has left
//!   its slot.
//! * A point *ends* when it must never be established again. The slots' tasks end points; so do the
//!   flood defences, the removal of an instance, and the removal of an authorized client.
//! * A point is *inheritable* from its first descriptor until it ends: a later generation or
//!   process may take it over. Only an inheritable point has a file, and stays in the store while
//!   no generation claims it.
//!
//! The publisher runs the `writer`, which saves the points to disk (`files`).
//!
//! Data cores take the store's lock, which is never held during I/O.

mod claim;
mod files;
mod known_point;
mod record;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use rustbalance_types::role::Role;
use rustbalance_types::sync::Mutex;
use tokio::sync::{Notify, watch};
use tor_linkspec::RelayIds;

pub(crate) use self::claim::PointClaim;
pub(crate) use self::files::{PointFiles, points_directory};
pub use self::files::{erase_unused_points, has_stored_points};
pub(crate) use self::known_point::{KnownPoint, PointPlace};
pub(crate) use self::writer::{PointOwner, PointWriter};
use super::authentication::PointAuthentication;
use crate::descriptor::short_point_id;
use crate::limits;

/// A generation's phase, which decides what it may do with published points.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GenerationPhase {
    /// An older generation or process may serve the points. This generation only builds circuits to
    /// their relays.
    Preparing,
    /// This generation establishes, replaces and ends the points.
    Active,
    /// A newer generation or process takes the points over. This generation still serves
    /// introductions, but changes no point.
    Yielded,
}

#[derive(Default)]
struct PointStore {
    points: Mutex<Vec<Arc<KnownPoint>>>,
    /// The number of the newest generation whose publisher has started; 0 for none. Written by the
    /// control core, as are `is_owner` and `is_deferred`.
    active_generation: AtomicU64,
    /// Whether this process holds the state directory, and has read the files since it took over.
    is_owner: Arc<AtomicBool>,
    /// Whether taking the points over is deferred: the process that serves them now keeps doing so,
    /// until this process has published a descriptor.
    is_deferred: AtomicBool,
    /// Wakes the tasks of the point slots.
    changed: watch::Sender<()>,
    writer_wakeup: Notify,
    /// The files of the points; `None` for a service without a state directory. No data core takes
    /// this lock.
    files: Mutex<Option<PointFiles>>,
}

/// One generation's handle on the points of its address.
#[derive(Clone)]
pub(crate) struct PointStoreHandle {
    store: Arc<PointStore>,
    /// The generation's number. A later generation has a higher one.
    generation: u64,
    slots_per_instance: u8,
}

impl std::fmt::Debug for PointStoreHandle {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("PointStoreHandle([redacted])")
    }
}

impl PointStoreHandle {
    /// Creates the handle of a new generation, with an empty store.
    pub(crate) fn new(slots_per_instance: u8) -> PointStoreHandle {
        static NEXT_GENERATION: AtomicU64 = AtomicU64::new(1);
        PointStoreHandle {
            store: Arc::default(),
            generation: NEXT_GENERATION.fetch_add(1, Ordering::Relaxed),
            slots_per_instance,
        }
    }

    /// Makes this generation use the store of an `older` generation, in place of its own.
    pub(crate) fn join(&mut self, older: &PointStoreHandle) {
        self.store = Arc::clone(&older.store);
    }

    pub(crate) fn phase(&self) -> GenerationPhase {
        if self.store.active_generation.load(Ordering::Acquire) < self.generation {
            GenerationPhase::Preparing
        } else if !self.owns_files() {
            GenerationPhase::Yielded
        } else if self.store.is_deferred.load(Ordering::Relaxed) {
            GenerationPhase::Preparing
        } else {
            GenerationPhase::Active
        }
    }

    /// Make this generation the active one, as its publisher does.
    #[cfg(all(test, feature = "pow"))]
    pub(crate) fn activate(&self) {
        self.store.active_generation.store(self.generation, Ordering::Release);
        self.store.is_owner.store(true, Ordering::Relaxed);
    }

    /// With `is_deferred`, the points stay with the other process that serves them now. Without it,
    /// or if no other process serves a point, this process takes the points over.
    pub(crate) fn set_deferred(&self, is_deferred: bool) {
        let other_has_points = self.all().iter().any(|point| point.state().is_of_other_process);
        self.store.is_deferred.store(is_deferred && other_has_points, Ordering::Relaxed);
        self.note_change();
    }

    /// Takes over the deferred points from another process that has died or hangs. Clients have
    /// found those points down, so each instance replaces one, as after a crash.
    pub(crate) fn take_abandoned(&self) {
        if !self.store.is_deferred.load(Ordering::Relaxed) {
            return;
        }
        let mut points = self.all();
        points.retain(|point| point.state().is_of_other_process);
        let instances: BTreeSet<u16> = points.iter().map(|point| point.place().instance).collect();
        instances.into_iter().for_each(|instance| self.note_outage(instance));
        self.set_deferred(false);
    }

    /// Returns a receiver that is notified when the phase changes, and when a point moves, ends or
    /// is released.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.store.changed.subscribe()
    }

    /// Waits until `condition` is true. It is checked at each of the [changes](Self::changes).
    pub(crate) async fn until(&self, condition: impl Fn() -> bool) {
        let mut changes = self.changes();
        while !condition() {
            // Cannot fail: `self` holds the sender.
            let _ = changes.changed().await;
        }
    }

    /// Add a new point.
    pub(crate) fn add(&self, point: KnownPoint) -> PointClaim {
        let point = Arc::new(point);
        let claim = PointClaim::new(self, &point);
        self.store.points.lock().push(point);
        claim
    }

    /// Claims an inheritable point that this generation has not claimed yet. `fits` selects the
    /// point by its instance and slot.
    pub(crate) fn claim(&self, fits: impl Fn(&PointPlace) -> bool) -> Option<PointClaim> {
        let points = self.store.points.lock();
        let is_free = |point: &&Arc<KnownPoint>| {
            let is_claimed = point.state().claims.contains(&self.generation);
            !is_claimed && fits(&point.place()) && point.is_inheritable()
        };
        points.iter().find(is_free).map(|point| PointClaim::new(self, point))
    }

    /// Returns the relays of the inheritable points that have a slot and that this generation has
    /// not claimed yet.
    pub(crate) fn unclaimed_relays(&self) -> Vec<RelayIds> {
        let mut points = self.all();
        points.retain(|point| !point.state().claims.contains(&self.generation));
        points.retain(|point| point.place().slot.is_some() && point.is_inheritable());
        points.iter().map(|point| point.relay.clone()).collect()
    }

    /// Returns the instance number of each inheritable point.
    pub(crate) fn published_instances(&self) -> Vec<u16> {
        let points = self.all().into_iter().filter(|point| point.is_inheritable());
        points.map(|point| point.place().instance).collect()
    }

    /// Returns the instance number of each inheritable point that does not linger.
    pub(crate) fn instances_with_slots(&self) -> Vec<u16> {
        let points = self.all().into_iter().filter(|point| point.is_inheritable());
        let places = points.map(|point| point.place()).filter(|place| place.slot.is_some());
        places.map(|place| place.instance).collect()
    }

    /// Whether a published point has its circuit in this process.
    pub(crate) fn has_open_point(&self) -> bool {
        self.all().iter().any(|point| point.keys.is_published() && point.is_open())
    }

    /// Whether a point in a slot of `instance` has its circuit in this process.
    pub(crate) fn has_open_point_of(&self, instance: u16) -> bool {
        let is_of_instance = |place: PointPlace| place.instance == instance && place.slot.is_some();
        self.all().iter().any(|point| is_of_instance(point.place()) && point.is_open())
    }

    /// Returns the published points at which a relay may acknowledge introductions. The points in
    /// slots come first, and then the lingering points, the most recently replaced one first.
    pub(crate) fn to_share(&self) -> Vec<PointAuthentication> {
        let mut points = self.all();
        points.retain(|point| {
            point.is_inheritable() || (point.keys.is_published() && point.is_open())
        });
        let authentication = |point: &Arc<KnownPoint>| {
            PointAuthentication::new(&point.keys, &point.relay, point.place().expires())
        };
        let mut shared = Vec::from_iter(points.iter().filter_map(authentication));
        shared.sort_by_key(|point| std::cmp::Reverse(point.expires));
        shared
    }

    /// Takes each published point out of its slot. The point lingers, and its slot gets a new one.
    pub(crate) fn renew_published(&self) {
        for point in self.all().iter().filter(|point| point.keys.is_published()) {
            point.linger(point.place().instance);
        }
        self.note_change();
    }

    /// Ends all published points. Their circuits still answer clients until `grace_ends`.
    pub(crate) fn retire(&self, grace_ends: Instant) {
        for point in self.all().iter().filter(|point| point.keys.is_published()) {
            point.state().has_ended = true;
            point.keys.end_by(grace_ends);
        }
        self.note_change();
    }

    /// Marks all published points as *superseded*: each is to be replaced by a new point at the
    /// same relay. The old points answer until [`Self::end_superseded`].
    pub(crate) fn supersede(&self) {
        for point in self.all().iter().filter(|point| point.is_inheritable()) {
            point.state().is_superseded = true;
        }
        self.note_change();
    }

    /// Returns the [`short_point_id`] of each superseded point that has not ended.
    pub(crate) fn superseded(&self) -> Vec<u32> {
        let points = self.all().into_iter();
        let open = points.filter(|point| point.is_superseded() && point.is_inheritable());
        open.map(|point| short_point_id(&point.keys.session_id())).collect()
    }

    /// Ends the superseded points: they answer no introduction from `now` on.
    pub(crate) fn end_superseded(&self, now: Instant) {
        for point in self.all().iter().filter(|point| point.is_superseded()) {
            point.state().has_ended = true;
            point.keys.end_by(now);
        }
        self.note_change();
    }

    /// Applies an instance's new role to its points: they end if the instance is closed. If the
    /// flood defence Hydra has replaced the instance with a standby, the points are only marked as
    /// `is_replaced`. They do not end, because the instance may be published again.
    pub(crate) fn follow_role(&self, instance: u16, role: Role) {
        // Only the newest started generation applies roles. It does so even after it has handed the
        // files to another process, because it may get them back.
        if self.store.active_generation.load(Ordering::Acquire) != self.generation {
            return;
        }
        for point in self.all().iter().filter(|point| point.place().instance == instance) {
            let mut state = point.state();
            state.is_replaced = role == Role::Replaced;
            state.has_ended |= role == Role::Closed;
        }
        self.note_change();
    }

    /// Replaces one point of an instance whose points were all down, as in a restart. The old point
    /// lingers, and its slot gets a new point.
    ///
    /// C tor's client avoids a failed point for two minutes, so it cannot use a descriptor in which
    /// all points have failed. Different instances replace different slots, so that each descriptor
    /// gets some new points.
    pub(crate) fn note_outage(&self, instance: u16) {
        let renewed_slot = u8::try_from(instance % u16::from(self.slots_per_instance.max(1))).ok();
        let mut points = self.all();
        points.retain(|point| point.place().instance == instance && !point.is_open());
        for point in points.iter().filter(|point| point.place().slot == renewed_slot) {
            point.linger(instance);
        }
        // Keep only the newest lingering points.
        points.retain(|point| point.place().slot.is_none());
        points.sort_by_key(|point| std::cmp::Reverse(point.place().ends));
        for point in points.iter().skip(limits::POINTS_LINGERING_AFTER_OUTAGE_MAX) {
            point.state().has_ended = true;
        }
        self.note_change();
    }

    /// Wakes the writer, which brings the files up to date with the points and the authorized
    /// clients.
    pub(crate) fn wake_writer(&self) {
        self.store.writer_wakeup.notify_one();
    }

    /// Wakes the tasks of the slots, and the writer.
    pub(crate) fn note_change(&self) {
        self.store.changed.send_replace(());
        self.wake_writer();
    }

    /// Whether this generation writes the files.
    fn owns_files(&self) -> bool {
        self.store.active_generation.load(Ordering::Acquire) == self.generation
            && self.store.is_owner.load(Ordering::Relaxed)
    }

    fn all(&self) -> Vec<Arc<KnownPoint>> {
        self.store.points.lock().clone()
    }
}
