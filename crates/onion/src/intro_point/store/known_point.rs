//! One introduction point in the store: its keys, its relay, and the instance that runs it.
//!
//! An instance has a fixed number of *slots*, each for one point that descriptors may list. A point
//! that has left its slot lingers for a while.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard, Weak};
use std::time::{Duration, Instant};

use rustbalance_runtime as runtime;
use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;
use tor_linkspec::RelayIds;

use crate::intro_point::{EstablishedPoint, PointKeys};
use crate::limits;

const LINGER_TIME: Duration = Duration::from_secs(limits::POINT_LINGER_SECONDS);

/// The instance and slot of a point, and how long the point stays there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PointPlace {
    pub(crate) instance: u16,
    /// `None` for a lingering point.
    pub(crate) slot: Option<u8>,
    /// When the point leaves its slot, or stops lingering.
    pub(crate) ends: Instant,
}

impl PointPlace {
    /// Returns the time from which no descriptor lists the point.
    pub(super) fn expires(&self) -> Instant {
        if self.slot.is_some() { self.ends + LINGER_TIME } else { self.ends }
    }
}

/// A point's keys and relay, with or without a circuit.
pub(crate) struct KnownPoint {
    pub(crate) keys: Arc<PointKeys>,
    pub(crate) relay: RelayIds,
    state: Mutex<KnownPointState>,
    /// Whether the point has a circuit in a simulated network.
    #[cfg(feature = "simulation")]
    pub(crate) is_open_in_simulation: AtomicBool,
}

pub(super) struct KnownPointState {
    pub(super) place: PointPlace,
    /// Whether the point must never be established again.
    pub(super) has_ended: bool,
    /// Whether the flood defence Hydra has replaced the point's instance with a standby. The point
    /// is about to close then.
    pub(super) is_replaced: bool,
    /// Whether the point is being replaced, because of a flood, by a point with new keys at the
    /// same relay.
    pub(super) is_superseded: bool,
    /// Whether another process was using the point when its file was read.
    pub(super) is_of_other_process: bool,
    /// The numbers of the generations that use the point.
    pub(super) claims: Vec<u64>,
    circuit: Option<CircuitOnCore>,
}

/// A point's most recent circuit. Only the circuit's core may upgrade the weak reference.
struct CircuitOnCore {
    core: u16,
    established: Weak<EstablishedPoint>,
    has_closed: Arc<AtomicBool>,
}

impl KnownPoint {
    pub(crate) fn new(keys: Arc<PointKeys>, relay: RelayIds, place: PointPlace) -> KnownPoint {
        let state = KnownPointState {
            place,
            has_ended: false,
            is_replaced: false,
            is_superseded: false,
            is_of_other_process: false,
            claims: Vec::new(),
            circuit: None,
        };
        KnownPoint {
            keys,
            relay,
            state: Mutex::new(state),
            #[cfg(feature = "simulation")]
            is_open_in_simulation: AtomicBool::new(false),
        }
    }

    pub(crate) fn place(&self) -> PointPlace {
        self.state().place
    }

    pub(crate) fn is_superseded(&self) -> bool {
        self.state().is_superseded
    }

    /// Whether the point may be established in `slot`; `None` stands for a lingering point.
    pub(crate) fn is_wanted_in(&self, slot: Option<u8>) -> bool {
        let state = self.state();
        !state.has_ended && !state.is_replaced && state.place.slot == slot
    }

    /// Records the point's circuit. Call it on `core`, which runs the circuit.
    pub(crate) fn set_established(&self, core: u16, established: &Arc<EstablishedPoint>) {
        let has_closed = Arc::new(AtomicBool::new(false));
        let closed = established.circuit.wait_for_close();
        let established = Arc::downgrade(established);
        self.state().circuit =
            Some(CircuitOnCore { core, established, has_closed: Arc::clone(&has_closed) });
        runtime::spawn(async move {
            closed.await;
            has_closed.store(true, Ordering::Relaxed);
        });
    }

    /// Returns the point's circuit, if that is on the calling `core`.
    pub(crate) fn established_on(&self, core: u16) -> Option<Arc<EstablishedPoint>> {
        self.state().circuit.as_ref().filter(|circuit| circuit.core == core)?.established.upgrade()
    }

    /// Whether the point has an open circuit in this process.
    pub(super) fn is_open(&self) -> bool {
        #[cfg(feature = "simulation")]
        if self.is_open_in_simulation.load(Ordering::Relaxed) {
            return true;
        }
        self.state().circuit.as_ref().is_some_and(|circuit| {
            circuit.established.strong_count() > 0 && !circuit.has_closed.load(Ordering::Relaxed)
        })
    }

    /// Whether a later generation or process may take the point over: it was published, and has
    /// neither ended nor expired.
    pub(super) fn is_inheritable(&self) -> bool {
        if !self.keys.is_published() || self.keys.replay_cache.is_full() {
            return false;
        }
        let state = self.state();
        !state.has_ended && !state.is_replaced && clock::now() < state.place.expires()
    }

    /// Takes the point out of its slot. It keeps answering at `instance` for [`LINGER_TIME`].
    pub(super) fn linger(&self, instance: u16) {
        let place = &mut self.state().place;
        place.instance = instance;
        if place.slot.take().is_some() {
            place.ends = clock::now() + LINGER_TIME;
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, KnownPointState> {
        self.state.lock()
    }
}
