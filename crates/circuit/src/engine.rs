//! The circuits of one core.
//!
//! ```text
//!   create --Extended--> extend --Extended--> ... --> meet --Begin--> accept, read, write, end
//!                                                  '-> establish --Established--> introductions
//! ```
//!
//! After any call the caller takes the events ([`Engine::poll_event`]) and, for each link that
//! [`Engine::has_cells`], a batch ([`Engine::transmit`]). Cells are encrypted only as they leave,
//! so a link that takes none stops the streams, and a circuit's cells never change their order.

mod answers;
mod build;
mod inbound;
mod outbound;
mod streams;
mod table;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::ops::Range;
use std::time::Instant;

use rand::SeedableRng as _;
use rand::rngs::StdRng;

pub use self::build::{BuildError, Hop, Rendezvous};
pub use self::outbound::Backlog;
use self::table::Table;
use crate::buffer::Memory;
use crate::cell::{self, Cell};
use crate::circuit::{Circuit, Client};
use crate::crypto::{Backend, Run, Tag};
use crate::event::{CircuitKey, CloseCause, Event, LinkKey, StreamError, StreamKey};
use crate::limits;
use crate::stream::Stream;

/// Builds circuits, and carries their streams.
pub struct Engine {
    /// The instructions that its cryptography uses.
    backend: Backend,
    /// For IDs, handshakes and padding.
    rng: StdRng,
    /// Its links.
    links: Table<Link>,
    /// Those that have got cells since [`Engine::poll_link`] named them last.
    sendable: VecDeque<LinkKey>,
    /// Its circuits.
    circuits: Table<Circuit>,
    /// Their streams.
    streams: Table<Stream>,
    /// What the caller has not been told yet.
    events: VecDeque<Event>,
    /// The data of each INTRODUCE2 that the caller has not taken.
    introductions: VecDeque<(CircuitKey, Vec<u8>)>,
    /// Writers that wait for a time.
    timers: BTreeSet<(Instant, Timer)>,
    /// Its buffers.
    memory: Memory,
    /// Above so many bytes in buffers, circuits are closed.
    memory_bytes_max: usize,
    /// Vectors that each batch uses again.
    batch: Batch,
    /// When cells last came.
    received_at: Option<Instant>,
}

/// An engine's share of a link.
#[derive(Default)]
struct Link {
    /// Its circuits by ID.
    circuits: HashMap<u32, CircuitKey>,
    /// Cells that are ready, and go first: at most two for a circuit, which build or end it.
    control: VecDeque<Cell>,
    /// Circuits with cells for their clients, in the order of their turns.
    ready: VecDeque<CircuitKey>,
    /// Circuits that were idle and have few cells. They do not wait for the others' turns.
    sparse: VecDeque<CircuitKey>,
    /// Whether it is among the engine's `sendable`.
    is_listed: bool,
}

impl Link {
    /// It has got cells.
    fn list(&mut self, key: LinkKey, sendable: &mut VecDeque<LinkKey>) {
        if !std::mem::replace(&mut self.is_listed, true) {
            sendable.push_back(key);
        }
    }
}

/// What a timer wakes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    /// A stream whose rate allows it to send again.
    Rate(StreamKey),
    /// The next writers of a circuit.
    Turn(CircuitKey),
}

/// The work on one batch.
#[derive(Default)]
struct Batch {
    /// Inward: cells in a row of one circuit, the piece that they came in, and their place there.
    order: Vec<(CircuitKey, usize, Range<usize>)>,
    /// Inward: the cells, circuit after circuit.
    cells: Vec<Cell>,
    /// The cells of each circuit for its virtual hop.
    runs: Vec<Run>,
    /// The circuit of each run, and inward what ends the circuit after the run.
    circuits: Vec<(CircuitKey, Option<CloseCause>)>,
    /// The tag of each cell.
    tags: Vec<Tag>,
    /// Outward: whether each cell is DATA.
    is_data: Vec<bool>,
}

impl Engine {
    /// An engine without links. `seed` has to be secret and random.
    pub fn new(backend: Backend, seed: [u8; 32], memory_bytes_max: usize) -> Engine {
        Engine {
            backend,
            rng: StdRng::from_seed(seed),
            links: Table::new(),
            sendable: VecDeque::new(),
            circuits: Table::new(),
            streams: Table::new(),
            events: VecDeque::new(),
            introductions: VecDeque::new(),
            timers: BTreeSet::new(),
            memory: Memory::default(),
            memory_bytes_max,
            batch: Batch::default(),
            received_at: None,
        }
    }

    /// Take on a link whose relay has proved its identity.
    pub fn add_link(&mut self) -> LinkKey {
        LinkKey(self.links.insert(Link::default()))
    }

    /// A link has closed, and with it its circuits.
    pub fn remove_link(&mut self, key: LinkKey) {
        let Some(link) = self.links.remove(key.0) else { return };
        if link.is_listed {
            self.sendable.retain(|listed| *listed != key);
        }
        let mut circuits: Vec<CircuitKey> = link.circuits.into_values().collect();
        circuits.sort_unstable();
        circuits.into_iter().for_each(|circuit| self.close_for(circuit, CloseCause::LinkLost));
    }

    /// Close a circuit; what it has not sent is lost.
    pub fn close(&mut self, circuit: CircuitKey) {
        self.close_for(circuit, CloseCause::Local);
    }

    /// The next thing that has happened.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// The data of the next INTRODUCE2, with its circuit. These come before the events.
    pub fn poll_introduction(&mut self) -> Option<(CircuitKey, Vec<u8>)> {
        self.introductions.pop_front()
    }

