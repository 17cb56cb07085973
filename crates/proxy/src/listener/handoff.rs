//! Chooses the core that serves a listener's connection, and passes the connection to that core.
//!
//! A connection is handed over as a file descriptor, before its first byte is read, so the
//! accepting core keeps no state. The connection goes to the core with the fewest streams, if that
//! core has clearly fewer than the accepting core. With many cores, only two random cores are
//! compared (power of two choices). When the chosen core's queue is full, the accepting core serves
//! the connection.

use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use rand::RngExt as _;
use rustbalance_runtime::{self as runtime, Full, Mailbox};

use super::ClientListener;
use crate::limits;

/// With up to this many cores, all cores are compared.
const COMPARE_ALL_CORES_MAX: usize = 8;
/// A connection is handed over only if the accepting core has over 1/16 more streams than the other
/// core.
const MARGIN_DIVISOR: u64 = 16;

/// A connection that has been accepted.
pub struct AcceptedConnection {
    pub(crate) fd: OwnedFd,
    pub(crate) listener: Arc<ClientListener>,
}

impl AcceptedConnection {
    /// Serve the connection to its end, on the calling core.
    pub(crate) async fn serve(self, guard: StreamGuard) {
        self.listener.serve(self.fd, guard).await;
    }
}

/// The queue and the stream counts of one core.
#[derive(Debug)]
#[repr(align(128))]
struct CoreSlot {
    /// Connections that were handed to this core.
    arrivals: Mailbox<(AcceptedConnection, StreamGuard)>,
    /// Streams that this core serves, including the connections in `arrivals`.
    streams: AtomicU64,
    /// The streams that began before [`Handoff::begin_drain`].
    early: AtomicU64,
    /// Whether this core takes connections.
    up: AtomicBool,
}

/// The queues and stream counts of all cores.
#[derive(Debug)]
pub struct Handoff {
    /// A slot for each possible core, created when the core first runs.
    slots: Box<[OnceLock<Arc<CoreSlot>>]>,
    /// One more than the highest number of a core that ever ran.
    slots_used: AtomicUsize,
    is_draining: AtomicBool,
}

/// Counts a stream for its core, until it is dropped.
#[derive(Debug)]
pub struct StreamGuard {
    slot: Arc<CoreSlot>,
    /// Whether the stream began before [`Handoff::begin_drain`].
    is_early: bool,
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.slot.streams.fetch_sub(1, Ordering::Relaxed);
        self.slot.early.fetch_sub(self.is_early.into(), Ordering::Relaxed);
    }
}

impl std::fmt::Debug for AcceptedConnection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "AcceptedConnection at {:?}", self.listener)
    }
}

impl Handoff {
    /// Creates the state for at most `cores` data cores, none of which runs yet.
    pub fn new(cores: usize) -> Arc<Handoff> {
        let slots = (0..cores).map(|_| OnceLock::new()).collect();
        Arc::new(Handoff {
            slots,
            slots_used: AtomicUsize::new(0),
            is_draining: AtomicBool::new(false),
        })
    }

    fn slot(&self, core: usize) -> &Arc<CoreSlot> {
        self.slots[core].get_or_init(|| {
            self.slots_used.fetch_max(core + 1, Ordering::Relaxed);
            Arc::new(CoreSlot {
                arrivals: Mailbox::new(limits::HANDOFF_WAITING_MAX),
                streams: AtomicU64::new(0),
                early: AtomicU64::new(0),
                up: AtomicBool::new(false),
            })
        })
    }

    /// Set whether a core takes connections from other cores.
    pub fn set_up(&self, core: usize, up: bool) {
        self.slot(core).up.store(up, Ordering::Relaxed);
    }

    /// Whether a core takes connections from other cores.
    pub(crate) fn is_up(&self, core: usize) -> bool {
        self.slots[core].get().is_some_and(|slot| slot.up.load(Ordering::Relaxed))
    }

    /// Count a stream for `core` until the guard is dropped.
    #[must_use]
    pub fn count(&self, core: usize) -> StreamGuard {
        let slot = Arc::clone(self.slot(core));
        slot.streams.fetch_add(1, Ordering::Relaxed);
        let is_early = !self.is_draining.load(Ordering::Relaxed);
        slot.early.fetch_add(is_early.into(), Ordering::Relaxed);
        StreamGuard { slot, is_early }
    }

