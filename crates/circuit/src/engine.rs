//! The circuit engine, which holds the circuits of one core and does no I/O itself.
//!
//! The caller begins a circuit with [`NativeEngine::create`] and adds relays with
//! [`NativeEngine::extend`]; [`EngineEvent::Extended`] reports each completed hop. The circuit then
//! gets one of three uses:
//!
//! * [`NativeEngine::join_client`] makes it a rendezvous circuit. [`EngineEvent::Begin`] reports
//!   each stream, which the caller accepts, reads, writes and ends.
//! * [`NativeEngine::establish`] makes its last relay an introduction point. After
//!   [`EngineEvent::Established`], [`NativeEngine::poll_relay_message`] returns the introductions.
//! * [`outgoing`] makes it a client's circuit to another onion service.
//!
//! After any call, the caller takes the events with [`NativeEngine::poll_event`]. For each link for
//! which [`NativeEngine::has_cells`] is true, it takes a batch of cells with
//! [`NativeEngine::transmit`], and sends it. Streams' cells are encrypted only in that call. So a
//! link that accepts no cells blocks the streams' writes, and a circuit's cells never change their
//! order.

mod answer_order;
mod answers;
mod build;
mod bulk;
mod handshakes;
mod inbound;
mod outbound;
mod outgoing;
mod overload;
#[cfg(test)]
mod simulation;
mod streams;
mod table;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use rand::SeedableRng as _;
use rand::rngs::StdRng;

pub use self::build::{BuildError, Rendezvous};
use self::bulk::BulkQueue;
pub use self::outbound::{BatchSize, LinkBatch};
use self::overload::{BuildAllowance, LinkReview};
use self::table::{EngineTable, client};
use crate::buffer::BufferMemory;
use crate::cell::{self, Cell};
use crate::circuit::{Circuit, PendingHandshake};
use crate::crypto::{CipherBackend, Run, Tag};
use crate::event::{CircuitKey, CloseCause, EngineEvent, LinkKey, StreamError, StreamKey};
use crate::handshake::{HandshakeKind, HandshakeReply, RelayKeys};
use crate::limits;
use crate::pressure::LinkPressure;
use crate::stream::StreamState;

/// A relay to add to a circuit.
#[derive(Clone)]
pub struct Hop {
    /// The relay's keys.
    pub keys: RelayKeys,
    /// The kind of handshake to use.
    pub handshake: HandshakeKind,
    /// The relay's link specifiers, encoded as in an EXTEND2: their count comes first.
    pub link_specifiers: Vec<u8>,
    /// The consensus's `cc_sendme_inc`.
    pub sendme_inc: u8,
}

/// Builds circuits, and carries their streams.
pub struct NativeEngine {
    /// The instruction set for the cryptography.
    backend: CipherBackend,
    /// Random numbers for circuit IDs, handshakes and padding.
    rng: StdRng,
    /// The open links.
    links: EngineTable<EngineLink>,
    /// Links for which cells were queued since [`NativeEngine::poll_link`] last returned them.
    sendable: VecDeque<LinkKey>,
    /// The open circuits.
    circuits: EngineTable<Circuit>,
    /// The streams of all circuits.
    streams: EngineTable<StreamState>,
    /// The circuits whose handshakes begin before the next batch, each with its link and next hop.
    queued_handshakes: Vec<(CircuitKey, LinkKey, Hop)>,
    /// The replies to handshakes in the cells that are being received.
    replies: Vec<(CircuitKey, HandshakeReply)>,
    /// Events that the caller has not polled yet.
    events: VecDeque<EngineEvent>,
    /// The data of each INTRODUCE2, INTRODUCE_ACK or RENDEZVOUS2 that the caller has not taken.
    relay_messages: VecDeque<(CircuitKey, Vec<u8>)>,
    /// Timers that wake blocked writers.
    timers: BTreeSet<(Instant, TimerTarget)>,
    /// Counts the bytes that buffers use, and keeps empty buffers for reuse.
    memory: BufferMemory,
    /// When buffers use more bytes than this, circuits are closed.
    memory_bytes_max: usize,
    /// Scratch vectors that every batch reuses.
    batch: Batch,
    /// When cells were last received; [`NativeEngine::trim`] uses this as the current time.
    received_at: Option<Instant>,
    /// The links that had an overloaded service at their last review.
    overloaded_links: Vec<LinkKey>,
    /// Whether a congested link is treated like any other, for comparison.
    #[cfg(test)]
    keeps_equal_shares: bool,
}

