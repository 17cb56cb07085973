//! Feeds a circuit engine any cells of relays and clients, authentic or not, while its caller does
//! anything. The circuits share one link. Each has any number of hops with any handshakes, and may
//! serve a client or an introduction point. [`step`] has the format of the input.

mod far_side;
mod handshake;
mod step;
#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use rustbalance_circuit::cell::{self, BODY_AT, COMMAND_AT, Cell};
use rustbalance_circuit::crypto::CipherBackend;
use rustbalance_circuit::handshake::{HandshakeKind, RelayKeys};
use rustbalance_circuit::message::{DATA_BYTES_MAX, command};
use rustbalance_circuit::{
    CircuitKey, ClientArrival, CloseCause, EngineEvent, Hop, LinkKey, NativeEngine, Parameters,
    Rendezvous, ServiceKey, StreamError, StreamKey, VegasParameters,
};
use rustbalance_fake_relay::{BASE_POINT, SENDME_CELLS};
use rustbalance_types::clock;

use self::far_side::{CLIENT_KEYS, FarSide, LINK_SPECIFIERS, SERVICE_BYTE};
use self::step::{
    CircuitCall, ClientAction, DriverCall, FuzzOperation, FuzzStep, RelayAction, StreamCall,
};

/// An input ends after so many passes of a cell through a layer, either way.
const PASSES_MAX: usize = 3000;
/// A handshake counts as so many passes.
const HANDSHAKE_PASSES: usize = 50;
/// Enough circuits for their handshakes to fill the vector code.
const CIRCUITS_MAX: usize = 9;
/// The most hops of [`DriverCall::Build`].
const BUILT_HOPS_MAX: u8 = 5;
/// The engine's limit.
const MEMORY_BYTES_MAX: usize = 300_000;
/// Congestion control with small numbers, so that short inputs reach all of it.
const VEGAS: VegasParameters = VegasParameters {
    sendme_inc: 3,
    cwnd_init: 12,
    cwnd_min: 6,
    cwnd_inc_rate: 1,
    alpha: 3,
    gamma: 4,
    beta: 6,
    delta: 8,
    sscap: 20,
    xoff_client: 4,
    xoff_exit: 4,
    xon_rate: 4,
    ..VegasParameters::PUBLIC_NETWORK
};
const HANDSHAKES: [HandshakeKind; 4] = [
    HandshakeKind::Ntor,
    HandshakeKind::NtorV3,
    HandshakeKind::NtorV3Congestion,
    HandshakeKind::NtorV3Cgo,
];

/// A state that an input has reached. `hops` counts a circuit's relays, and `last` is the handshake
/// of the last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Milestone {
    /// The client has received DATA.
    Download { hops: usize, last: HandshakeKind },
    /// The engine has yielded an introduction.
    Introduction { hops: usize, last: HandshakeKind },
    /// A circuit has closed.
    Closed(CloseCause),
}

/// An engine with one link, and the far sides of its circuits.
struct FuzzedEngine {
    engine: NativeEngine,
    link: LinkKey,
    now: Instant,
    /// Every circuit that was created. The identities of its relays begin with its index.
    circuits: Vec<FarSide>,
    /// The index of the circuit on which steps act.
    selected: usize,
    /// Cells for the engine's next batch, each with the index of its circuit.
    inward: Vec<(usize, Cell)>,
    /// See [`PASSES_MAX`].
    passes: usize,
    streams: Vec<FuzzedStream>,
    milestones: Vec<Milestone>,
}

/// A stream, and whether a read or a write waits for its event.
struct FuzzedStream {
    key: StreamKey,
    reader_waits: bool,
    writer_waits: bool,
}

/// Runs the steps of `input`, and returns the states that they have reached.
///
/// # Panics
/// When an invariant in `fuzz/README.md` is broken.
pub fn cells(mut input: &[u8]) -> Vec<Milestone> {
    let mut fuzzed = FuzzedEngine::new();
    while let Some(step) = FuzzStep::take(&mut input)
        && fuzzed.passes < PASSES_MAX
    {
        match step.operation {
            FuzzOperation::Driver(call) => fuzzed.drive(call, &step),
            _ if fuzzed.circuits.is_empty() => {}
            FuzzOperation::Circuit(call) => fuzzed.use_circuit(call, step.a),
            FuzzOperation::Stream(call) => fuzzed.use_stream(call, &step),
            FuzzOperation::Relay(action) => fuzzed.act_as_relay(action, &step),
            FuzzOperation::Client(action) => fuzzed.act_as_client(action, &step),
        }
        fuzzed.check_events();
    }
    fuzzed.finish()
}