    /// When [`Engine::handle_timeout`] has something to do.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Wake the writers whose time has come.
    pub fn handle_timeout(&mut self, now: Instant) {
        while self.next_deadline().is_some_and(|at| at <= now) {
            match self.timers.pop_first() {
                Some((_, Timer::Rate(key))) => {
                    let Some(stream) = self.streams.get_mut(key.0) else { continue };
                    stream.has_timer = false;
                    wake_writer(key, stream, &mut self.events);
                }
                Some((_, Timer::Turn(key))) => {
                    let Some(client) = client(&mut self.circuits, key) else { continue };
                    client.has_timer = false;
                    self.wake_writers(key, now);
                }
                None => {}
            }
        }
    }

    /// Bytes that buffers and tables of streams take now.
    pub fn memory_bytes(&self) -> usize {
        self.memory.used_bytes
    }

    /// Returns the limit of [`Engine::memory_bytes`].
    pub fn memory_bytes_max(&self) -> usize {
        self.memory_bytes_max
    }

    /// Change the limit of [`Engine::memory_bytes`].
    pub fn set_memory_bytes_max(&mut self, bytes: usize) {
        self.memory_bytes_max = bytes;
    }

    /// Free what is kept for reuse, and what a busy time has left behind in any circuit.
    pub fn trim(&mut self) {
        for circuit in self.circuits.values_mut() {
            if let (Some(client), Some(now)) = (&mut circuit.client, self.received_at) {
                client.trim(&mut self.memory, now);
            }
        }
        for link in self.links.values_mut() {
            link.ready.shrink_to_fit();
            link.sparse.shrink_to_fit();
        }
        self.streams.trim();
        self.events.shrink_to_fit();
        self.introductions.shrink_to_fit();
        if self.timers.is_empty() {
            self.timers = BTreeSet::new();
        }
        self.memory.trim();
        self.batch = Batch::default();
    }

    /// Close a circuit. If it has ended at the far side, its streams can still be read.
    fn close_for(&mut self, key: CircuitKey, cause: CloseCause) {
        let Some(circuit) = self.circuits.remove(key.0) else { return };
        if let Some(link) = self.links.get_mut(circuit.link.0) {
            link.circuits.remove(&circuit.id);
            if !cause.is_remote() {
                link.control.push_back(cell::empty(circuit.id, cell::command::DESTROY));
                link.list(circuit.link, &mut self.sendable);
            }
        }
        let streams = circuit.client.map(|client| client.close(&mut self.memory));
        for key in streams.into_iter().flatten() {
            let Some(stream) = self.streams.get_mut(key.0) else { continue };
            note_end(key, stream, StreamError::Closed(cause), &mut self.events);
            if !cause.is_remote() {
                self.discard_unread(key, cause);
            }
        }
        self.events.push_back(Event::Closed(key, cause));
    }

    /// Drop what a stream has received; its reader gets an error in its place.
    fn discard_unread(&mut self, key: StreamKey, cause: CloseCause) {
        if let Some(stream) = self.streams.get_mut(key.0) {
            stream.unread.clear(&mut self.memory);
            stream.end = Some(StreamError::Closed(cause));
        }
    }

    /// Above the limit, close the circuits that take the most memory. One that has closed already
    /// loses what its streams have not read.
    fn bound_memory(&mut self) {
        if self.memory.used_bytes <= self.memory_bytes_max {
            return;
        }
        let mut held = BTreeMap::<CircuitKey, (usize, Vec<StreamKey>)>::new();
        for (key, circuit) in self.circuits.iter() {
            if let Some(client) = &circuit.client {
                held.insert(CircuitKey(key), (client.memory_bytes(), Vec::new()));
            }
        }
        for (key, stream) in self.streams.iter().filter(|(_, one)| one.unread.capacity() > 0) {
            let (bytes, streams) = held.entry(stream.circuit).or_default();
            *bytes += stream.unread.capacity();
            streams.push(StreamKey(key));
        }
        let mut held: Vec<_> = held.into_iter().collect();
        held.sort_by_key(|(_, (bytes, _))| *bytes);
        while self.memory.used_bytes > self.memory_bytes_max / 100 * limits::MEMORY_LOW_PERCENT
            && let Some((circuit, (_, streams))) = held.pop()
        {
            self.close_for(circuit, CloseCause::Memory);
            streams.into_iter().for_each(|one| self.discard_unread(one, CloseCause::Memory));
        }
    }
}

/// The client of a circuit that is open and has one.
fn client(circuits: &mut Table<Circuit>, key: CircuitKey) -> Option<&mut Client> {
    circuits.get_mut(key.0)?.client.as_deref_mut()
}

/// Set the timer of a circuit whose writers wait for pacing.
fn wait_for_pacing(
    key: CircuitKey,
    client: &mut Client,
    timers: &mut BTreeSet<(Instant, Timer)>,
    now: Instant,
) {
    if !client.writers.is_empty()
        && let Some(at) = client.window.paced_until(now)
        && !std::mem::replace(&mut client.has_timer, true)
    {
        timers.insert((at, Timer::Turn(key)));
    }
}

/// Nothing more comes on a stream, and nothing can be sent.
fn note_end(key: StreamKey, stream: &mut Stream, end: StreamError, events: &mut VecDeque<Event>) {
    stream.end = Some(end);
    wake_reader(key, stream, events);
    wake_writer(key, stream, events);
}

/// Tell the caller to read again, if a read has had to wait.
fn wake_reader(key: StreamKey, stream: &mut Stream, events: &mut VecDeque<Event>) {
    if std::mem::take(&mut stream.reader_waits) {
        events.push_back(Event::Readable(key));
    }
}

/// Tell the caller to write again, if a write has had to wait.
fn wake_writer(key: StreamKey, stream: &mut Stream, events: &mut VecDeque<Event>) {
    if std::mem::take(&mut stream.writer_waits) {
        events.push_back(Event::Writable(key));
    }
}
