//! Any messages of a client, with right digests, into an engine whose caller does anything.
//! The relay and the client are the engine's own layers with the directions' keys exchanged.

#![expect(clippy::disallowed_methods, reason = "the simulated clock needs an origin")]
#![no_main]

use std::collections::VecDeque;
use std::slice;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use hmac::{Hmac, Mac};
use rustbalance_circuit::cell::{self, BODY_AT, COMMAND_AT, Cell};
use rustbalance_circuit::crypto::{self, Backend, RelayLayer, Run, Tag, VirtualHop};
use rustbalance_circuit::handshake::{HandshakeKind, RelayKeys};
use rustbalance_circuit::message::{DATA_AT, DATA_BYTES_MAX, Message, command};
use rustbalance_circuit::{
    ClientArrival, Engine, Event, Hop, LinkKey, Parameters, Rendezvous, StreamError, StreamKey,
    VegasParameters,
};
use sha2::Sha256;

/// An input ends after so many cells, either way.
const CELLS_MAX: usize = 1200;
/// The engine's limit.
const MEMORY_BYTES_MAX: usize = 300_000;
/// Cells for each SENDME with congestion control; few, so that short inputs reach all of it.
const INCREMENT: u32 = 3;
/// The base point: the public key of the relay's secret keys, which are both 1.
const RELAY_KEY: [u8; 32] = {
    let mut point = [0; 32];
    point[0] = 9;
    point
};

/// An engine with one circuit, and the far side of that.
struct Visit {
    engine: Engine,
    link: LinkKey,
    id: u32,
    now: Instant,
    relay: RelayLayer,
    client: [Run; 1],
    /// Cells for the engine's next batch.
    inward: Vec<Cell>,
    /// Cells so far.
    cells: usize,
    /// The tags of the DATA cells that are not acknowledged.
    tags: VecDeque<Tag>,
    increment: usize,
    streams: Vec<Stream>,
}

/// A stream, and whether a read or a write waits for its event.
struct Stream {
    key: StreamKey,
    reader_waits: bool,
    writer_waits: bool,
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let Some((first, mut rest)) = input.split_first() else { return };
    let mut visit = Visit::new(first % 2 == 0);
    while let [operation, a, b, after @ ..] = rest
        && visit.cells < CELLS_MAX
    {
        let data;
        (data, rest) = after.split_at(after.len().min((operation >> 4).into()));
        visit.apply(operation % 16, *a, *b, data);
        visit.note_events();
    }
    visit.finish();
});

/// The body of the CREATED2 for this X, and the relay's keys.
fn ntor(x: &[u8]) -> (Vec<u8>, [u8; 72]) {
    let name = b"ntor-curve25519-sha256-1";
    let tweak = |word: &str| [name, word.as_bytes()].concat();
    let mac = |word: &str, parts: &[&[u8]]| {
        let mac = Hmac::<Sha256>::new_from_slice(&tweak(word)).expect("any key will do");
        mac.chain_update(parts.concat()).finalize().into_bytes()
    };
    let (id, b, mut keys) = (&[0; 20], &RELAY_KEY, [0; 72]);
    let secret = [x, x, id, b, x, b, name].concat();
    let auth = mac(":mac", &[&mac(":verify", &[&secret]), id, b, b, x, name, b"Server"]);
    let kdf = hkdf::Hkdf::<Sha256>::new(Some(&tweak(":key_extract")), &secret);
    kdf.expand(&tweak(":key_expand"), &mut keys).expect("few keys");
    keys[..40].rotate_left(20);
    keys[40..].rotate_left(16);
    ([&[0, 64][..], b, &auth].concat(), keys)
}

