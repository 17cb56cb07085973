//! The bounds of this crate, and the relations between them.

use rustbalance_circuit::cell::CELL_BYTES;
pub(crate) use rustbalance_runtime::limits::{DESTROY_HELD_MS, DESTROYS_HELD_MAX};
use rustbalance_types::limits::INSTANCES_MAX;

/// The maximum plaintext of a TLS record (RFC 8446, section 5.1).
pub(crate) const RECORD_DATA_BYTES_MAX: usize = 1 << 14;

/// The maximum number of records under one AES-GCM key, as in rustls (RFC 8446, section 5.5). The
/// last of them is a KeyUpdate.
pub(crate) const RECORDS_PER_KEY_MAX: u64 = 1 << 24;

/// The maximum number of consecutive records without data: session tickets, key updates and empty
/// records. One more closes the link.
pub(crate) const IDLE_RECORDS_MAX: u8 = 64;

/// The maximum number of an engine's cells in one TLS write. It determines the record lengths.
pub(crate) const WRITE_CELLS_MAX: usize = 63;

/// The maximum number of cells in a batch from an engine to a link: about one SENDME increment for
/// each of eight circuits.
pub const BATCH_CELLS_MAX: usize = 4 * WRITE_CELLS_MAX;

/// The space after a batch's cells for its records' headers and tags, and for a KeyUpdate.
pub(crate) const BATCH_TLS_BYTES_MAX: usize = 256;

/// The maximum number of batches that an engine may queue for a link of another core. At the limit
/// the engine stops encrypting: a deeper queue would hide the link's speed from congestion control.
pub(crate) const BATCHES_OUTWARD_MAX: usize = 2;

/// Reading from a link pauses while this many bytes wait for one engine or for arti.
pub(crate) const UNDELIVERED_BYTES_MAX: usize = 1024 * CELL_BYTES;

/// An engine's queue holds runs of consecutive cells. Up to this many runs point into receive
/// buffers, and so keep those allocated. Further runs are copied.
pub(crate) const SHARED_RUNS_MAX: usize = 64;

/// arti's writes wait while this many of its bytes are queued for a link.
pub(crate) const ARTI_BYTES_MAX: usize = 64 * 1024;

/// The maximum number of reads or writes before a link's task yields to the core's other tasks.
pub(crate) const TURNS_MAX: usize = 16;

/// The maximum number of engines on one link: for each core, one running and one shutting down. A
/// further engine gets no circuit on the link.
pub(crate) const ENGINES_MAX: usize = 2 * INSTANCES_MAX as usize;

/// A circuit ID is not used again for this long after a DESTROY, and its cells are dropped.
pub(crate) const ID_HELD_SECONDS: u64 = 60;

/// Reading from a link pauses while the other process of an upgrade has no room for its cells.
/// After this time, that process loses its circuits on the link.
pub(crate) const GUEST_STALL_MS_MAX: u64 = 3_000;

/// The timeout of each read and write while the links are offered. A timeout fails the upgrade.
pub(crate) const OFFER_SECONDS_MAX: u64 = 10;

/// In an upgrade, the longest wait for dials in progress before the links are offered to the new
/// process. A link that opens later is not offered.
pub(crate) const OFFER_DIAL_SECONDS_MAX: u64 = 3;

/// The maximum size of a link's exported state, which has four bytes for each circuit ID. A larger
/// state closes the link.
pub(crate) const LINK_STATE_BYTES_MAX: usize = 64 << 20;

const _: () = assert!(WRITE_CELLS_MAX * CELL_BYTES <= 2 * RECORD_DATA_BYTES_MAX);
// Pooled buffers have power-of-two sizes, and a batch must fit into 128 KiB.
const _: () = assert!(BATCH_CELLS_MAX * CELL_BYTES + BATCH_TLS_BYTES_MAX <= 128 * 1024);
const _: () = assert!(OFFER_DIAL_SECONDS_MAX < OFFER_SECONDS_MAX);
