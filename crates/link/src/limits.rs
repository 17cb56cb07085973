//! The bounds of this crate, and the relations between them.

use rustbalance_circuit::cell::CELL_BYTES;
pub(crate) use rustbalance_runtime::limits::{DESTROY_HELD_MS, DESTROYS_HELD_MAX};
use rustbalance_types::limits::INSTANCES_MAX;

/// Plaintext in a TLS record (RFC 8446, section 5.1).
pub(crate) const RECORD_DATA_BYTES_MAX: usize = 1 << 14;

/// Records under one key of AES-GCM, as in rustls (RFC 8446, section 5.5). A KeyUpdate is the last.
pub(crate) const RECORDS_PER_KEY_MAX: u64 = 1 << 24;

/// Records in a row without data: tickets, key updates, empty ones. One more closes the link.
pub(crate) const IDLE_RECORDS_MAX: u8 = 64;

/// An engine's cells go to TLS so many at a time, which decides the lengths of the records.
pub(crate) const WRITE_CELLS_MAX: usize = 63;

/// Cells in a batch from an engine to a link: about a SENDME's worth for each of eight circuits.
pub const BATCH_CELLS_MAX: usize = 4 * WRITE_CELLS_MAX;

/// Room behind a batch's cells for the headers and tags of its records, and for a KeyUpdate.
pub(crate) const BATCH_TLS_BYTES_MAX: usize = 256;

/// Batches of another core's engine that wait for a link. With more the engine encrypts nothing: a
/// deeper queue would hide the link's speed from congestion control.
pub(crate) const BATCHES_OUTWARD_MAX: usize = 2;

/// While so many bytes wait for one engine or for arti, the link is not read.
pub(crate) const UNDELIVERED_BYTES_MAX: usize = 1024 * CELL_BYTES;

/// Runs of cells that wait for one engine and keep the piece in which they came. Further ones are
/// copied.
pub(crate) const SHARED_RUNS_MAX: usize = 64;

/// Bytes of arti's that wait for a link; with more, arti's write waits.
pub(crate) const ARTI_BYTES_MAX: usize = 64 * 1024;

/// Reads or writes of a link before other tasks of its core have their turn.
pub(crate) const TURNS_MAX: usize = 16;

/// Engines on one link: one for each core, and one more that is ending. A further one gets no
/// circuit there.
pub(crate) const ENGINES_MAX: usize = 2 * INSTANCES_MAX as usize;

/// A circuit ID is not used again for this long after a DESTROY, and its cells are dropped.
pub(crate) const ID_HELD_SECONDS: u64 = 60;

/// A link is not read while the other process of an upgrade has no room for its cells. After so
/// long, that process loses its circuits on the link.
pub(crate) const GUEST_STALL_MS_MAX: u64 = 3_000;

/// Longest wait for the other process while the links are offered. Then the upgrade fails.
pub(crate) const OFFER_SECONDS_MAX: u64 = 10;

/// Longest wait for the links that are opening. A later one is not offered.
pub(crate) const OFFER_DIAL_SECONDS_MAX: u64 = 3;

/// Bytes of a link's exported state: four for each circuit ID. A longer state closes the link.
pub(crate) const LINK_STATE_BYTES_MAX: usize = 64 << 20;

const _: () = assert!(WRITE_CELLS_MAX * CELL_BYTES <= 2 * RECORD_DATA_BYTES_MAX);
// Vectors have sizes that are powers of two.
const _: () = assert!(BATCH_CELLS_MAX * CELL_BYTES + BATCH_TLS_BYTES_MAX <= 128 * 1024);
const _: () = assert!(OFFER_DIAL_SECONDS_MAX < OFFER_SECONDS_MAX);
