//! The far side of one circuit: its relays and its client. They make the cells that the engine
//! receives, and check each cell that it sends.

use std::collections::VecDeque;
use std::slice;

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rustbalance_circuit::CircuitKey;
use rustbalance_circuit::cell::{self, BODY_AT, COMMAND_AT, Cell};
use rustbalance_circuit::crypto::{self, CipherBackend, Run, Tag, VirtualHop};
use rustbalance_circuit::handshake::HandshakeKind;
use rustbalance_circuit::message::{DATA_BYTES_MAX, Message, command};
use rustbalance_fake_relay::add_all;

use super::handshake::{self, FarRelay};

/// The keys of every virtual hop. Both directions have the same.
pub(super) const CLIENT_KEYS: [u8; 128] = [1; 128];
/// The link specifiers of every relay: a count of zero.
pub(super) const LINK_SPECIFIERS: [u8; 1] = [0];
/// The value of each byte that the service writes.
pub(super) const SERVICE_BYTE: u8 = 2;

/// What the relays and the client know of a circuit.
pub(super) struct FarSide {
    pub(super) key: CircuitKey,
    /// The circuit ID, once the CREATE2 has left the engine.
    pub(super) id: Option<u32>,
    /// The handshake that waits for its answer.
    pub(super) request: Option<Vec<u8>>,
    pub(super) relays: Vec<FarRelay>,
    /// The handshake of the last relay.
    pub(super) last: Option<HandshakeKind>,
    /// The number of hops that the engine has reported.
    pub(super) extended: usize,
    client: Option<FarClient>,
    /// The data of the last relay's INTRODUCE2 messages, until the engine yields them.
    pub(super) introductions: VecDeque<Vec<u8>>,
    pub(super) is_established: bool,
    pub(super) is_closed: bool,
    /// Whether a cell was made that is not authentic.
    pub(super) has_forged_cell: bool,
    /// Whether the input has chosen a part of something that may be taken for a handshake's reply.
    pub(super) has_forged_reply: bool,
    /// Generates padding.
    rng: StdRng,
}

struct FarClient {
    hop: Run,
    /// The tags of the DATA cells that are not acknowledged.
    tags: VecDeque<Tag>,
    /// Cells for each SENDME.
    increment: usize,
}

impl FarSide {
    pub(super) fn new(key: CircuitKey) -> Self {
        Self {
            key,
            id: None,
            request: None,
            relays: Vec::new(),
            last: None,
            extended: 0,
            client: None,
            introductions: VecDeque::new(),
            is_established: false,
            is_closed: false,
            has_forged_cell: false,
            has_forged_reply: false,
            rng: StdRng::from_seed([0; 32]),
        }
    }

    /// Returns the CREATED2 or EXTENDED2 for the waiting handshake. `extensions` replace those of
    /// ntor-v3. `change` may spoil the reply; the relay then does not join the circuit.
    pub(super) fn answer(
        &mut self,
        extensions: Option<&[u8]>,
        change: impl FnOnce(&mut Vec<u8>),
    ) -> Option<Cell> {
        let (kind, (right, relay)) = handshake::answer(&self.request.take()?, extensions);
        let mut reply = right.clone();
        change(&mut reply);
        self.has_forged_reply |= extensions.is_some() || reply != right;
        let data = &[&(reply.len() as u16).to_be_bytes()[..], &reply].concat();
        let cell = match self.relays.len().checked_sub(1) {
            Some(last) => self.relay_message(last, command::EXTENDED2, data),
            None => self.link_cell(cell::command::CREATED2, data),
        };
        if reply == right {
            self.relays.push(relay);
            self.last = Some(kind);
        }
        cell
    }

    /// Adds the client, which acknowledges `increment` cells at a time.
    pub(super) fn join(&mut self, increment: usize) {
        let hop = Box::new(VirtualHop::new(CipherBackend::detect(), &CLIENT_KEYS));
        let hop = Run { hop, cells: 0..1, recognized: 0 };
        self.client = Some(FarClient { hop, tags: VecDeque::new(), increment });
    }

