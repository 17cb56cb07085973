//! Balances a listener's connections over the data cores. The core that accepts a connection either
//! serves it, or hands it to a less loaded core.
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
/// A connection is handed over only if the accepting core has more streams than the other core, by
/// more than 1/16 of the other core's count.
const MARGIN_DIVISOR: u64 = 16;

/// A connection that has been accepted.
pub(crate) struct AcceptedConnection {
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
    queue: Mailbox<(AcceptedConnection, StreamGuard)>,
    /// Streams that this core serves, including the connections in `queue`.
    streams: AtomicU64,
    /// The number of those streams that began before [`Handoff::begin_drain`].
    pre_drain_streams: AtomicU64,
    /// Whether this core takes connections from other cores.
    up: AtomicBool,
}

/// The queues and stream counts of all cores.
#[derive(Debug)]
pub struct Handoff {
    /// A slot for each possible core, created when the core first runs.
    slots: Box<[OnceLock<Arc<CoreSlot>>]>,
    /// One more than the highest number of a core that ever ran.
    slots_used: AtomicUsize,
    /// Whether [`Handoff::begin_drain`] was called.
    is_draining: AtomicBool,
}

/// Counts a stream for its core, until it is dropped.
#[derive(Debug)]
pub struct StreamGuard {
    slot: Arc<CoreSlot>,
    /// Whether the stream began before [`Handoff::begin_drain`].
    is_pre_drain: bool,
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.slot.streams.fetch_sub(1, Ordering::Relaxed);
        self.slot.pre_drain_streams.fetch_sub(self.is_pre_drain.into(), Ordering::Relaxed);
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
                queue: Mailbox::new(limits::HANDOFF_WAITING_MAX),
                streams: AtomicU64::new(0),
                pre_drain_streams: AtomicU64::new(0),
                up: AtomicBool::new(false),
            })
        })
    }

    /// Set whether a core is *up*: whether it takes connections from other cores.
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
        let is_pre_drain = !self.is_draining.load(Ordering::Relaxed);
        slot.pre_drain_streams.fetch_add(is_pre_drain.into(), Ordering::Relaxed);
        StreamGuard { slot, is_pre_drain }
    }

    /// Returns the number of streams that a core serves.
    pub fn live(&self, core: usize) -> u64 {
        self.slots[core].get().map_or(0, |slot| slot.streams.load(Ordering::Relaxed))
    }

    /// Returns the number of streams that all cores serve.
    pub fn streams(&self) -> u64 {
        (0..self.slots.len()).map(|core| self.live(core)).sum()
    }

    /// Whether any core serves a stream.
    pub fn is_busy(&self) -> bool {
        self.streams() > 0
    }

    /// Marks the start of a drain, in which the process waits for its open streams to end.
    /// [`Handoff::has_early_streams`] ignores the streams that begin from now on.
    pub fn begin_drain(&self) {
        self.is_draining.store(true, Ordering::Relaxed);
    }

    /// Whether any core serves a stream from before [`Handoff::begin_drain`].
    pub fn has_early_streams(&self) -> bool {
        self.slots
            .iter()
            .filter_map(OnceLock::get)
            .any(|slot| slot.pre_drain_streams.load(Ordering::Relaxed) > 0)
    }

    /// Serve the connections that are handed to this core, for as long as the future is polled.
    pub async fn run(self: Arc<Handoff>, core: usize) {
        loop {
            let (connection, guard) = self.slot(core).queue.recv().await;
            runtime::spawn(connection.serve(guard));
        }
    }

    /// Returns the core that should serve the next stream instead of `core`, if any. If `core` is
    /// not up (see [`Handoff::set_up`]), the result is the least loaded core that is up.
    pub(crate) fn choose_other_core(&self, core: usize) -> Option<usize> {
        let own_streams = self.live(core);
        let slots_used = self.slots_used.load(Ordering::Relaxed);
        let is_candidate = |other: &usize| *other != core && self.is_up(*other);
        let least_loaded =
            || (0..slots_used).filter(is_candidate).min_by_key(|other| self.live(*other));
        if !self.is_up(core) {
            return least_loaded();
        }
        if own_streams == 0 || slots_used < 2 {
            return None;
        }
        let best = if slots_used <= COMPARE_ALL_CORES_MAX {
            least_loaded()
        } else {
            let draw = || rand::rng().random_range(0..slots_used);
            [draw(), draw()].into_iter().filter(is_candidate).min_by_key(|other| self.live(*other))
        };
        best.filter(|best| {
            let best_streams = self.live(*best);
            own_streams > best_streams + best_streams / MARGIN_DIVISOR
        })
    }

    /// Queue a connection for `core`.
    ///
    /// # Errors
    /// Returns the connection if that core's queue is full.
    pub(crate) fn hand_over(
        &self,
        core: usize,
        connection: AcceptedConnection,
    ) -> Result<(), AcceptedConnection> {
        let guard = self.count(core);
        self.slot(core).queue.push((connection, guard)).map_err(|Full((connection, _))| connection)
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