    /// Returns the number of streams that a core serves.
    pub fn live(&self, core: usize) -> u64 {
        self.slots[core].get().map_or(0, |slot| slot.streams.load(Ordering::Relaxed))
    }

    /// Whether any core serves a stream.
    pub fn is_busy(&self) -> bool {
        (0..self.slots.len()).any(|core| self.live(core) > 0)
    }

    /// Start a drain: [`Handoff::has_early_streams`] ignores the streams that begin from now on.
    #[doc(hidden)]
    pub fn begin_drain(&self) {
        self.is_draining.store(true, Ordering::Relaxed);
    }

    /// Whether any core serves a stream from before [`Handoff::begin_drain`].
    #[doc(hidden)]
    pub fn has_early_streams(&self) -> bool {
        self.slots
            .iter()
            .filter_map(OnceLock::get)
            .any(|slot| slot.early.load(Ordering::Relaxed) > 0)
    }

    /// Serve the connections that are handed to this core, for as long as the future is polled.
    pub async fn run(self: Arc<Handoff>, core: usize) {
        loop {
            let (arrival, guard) = self.slot(core).arrivals.recv().await;
            runtime::spawn(arrival.serve(guard));
        }
    }

    /// Returns the core that should serve the next stream instead of `core`, if any. A core that is
    /// not up hands every stream over.
    pub(crate) fn choose_other_core(&self, core: usize) -> Option<usize> {
        let own = self.live(core);
        let slots_used = self.slots_used.load(Ordering::Relaxed);
        let up = |other: &usize| *other != core && self.is_up(*other);
        let least = || (0..slots_used).filter(up).min_by_key(|other| self.live(*other));
        if !self.is_up(core) {
            return least();
        }
        if own == 0 || slots_used < 2 {
            return None;
        }
        let best = if slots_used <= COMPARE_ALL_CORES_MAX {
            least()
        } else {
            let draw = || rand::rng().random_range(0..slots_used);
            [draw(), draw()].into_iter().filter(up).min_by_key(|other| self.live(*other))
        };
        best.filter(|best| {
            let other = self.live(*best);
            own > other + other / MARGIN_DIVISOR
        })
    }

    /// Queue a connection for `core`.
    ///
    /// # Errors
    /// Returns the connection if that core's queue is full.
    pub(crate) fn give(
        &self,
        core: usize,
        arrival: AcceptedConnection,
    ) -> Result<(), AcceptedConnection> {
        let guard = self.count(core);
        self.slot(core).arrivals.push((arrival, guard)).map_err(|Full((arrival, _))| arrival)
    }
}

#[cfg(test)]
mod tests {
    use super::Handoff;

    #[test]
    fn streams_that_all_come_to_one_core_end_up_even() {
        for cores in [2, 4, 32] {
            let handoff = Handoff::new(cores);
            (0..cores).for_each(|core| handoff.set_up(core, true));
            let live: Vec<_> = (0..200 * cores)
                .map(|_| handoff.count(handoff.choose_other_core(0).unwrap_or(0)))
                .collect();
            let counts: Vec<u64> = (0..cores).map(|core| handoff.live(core)).collect();
            let least = counts.iter().min();
            let most = counts.iter().max();
            assert!(least.zip(most).is_some_and(|(a, b)| b - a <= b / 10), "{counts:?}");
            drop(live);
            assert!((0..cores).all(|core| handoff.live(core) == 0));
        }
    }

    #[test]
    fn a_core_that_is_down_is_given_nothing() {
        let handoff = Handoff::new(2);
        handoff.set_up(0, true);
        let _live: Vec<_> = (0..10).map(|_| handoff.count(0)).collect();
        assert_eq!(handoff.choose_other_core(0), None);
        handoff.set_up(1, true);
        assert_eq!(handoff.choose_other_core(0), Some(1));
        assert_eq!(handoff.choose_other_core(1), None);
    }

    #[test]
    fn a_core_that_rests_leaves_what_it_accepts_to_others() {
        let handoff = Handoff::new(256);
        (0..2).for_each(|core| handoff.set_up(core, true));
        handoff.set_up(1, false);
        assert_eq!(handoff.choose_other_core(1), Some(0), "though it has no stream itself");
        handoff.set_up(0, false);
        assert_eq!(handoff.choose_other_core(1), None, "it serves what no other can");
    }
}
