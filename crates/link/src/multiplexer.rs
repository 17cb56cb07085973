//! One link to a relay, shared by circuit ID between arti and the engines of several cores. A
//! second link would arm the relay's defence against denial of service.
//!
//! Each party chooses its IDs at random from the whole range, so the relay cannot tell the parties
//! apart. An ID belongs to the party that has sent its CREATE, until a DESTROY either way; a CREATE
//! for an ID in use does not leave, and is answered with DESTROY. All else goes to arti, which also
//! does the link's handshake.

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

/// Who has circuits on a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkParty {
    /// arti's reactor of the link.
    Arti,
    /// An engine, by the number that the caller has given it.
    Engine(u32),
}

/// Takes the cells that a [`Multiplexer`] has routed.
pub trait CellSink {
    /// A cell has come for a party. An engine gets only cells of fixed length.
    fn received(&mut self, party: LinkParty, cell: LinkCell<'_>);

    /// A party's CREATE does not leave, and this DESTROY is its answer.
    fn refused(&mut self, party: LinkParty, destroy: LinkCell<'_>);

    /// A party's cell leaves.
    fn sent(&mut self, cell: LinkCell<'_>);
}

/// Routes the cells of one link.
#[derive(Default)]
pub struct Multiplexer {
    /// Finds the relay's cells.
    inward: Framer,
    /// Finds arti's.
    outward: Framer,
    /// Whose each ID is.
    ids: Ids,
    /// When padding is due.
    padding: Padding,
    /// Whether an earlier process has done the handshake, so that arti's must not leave.
    is_inherited: bool,
}

/// The circuit IDs of a link.
#[derive(Default)]
struct Ids {
    /// The party of each; `None` for one that is held after its DESTROY.
    owners: HashMap<u32, Option<LinkParty>>,
    /// Those that are held, each until a time, the earliest first.
    held: VecDeque<(Instant, u32)>,
}

impl Multiplexer {
    /// Bytes have come from the relay.
    pub fn receive(&mut self, bytes: &[u8], now: Instant, sink: &mut impl CellSink) {
        let ids = &mut self.ids;
        // The cells of a circuit often follow each other.
        let mut last = None;
        self.inward.read(bytes, |cell| {
            let owner = match last {
                Some((circuit, owner)) if circuit == cell.circuit => owner,
                _ => ids.owners.get(&cell.circuit).copied().unwrap_or(Some(LinkParty::Arti)),
            };
            last = Some((cell.circuit, owner));
            let Some(owner) = owner else { return };
            if cell.command == command::DESTROY && ids.destroy(cell.circuit, owner, now) {
                last = None;
            }
            sink.received(owner, cell);
        });
    }

    /// arti has written bytes. The whole cells for the relay are appended to `wire`.
    pub fn send_for_arti(
        &mut self,
        bytes: &[u8],
        wire: &mut Vec<u8>,
        now: Instant,
        sink: &mut impl CellSink,
    ) {
        self.outward.read(bytes, |cell| {
            let is_replaced = self.padding.note_arti_cell(cell.command == command::PADDING, now);
            if self.is_inherited && matches!(cell.command, command::VERSIONS | command::NETINFO) {
                sink.sent(cell);
            } else if !is_replaced && self.ids.admit(LinkParty::Arti, cell, now, sink) {
                wire.extend_from_slice(cell.bytes);
                self.padding.note_sent(now);
            }
        });
    }

    /// An engine has whole cells for the relay: those that must not leave are removed.
    pub fn send_for_engine(
        &mut self,
        engine: u32,
        wire: &mut Vec<u8>,
        now: Instant,
        sink: &mut impl CellSink,
    ) {
        let (cells, _) = wire.as_chunks_mut::<CELL_BYTES>();
        let mut kept = 0;
        for at in 0..cells.len() {
            if self.ids.admit(LinkParty::Engine(engine), LinkCell::new(&cells[at]), now, sink) {
                if kept < at {
                    cells[kept] = cells[at];
                }
                kept += 1;
            }
        }
        wire.truncate(kept * CELL_BYTES);
        if kept > 0 {
            self.padding.note_sent(now);
        }
    }

    /// An engine is gone: a DESTROY for each of its circuits is appended to `wire`.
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

    /// Send the link's padding in arti's place, whose timer knows arti's cells alone. `range` is
    /// that of `nf_ito_low` and `nf_ito_high`.
    pub fn take_over_padding(&mut self, range: (Duration, Duration)) {
        self.padding.range = Some(range);
    }

    /// Append a PADDING to `wire` if one is due. Returns when to call again, at the latest.
    pub fn pad(&mut self, wire: &mut Vec<u8>, now: Instant, rng: &mut impl Rng) -> Option<Instant> {
        if self.padding.due(now, rng)? <= now {
            wire.extend_from_slice(&cell::empty(0, command::PADDING));
            self.padding.note_sent(now);
        }
        self.padding.next_check(now, rng)
    }
}

impl Ids {
    /// Whether a party's cell may leave.
    fn admit(
        &mut self,
        party: LinkParty,
        cell: LinkCell<'_>,
        now: Instant,
        sink: &mut impl CellSink,
    ) -> bool {
        let id = cell.circuit;
        let leaves = match cell.command {
            command::CREATE2 | command::CREATE_FAST => {
                self.expire(now);
                let is_free = id != 0 && !self.owners.contains_key(&id);
                match is_free {
                    true => drop(self.owners.insert(id, Some(party))),
                    false => sink.refused(party, LinkCell::new(&cell::empty(id, command::DESTROY))),
                }
                is_free
            }
            // arti also destroys IDs that it has only reserved.
            command::DESTROY => self.destroy(id, party, now),
            _ => true,
        };
        if leaves {
            sink.sent(cell);
        }
        leaves
    }

    /// Hold an ID, if it is this party's.
    fn destroy(&mut self, id: u32, party: LinkParty, now: Instant) -> bool {
        let is_own = self.owners.get(&id) == Some(&Some(party));
        if is_own {
            self.hold(id, now);
        }
        is_own
    }

    fn hold(&mut self, id: u32, now: Instant) {
        self.owners.insert(id, None);
        self.held.push_back((now + Duration::from_secs(limits::ID_HELD_SECONDS), id));
    }

    /// Free the IDs that were held for long enough.
    fn expire(&mut self, now: Instant) {
        while let Some(&(until, id)) = self.held.front()
            && until <= now
        {
            // An ID that was held here may have come back in use, with another process's state.
            if self.owners.get(&id) == Some(&None) {
                self.owners.remove(&id);
            }
            self.held.pop_front();
        }
    }
}
