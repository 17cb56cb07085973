//! Limits for eviction: closing client circuits when memory is short or a core nears its limit of
//! circuits, and dropping introductions and rendezvous when too many wait or are being built.
//!
//! A *native* circuit runs on RustBalance's own circuit engine, and not on arti's.

use super::{
    RELAY_BUFFER_BYTES, RENDEZVOUS_ATTEMPT_MS_MAX, RENDEZVOUS_FIRST_STREAM_SECONDS,
    RENDEZVOUS_IDLE_SECONDS, RENDEZVOUS_WAIT_MS_MAX, SHORT_PERCENT, SOCKET_RECEIVED_BYTES_MAX,
};

/// When memory or room for circuits is short, circuits without a stream are closed until usage is
/// down to this percentage of the limit.
pub const SHORT_GOAL_PERCENT: u64 = 72;

/// Memory of a rendezvous circuit on arti without a stream: 100 such circuits were measured at 107
/// kB each, with full vanguards.
pub(crate) const CIRCUIT_BYTES: u64 = 107_000;

/// Memory of a native circuit without a stream. The benchmark `clients.memory` checks this bound.
pub(crate) const NATIVE_CIRCUIT_BYTES: u64 = 4_000;

/// Memory that is assumed for a native circuit with a stream, to compute how many circuits fit into
/// a core's share of the memory budget.
pub(crate) const USED_CIRCUIT_BYTES: u64 = 12_000;

/// The most native circuits on one core, regardless of memory, because eviction examines every
/// circuit once a second.
pub(crate) const NATIVE_CIRCUITS_MAX: u64 = 250_000;

/// A circuit that never had a stream may be closed after this long.
pub(crate) const CIRCUIT_UNUSED_MS: u64 = 10_000;

/// Replaces [`CIRCUIT_UNUSED_MS`] when no other circuit is left to close, and new clients would
/// otherwise be refused.
pub(crate) const CIRCUIT_UNUSED_MS_MIN: u64 = RENDEZVOUS_FIRST_STREAM_SECONDS * 1000;

/// How long a circuit is spared after its last stream has ended, because that stream's last bytes
/// may still be on their way. A client that reads 13 kB/s needs this long for the 64 kB in
/// tor-proto's queue. Eviction closes the circuit earlier only if memory is full, or the core is at
/// its limit of circuits.
pub(crate) const CIRCUIT_ENDED_MS: u64 = 5_000;

/// How often a circuit on which a stream has ended checks for the client's acknowledgements.
pub(crate) const DELIVERY_POLL_MS: u64 = 250;

/// After this long an ended stream counts as delivered, even without the client's acknowledgements.
pub(crate) const DELIVERY_MS_MAX: u64 = 120_000;

/// A stream whose client has sent more than this is an upload, and not only a request that waits.
pub(crate) const WAITING_REQUEST_BYTES_MAX: u64 = 8 * 1024;

/// Lower bound of the idle time after which a circuit without a stream closes while memory is
/// short. The time is drawn at random for each circuit.
pub(crate) const CIRCUIT_IDLE_MS_MIN: u64 = 60_000;
/// The upper end of the range that begins at [`CIRCUIT_IDLE_MS_MIN`].
pub(crate) const CIRCUIT_IDLE_MS_MAX: u64 = 120_000;

/// One eviction pass closes at most one in this many open circuits.
pub(crate) const EVICT_ONE_OF: usize = 8;

/// One eviction pass may always close this many circuits, regardless of [`EVICT_ONE_OF`].
pub(crate) const EVICT_AT_ONCE_MIN: usize = 32;

/// A stream counts as stuck if it has queued bytes, and has transferred none for this long.
pub(crate) const STREAM_STUCK_MS: u64 = 10_000;

/// Bytes that a stream holds if its client reads nothing: 128 cells in tor-proto's queue, one relay
/// buffer, and the received bytes of the backend's socket. A stream whose backend reads nothing
/// holds about as much: tor-proto stops a client after 500 cells.
pub(crate) const STREAM_STUCK_BYTES: u64 =
    128 * 498 + (RELAY_BUFFER_BYTES + SOCKET_RECEIVED_BYTES_MAX) as u64;

/// The most INTRODUCE2 messages that wait for decryption on one instance. At 5.3 ms for each
/// rendezvous (proposal 327) they are five seconds of work, or more on a core that also carries
/// streams. A full queue drops the oldest.
pub(crate) const INTRODUCTIONS_WAITING_MAX: usize = 1024;

/// Once the oldest INTRODUCE2 has waited for longer than this, the newest is decrypted first.
pub(crate) const INTRODUCTIONS_IN_ORDER_MS: u64 = 2_000;

/// A core builds a limited number of rendezvous circuits at a time. When it is at that limit and a
/// newer rendezvous waits, the core abandons a build that has run for this long. It may abandon a
/// build earlier if that build's first attempt has failed. Most builds only add the last hop to a
/// prebuilt circuit, which takes a second on the public network.
pub(crate) const RENDEZVOUS_SLOT_MS: u64 = 5_000;

const _: () = assert!(INTRODUCTIONS_IN_ORDER_MS < RENDEZVOUS_WAIT_MS_MAX);
const _: () = assert!(RENDEZVOUS_SLOT_MS < RENDEZVOUS_ATTEMPT_MS_MAX);
const _: () = assert!(SHORT_GOAL_PERCENT < SHORT_PERCENT);
const _: () = assert!(CIRCUIT_UNUSED_MS_MIN < CIRCUIT_UNUSED_MS);
const _: () = assert!(CIRCUIT_UNUSED_MS < CIRCUIT_IDLE_MS_MIN);
const _: () = assert!(CIRCUIT_ENDED_MS < CIRCUIT_IDLE_MS_MIN);
const _: () = assert!(CIRCUIT_IDLE_MS_MIN < CIRCUIT_IDLE_MS_MAX);
const _: () = assert!(CIRCUIT_IDLE_MS_MAX < RENDEZVOUS_IDLE_SECONDS * 1000);