/// One engine's state for a link, which other engines may use too.
#[derive(Default)]
struct EngineLink {
    /// This engine's circuits on the link, by circuit ID.
    circuits: HashMap<u32, CircuitKey>,
    /// Cells that build or end a circuit, ready to send; at most two for each circuit. They are
    /// sent before all other cells.
    control_cells: VecDeque<Cell>,
    /// The number of this link's entries in the engine's `queued_handshakes`. Each becomes a
    /// control cell.
    queued_handshakes: usize,
    /// Circuits that have cells for their clients.
    bulk: BulkQueue,
    /// Circuits that were idle and now have a few cells to send, like the sparse flows of fq_codel.
    /// They are served before the circuits in `bulk`.
    sparse: VecDeque<CircuitKey>,
    /// Whether the link is in the engine's `sendable`.
    is_in_sendable: bool,
    /// Shared with the other engines on the link.
    pressure: Arc<LinkPressure>,
    review: LinkReview,
    build_allowance: BuildAllowance,
}

impl EngineLink {
    /// Returns the number of control cells that the next batch can have.
    fn control_cell_count(&self) -> usize {
        self.control_cells.len() + self.queued_handshakes
    }

    /// Add the link to `sendable`, the engine's queue of links with cells to send, unless it is
    /// there already.
    fn mark_sendable(&mut self, key: LinkKey, sendable: &mut VecDeque<LinkKey>) {
        if !std::mem::replace(&mut self.is_in_sendable, true) {
            sendable.push_back(key);
        }
    }
}

/// The stream or circuit that a timer wakes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TimerTarget {
    /// Wakes a stream whose write was blocked by a rate limit. The client sets that limit with XON.
    Rate(StreamKey),
    /// Wakes the streams of a circuit whose writes are blocked.
    Writers(CircuitKey),
}

/// Scratch space for one batch of cells.
#[derive(Default)]
struct Batch {
    /// Inbound: one entry for each sequence of consecutive cells of one circuit. An entry has the
    /// circuit, an index into the `inputs` of [`NativeEngine::receive_together`], and the range of
    /// the cells in that input.
    segments: Vec<(CircuitKey, usize, Range<usize>)>,
    /// Inbound: the cells, grouped by circuit.
    cells: Vec<Cell>,
    /// For each circuit, its range of cells (a *run*) and the keys of its virtual hop.
    runs: Vec<Run>,
    /// The circuit of each run. An inbound run may also have a cause: the circuit is closed with
    /// that cause once the run's cells are handled.
    circuits: Vec<(CircuitKey, Option<CloseCause>)>,
    /// The tag of each cell: the digest with which a SENDME acknowledges it.
    tags: Vec<Tag>,
    /// Outbound: whether each cell is DATA.
    is_data: Vec<bool>,
}

impl NativeEngine {
    /// Returns an engine without links. `seed` has to be secret and random.
    pub fn new(backend: CipherBackend, seed: [u8; 32], memory_bytes_max: usize) -> NativeEngine {
        NativeEngine {
            backend,
            rng: StdRng::from_seed(seed),
            links: EngineTable::new(),
            sendable: VecDeque::new(),
            circuits: EngineTable::new(),
            streams: EngineTable::new(),
            queued_handshakes: Vec::new(),
            replies: Vec::new(),
            events: VecDeque::new(),
            relay_messages: VecDeque::new(),
            timers: BTreeSet::new(),
            memory: BufferMemory::default(),
            memory_bytes_max,
            batch: Batch::default(),
            received_at: None,
            overloaded_links: Vec::new(),
            #[cfg(test)]
            keeps_equal_shares: false,
        }
    }

