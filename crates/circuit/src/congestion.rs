//! The window of a circuit's virtual hop, and its SENDMEs (tor-spec, "Flow control").
//!
//! Only DATA cells count. After every `increment` cells the receiver sends a SENDME with the tag of
//! the last cell, which proves that the receiver has read these cells.

mod pacing;
mod vegas;

use std::collections::VecDeque;
use std::time::Instant;

use subtle::ConstantTimeEq as _;

use self::pacing::Pacer;
use self::vegas::{Signals, Vegas};
use crate::crypto::Tag;
use crate::event::CloseCause;
use crate::limits;
use crate::parameters::{Parameters, VegasParameters};

/// Cells for each SENDME without congestion control.
const FIXED_INCREMENT: u32 = 100;

/// The flow-control state of one circuit, for both directions.
pub(crate) struct Window {
    /// The congestion controller; `None` for a fixed window.
    vegas: Option<Vegas>,
    /// Spreads the cells of a large window over time.
    pacer: Pacer,
    /// The window size in cells, without congestion control.
    fixed: u32,
    /// Cells for each SENDME.
    increment: u32,
    /// Cells that wait for the link.
    queued: u32,
    /// Cells that were sent and are not acknowledged.
    in_flight: u32,
    /// The total of acknowledged cells; wraps around.
    pub(crate) acknowledged: u32,
    /// The tags of the expected SENDMEs, each with the time at which its cell was sent.
    expected: VecDeque<(Tag, Instant)>,
    /// Cells that were received since our last SENDME.
    received: u32,
    /// The tags of the SENDMEs that we owe.
    owed: VecDeque<Tag>,
    /// Whether the last write has found the window too small. If so, the whole window is reported
    /// to Vegas as in use: several SENDMEs may arrive before the next write, and `in_flight` would
    /// then make the window look unused.
    pub(crate) is_limiting: bool,
}

impl Window {
    /// Returns the window of a circuit that has carried no cell yet.
    pub(crate) fn new(parameters: &Parameters, now: Instant) -> Window {
        Window {
            vegas: parameters.vegas.map(Vegas::new),
            pacer: Pacer::new(now),
            fixed: parameters.fixed_window,
            increment: parameters.vegas.map_or(FIXED_INCREMENT, |vegas| vegas.sendme_inc.max(1)),
            queued: 0,
            in_flight: 0,
            acknowledged: 0,
            expected: VecDeque::new(),
            received: 0,
            owed: VecDeque::new(),
            is_limiting: false,
        }
    }

    /// The parameters of congestion control, if the circuit has it.
    pub(crate) fn congestion_control(&self) -> Option<&VegasParameters> {
        self.vegas.as_ref().map(Vegas::parameters)
    }

    /// Whether the shortest round trip is known to be so long that a short delay, to share a batch
    /// with other circuits, hardly matters.
    pub(crate) fn is_slow(&self) -> bool {
        let round_trip_us = self.vegas.as_ref().map_or(0, Vegas::least_round_trip_us);
        round_trip_us >= 1000 * limits::SLOW_ROUND_TRIP_MS
    }

    /// Returns the number of sent cells for which a SENDME is expected.
    pub(crate) fn unacknowledged(&self) -> usize {
        self.expected.len() * self.increment as usize
    }

    /// Returns how many cells the window allows to be queued now.
    pub(crate) fn room(&self) -> usize {
        let window = self.vegas.as_ref().map_or(self.fixed, Vegas::window);
        window.saturating_sub(self.in_flight + self.queued) as usize
    }

    /// Returns how many cells both the window and pacing allow now.
    pub(crate) fn paced_room(&self, now: Instant) -> usize {
        self.room().min(self.pacer.room(now) as usize)
    }

    /// Returns when pacing allows enough cells to wake a writer, if that is after `now`.
    pub(crate) fn paced_until(&self, now: Instant) -> Option<Instant> {
        self.pacer.waits_until(now)
    }

    /// Charge `cells` newly queued cells to the pacer.
    pub(crate) fn note_paced(&mut self, cells: usize, now: Instant) {
        self.pacer.spend(cells as u32, now);
    }

    /// Record that `cells` more cells wait for the link.
    pub(crate) fn note_queued(&mut self, cells: usize) {
        self.queued += cells as u32;
    }

    /// Record that a DATA cell with this tag was sent.
    pub(crate) fn note_sent(&mut self, tag: &Tag, now: Instant) {
        self.queued -= 1;
        self.in_flight += 1;
        if self.in_flight.is_multiple_of(self.increment) {
            self.expected.push_back((*tag, now));
        }
    }

    /// Handle a received SENDME. `is_blocked` is true while the circuit's link accepts no cells.
    pub(crate) fn acknowledge(
        &mut self,
        tag: &[u8],
        is_blocked: bool,
        now: Instant,
    ) -> Result<(), CloseCause> {
        let (expected, sent_at) = self.expected.pop_front().ok_or(CloseCause::Sendme)?;
        if !bool::from(expected[..].ct_eq(tag)) {
            return Err(CloseCause::Sendme);
        }
        if let Some(vegas) = &mut self.vegas {
            vegas.acknowledge(&Signals {
                round_trip: now.saturating_duration_since(sent_at),
                used: if self.is_limiting { vegas.window() } else { self.in_flight },
                is_blocked,
            });
            self.pacer.set_rate(vegas.window(), vegas.least_round_trip_us());
        }
        self.in_flight -= self.increment;
        self.acknowledged = self.acknowledged.wrapping_add(self.increment);
        Ok(())
    }

    /// Free the unused capacity of the tag queues.
    pub(crate) fn trim(&mut self) {
        self.expected.shrink_to_fit();
        self.owed.shrink_to_fit();
    }

    /// Record that a DATA cell with this tag was received.
    pub(crate) fn note_received(&mut self, tag: &Tag) -> Result<(), CloseCause> {
        self.received += 1;
        let unacknowledged = self.owed.len() as u32 * self.increment + self.received;
        if self.received == self.increment {
            self.received = 0;
            self.owed.push_back(*tag);
        }
        let is_within = unacknowledged <= u32::from(limits::IN_FLIGHT_CELLS_MAX);
        is_within.then_some(()).ok_or(CloseCause::Window)
    }

    /// Take the tag for the next SENDME that we owe.
    pub(crate) fn take_owed(&mut self) -> Option<Tag> {
        self.owed.pop_front()
    }
}