    /// Returns a cell without any layer, whose body begins with `body`.
    pub(super) fn link_cell(&self, command: u8, body: &[u8]) -> Option<Cell> {
        let mut cell = cell::empty(self.id?, command);
        cell[BODY_AT..][..body.len()].copy_from_slice(body);
        Some(cell)
    }

    /// Returns an authentic message of the relay with the index `hop`.
    pub(super) fn relay_message(&mut self, hop: usize, command: u8, data: &[u8]) -> Option<Cell> {
        let message = Message { command, stream: 0, data };
        let cell = message.cell(self.id?, self.relays.get(hop)?.is_cgo(), &mut self.rng);
        self.seal_at_relay(hop, cell)
    }

    /// Makes `cell` an authentic cell of the relay with the index `hop`.
    pub(super) fn seal_at_relay(&mut self, hop: usize, mut cell: Cell) -> Option<Cell> {
        let (relay, nearer) = self.relays.get_mut(..=hop)?.split_last_mut()?;
        if let Some(Message { command: command::INTRODUCE2, data, .. }) = relay.message(&cell) {
            self.introductions.push_back(data.to_vec());
        }
        relay.seal(&mut cell);
        add_all(nearer, slice::from_mut(&mut cell));
        Some(cell)
    }

    /// Returns an authentic message of the client.
    pub(super) fn client_message(&mut self, command: u8, stream: u16, data: &[u8]) -> Option<Cell> {
        let cell = Message { command, stream, data }.cell(self.id?, false, &mut self.rng);
        self.seal_at_client(cell)
    }

    /// Returns a SENDME, if the client owes one.
    pub(super) fn acknowledge(&mut self) -> Option<Cell> {
        let client = self.client.as_mut()?;
        let tag = *client.tags.get(client.increment - 1)?;
        client.tags.drain(..client.increment);
        self.client_message(command::SENDME, 0, &[&[1, 0, 20][..], &tag].concat())
    }

    /// Gives `cell` the client's digest, and all layers.
    pub(super) fn seal_at_client(&mut self, mut cell: Cell) -> Option<Cell> {
        let hop = slice::from_mut(&mut self.client.as_mut()?.hop);
        // The field `recognized`.
        self.has_forged_cell |= cell[BODY_AT + 1..][..2] != [0, 0];
        crypto::seal(hop, slice::from_mut(&mut cell), &mut [Tag::default()]);
        add_all(&mut self.relays, slice::from_mut(&mut cell));
        Some(cell)
    }

    /// Checks a RELAY or RELAY_EARLY of the engine. Returns whether it is DATA for the client.
    pub(super) fn receive(&mut self, cell: &mut Cell) -> bool {
        let is_early = cell[COMMAND_AT] == cell::command::RELAY_EARLY;
        let is_for = |relay: &mut FarRelay| relay.remove(slice::from_mut(cell));
        if let Some(hop) = self.relays.iter_mut().position(is_for) {
            assert_eq!(hop + 1, self.relays.len(), "a message for another relay than the last");
            let message = self.relays[hop].message(cell).expect("a length within the cell");
            assert_eq!(is_early, message.command == command::EXTEND2);
            if is_early {
                self.request = Some(message.data[LINK_SPECIFIERS.len()..].to_vec());
            }
            return false;
        }
        let client = self.client.as_mut().expect("a cell that no relay recognizes has a client");
        let mut tags = [Tag::default()];
        crypto::open(slice::from_mut(&mut client.hop), slice::from_mut(cell), &mut tags);
        assert!(client.hop.recognized == 1 && !is_early);
        let message = Message::of_tor1(cell).expect("a length within the cell");
        if message.command == command::DATA {
            assert!((1..=DATA_BYTES_MAX).contains(&message.data.len()));
            assert!(*message.data == [SERVICE_BYTE; DATA_BYTES_MAX][..message.data.len()]);
            client.tags.extend(tags);
        }
        message.command == command::DATA
    }
}
