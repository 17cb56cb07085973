//! Simulates the far side of one circuit in memory: its relays and its client. The parent module
//! makes the circuit engine send to them, to measure the engine's speed.
//!
//! The relays and the client use the engine's own cipher code, with the forward and backward keys
//! swapped. No key here is secret.

use std::slice;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_types::clock;

use super::{BATCH_CELLS, PERIOD_BYTES};
use crate::cell::{self, BODY_AT, Cell};
use crate::crypto::{self, CipherBackend, RelayLayer, Run, Tag, VirtualHop};
use crate::handshake::{self, HandshakeKind, RelayKeys};
use crate::message::{Message, command};
use crate::{
    ClientArrival, EngineEvent, Hop, LinkKey, NativeEngine, Parameters, Rendezvous, ServiceKey,
    StreamKey, VegasParameters,
};

/// The congestion control parameters of every simulated circuit.
const VEGAS: VegasParameters = VegasParameters::PUBLIC_NETWORK;
/// The ID of the client's only stream.
const STREAM_ID: u16 = 1;
/// The offset of the handshake data in a CREATE2 body, after the fields HTYPE and HLEN.
pub(super) const HANDSHAKE_AT: usize = 4;

/// The simulated relays and client of a circuit.
pub(super) struct FarCircuit {
    /// The circuit's ID.
    pub(super) id: u32,
    /// The relays, the guard first.
    relays: Vec<RelayLayer>,
    /// The client's ciphers for the virtual hop, the layer that it shares with the service. They
    /// are wrapped in a [`Run`], because [`crypto::open`] and [`crypto::seal`] take that type.
    client: Run,
    /// The offset of the next expected byte in the payload, which repeats every `PERIOD_BYTES`.
    expected_at: usize,
    /// DATA cells that the client has received since it sent its last SENDME.
    cells_since_sendme: u32,
    /// Generates keys and padding.
    rng: StdRng,
}

impl FarCircuit {
    /// Makes `engine` build a circuit, complete the rendezvous and accept the client's stream.
    /// `backend` selects the implementation of the ciphers. Returns `None` if a step fails.
    pub(super) fn build(
        engine: &mut NativeEngine,
        link: LinkKey,
        backend: CipherBackend,
        relay_count: u8,
    ) -> Option<(FarCircuit, StreamKey)> {
        let now = clock::now();
        let next_cell = |engine: &mut NativeEngine| {
            let mut cells = Vec::new();
            engine.transmit(link, &mut cells, 1, now);
            Cell::try_from(cells).ok()
        };
        let onion_secret = [1; 32];
        let ntor_key = handshake::public_key(&onion_secret);
        let keys = RelayKeys { ed_identity: [0; 32], rsa_identity: [0; 20], ntor_key };
        let hop =
            Hop { keys, handshake: HandshakeKind::Ntor, link_specifiers: vec![0], sendme_inc: 31 };
        let circuit = engine.create(link, &hop).ok()?;
        let create = next_cell(engine)?;
        let id = cell::circuit_id(&create);
        let mut rng = StdRng::seed_from_u64(id.into());
        let keys: [u8; 128] = rng.random();
        let client = Box::new(VirtualHop::new(backend, &swap_directions(keys, 64)));
        let client = Run { hop: client, cells: 0..0, recognized: 0 };
        let relays = Vec::new();
        let mut far = FarCircuit { id, relays, client, expected_at: 0, cells_since_sendme: 0, rng };

        let created = far.add_relay(backend, &onion_secret, &create[BODY_AT..])?;
        engine.receive(link, &[created], now);
        for _ in 1..relay_count {
            engine.extend(circuit, &hop).ok()?;
            let mut extend = next_cell(engine)?;
            let request = &far.decrypt_at_relay(&mut extend)?.data[hop.link_specifiers.len()..];
            engine.receive(link, &[far.add_relay(backend, &onion_secret, request)?], now);
        }
        let parameters = Parameters { fixed_window: 1000, vegas: Some(VEGAS) };
        let cookie = &[0; 20];
        let answer = &[0; 64];
        let arrival = ClientArrival { service: ServiceKey::named("site"), at: now, effort: 0 };
        let rendezvous =
            Rendezvous { cookie, answer, keys: &keys, parameters, streams_max: 1, arrival };
        engine.join_client(circuit, &rendezvous, now).ok()?;
        far.decrypt_at_relay(&mut next_cell(engine)?)?;

        let begin = Message { command: command::BEGIN, stream: STREAM_ID, data: b":80\0" };
        engine.receive(link, &[far.client_cell(&begin)], now);
        let stream = std::iter::from_fn(|| engine.poll_event()).find_map(|event| match event {
            EngineEvent::Begin { stream, .. } => Some(stream),
            _ => None,
        })?;
        engine.accept(stream, now).ok()?;
        far.decrypt_at_client(slice::from_mut(&mut next_cell(engine)?), &mut [Tag::default()])?;
        Some((far, stream))
    }

