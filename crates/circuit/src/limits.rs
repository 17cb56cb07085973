//! The bounds of the circuit engine, each with what happens when it is reached.
//!
//! Each circuit queues its outgoing cells. When its link (the connection to its first relay) has
//! room, the engine takes cells from the link's circuits round-robin, and encrypts them as one
//! *batch*. A *writer* or *reader* is the caller that writes to a stream or reads from it.

pub use rustbalance_types::limits::SHARED_BUFFER_BYTES_MAX;

/// A circuit's *quantum* is the number of cells that it may add to a batch in one round-robin turn.
/// This is the smallest quantum. With fewer cells, the vector (SIMD) code is poorly used.
pub const QUANTUM_CELLS_MIN: usize = 8;

/// Most cells that a circuit queues for the link before writes to its streams block: 64 KiB.
pub const QUEUED_DATA_CELLS_MAX: usize = 127;

/// Blocked writers are woken when their circuit's queue has at most this many cells. A low value
/// makes writes few and large. It also leaves few cells to move when the queue's buffer is
/// compacted.
pub(crate) const QUEUED_DATA_CELLS_LOW: usize = 16;

/// The number of circuits that the widest vector code hashes at once. It is also the most links
/// whose batches are encrypted together.
pub const CIRCUITS_TOGETHER_MAX: usize = 8;

/// A write of at least this many cells may be *shared*: the circuit's queue keeps a reference to
/// the writer's buffer. A smaller write is copied.
pub(crate) const SHARED_CELLS_MIN: usize = 16;

/// Once a circuit's queue accounts for this much of the engine's memory, further writes are copied
/// instead of shared.
pub(crate) const SHARED_BYTES_MAX: usize = 2 * SHARED_BUFFER_BYTES_MAX;

/// A *slow download* is a circuit that sends much data and has a long round trip. For this long
/// after a batch, slow downloads wait for cells of other circuits. All these cells are then
/// encrypted together, and written to the link at once. C tor's scheduler writes to its links at
/// this interval too (`KISTSchedRunInterval`).
pub const GATHER_MS: u64 = 2;

/// Slow downloads stop waiting when this many circuits have cells: as many as the 256-bit vector
/// code hashes at once.
pub(crate) const GATHERED_CIRCUITS: usize = 4;

/// A download counts as slow if its circuit's shortest round trip is at least this long. A delay
/// of [`GATHER_MS`] then hardly matters.
pub(crate) const SLOW_ROUND_TRIP_MS: u64 = 20 * GATHER_MS;

/// A reader takes a stream's buffer of unread bytes without a copy if the buffer's length is in
/// this range. A shorter buffer is cheaper to copy. A longer buffer is not handed over whole,
/// because flow control no longer counts bytes that the reader has taken.
pub(crate) const TAKE_UNREAD_BYTES: std::ops::RangeInclusive<usize> = 4 * 1024..=128 * 1024;

/// How many received cells are decrypted together: few enough to stay in the processor's cache.
pub const RECEIVED_TOGETHER_CELLS: usize = 512;

/// Most queued cells of one circuit, including the messages with which we answer its client, such
/// as SENDME and END. If a client provokes more while the link accepts no cells, its circuit is
/// closed.
pub const QUEUED_CELLS_MAX: usize = 4096;

/// We send XOFF when a stream has too many unread bytes. If this many more pile up, we also hold
/// back the circuit's SENDMEs. An XOFF alone does not stop C tor: it still sends all bytes that it
/// has read from its application, which may be a whole upload.
pub const AFTER_XOFF_BYTES_MAX: usize = 1024 * 1024;

/// DATA cells that a client may still send while our SENDMEs are held back, or on a stream after
/// our END. One more cell closes the circuit. A client that sends 30 Mbit/s with a round trip of
/// one second has fewer cells than this in flight.
pub const IN_FLIGHT_CELLS_MAX: u16 = 8192;

/// For this long after our END, the client's cells for the stream are silently dropped, provided
/// that they would have been valid on the open stream. A later cell closes the circuit, except
/// for a SENDME or XON that the client owes for data that it had not read.
pub const HALF_CLOSED_SECONDS: u64 = 120;

/// A circuit whose cells have waited this long for the link counts as blocked in congestion
/// control.
pub(crate) const BLOCKED_MS: u64 = 100;

/// When a circuit can queue more cells, its blocked writers are woken in order, at most one writer
/// for each cell. After this time the engine tries to wake the remaining writers, even if the woken
/// writers have written nothing.
pub(crate) const TURN_MS_MAX: u64 = 100;

/// The most empty buffers that an engine keeps for reuse; further buffers are freed.
pub(crate) const SPARE_BUFFERS_MAX: usize = 32;

/// An empty buffer that is larger than this is freed, not kept for reuse.
pub(crate) const SPARE_BUFFER_BYTES_MAX: usize = 256 * 1024;

/// Decides how much a full buffer grows. If it holds fewer bytes than this, its capacity grows
/// about fourfold, which saves copies. Otherwise its new capacity is less than three times the
/// bytes that it holds.
pub(crate) const SMALL_BUFFER_BYTES: usize = 64 * 1024;

/// An engine above its memory limit closes circuits, the largest first, until it uses this
/// percentage of the limit.
pub(crate) const MEMORY_LOW_PERCENT: usize = 90;

const _: () = assert!(QUANTUM_CELLS_MIN <= QUEUED_DATA_CELLS_LOW);
const _: () = assert!(QUEUED_DATA_CELLS_LOW < QUEUED_DATA_CELLS_MAX);
const _: () = assert!(QUEUED_DATA_CELLS_MAX < QUEUED_CELLS_MAX);