impl FuzzedEngine {
    fn new() -> Self {
        let mut engine = NativeEngine::new(CipherBackend::detect(), [0; 32], MEMORY_BYTES_MAX);
        Self {
            link: engine.add_link(),
            engine,
            now: clock::now(),
            circuits: Vec::new(),
            selected: 0,
            inward: Vec::new(),
            passes: 0,
            streams: Vec::new(),
            milestones: Vec::new(),
        }
    }

    fn drive(&mut self, call: DriverCall, &FuzzStep { a, b, .. }: &FuzzStep<'_>) {
        match call {
            DriverCall::Receive => self.receive(),
            DriverCall::Transmit => self.transmit(a.into()),
            DriverCall::Wait => {
                self.now += Duration::from_micros(u64::from(a) << (b % 24));
                self.engine.handle_timeout(self.now);
            }
            DriverCall::Trim => self.engine.trim(),
            DriverCall::Select => self.selected = usize::from(a) % self.circuits.len().max(1),
            _ if self.circuits.len() == CIRCUITS_MAX => {}
            DriverCall::Create => self.create(a),
            DriverCall::Build => {
                self.create(a);
                self.complete_hop();
                for hop in 1..=b % BUILT_HOPS_MAX {
                    self.use_circuit(CircuitCall::Extend, a.rotate_right(2 * u32::from(hop)));
                    self.complete_hop();
                }
            }
        }
    }

    fn create(&mut self, handshake: u8) {
        self.selected = self.circuits.len();
        let key = self.engine.create(self.link, &self.hop(handshake)).expect("an open link");
        self.circuits.push(FarSide::new(key));
    }

    /// Returns a relay for the selected circuit.
    fn hop(&self, handshake: u8) -> Hop {
        let index = self.selected as u8;
        let keys =
            RelayKeys { ed_identity: [index; 32], rsa_identity: [index; 20], ntor_key: BASE_POINT };
        let handshake = HANDSHAKES[usize::from(handshake) % HANDSHAKES.len()];
        Hop { keys, handshake, link_specifiers: LINK_SPECIFIERS.into(), sendme_inc: SENDME_CELLS }
    }

    /// Lets an honest relay answer the selected circuit's handshake, which has to succeed.
    fn complete_hop(&mut self) {
        self.transmit(usize::MAX);
        self.send(|far| far.answer(None, |_| {}));
        self.receive();
        self.check_events();
        let far = &self.circuits[self.selected];
        assert!(!far.is_closed && far.extended == far.relays.len() && far.extended > 0);
    }

    fn use_circuit(&mut self, call: CircuitCall, a: u8) {
        let key = self.circuits[self.selected].key;
        match call {
            CircuitCall::Extend => _ = self.engine.extend(key, &self.hop(a)),
            CircuitCall::Join => {
                let vegas = a.is_multiple_of(2).then_some(VEGAS);
                let rendezvous = Rendezvous {
                    cookie: &[0; 20],
                    answer: &[0; 64],
                    keys: &CLIENT_KEYS,
                    parameters: Parameters { fixed_window: 200, vegas },
                    streams_max: 5,
                    arrival: ClientArrival {
                        service: ServiceKey::named("site"),
                        at: self.now,
                        effort: 0,
                    },
                };
                if self.engine.join_client(key, &rendezvous, self.now).is_ok() {
                    let increment = vegas.map_or(100, |vegas| vegas.sendme_inc as usize);
                    self.circuits[self.selected].join(increment);
                }
            }
            CircuitCall::Establish => _ = self.engine.establish(key, &[0; 134]),
            CircuitCall::Close => self.engine.close(key),
        }
    }

