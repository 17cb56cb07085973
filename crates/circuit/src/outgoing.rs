//! The state that a circuit has in addition if we are its client, and the other end is a service.

/// No stream ID is used twice, so a late message cannot reach another visitor's stream.
pub(crate) struct Outgoing {
    /// The IDs follow each other from a random start, as in C tor and arti.
    id_offset: u16,
    begun_streams: u16,
    /// Wraps around.
    pub(crate) received_cells: u32,
}

impl Outgoing {
    /// `id_offset` is below `u16::MAX`.
    pub(crate) fn new(id_offset: u16) -> Outgoing {
        Outgoing { id_offset, begun_streams: 0, received_cells: 0 }
    }

    pub(crate) fn next_id(&mut self) -> Option<u16> {
        let index = self.begun_streams;
        self.begun_streams = index.checked_add(1)?;
        Some(((u32::from(self.id_offset) + u32::from(index)) % u32::from(u16::MAX)) as u16 + 1)
    }

    /// `id` is not 0.
    pub(crate) fn has_used(&self, id: u16) -> bool {
        let ids = u32::from(u16::MAX);
        (u32::from(id) - 1 + ids - u32::from(self.id_offset)) % ids < u32::from(self.begun_streams)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::Outgoing;

    #[test]
    fn each_stream_id_but_zero_is_used_once_from_any_start() {
        for id_offset in [0, 1, 40_000, u16::MAX - 1] {
            let mut outgoing = Outgoing::new(id_offset);
            let mut ids = BTreeSet::new();
            while let Some(id) = outgoing.next_id() {
                assert!(id != 0 && ids.insert(id) && outgoing.has_used(id), "{id}");
                let next = id % u16::MAX + 1;
                assert_eq!(outgoing.has_used(next), ids.contains(&next), "{next}");
            }
            assert_eq!(ids.len(), usize::from(u16::MAX));
        }
    }
}
