//! Routes the cells of one link by circuit ID, so that several *parties* can share the link. The
//! parties are arti and RustBalance's own circuit engines, one on each data thread. They share it
//! because a second link could trigger the relay's denial-of-service defence.
//!
//! Each party chooses its IDs at random from the whole range, so the relay cannot tell the parties
//! apart. An ID belongs to the party that sent its CREATE, until a DESTROY in either direction. A
//! CREATE for an ID in use is not sent, and is answered locally with DESTROY. Received cells
//! without an owner go to arti, which also does the link's handshake.

mod framing;
mod handover;
mod padding;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use rand::Rng;
use rustbalance_circuit::cell::{self, CELL_BYTES, command};

pub(crate) use self::framing::Framer;
pub use self::framing::LinkCell;
use self::padding::Padding;
use crate::limits;

/// arti's VERSIONS cell. It lacks version 3, and so is shorter than C tor's.
pub(crate) const ARTI_VERSIONS: [u8; 9] = [0, 0, command::VERSIONS, 0, 4, 0, 4, 0, 5];
/// The cell that is sent in its place; a client's cell is in no transcript. If a relay has neither
/// version 4 nor 5, arti closes the link.
pub(crate) const C_TOR_VERSIONS: [u8; 11] = [0, 0, command::VERSIONS, 0, 6, 0, 3, 0, 4, 0, 5];

/// An owner of circuits on a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkParty {
    /// arti's reactor of the link.
    Arti,
    /// An engine, by the number that the caller has given it.
    Engine(u32),
}

