//! The state that a circuit has in addition if we are its client, and the other end is a service.

use crate::limits;

/// No stream ID is used twice, so a late message cannot reach another visitor's stream.
pub(crate) struct Outgoing {
    /// The IDs follow each other from a random start, as in C tor and arti.
    id_offset: u16,
    begun_streams: u16,
    /// The cells that may still come for streams that we have ended.
    late_cells_left: u32,
    /// Wraps around.
    pub(crate) received_cells: u32,
}

impl Outgoing {
    /// `id_offset` is below `u16::MAX`.
    pub(crate) fn new(id_offset: u16) -> Outgoing {
        Outgoing { id_offset, begun_streams: 0, late_cells_left: 0, received_cells: 0 }
    }

    pub(crate) fn next_id(&mut self) -> Option<u16> {
        let index = self.begun_streams;
        self.begun_streams = index.checked_add(1)?;
        Some(((u32::from(self.id_offset) + u32::from(index)) % u32::from(u16::MAX)) as u16 + 1)
    }

    /// Records our END, which the service's cells may cross.
    pub(crate) fn note_ended(&mut self) {
        let cells = self.late_cells_left + u32::from(limits::IN_FLIGHT_CELLS_MAX);
        self.late_cells_left = cells.min(limits::LATE_CELLS_MAX);
    }

    /// Counts a cell for a stream that is not open; returns whether it may have crossed an END.
    pub(crate) fn note_late_cell(&mut self) -> bool {
        let is_expected = self.late_cells_left > 0;
        self.late_cells_left -= u32::from(is_expected);
        is_expected
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::Outgoing;

    #[test]
    fn only_so_many_cells_may_come_for_ended_streams() {
        for (ended, cells) in [(0, 0), (1, 8192), (1000, crate::limits::LATE_CELLS_MAX as usize)] {
            let mut outgoing = Outgoing::new(0);
            (0..ended).for_each(|_| outgoing.note_ended());
            assert_eq!((0..).take_while(|_| outgoing.note_late_cell()).count(), cells);
        }
    }

    #[test]
    fn each_stream_id_but_zero_is_used_once_from_any_start() {
        for id_offset in [0, 1, 40_000, u16::MAX - 1] {
            let mut outgoing = Outgoing::new(id_offset);
            let mut ids = BTreeSet::new();
            while let Some(id) = outgoing.next_id() {
                assert!(id != 0 && ids.insert(id), "{id}");
            }
            assert_eq!(ids.len(), usize::from(u16::MAX));
        }
    }
}
