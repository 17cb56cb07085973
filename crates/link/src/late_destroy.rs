//! Holds back each DESTROY cell that a relay sends on one of arti's circuits, and passes it to arti
//! [`limits::DESTROY_HELD_MS`] later. This works around a race in arti.
//!
//! The race: a circuit has just ended on our side, arti's reactor for the link has not yet handled
//! that end, and a DESTROY for the circuit arrives. tor-proto 0.47 then closes the link with all
//! its circuits (arti's issue 269; the log shows "Programming error"). Both sides often end a
//! circuit for the same reason at the same time, and a client can cause that on purpose. The delay
//! gives the reactor time to handle the local end first.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use rustbalance_circuit::cell::{BODY_AT, CELL_BYTES};

use crate::limits;

/// The delayed DESTROY cells, oldest first. Each entry has the due time and the cell's first bytes:
/// circuit ID, command and reason.
#[derive(Default)]
pub(crate) struct LateDestroys(VecDeque<(Instant, [u8; BODY_AT + 1])>);

impl LateDestroys {
    /// Queues a received DESTROY cell until its delay has passed.
    pub(crate) fn hold(&mut self, cell: &[u8], now: Instant) {
        let due = now + Duration::from_millis(limits::DESTROY_HELD_MS);
        self.0.extend(cell.first_chunk().map(|head| (due, *head)));
    }

    /// Returns when the oldest cell is due.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.0.front().map(|(due, _)| *due)
    }

    /// Appends the due cells to `for_arti`. If too many cells are waiting, the oldest are released
    /// early.
    pub(crate) fn release(&mut self, for_arti: &mut Vec<u8>, now: Instant) {
        while let Some((due, head)) = self.0.front()
            && (*due <= now || self.0.len() > limits::DESTROYS_HELD_MAX)
        {
            for_arti.extend_from_slice(head);
            for_arti.resize(for_arti.len() + CELL_BYTES - head.len(), 0);
            self.0.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_circuit::cell::{self, BODY_AT, command};
    use rustbalance_types::clock;

    use super::LateDestroys;
    use crate::limits::{DESTROY_HELD_MS, DESTROYS_HELD_MAX};

    #[test]
    fn destroys_come_late_in_order_and_with_their_reasons_unless_too_many_are_held() {
        let start = clock::now();
        let mut held = LateDestroys::default();
        let mut cells = Vec::new();
        for id in 0..DESTROYS_HELD_MAX + 2 {
            cells.push(cell::empty(id as u32, command::DESTROY));
            cells[id][BODY_AT] = id as u8;
            held.hold(&cells[id], start);
        }
        let mut arti = Vec::new();
        held.release(&mut arti, start + Duration::from_millis(DESTROY_HELD_MS - 1));
        assert!(arti == cells[..2].concat());
        held.release(&mut arti, start + Duration::from_millis(DESTROY_HELD_MS));
        assert!(arti == cells.concat() && held.due().is_none());
    }
}