/// The callbacks through which a [`Multiplexer`] delivers and reports cells.
pub trait CellSink {
    /// Called with a received cell for `party`. An engine gets only cells of fixed length.
    fn received(&mut self, party: LinkParty, cell: LinkCell<'_>);

    /// Called when a CREATE of `party` is not sent because its circuit ID is not free. `destroy` is
    /// a locally made DESTROY that must be delivered to `party` as the answer. Each DESTROY that
    /// arti sends is answered in the same way.
    fn refused(&mut self, party: LinkParty, destroy: LinkCell<'_>);

    /// Called with each cell that a party sends to the relay.
    fn sent(&mut self, cell: LinkCell<'_>);
}

/// Routes the cells of one link.
#[derive(Default)]
pub struct Multiplexer {
    /// Splits the relay's bytes into cells.
    inward: Framer,
    /// Splits arti's bytes into cells.
    outward: Framer,
    /// The owner of each circuit ID.
    ids: Ids,
    /// The padding timer.
    padding: Padding,
    /// Whether the link was inherited from another process. That process has done the
    /// handshake, so arti's handshake cells are not sent to the relay.
    is_inherited: bool,
}

/// The circuit IDs of a link.
#[derive(Default)]
struct Ids {
    /// The owner of each ID; `None` while the ID is held back from reuse after its DESTROY.
    owners: HashMap<u32, Option<LinkParty>>,
    /// The IDs that are held back from reuse, each with the time at which it becomes free; the
    /// earliest first.
    held: VecDeque<(Instant, u32)>,
}

impl Multiplexer {
    /// Routes the cells in `bytes`, received from the relay, to `sink`.
    pub fn receive(&mut self, bytes: &[u8], now: Instant, sink: &mut impl CellSink) {
        if !bytes.is_empty() {
            self.padding.note_active(now);
        }
        let ids = &mut self.ids;
        // Cache the last lookup: the cells of a circuit often follow each other.
        let mut last_lookup = None;
        self.inward.read(bytes, |cell| {
            let owner = match last_lookup {
                Some((circuit, owner)) if circuit == cell.circuit => owner,
                _ => ids.owners.get(&cell.circuit).copied().unwrap_or(Some(LinkParty::Arti)),
            };
            last_lookup = Some((cell.circuit, owner));
            // Drop the cells of a circuit that was recently destroyed.
            let Some(owner) = owner else { return };
            if cell.command == command::DESTROY && ids.destroy(cell.circuit, owner, now) {
                last_lookup = None;
            }
            sink.received(owner, cell);
        });
    }

    /// Splits the bytes that arti has written into cells, and appends the cells to send to `wire`.
    pub fn send_for_arti(
        &mut self,
        bytes: &[u8],
        wire: &mut Vec<u8>,
        now: Instant,
        sink: &mut impl CellSink,
    ) {
        self.outward.read(bytes, |cell| {
            // After `take_over_padding`, arti's own PADDING cells are dropped.
            let is_dropped = self.padding.note_arti_cell(cell.command == command::PADDING, now);
            if self.is_inherited && matches!(cell.command, command::VERSIONS | command::NETINFO) {
                // Report the handshake cell as sent, but do not send it.
                sink.sent(cell);
            } else if !is_dropped && self.ids.admit(LinkParty::Arti, cell, now, sink) {
                let is_versions = cell.bytes == ARTI_VERSIONS;
                wire.extend_from_slice(if is_versions { &C_TOR_VERSIONS } else { cell.bytes });
                self.padding.note_sent(now);
            }
            // arti keeps an entry for a circuit that it has closed until it receives a DESTROY,
            // which no relay sends in answer. The entries would pile up for the life of the link.
            if cell.command == command::DESTROY {
                sink.refused(LinkParty::Arti, cell);
            }
        });
    }

    /// Filters an engine's cells in `wire` in place, removing the cells that must not be sent.
    pub fn send_for_engine(
        &mut self,
        engine: u32,
        wire: &mut Vec<u8>,
        now: Instant,
        sink: &mut impl CellSink,
    ) {
        let (cells, _) = wire.as_chunks_mut::<CELL_BYTES>();
        let mut kept_count = 0;
        for at in 0..cells.len() {
            if self.ids.admit(LinkParty::Engine(engine), LinkCell::new(&cells[at]), now, sink) {
                if kept_count < at {
                    cells[kept_count] = cells[at];
                }
                kept_count += 1;
            }
        }
        wire.truncate(kept_count * CELL_BYTES);
        if kept_count > 0 {
            self.padding.note_sent(now);
        }
    }

    /// Removes an engine, and appends a DESTROY for each of its circuits to `wire`.
    pub fn remove_engine(
        &mut self,
        engine: u32,
        wire: &mut Vec<u8>,
        now: Instant,
        sink: &mut impl CellSink,
    ) {
        let party = LinkParty::Engine(engine);
        let owned = self.ids.owners.iter().filter(|(_, owner)| **owner == Some(party));
        for id in owned.map(|(id, _)| *id).collect::<Vec<u32>>() {
            let destroy = cell::empty(id, command::DESTROY);
            self.ids.admit(party, LinkCell::new(&destroy), now, sink);
            wire.extend_from_slice(&destroy);
            self.padding.note_sent(now);
        }
    }

    /// Takes over the link's padding from arti, whose timer sees only arti's own cells. `range` is
    /// the shortest and the longest idle time before a PADDING cell: the consensus's `nf_ito_low`
    /// and `nf_ito_high`.
    pub fn take_over_padding(&mut self, range: (Duration, Duration)) {
        self.padding.range = Some(range);
    }

    /// Appends a PADDING to `wire` if one is due. Returns the deadline for the next call.
    pub fn pad(&mut self, wire: &mut Vec<u8>, now: Instant, rng: &mut impl Rng) -> Option<Instant> {
        if self.padding.due(now, rng)? <= now {
            wire.extend_from_slice(&cell::empty(0, command::PADDING));
            self.padding.note_sent(now);
        }
        self.padding.next_check(now, rng)
    }

    /// Appends a PADDING to `wire` if the keepalive is due. Returns the deadline for the next call.
    pub(crate) fn keep_alive(&mut self, wire: &mut Vec<u8>, now: Instant) -> Instant {
        if self.padding.keepalive_due(now) <= now {
            wire.extend_from_slice(&cell::empty(0, command::PADDING));
            self.padding.note_sent(now);
        }
        self.padding.keepalive_due(now)
    }
}

impl Ids {
    /// Returns whether a party's cell may be sent, and updates the owners for a CREATE or a
    /// DESTROY.
    fn admit(
        &mut self,
        party: LinkParty,
        cell: LinkCell<'_>,
        now: Instant,
        sink: &mut impl CellSink,
    ) -> bool {
        let id = cell.circuit;
        let is_sent = match cell.command {
            command::CREATE2 | command::CREATE_FAST => {
                self.expire(now);
                let is_free = id != 0 && !self.owners.contains_key(&id);
                if is_free {
                    self.owners.insert(id, Some(party));
                } else {
                    sink.refused(party, LinkCell::new(&cell::empty(id, command::DESTROY)));
                }
                is_free
            }
            // arti also sends DESTROY for IDs that it reserved and never used. Drop such a cell.
            command::DESTROY => self.destroy(id, party, now),
            _ => true,
        };
        if is_sent {
            sink.sent(cell);
        }
        is_sent
    }

    /// Handles a DESTROY: if `party` owns `id`, holds the ID back from reuse and returns true.
    fn destroy(&mut self, id: u32, party: LinkParty, now: Instant) -> bool {
        let is_owner = self.owners.get(&id) == Some(&Some(party));
        if is_owner {
            self.hold(id, now);
        }
        is_owner
    }

    /// Keeps `id` from being reused for `ID_HELD_SECONDS`.
    fn hold(&mut self, id: u32, now: Instant) {
        self.owners.insert(id, None);
        self.held.push_back((now + Duration::from_secs(limits::ID_HELD_SECONDS), id));
    }

    /// Frees the IDs that have been held back for long enough.
    fn expire(&mut self, now: Instant) {
        while let Some(&(until, id)) = self.held.front()
            && until <= now
        {
            // In a hand-over, this process imports the IDs of the other process. That can give a
            // held ID an owner again, and such an ID must stay in `owners`.
            if self.owners.get(&id) == Some(&None) {
                self.owners.remove(&id);
            }
            self.held.pop_front();
        }
    }
}
