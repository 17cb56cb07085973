//! The bounds of the engine, each with what happens when it is reached.

/// Cells that a circuit gives to a batch in one turn, at least: with fewer the vector code idles.
pub const QUANTUM_CELLS_MIN: usize = 8;

/// Cells that wait for the link on one circuit before its streams have to wait.
pub const QUEUED_DATA_CELLS_MAX: usize = 128;

/// Cells that wait on one circuit, with all answers to its client. A client that asks for more
/// while the link takes none loses the circuit.
pub const QUEUED_CELLS_MAX: usize = 4096;

/// DATA cells that a client may still send on a stream after our XOFF or END: more than a
/// congestion window at 30 Mbit/s over a round trip of a second. The next closes the circuit.
pub const IN_FLIGHT_CELLS_MAX: u16 = 8192;

/// For this long after our END, cells for a stream are dropped. A later one closes the circuit.
pub const HALF_CLOSED_SECONDS: u64 = 120;

/// A circuit whose cells have waited this long for the link counts as blocked in congestion
/// control.
pub const BLOCKED_MS: u64 = 100;

/// Streams that wait for a window get their turn after this time, if those before them have not
/// used theirs.
pub const TURN_MS_MAX: u64 = 100;

/// Empty buffers that an engine keeps for reuse; further ones are freed.
pub const SPARE_BUFFERS_MAX: usize = 32;

/// A larger buffer is freed when it is empty.
pub const SPARE_BUFFER_BYTES_MAX: usize = 256 * 1024;

/// A buffer with more bytes than this grows to less than three times as many.
pub(crate) const SMALL_BUFFER_BYTES: usize = 64 * 1024;

/// An engine above its memory limit closes circuits, the largest first, down to this part of it.
pub const MEMORY_LOW_PERCENT: usize = 90;

/// A circuit ID is not used again for this long after a DESTROY, and its cells are dropped.
pub const ID_HELD_SECONDS: u64 = 60;

const _: () = assert!(QUANTUM_CELLS_MIN <= QUEUED_DATA_CELLS_MAX);
const _: () = assert!(QUEUED_DATA_CELLS_MAX < QUEUED_CELLS_MAX);