impl Visit {
    fn new(has_vegas: bool) -> Visit {
        static ANSWER: OnceLock<(Vec<u8>, [u8; 72])> = OnceLock::new();
        let (backend, now, mut cells) = (Backend::detect(), Instant::now(), Vec::new());
        let mut engine = Engine::new(backend, [0; 32], MEMORY_BYTES_MAX);
        let (link, ntor_key) = (engine.add_link(), RELAY_KEY);
        let keys = RelayKeys { ed_identity: [0; 32], rsa_identity: [0; 20], ntor_key };
        let hop =
            Hop { keys, handshake: HandshakeKind::Ntor, link_specifiers: vec![0], sendme_inc: 31 };
        let circuit = engine.create(link, &hop).expect("an open link");
        engine.transmit(link, &mut cells, 1, now);
        // The engine's seed is constant, and so is its CREATE2.
        let (reply, relay_keys) = ANSWER.get_or_init(|| ntor(&cells[BODY_AT + 56..][..32]));
        let id = cell::circuit_id(&cells);
        let mut created = cell::empty(id, cell::command::CREATED2);
        created[BODY_AT..][..reply.len()].copy_from_slice(reply);
        engine.receive(link, &[created], now);

        let mut vegas = VegasParameters::PUBLIC_NETWORK;
        (vegas.sendme_inc, vegas.cwnd_init, vegas.cwnd_min, vegas.cwnd_inc_rate) =
            (INCREMENT, 12, 6, 1);
        (vegas.alpha, vegas.gamma, vegas.beta, vegas.delta, vegas.sscap) = (3, 4, 6, 8, 20);
        (vegas.xoff_client, vegas.xoff_exit, vegas.xon_rate) = (4, 4, 4);
        let parameters = Parameters { fixed_window: 200, vegas: has_vegas.then_some(vegas) };
        let (cookie, answer, keys) = (&[0; 20], &[0; 64], &[1; 128]);
        let arrival = ClientArrival { at: now, effort: 0 };
        let client = Rendezvous { cookie, answer, keys, parameters, streams_max: 5, arrival };
        engine.join_client(circuit, &client, now).expect("a right handshake");
        Visit {
            engine,
            link,
            id,
            now,
            relay: RelayLayer::tor1(backend, relay_keys),
            // Both directions have the same keys.
            client: [Run {
                hop: Box::new(VirtualHop::new(backend, keys)),
                cells: 0..1,
                recognized: 0,
            }],
            inward: Vec::new(),
            cells: 0,
            tags: VecDeque::new(),
            increment: if has_vegas { INCREMENT as usize } else { 100 },
            streams: Vec::new(),
        }
    }

    fn apply(&mut self, operation: u8, a: u8, b: u8, data: &[u8]) {
        let stream = u16::from(a % 8);
        match operation {
            0 => self.say(b, stream, data),
            1 => self.say(command::BEGIN, stream, b":80\0"),
            2 => {
                let data = &[1; DATA_BYTES_MAX][usize::from(a / 8) * 16..];
                (0..b).for_each(|_| self.say(command::DATA, stream, data));
            }
            3 => self.say(command::XON, stream, &[0, 0, 0, 0, b]),
            4 => (0..b).for_each(|_| self.acknowledge()),
            5 => {
                // Any start of a body, but for the fields that the layer fills.
                let mut cell = cell::empty(self.id, cell::command::RELAY);
                cell[BODY_AT..][..data.len()].copy_from_slice(data);
                cell[BODY_AT + 5..BODY_AT + 9].fill(0);
                if b % 2 == 0 {
                    self.seal(cell);
                } else {
                    self.relay.originate(&mut cell);
                    cell[COMMAND_AT] ^= a;
                    self.inward.push(cell);
                }
            }
            6 => self.receive(),
            7 => self.transmit(a.into()),
            8 => {
                self.now += Duration::from_micros(u64::from(a) << (b % 24));
                self.engine.handle_timeout(self.now);
            }
            9 => self.engine.trim(),
            _ if self.streams.is_empty() => self.receive(),
            _ => self.serve(operation, usize::from(a) % self.streams.len(), usize::from(b).pow(2)),
        }
    }

