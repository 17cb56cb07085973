//! The bounds of the engine, each with what happens when it is reached.

/// Cells that a circuit gives to a batch in one turn, at least: with fewer the vector code idles.
pub const QUANTUM_CELLS_MIN: usize = 8;

/// Cells that wait for the link on one circuit before its streams have to wait: 64 KiB.
pub const QUEUED_DATA_CELLS_MAX: usize = 127;

/// Streams that wait for that queue are woken when it has no more cells than this: so a stream
/// writes seldom and much, and few cells move within the queue.
pub(crate) const QUEUED_DATA_CELLS_LOW: usize = 16;

/// DATA cells that a circuit with congestion control sends at once: half of what a relay queues
/// for it. Further ones are paced.
pub const BURST_CELLS_MAX: u32 = 500;

/// The writers of a paced circuit are woken when it may send so many.
pub(crate) const PACED_CELLS_MIN: u32 = 32;

/// Circuits that the widest vector code hashes at once, and links that are encrypted together.
pub const CIRCUITS_TOGETHER_MAX: usize = 8;

/// A write of fewer cells is copied to its circuit's queue, and does not keep the writer's buffer.
pub(crate) const SHARED_CELLS_MIN: usize = 16;

/// The largest buffer that a writer may share. Each write that keeps one counts as so much memory.
pub const SHARED_BUFFER_BYTES_MAX: usize = 64 * 1024;

/// A circuit whose queue counts as so much memory copies further writes.
pub(crate) const SHARED_BYTES_MAX: usize = 2 * SHARED_BUFFER_BYTES_MAX;

/// For so long after a batch, slow downloads wait for others to share the vector code and a write.
/// C tor's scheduler writes to its links at this interval too (`KISTSchedRunInterval`).
pub const GATHER_MS: u64 = 2;

/// They wait until so many circuits have cells: the slots of the narrower vector code.
pub(crate) const GATHERED_CIRCUITS: usize = 4;

/// A download is slow if its circuit's shortest round trip is at least so long.
pub(crate) const SLOW_ROUND_TRIP_MS: u64 = 20 * GATHER_MS;

/// A reader gets a stream's buffer itself if it has so many bytes. Fewer cost less to copy; more
/// would escape the stream's flow control.
pub(crate) const TAKEN_BYTES: std::ops::RangeInclusive<usize> = 4 * 1024..=128 * 1024;

/// Cells from links that are decrypted together, so that they stay in the processor's cache.
pub const RECEIVED_TOGETHER_CELLS: usize = 512;

/// Cells that wait on one circuit, with all answers to its client. A client that asks for more
/// while the link takes none loses the circuit.
pub const QUEUED_CELLS_MAX: usize = 4096;

/// Unread bytes of a stream beyond those that have caused its XOFF. With more, the circuit's
/// SENDMEs wait. An XOFF alone does not stop C tor: it still sends all that it has read from its
/// application, which may be a whole upload.
pub const AFTER_XOFF_BYTES_MAX: usize = 1024 * 1024;

/// DATA cells that a client may still send while its SENDMEs wait, or on a stream after our END:
/// more than a congestion window at 30 Mbit/s over a round trip of a second. One more closes the
/// circuit.
pub const IN_FLIGHT_CELLS_MAX: u16 = 8192;

/// For this long after our END, cells that the open stream would have taken are dropped. A later
/// one closes the circuit.
pub const HALF_CLOSED_SECONDS: u64 = 120;

/// A circuit whose cells have waited this long for the link counts as blocked in congestion
/// control.
pub(crate) const BLOCKED_MS: u64 = 100;

/// Streams that wait for a window get their turn after this time, if those before them have not
/// used theirs.
pub(crate) const TURN_MS_MAX: u64 = 100;

/// Empty buffers that an engine keeps for reuse; further ones are freed.
pub(crate) const SPARE_BUFFERS_MAX: usize = 32;

/// A larger buffer is freed when it is empty.
pub(crate) const SPARE_BUFFER_BYTES_MAX: usize = 256 * 1024;

/// A buffer with more bytes than this grows to less than three times as many.
pub(crate) const SMALL_BUFFER_BYTES: usize = 64 * 1024;

/// An engine above its memory limit closes circuits, the largest first, down to this part of it.
pub(crate) const MEMORY_LOW_PERCENT: usize = 90;

const _: () = assert!(QUANTUM_CELLS_MIN <= QUEUED_DATA_CELLS_LOW);
const _: () = assert!(QUEUED_DATA_CELLS_LOW < QUEUED_DATA_CELLS_MAX);
const _: () = assert!(QUEUED_DATA_CELLS_MAX < QUEUED_CELLS_MAX);
