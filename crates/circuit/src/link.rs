//! One link to a relay, shared by circuit ID between arti and the engines of several cores. A
//! second link would arm the relay's defence against denial of service.
//!
//! Each party chooses its IDs at random from the whole range, so the relay cannot tell the parties
//! apart. An ID belongs to the party that has sent its CREATE, until a DESTROY either way; a CREATE
//! for an ID in use does not leave, and is answered with DESTROY. All else goes to arti, which also
//! does the link's handshake.

mod framing;
mod padding;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use rand::Rng;

use self::framing::{Framer, Piece};
use self::padding::Padding;
use crate::cell::{self, COMMAND_AT, Cell, command};
use crate::limits;

/// Who has circuits on a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Party {
    /// arti's reactor of the link.
    Arti,
    /// An engine, by the number that the caller has given it.
    Engine(u32),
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
}

/// The circuit IDs of a link.
#[derive(Default)]
struct Ids {
    /// The party of each; `None` for one that is held after its DESTROY.
    owners: HashMap<u32, Option<Party>>,
    /// Those that are held, each until a time, the earliest first.
    held: VecDeque<(Instant, u32)>,
}

impl Multiplexer {
    /// Bytes have come from the relay. `deliver` gets them with their party: an engine whole cells.
    pub fn receive(&mut self, bytes: &[u8], now: Instant, mut deliver: impl FnMut(Party, &[u8])) {
        let ids = &mut self.ids;
        // The cells of a circuit often follow each other.
        let mut last = None;
        self.inward.read(bytes, |piece| {
            let cell = match piece {
                Piece::Fixed(cell) => cell,
                Piece::Variable(bytes) => return deliver(Party::Arti, bytes),
            };
            let id = cell::circuit_id(cell);
            let owner = match last {
                Some((known, owner)) if known == id => owner,
                _ => ids.owners.get(&id).copied().unwrap_or(Some(Party::Arti)),
            };
            last = Some((id, owner));
            let Some(owner) = owner else { return };
            if cell[COMMAND_AT] == command::DESTROY && ids.destroy(id, owner, now) {
                last = None;
            }
            deliver(owner, cell);
        });
    }

    /// arti has written bytes. Those for the relay are appended to `wire`; `refuse` gets a DESTROY
    /// for arti in answer to each CREATE that does not leave.
    pub fn send_for_arti(
        &mut self,
        bytes: &[u8],
        wire: &mut Vec<u8>,
        now: Instant,
        mut refuse: impl FnMut(&Cell),
    ) {
        let (ids, padding, before) = (&mut self.ids, &mut self.padding, wire.len());
        self.outward.read(bytes, |piece| match piece {
            Piece::Variable(bytes) => wire.extend_from_slice(bytes),
            Piece::Fixed(cell) => {
                let is_padding = cell[COMMAND_AT] == command::PADDING;
                let is_replaced = padding.note_arti_cell(is_padding, now);
                if !is_replaced && ids.admit(Party::Arti, cell, now, &mut refuse) {
                    wire.extend_from_slice(cell);
                }
            }
        });
        if wire.len() > before {
            self.padding.note_sent(now);
        }
    }

    /// Whether arti's bytes so far end with a whole cell, so that an engine's may follow.
    pub fn is_between_cells(&self) -> bool {
        !self.outward.is_in_variable_cell()
    }

    /// An engine has cells for the relay: those that must not leave are removed. `refuse` gets a
    /// DESTROY for the engine in answer to each such CREATE.
    pub fn send_for_engine(
        &mut self,
        engine: u32,
        cells: &mut Vec<Cell>,
        now: Instant,
        mut refuse: impl FnMut(&Cell),
    ) {
        cells.retain(|cell| self.ids.admit(Party::Engine(engine), cell, now, &mut refuse));
        if !cells.is_empty() {
            self.padding.note_sent(now);
        }
    }

    /// An engine is gone: a DESTROY for each of its circuits is appended to `wire`.
    pub fn remove_engine(&mut self, engine: u32, wire: &mut Vec<u8>, now: Instant) {
        let party = Party::Engine(engine);
        let owned = self.ids.owners.iter().filter(|(_, owner)| **owner == Some(party));
        for id in owned.map(|(id, _)| *id).collect::<Vec<u32>>() {
            self.ids.destroy(id, party, now);
            wire.extend_from_slice(&cell::empty(id, command::DESTROY));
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
        if self.padding.due(now, rng)? <= now && self.is_between_cells() {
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
        party: Party,
        cell: &Cell,
        now: Instant,
        refuse: &mut impl FnMut(&Cell),
    ) -> bool {
        let id = cell::circuit_id(cell);
        match cell[COMMAND_AT] {
            command::CREATE2 | command::CREATE_FAST => {
                self.expire(now);
                let is_free = !self.owners.contains_key(&id);
                match is_free {
                    true => drop(self.owners.insert(id, Some(party))),
                    false => refuse(&cell::empty(id, command::DESTROY)),
                }
                is_free
            }
            // arti also destroys IDs that it has only reserved.
            command::DESTROY => self.destroy(id, party, now),
            _ => true,
        }
    }

    /// Hold an ID, if it is this party's.
    fn destroy(&mut self, id: u32, party: Party, now: Instant) -> bool {
        let Some(owner) = self.owners.get_mut(&id).filter(|owner| **owner == Some(party)) else {
            return false;
        };
        *owner = None;
        self.held.push_back((now + Duration::from_secs(limits::ID_HELD_SECONDS), id));
        true
    }

    /// Free the IDs that were held for long enough.
    fn expire(&mut self, now: Instant) {
        while let Some(&(until, id)) = self.held.front()
            && until <= now
        {
            self.owners.remove(&id);
            self.held.pop_front();
        }
    }
}