    /// A call of the service.
    fn serve(&mut self, operation: u8, number: usize, length: usize) {
        let (stream, engine) = (&mut self.streams[number], &mut self.engine);
        let (blocked, mut bytes) = (Err(StreamError::Blocked), vec![2; length + 1]);
        match operation {
            10 => _ = engine.accept(stream.key, self.now),
            11 | 12 => {
                stream.reader_waits = engine.read(stream.key, &mut bytes, self.now) == blocked
            }
            13 => {
                stream.writer_waits =
                    engine.write_shared(stream.key, &bytes.into(), self.now) == blocked
            }
            14 => stream.writer_waits = engine.write(stream.key, &bytes, self.now) == blocked,
            _ => engine.end(self.streams.remove(number).key, 1, self.now),
        }
    }

    fn say(&mut self, command: u8, stream: u16, data: &[u8]) {
        let mut cell = [0; cell::CELL_BYTES];
        cell[..DATA_AT].copy_from_slice(&Message { command, stream, data }.header(self.id));
        cell[DATA_AT..][..data.len()].copy_from_slice(data);
        self.seal(cell);
    }

    fn seal(&mut self, cell: Cell) {
        let mut cells = [cell];
        crypto::seal(&mut self.client, &mut cells, &mut [Tag::default()]);
        self.relay.encrypt(&mut cells);
        self.inward.extend(cells);
        self.cells += 1;
    }

    fn acknowledge(&mut self) {
        if let Some(tag) = self.tags.get(self.increment - 1).copied() {
            self.tags.drain(..self.increment);
            self.say(command::SENDME, 0, &[&[1, 0, 20][..], &tag].concat());
        }
    }

    fn receive(&mut self) {
        self.engine.receive(self.link, &std::mem::take(&mut self.inward), self.now);
        assert!(self.engine.memory_bytes() <= MEMORY_BYTES_MAX);
    }

    fn transmit(&mut self, cells_max: usize) {
        let mut cells = Vec::new();
        self.engine.transmit(self.link, &mut cells, cells_max, self.now);
        let cells: &mut [Cell] = cells.as_chunks_mut().0;
        assert!(cells.len() <= cells_max);
        self.cells += cells.len();
        for cell in cells.iter_mut().filter(|cell| cell[COMMAND_AT] == cell::command::RELAY) {
            let mut tags = [Tag::default()];
            if self.relay.decrypt(slice::from_mut(cell)).is_none() {
                crypto::open(&mut self.client, slice::from_mut(cell), &mut tags);
                assert_eq!(self.client[0].recognized, 1);
            }
            let message = Message::of_tor1(cell).expect("a length within the cell");
            if message.command == command::DATA {
                assert!((1..=DATA_BYTES_MAX).contains(&message.data.len()));
                assert!(message.data.iter().all(|byte| *byte == 2));
                self.tags.extend(tags);
            }
        }
    }

    fn note_events(&mut self) {
        while let Some(event) = self.engine.poll_event() {
            if let Event::Begin { stream: key, .. } = event {
                self.streams.push(Stream { key, reader_waits: false, writer_waits: false });
            }
            for stream in &mut self.streams {
                stream.reader_waits &= event != Event::Readable(stream.key);
                stream.writer_waits &= event != Event::Writable(stream.key);
            }
        }
    }

    /// Once the engine has nothing left to do, a call without its event still has to wait.
    fn finish(mut self) {
        self.receive();
        self.transmit(usize::MAX);
        while let Some(deadline) = self.engine.next_deadline() {
            self.now = self.now.max(deadline);
            self.engine.handle_timeout(self.now);
        }
        self.note_events();
        let (engine, blocked) = (&mut self.engine, Err(StreamError::Blocked));
        for Stream { key, reader_waits, writer_waits } in &self.streams {
            assert!(!reader_waits || engine.read(*key, &mut [0], self.now) == blocked);
            assert!(!writer_waits || engine.write(*key, &[2], self.now) == blocked);
        }
        self.streams.iter().for_each(|stream| engine.end(stream.key, 1, self.now));
        engine.remove_link(self.link);
        assert_eq!(engine.memory_bytes(), 0);
    }
}