    /// Add a link whose relay has proved its identity, and which no other engine uses.
    pub fn add_link(&mut self) -> LinkKey {
        self.add_shared_link(Arc::default())
    }

    /// Add such a link that other engines may use too. All of them must pass the same `pressure`.
    pub fn add_shared_link(&mut self, pressure: Arc<LinkPressure>) -> LinkKey {
        LinkKey(self.links.insert(EngineLink { pressure, ..EngineLink::default() }))
    }

    /// Remove a link that has closed, and close its circuits.
    pub fn remove_link(&mut self, key: LinkKey) {
        let Some(link) = self.links.remove(key.0) else { return };
        if link.is_in_sendable {
            self.sendable.retain(|listed| *listed != key);
        }
        self.overloaded_links.retain(|listed| *listed != key);
        let mut circuits: Vec<CircuitKey> = link.circuits.into_values().collect();
        circuits.sort_unstable();
        circuits.into_iter().for_each(|circuit| self.close_with(circuit, CloseCause::LinkLost));
    }

    /// Close a circuit; its unsent cells are lost.
    pub fn close(&mut self, circuit: CircuitKey) {
        self.close_with(circuit, CloseCause::Local);
    }

    /// Returns the next event.
    pub fn poll_event(&mut self) -> Option<EngineEvent> {
        self.events.pop_front()
    }

    /// Returns the data of the next INTRODUCE2, INTRODUCE_ACK or RENDEZVOUS2, with its circuit.
    /// Call this before [`NativeEngine::poll_event`], because [`EngineEvent::Closed`] makes the
    /// circuit's key invalid.
    pub fn poll_relay_message(&mut self) -> Option<(CircuitKey, Vec<u8>)> {
        self.relay_messages.pop_front()
    }

    /// Returns when [`NativeEngine::handle_timeout`] has to be called next.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Wake the writers whose timers have expired.
    pub fn handle_timeout(&mut self, now: Instant) {
        while self.next_deadline().is_some_and(|at| at <= now) {
            match self.timers.pop_first() {
                Some((_, TimerTarget::Rate(key))) => {
                    let Some(stream) = self.streams.get_mut(key.0) else { continue };
                    stream.has_timer = false;
                    wake_writer(key, stream, &mut self.events);
                }
                Some((_, TimerTarget::Writers(key))) => {
                    let Some(client) = client(&mut self.circuits, key) else { continue };
                    client.has_writers_timer = false;
                    self.wake_writers(key, now);
                }
                None => {}
            }
        }
    }

    /// Returns the bytes that buffers and stream tables use now.
    pub fn memory_bytes(&self) -> usize {
        self.memory.used_bytes
    }

    /// Change the limit of [`NativeEngine::memory_bytes`]. Above the new limit, circuits are
    /// closed.
    pub fn set_memory_bytes_max(&mut self, bytes: usize) {
        self.memory_bytes_max = bytes;
        self.enforce_memory_limit();
    }

    /// Free the spare buffers, and the unused capacity of all circuits and tables.
    pub fn trim(&mut self) {
        for circuit in self.circuits.values_mut() {
            if let (Some(client), Some(now)) = (&mut circuit.client, self.received_at) {
                client.trim(&mut self.memory, now);
            }
        }
        for link in self.links.values_mut() {
            link.bulk.trim();
            link.sparse.shrink_to_fit();
        }
        self.streams.trim();
        self.events.shrink_to_fit();
        self.relay_messages.shrink_to_fit();
        if self.timers.is_empty() {
            self.timers = BTreeSet::new();
        }
        self.memory.trim();
        self.batch = Batch::default();
    }