    fn use_stream(&mut self, call: StreamCall, &FuzzStep { a, b, .. }: &FuzzStep<'_>) {
        let Some(index) = usize::from(a).checked_rem(self.streams.len()) else { return };
        let Self { engine, now, .. } = self;
        let FuzzedStream { key, reader_waits, writer_waits } = &mut self.streams[index];
        let mut bytes = vec![SERVICE_BYTE; usize::from(b).pow(2) + 1];
        let blocked = Err(StreamError::Blocked);
        match call {
            StreamCall::Accept => _ = engine.accept(*key, *now),
            StreamCall::Read => *reader_waits = engine.read(*key, &mut bytes, *now) == blocked,
            StreamCall::Write => *writer_waits = engine.write(*key, &bytes, *now) == blocked,
            StreamCall::WriteShared => {
                *writer_waits = engine.write_shared(*key, &bytes.into(), *now) == blocked;
            }
            StreamCall::End => engine.end(self.streams.remove(index).key, 1, *now),
        }
    }

    fn act_as_relay(&mut self, action: RelayAction, &FuzzStep { a, b, data, .. }: &FuzzStep<'_>) {
        let far = &mut self.circuits[self.selected];
        let hop = far.relays.len().saturating_sub(usize::from(a % 8) + 1);
        match action {
            RelayAction::Answer => self.send(|far| far.answer(None, |_| {})),
            RelayAction::AnswerWithExtensions => self.send(|far| far.answer(Some(data), |_| {})),
            RelayAction::AnswerWrongly => self.send(|far| {
                far.answer(None, |reply| {
                    let at = usize::from(a) % reply.len();
                    reply[at] ^= b;
                    reply.truncate(if b == 0 { at } else { reply.len() });
                })
            }),
            RelayAction::Message => {
                far.has_forged_reply |= b == command::EXTENDED2;
                self.send(|far| far.relay_message(hop, b, data));
            }
            RelayAction::Body => {
                far.has_forged_reply = true;
                self.send(|far| far.seal_at_relay(hop, far.link_cell(cell::command::RELAY, data)?));
            }
            RelayAction::LinkCell => {
                far.has_forged_cell |= b == cell::command::RELAY;
                far.has_forged_reply |= b == cell::command::CREATED2;
                self.send(|far| far.link_cell(b, data));
            }
            RelayAction::Damage => {
                let Some((index, cell)) = self.inward.last_mut() else { return };
                cell[COMMAND_AT + usize::from(a).pow(2) % (cell::CELL_BYTES - COMMAND_AT)] ^= b;
                self.circuits[*index].has_forged_cell = true;
                self.circuits[*index].has_forged_reply = true;
            }
        }
    }

    fn act_as_client(&mut self, action: ClientAction, &FuzzStep { a, b, data, .. }: &FuzzStep<'_>) {
        let stream = u16::from(a % 8);
        let mut say = |command, data: &[u8]| {
            self.send(|far| far.client_message(command, stream, data));
        };
        match action {
            ClientAction::Message => say(b, data),
            ClientAction::Begin => say(command::BEGIN, b":80\0"),
            ClientAction::Data => {
                (0..b).for_each(|_| {
                    say(command::DATA, &[1; DATA_BYTES_MAX][usize::from(a / 8) * 16..])
                });
            }
            ClientAction::Xon => say(command::XON, &[0, 0, 0, 0, b]),
            ClientAction::Body => {
                self.send(|far| far.seal_at_client(far.link_cell(cell::command::RELAY, data)?));
            }
            ClientAction::Acknowledge => (0..b).for_each(|_| self.send(FarSide::acknowledge)),
        }
    }

    /// Adds a cell of the selected circuit to the engine's next batch, if `make` returns one.
    fn send(&mut self, make: impl FnOnce(&mut FarSide) -> Option<Cell>) {
        let far = &mut self.circuits[self.selected];
        if let Some(cell) = make(far) {
            self.passes += far.relays.len() + 1;
            self.inward.push((self.selected, cell));
        }
    }

    fn receive(&mut self) {
        let cells = Vec::from_iter(self.inward.drain(..).map(|(_, cell)| cell));
        self.engine.receive(self.link, &cells, self.now);
        assert!(self.engine.memory_bytes() <= MEMORY_BYTES_MAX);
    }

