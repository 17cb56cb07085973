//! Pacing: spreads the cells of a circuit's large congestion window over one round trip.
//!
//! While a circuit is busy, the arriving SENDMEs space out its cells. After a pause the whole
//! window is free, and without pacing it would be sent in one burst. But a relay closes a circuit
//! that has 1,000 cells in its queue (`circ_max_cell_queue_size_out`). A guard that has closed five
//! of our circuits for that reason refuses our address (`dos_num_circ_max_outq`).

use std::time::{Duration, Instant};

use crate::limits::{BURST_CELLS_MAX, PACED_CELLS_MIN};

/// A token bucket that holds up to [`BURST_CELLS_MAX`] tokens. Each queued cell takes one token.
pub(super) struct Pacer {
    /// When the bucket is full again.
    full_at: Instant,
    /// The time in which the bucket gains one token. 0 turns pacing off, which is the case while
    /// the congestion window is no larger than the bucket.
    ns_per_cell: u32,
}

impl Pacer {
    pub(super) fn new(now: Instant) -> Pacer {
        Pacer { full_at: now, ns_per_cell: 0 }
    }

    /// Set the rate so that `window` cells take four fifths of a round trip. The rate is a little
    /// higher than one window per round trip, so that the window can still grow.
    pub(super) fn set_rate(&mut self, window: u32, round_trip_us: u64) {
        // The factor 800 is four fifths of the 1,000 nanoseconds in a microsecond.
        let ns_per_cell =
            if window > BURST_CELLS_MAX { round_trip_us * 800 / u64::from(window) } else { 0 };
        self.ns_per_cell = u32::try_from(ns_per_cell).unwrap_or(u32::MAX);
    }

    /// Returns how many cells may be queued at the time `now`.
    pub(super) fn room(&self, now: Instant) -> u32 {
        if self.ns_per_cell == 0 {
            return u32::MAX;
        }
        let until_full_ns = self.full_at.saturating_duration_since(now).as_nanos();
        let missing_tokens = until_full_ns / u128::from(self.ns_per_cell);
        BURST_CELLS_MAX.saturating_sub(u32::try_from(missing_tokens).unwrap_or(u32::MAX))
    }

    /// Returns the time at which the bucket will hold [`PACED_CELLS_MIN`] tokens; `None` if it does
    /// so already, or if pacing is off.
    pub(super) fn waits_until(&self, now: Instant) -> Option<Instant> {
        let at = self.full_at.checked_sub(self.refill_time(BURST_CELLS_MAX - PACED_CELLS_MIN))?;
        (self.ns_per_cell > 0 && at > now).then_some(at)
    }

    /// Take the tokens for `cells` cells from the bucket.
    pub(super) fn spend(&mut self, cells: u32, now: Instant) {
        self.full_at = self.full_at.max(now) + self.refill_time(cells);
    }

    /// Returns the time in which the bucket gains the tokens for `cells` cells.
    fn refill_time(&self, cells: u32) -> Duration {
        Duration::from_nanos(u64::from(self.ns_per_cell) * u64::from(cells))
    }
}