    /// Close a circuit. If the remote side has ended it, its streams can still be read.
    fn close_with(&mut self, key: CircuitKey, cause: CloseCause) {
        let Some(circuit) = self.circuits.remove(key.0) else { return };
        if let Some(link) = self.links.get_mut(circuit.link.0) {
            link.circuits.remove(&circuit.id);
            let is_unknown_to_relay = circuit.layers.is_empty()
                && matches!(circuit.pending_handshake, Some(PendingHandshake::Queued));
            if !cause.is_remote() && !is_unknown_to_relay {
                link.control_cells.push_back(cell::empty(circuit.id, cell::command::DESTROY));
                link.mark_sendable(circuit.link, &mut self.sendable);
            }
        }
        if let Some(client) = &circuit.client {
            let left_at = self.received_at.filter(|_| cause == CloseCause::Destroyed);
            self.close_answer(key, circuit.link, client, left_at);
        }
        let streams = circuit.client.map(|client| client.close(&mut self.memory));
        for key in streams.into_iter().flatten() {
            let Some(stream) = self.streams.get_mut(key.0) else { continue };
            mark_ended(key, stream, StreamError::Closed(cause), &mut self.events);
            if !cause.is_remote() {
                self.discard_unread(key, cause);
            }
        }
        self.events.push_back(EngineEvent::Closed(key, cause));
    }

    /// Drop a stream's unread bytes; its reader gets an error instead.
    fn discard_unread(&mut self, key: StreamKey, cause: CloseCause) {
        if let Some(stream) = self.streams.get_mut(key.0) {
            stream.unread.clear(&mut self.memory);
            stream.end = Some(StreamError::Closed(cause));
        }
    }

    /// If memory use is above the limit, close the circuits that use the most. If such a circuit is
    /// already closed, the unread bytes of its streams are discarded. Each stream of an outgoing
    /// circuit counts on its own.
    fn enforce_memory_limit(&mut self) {
        if self.memory.used_bytes <= self.memory_bytes_max {
            return;
        }
        let mut usage = BTreeMap::<MemoryUser, (usize, Vec<StreamKey>)>::new();
        for (key, circuit) in self.circuits.iter() {
            if let Some(client) = &circuit.client {
                usage.insert((CircuitKey(key), None), (client.memory_bytes(), Vec::new()));
            }
        }
        let with_unread = self.streams.iter().filter(|(_, stream)| stream.unread.capacity() > 0);
        for (key, stream) in with_unread {
            let owner = client(&mut self.circuits, stream.circuit);
            let alone = owner.filter(|owner| owner.outgoing.is_some()).map(|_| StreamKey(key));
            let (bytes, streams) = usage.entry((stream.circuit, alone)).or_default();
            *bytes += stream.unread.capacity();
            streams.push(StreamKey(key));
        }
        let mut usage: Vec<_> = usage.into_iter().collect();
        usage.sort_by_key(|(_, (bytes, _))| *bytes);
        while self.memory.used_bytes > self.memory_bytes_max / 100 * limits::MEMORY_LOW_PERCENT
            && let Some(((circuit, alone), (_, streams))) = usage.pop()
        {
            match alone {
                Some(stream) => self.evict_stream(stream),
                None => self.close_with(circuit, CloseCause::Memory),
            }
            streams.into_iter().for_each(|stream| self.discard_unread(stream, CloseCause::Memory));
        }
    }
}

/// A circuit, or one stream of an outgoing circuit.
type MemoryUser = (CircuitKey, Option<StreamKey>);

/// Mark a stream as ended in both directions, and wake its reader and its writer.
fn mark_ended(
    key: StreamKey,
    stream: &mut StreamState,
    end: StreamError,
    events: &mut VecDeque<EngineEvent>,
) {
    stream.end = Some(end);
    wake_reader(key, stream, events);
    wake_writer(key, stream, events);
}

/// Emit [`EngineEvent::Readable`], if a read was blocked.
fn wake_reader(key: StreamKey, stream: &mut StreamState, events: &mut VecDeque<EngineEvent>) {
    if std::mem::take(&mut stream.reader_waits) {
        events.push_back(EngineEvent::Readable(key));
    }
}

/// Emit [`EngineEvent::Writable`], if a write was blocked.
fn wake_writer(key: StreamKey, stream: &mut StreamState, events: &mut VecDeque<EngineEvent>) {
    if std::mem::take(&mut stream.writer_waits) {
        events.push_back(EngineEvent::Writable(key));
    }
}