    /// Decrypts the DATA cells of one batch, and appends to `sendmes` each SENDME that is due.
    /// Returns the number of payload bytes, or `None` if a cell is not authentic or its data
    /// differs from `payload`.
    pub(super) fn receive(
        &mut self,
        cells: &mut [Cell],
        payload: &[u8],
        sendmes: &mut Vec<Cell>,
    ) -> Option<usize> {
        let mut tags = [Tag::default(); BATCH_CELLS];
        let mut bytes = 0;
        self.decrypt_at_client(cells, &mut tags)?;
        for (cell, tag) in cells.iter().zip(&tags) {
            let message = Message::of_tor1(cell)?;
            let data = &payload[self.expected_at..][..message.data.len()];
            if message != (Message { command: command::DATA, stream: STREAM_ID, data }) {
                return None;
            }
            bytes += data.len();
            self.expected_at = (self.expected_at + data.len()) % PERIOD_BYTES;
            self.cells_since_sendme = (self.cells_since_sendme + 1) % VEGAS.sendme_inc;
            if self.cells_since_sendme == 0 {
                // Version 1, the tag's length, and the tag: the digest of the acknowledged cell.
                let data = &[&[1, 0, 20][..], &tag[..]].concat();
                sendmes.push(self.client_cell(&Message {
                    command: command::SENDME,
                    stream: 0,
                    data,
                }));
            }
        }
        Some(bytes)
    }

    /// Adds a relay, and returns its answer to the handshake `request`: CREATED2 or EXTENDED2.
    fn add_relay(
        &mut self,
        backend: CipherBackend,
        secret: &[u8; 32],
        request: &[u8],
    ) -> Option<Cell> {
        let request = &request[HANDSHAKE_AT..];
        let (reply, keys) =
            handshake::answer_ntor(secret, &self.rng.random::<[u8; 32]>(), request)?;
        let data = &[&(reply.len() as u16).to_be_bytes()[..], &reply[..]].concat();
        let mut cell = cell::empty(self.id, cell::command::CREATED2);
        cell[BODY_AT..][..data.len()].copy_from_slice(data);
        if let Some((last, before)) = self.relays.split_last_mut() {
            let extended = Message { command: command::EXTENDED2, stream: 0, data };
            cell = extended.cell(self.id, false, &mut self.rng);
            last.originate(&mut cell);
            before.iter_mut().rev().for_each(|relay| relay.encrypt(slice::from_mut(&mut cell)));
        }
        self.relays.push(RelayLayer::tor1(backend, &swap_directions(keys, 40)));
        Some(cell)
    }

    /// Decrypts a cell hop by hop, and returns its message if a relay recognizes the cell.
    fn decrypt_at_relay<'a>(&mut self, cell: &'a mut Cell) -> Option<Message<'a>> {
        self.relays.iter_mut().find_map(|relay| relay.decrypt(slice::from_mut(&mut *cell)))?;
        Message::of_tor1(cell)
    }

    /// Removes all layers from cells for the client. Returns `None` unless all cells are authentic.
    fn decrypt_at_client(&mut self, cells: &mut [Cell], tags: &mut [Tag]) -> Option<()> {
        if self.relays.iter_mut().any(|relay| relay.decrypt(cells).is_some()) {
            return None;
        }
        self.client.cells = 0..cells.len();
        crypto::open(slice::from_mut(&mut self.client), cells, tags);
        (self.client.recognized == cells.len()).then_some(())
    }

    /// Encrypts a message of the client into the cell that the service receives.
    fn client_cell(&mut self, message: &Message<'_>) -> Cell {
        let mut cells = [message.cell(self.id, false, &mut self.rng)];
        self.client.cells = 0..1;
        crypto::seal(slice::from_mut(&mut self.client), &mut cells, &mut [Tag::default()]);
        self.relays.iter_mut().rev().for_each(|relay| relay.encrypt(&mut cells));
        cells[0]
    }
}

/// Swaps the forward and backward halves of a hop's key material: `Df | Db | Kf | Kb` becomes
/// `Db | Df | Kb | Kf`. The digest seeds `Df` and `Db` are `seeds_bytes` long together.
pub(crate) fn swap_directions<const N: usize>(mut keys: [u8; N], seeds_bytes: usize) -> [u8; N] {
    let (seeds, ciphers) = keys.split_at_mut(seeds_bytes);
    seeds.rotate_left(seeds_bytes / 2);
    ciphers.rotate_left((N - seeds_bytes) / 2);
    keys
}
