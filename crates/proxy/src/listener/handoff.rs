//! Which core serves a connection, and the queues by which it gets there.
//!
//! A connection is handed over before its first byte is read, as a descriptor: the core that
//! accepted it keeps nothing of it. It goes to the core with the fewest streams, if that core has
//! clearly fewer. Of many cores two are drawn and the one with fewer streams is taken (power of two
//! choices). When that core's queue is full, the accepting core serves the connection.

use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use rand::RngExt as _;
use rustbalance_runtime::{self as runtime, Full, Mailbox};

use super::ClientListener;
use crate::limits;

/// With up to this many cores all are compared.
const COMPARE_ALL_CORES_MAX: usize = 8;
/// A core gets a stream if it has fewer than the accepting core, by more than one in this many.
const MARGIN_ONE_OF: u64 = 16;

/// A connection that has been accepted.
pub struct AcceptedConnection {
    pub(crate) fd: OwnedFd,
    pub(crate) listener: Arc<ClientListener>,
}

impl AcceptedConnection {
    /// Serve it to its end, on the calling core.
    pub(crate) async fn serve(self, live: StreamGuard) {
        self.listener.serve(self.fd, live).await;
    }
}

/// One core's part.
#[derive(Debug)]
#[repr(align(128))]
struct Lane {
    /// Connections that were handed to it.
    arrivals: Mailbox<(AcceptedConnection, StreamGuard)>,
    /// Streams that it serves, those that were handed to it included.
    live: AtomicU64,
    /// The streams that began before [`Handoff::begin_drain`].
    early: AtomicU64,
    /// Whether it runs.
    up: AtomicBool,
}

/// All cores.
#[derive(Debug)]
pub struct Handoff {
    /// One for each core that there may be, made when the core first runs.
    lanes: Box<[OnceLock<Arc<Lane>>]>,
    /// One more than the highest number of a core that ever ran.
    reach: AtomicUsize,
    is_draining: AtomicBool,
}

/// A stream that a core serves, until this is dropped.
#[derive(Debug)]
pub struct StreamGuard {
    lane: Arc<Lane>,
    is_early: bool,
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.lane.live.fetch_sub(1, Ordering::Relaxed);
        self.lane.early.fetch_sub(self.is_early.into(), Ordering::Relaxed);
    }
}

impl std::fmt::Debug for AcceptedConnection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "AcceptedConnection at {:?}", self.listener)
    }
}

impl Handoff {
    /// For at most so many data cores, none of which runs yet.
    pub fn new(cores: usize) -> Arc<Handoff> {
        let lanes = (0..cores).map(|_| OnceLock::new()).collect();
        Arc::new(Handoff { lanes, reach: AtomicUsize::new(0), is_draining: AtomicBool::new(false) })
    }

    fn lane(&self, core: usize) -> &Arc<Lane> {
        self.lanes[core].get_or_init(|| {
            self.reach.fetch_max(core + 1, Ordering::Relaxed);
            Arc::new(Lane {
                arrivals: Mailbox::new(limits::HANDOFF_WAITING_MAX),
                live: AtomicU64::new(0),
                early: AtomicU64::new(0),
                up: AtomicBool::new(false),
            })
        })
    }

    /// A core takes connections from others, or takes none any more.
    pub fn set_up(&self, core: usize, up: bool) {
        self.lane(core).up.store(up, Ordering::Relaxed);
    }

    /// Whether a core takes connections from others.
    pub(crate) fn is_up(&self, core: usize) -> bool {
        self.lanes[core].get().is_some_and(|lane| lane.up.load(Ordering::Relaxed))
    }

    /// A stream is served by this core until the guard is dropped.
    #[must_use]
    pub fn count(&self, core: usize) -> StreamGuard {
        let lane = Arc::clone(self.lane(core));
        lane.live.fetch_add(1, Ordering::Relaxed);
        let is_early = !self.is_draining.load(Ordering::Relaxed);
        lane.early.fetch_add(is_early.into(), Ordering::Relaxed);
        StreamGuard { lane, is_early }
    }

    /// Streams that a core serves.
    pub fn live(&self, core: usize) -> u64 {
        self.lanes[core].get().map_or(0, |lane| lane.live.load(Ordering::Relaxed))
    }

    /// Whether any core serves a stream.
    pub fn is_busy(&self) -> bool {
        (0..self.lanes.len()).any(|core| self.live(core) > 0)
    }

    /// Tell the streams that are open now from those that begin later.
    #[doc(hidden)]
    pub fn begin_drain(&self) {
        self.is_draining.store(true, Ordering::Relaxed);
    }

    /// Whether any core serves a stream from before [`Handoff::begin_drain`].
    #[doc(hidden)]
    pub fn has_early_streams(&self) -> bool {
        self.lanes
            .iter()
            .filter_map(OnceLock::get)
            .any(|lane| lane.early.load(Ordering::Relaxed) > 0)
    }

    /// Serve the connections that are handed to this core, for as long as the future is polled.
    pub async fn run(self: Arc<Handoff>, core: usize) {
        loop {
            let (arrival, live) = self.lane(core).arrivals.recv().await;
            runtime::spawn(arrival.serve(live));
        }
    }

    /// The core that should serve the next stream instead of this one. A core that is not up hands
    /// every stream over.
    pub(crate) fn other_than(&self, core: usize) -> Option<usize> {
        let own = self.live(core);
        let reach = self.reach.load(Ordering::Relaxed);
        let up = |other: &usize| *other != core && self.is_up(*other);
        let least = || (0..reach).filter(up).min_by_key(|other| self.live(*other));
        if !self.is_up(core) {
            return least();
        }
        if own == 0 || reach < 2 {
            return None;
        }
        let best = if reach <= COMPARE_ALL_CORES_MAX {
            least()
        } else {
            let draw = || rand::rng().random_range(0..reach);
            [draw(), draw()].into_iter().filter(up).min_by_key(|other| self.live(*other))
        };
        best.filter(|best| {
            let other = self.live(*best);
            own > other + other / MARGIN_ONE_OF
        })
    }

    /// Give a connection to this core.
    ///
    /// # Errors
    /// The connection, when its queue is full.
    pub(crate) fn give(
        &self,
        core: usize,
        arrival: AcceptedConnection,
    ) -> Result<(), AcceptedConnection> {
        let live = self.count(core);
        self.lane(core).arrivals.push((arrival, live)).map_err(|Full((arrival, _))| arrival)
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
                .map(|_| handoff.count(handoff.other_than(0).unwrap_or(0)))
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
        assert_eq!(handoff.other_than(0), None);
        handoff.set_up(1, true);
        assert_eq!(handoff.other_than(0), Some(1));
        assert_eq!(handoff.other_than(1), None);
    }

    #[test]
    fn a_core_that_rests_leaves_what_it_accepts_to_others() {
        let handoff = Handoff::new(256);
        (0..2).for_each(|core| handoff.set_up(core, true));
        handoff.set_up(1, false);
        assert_eq!(handoff.other_than(1), Some(0), "though it has no stream itself");
        handoff.set_up(0, false);
        assert_eq!(handoff.other_than(1), None, "it serves what no other can");
    }
}