    fn transmit(&mut self, cells_max: usize) {
        let mut wire = Vec::new();
        self.engine.transmit(self.link, &mut wire, cells_max, self.now);
        let (cells, rest): (&mut [Cell], _) = wire.as_chunks_mut();
        assert!(cells.len() <= cells_max && rest.is_empty());
        for cell in cells {
            let id = Some(cell::circuit_id(cell));
            if cell[COMMAND_AT] == cell::command::CREATE2 {
                // The relay's identity follows `htype | hlen`.
                let far = &mut self.circuits[usize::from(cell[BODY_AT + 4])];
                assert!(far.id.is_none(), "a second CREATE2");
                far.id = id;
                far.request = Some(cell[BODY_AT..].to_vec());
                self.passes += HANDSHAKE_PASSES;
                continue;
            }
            let far = self.circuits.iter_mut().find(|far| far.id == id).expect("a CREATE2 before");
            self.passes += far.relays.len() + 1;
            match cell[COMMAND_AT] {
                cell::command::DESTROY => continue,
                cell::command::RELAY_EARLY => self.passes += HANDSHAKE_PASSES,
                other => assert_eq!(other, cell::command::RELAY),
            }
            if far.receive(cell) {
                let (hops, last) = path_of(far);
                self.note(Milestone::Download { hops, last });
            }
        }
    }

    fn check_events(&mut self) {
        while let Some((key, data)) = self.engine.poll_relay_message() {
            let far = self.far_side(key);
            assert_eq!(Some(data), far.introductions.pop_front(), "not what the relay has sent");
            let (hops, last) = path_of(far);
            self.note(Milestone::Introduction { hops, last });
        }
        while let Some(event) = self.engine.poll_event() {
            match event {
                EngineEvent::Extended(key) => {
                    let far = self.far_side(key);
                    far.extended += 1;
                    assert!(far.extended <= far.relays.len(), "a hop without a right reply");
                }
                EngineEvent::Established(key) => {
                    assert!(!std::mem::replace(&mut self.far_side(key).is_established, true));
                }
                EngineEvent::Closed(key, cause) => {
                    let far = self.far_side(key);
                    far.is_closed = true;
                    assert!(cause != CloseCause::Digest || far.has_forged_cell);
                    assert!(cause != CloseCause::Handshake || far.has_forged_reply);
                    self.note(Milestone::Closed(cause));
                }
                EngineEvent::Begin { stream: key, .. } => {
                    self.streams.push(FuzzedStream {
                        key,
                        reader_waits: false,
                        writer_waits: false,
                    });
                }
                _ => {}
            }
            for stream in &mut self.streams {
                stream.reader_waits &= event != EngineEvent::Readable(stream.key);
                stream.writer_waits &= event != EngineEvent::Writable(stream.key);
            }
        }
    }

    fn far_side(&mut self, key: CircuitKey) -> &mut FarSide {
        let far = self.circuits.iter_mut().find(|far| far.key == key && !far.is_closed);
        far.expect("no event follows the close of its circuit")
    }

    fn note(&mut self, milestone: Milestone) {
        if !self.milestones.contains(&milestone) {
            self.milestones.push(milestone);
        }
    }

    /// Once the engine has nothing left to do, a call without its event still has to wait.
    fn finish(mut self) -> Vec<Milestone> {
        self.receive();
        self.transmit(usize::MAX);
        while let Some(deadline) = self.engine.next_deadline() {
            self.now = self.now.max(deadline);
            self.engine.handle_timeout(self.now);
        }
        self.check_events();
        let blocked = Err(StreamError::Blocked);
        for FuzzedStream { key, reader_waits, writer_waits } in &self.streams {
            assert!(!reader_waits || self.engine.read(*key, &mut [0], self.now) == blocked);
            assert!(!writer_waits || self.engine.write(*key, &[0], self.now) == blocked);
        }
        self.streams.iter().for_each(|stream| self.engine.end(stream.key, 1, self.now));
        self.engine.remove_link(self.link);
        self.check_events();
        assert!(self.circuits.iter().all(|far| far.is_closed));
        assert_eq!(self.engine.memory_bytes(), 0);
        self.milestones
    }
}

/// Returns the number of a built circuit's relays, and the handshake of the last one.
fn path_of(far: &FarSide) -> (usize, HandshakeKind) {
    (far.relays.len(), far.last.expect("the circuit has a hop"))
}
