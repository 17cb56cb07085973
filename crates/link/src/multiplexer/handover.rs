//! The state of a [`Multiplexer`] that passes to another process with the link's socket:
//!
//! ```text
//!   count | IDs in use | count | IDs held back from reuse | the relay's incomplete last cell
//! ```
//!
//! Each count and each circuit ID has four bytes.

use std::time::Instant;

use tor_bytes::Reader;

use super::{CellSink, LinkParty, Multiplexer};

impl Multiplexer {
    /// Creates the multiplexer of a link whose handshake an earlier process did.
    pub(crate) fn inherited() -> Multiplexer {
        Multiplexer { is_inherited: true, ..Multiplexer::default() }
    }

    /// Exports the state for the other process, whose circuits belonged to the party `guest`. From
    /// now on that process forwards whole cells to this process.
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

    /// Imports the other process's state. Its circuits belong to the party `guest` from now on.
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
