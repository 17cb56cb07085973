//! Exports and imports the state of a [`Multiplexer`]. A process sends this state to another one
//! when it hands a link's socket over. The format is:
//!
//! ```text
//!   count | circuit IDs in use | count | circuit IDs held back from reuse | partial cell
//! ```
//!
//! Each count and each ID has four bytes. The partial cell is the start of a cell from the relay
//! whose end has not arrived yet.
//!
//! The process without the socket is the *guest*. It sends and receives its cells through the other
//! process, whose multiplexer treats it as one more party (an owner of circuits).

use std::time::Instant;

use tor_bytes::Reader;

use super::{CellSink, LinkParty, Multiplexer};

impl Multiplexer {
    /// Creates the multiplexer for a link that an earlier process has opened.
    pub(crate) fn inherited() -> Multiplexer {
        Multiplexer { is_inherited: true, ..Multiplexer::default() }
    }

    /// Exports the state. The IDs of `guest`, the other process, are left out,
    /// since that process knows them. The partial cell moves out too: from now on the other process
    /// reads from the relay, and forwards only whole cells to this process.
    pub(crate) fn export(&mut self, guest: LinkParty) -> Vec<u8> {
        self.ids.owners.retain(|_, owner| *owner != Some(guest));
        let mut state = Vec::new();
        for is_in_use in [true, false] {
            let ids = self.ids.owners.iter().filter(|(_, owner)| owner.is_some() == is_in_use);
            state.extend((ids.clone().count() as u32).to_be_bytes());
            state.extend(ids.flat_map(|(id, _)| id.to_be_bytes()));
        }
        state.append(&mut self.inward.partial);
        state
    }

    /// Imports the state. The other process's circuits are assigned to `guest`.
    pub(crate) fn import(
        &mut self,
        mut state: Reader<'_>,
        guest: LinkParty,
        now: Instant,
        sink: &mut impl CellSink,
    ) -> tor_bytes::Result<()> {
        for _ in 0..state.take_u32()? {
            self.ids.owners.insert(state.take_u32()?, Some(guest));
        }
        for _ in 0..state.take_u32()? {
            self.ids.hold(state.take_u32()?, now);
        }
        self.receive(state.into_rest(), now, sink);
        Ok(())
    }
}
