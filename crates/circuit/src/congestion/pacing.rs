//! Spreads a large window over its round trip.
//!
//! After a pause a whole window is free, and no SENDMEs space its cells. A relay closes a circuit
//! that has 1,000 cells in its queue (`circ_max_cell_queue_size_out`), and a guard that has done so
//! five times refuses our address (`dos_num_circ_max_outq`).

use std::time::{Duration, Instant};

use crate::limits::{BURST_CELLS_MAX, PACED_CELLS_MIN};

/// A token bucket of cells.
pub(super) struct Pacer {
    /// When the bucket is full again.
    full_at: Instant,
    /// The time in which it gains a cell; 0 while the window is no larger than the bucket.
    gap_ns: u32,
}

impl Pacer {
    pub(super) fn new(now: Instant) -> Pacer {
        Pacer { full_at: now, gap_ns: 0 }
    }

    /// Let a window through in four fifths of a round trip, so that the window can still grow.
    pub(super) fn set_rate(&mut self, window: u32, round_trip_us: u64) {
        let gap_ns =
            if window > BURST_CELLS_MAX { round_trip_us * 800 / u64::from(window) } else { 0 };
        self.gap_ns = u32::try_from(gap_ns).unwrap_or(u32::MAX);
    }

    /// Cells that may be queued `now`.
    pub(super) fn room(&self, now: Instant) -> u32 {
        if self.gap_ns == 0 {
            return u32::MAX;
        }
        let missing =
            self.full_at.saturating_duration_since(now).as_nanos() / u128::from(self.gap_ns);
        BURST_CELLS_MAX.saturating_sub(u32::try_from(missing).unwrap_or(u32::MAX))
    }

    /// When there is room for [`PACED_CELLS_MIN`], if that is after `now`.
    pub(super) fn waits_until(&self, now: Instant) -> Option<Instant> {
        let at = self.full_at.checked_sub(self.time_for(BURST_CELLS_MAX - PACED_CELLS_MIN))?;
        (self.gap_ns > 0 && at > now).then_some(at)
    }

    pub(super) fn spend(&mut self, cells: u32, now: Instant) {
        self.full_at = self.full_at.max(now) + self.time_for(cells);
    }

    fn time_for(&self, cells: u32) -> Duration {
        Duration::from_nanos(u64::from(self.gap_ns) * u64::from(cells))
    }
}
