//! The bounds of this crate, and the relations between them.

pub(crate) use rustbalance_types::limits::*;

/// How long arti waits for a circuit, instead of its learned timeout; C tor waits at least 60 s for
/// a first hop. A link that receives nothing for this long after a CREATE is closed.
pub const GUARD_ANSWER_MS_MAX: u64 = 60_000;

/// For this long after a guard has refused a circuit or lost its link, the failures that arti
/// attributes to guards are undone. arti records such a failure only after `DESTROY_HELD_MS`, and
/// after it has passed through four tasks, which may run on an overloaded core.
pub(crate) const GUARD_UNDO_MS_MAX: u64 = 5_000;

/// Guard failures are also undone while a CREATE is unanswered for longer than this. arti's
/// shortest timeout, for a one-hop circuit, is a sixth of `GUARD_ANSWER_MS_MAX`.
pub(crate) const CREATE_LATE_MS: u64 = 5_000;

/// For this long after a link could not be opened, no guard failure is undone. Equals arti's first
/// retry delay for a primary guard that is down.
pub(crate) const GUARD_DOWN_MS: u64 = 30_000;

/// How long a relay counts as a recent guard after its last link has closed.
pub(crate) const GUARD_COUNTED_SECONDS: u64 = 24 * 3600;

/// How many recent guards are remembered at most; further guards count only while their link is
/// open.
pub(crate) const GUARDS_COUNTED_MAX: usize = 4096;

/// Entries of a ring's submission queue; the completion queue has four times as many. Entries that
/// do not fit wait in user space.
pub const RING_ENTRIES: u32 = 512;

/// A ring's long buffers, for single (not multishot) receives: a power of two, at most 2^15.
pub const RING_BUFFERS: u16 = 32;

/// The size of a long buffer. A socket's receive queue is often larger, and then fills several.
pub const RING_BUFFER_BYTES: usize = 32 * 1024;

/// Attempts to make a ring while there is no memory for it.
pub const RING_TRIES_MAX: u32 = 5;

/// The pause between two such attempts.
pub const RING_TRY_MS: u64 = 50;

/// Spare lists of outgoing bytes that a core keeps for reuse.
pub const RING_SPARE_VECTORS_MAX: usize = 32;

/// Vectors of each size that a core keeps for the bytes of its sockets.
pub const RING_SPARE_PIECES_MAX: usize = 32;

/// The total bytes of a core's spare vectors of one size; further vectors are freed.
pub(crate) const RING_SPARE_BYTES_MAX: usize = RING_SPARE_PIECES_MAX * RING_BUFFER_BYTES;

/// A reader that consumes a piece (a vector of received bytes) within this time gets a larger piece
/// next. A slow reader would only tie up the memory.
pub(crate) const PIECE_QUICK_MS: u64 = 100;

/// The most bytes that a backlogged link receives at a time. This fits the flow-control windows of
/// several uploads, whose cells are then decrypted in one SIMD pass. The pool keeps no larger
/// vector.
pub(crate) const LINK_PIECE_BYTES_MAX: usize = 256 * 1024;

/// A vector that a writer hands to a socket is copied if it is smaller than this.
pub(crate) const SOCKET_ADOPTED_BYTES_MIN: usize = 4 * 1024;

/// A data core measures over this time whether it is busy.
pub(crate) const BUSY_WINDOW_MS: u64 = 100;

/// A core is busy if it runs tasks for more than this percentage of `BUSY_WINDOW_MS`.
pub(crate) const BUSY_PERCENT: u32 = 50;

/// When a ring ends, how long sends that are under way may take.
pub const RING_END_SENDS_MS: u64 = 500;

/// When a ring ends, how long cancelled operations may take.
pub const RING_END_MS: u64 = 2_000;

/// Bytes that a socket on a ring receives ahead of its reader. A receive that is in flight at this
/// bound adds at most half as much (`RING_MULTISHOT_RETRIES`).
pub const SOCKET_RECEIVED_BYTES_MAX: usize = 128 * 1024;

/// Bytes that wait to be sent on a socket of a ring, excluding the send in flight. A vector that is
/// handed over while there is room may exceed this bound.
pub const SOCKET_OUTGOING_BYTES_MAX: usize = 64 * 1024;

/// Bytes of a message that carries file descriptors. A longer one is an error.
pub(crate) const FD_MESSAGE_BYTES_MAX: usize = 1 << 20;

/// How long a socket of a ring may keep sending written bytes after its handle was dropped.
pub const SOCKET_LINGER_MS: u64 = 2_000;

/// Capacity that a socket keeps once everything was read.
pub const SOCKET_BYTES_KEPT: usize = 4 * 1024;

/// Connections that a listener on a ring accepts before its task takes them.
pub const LISTENER_WAITING_MAX: usize = 64;

/// A ring's short buffers, for multishot receives: a power of two, at most 2^15.
pub const RING_SHORT_BUFFERS: u16 = 256;

/// The size of a short buffer: enough for a request, or some cells.
pub const RING_SHORT_BUFFER_BYTES: usize = 4 * 1024;

/// After this many full short buffers in a row the socket gets long buffers.
pub const RING_FULL_IN_A_ROW: u8 = 2;

/// After this many small single receives in a row the socket returns to a multishot receive.
pub const RING_RECEIVES_ONCE: u8 = 8;

/// Bytes that a socket on a ring receives ahead of its reader while memory is scarce.
pub const SOCKET_RECEIVED_BYTES_SHORT: usize = 32 * 1024;

/// Remote operations of one open descriptor that may wait for its ring's thread: a receive, a send
/// and a close. A handle queues each only once, however often it is polled meanwhile. So
/// `RLIMIT_NOFILE` bounds the queue: every entry except a cancellation keeps a descriptor open, and
/// an operation is cancelled only once.
pub const REMOTE_OPERATIONS_PER_SOCKET_MAX: usize = 3;

/// Concurrent DNS look-ups. Each has a thread, which blocks for as long as the resolver does. No
/// other job waits for a look-up.
pub const LOOK_UPS_MAX: usize = 16;

/// The timeout of a look-up: twice the time that two dead nameservers take before a third answers
/// (5 s each, by resolv.conf(5)).
pub const LOOK_UP_SECONDS_MAX: u64 = 20;

/// A listener that has no descriptor left tries again after this long.
pub const LISTEN_RETRY_MS: u64 = 100;

/// Threads for blocking work, in the process's pool and in each tokio driver.
pub const BLOCKING_THREADS_MAX: usize = 4;

/// Tasks a core polls before it checks sockets and timers again. tokio's default is 61; a smaller
/// value costs system calls, a larger one lets a busy reactor starve sockets.
pub const RUNNER_BATCH_TASKS: u32 = 61;

/// Bytes that a link without a ring receives at a time: two full TLS records.
pub const LINK_READ_AHEAD_BYTES: usize = 32 * 1024;

/// Bytes in a link's socket that the kernel has not sent yet (`TCP_NOTSENT_LOWAT`); bytes in flight
/// do not count. Above this the link's writes wait, so cells stay in user space, where circuits are
/// scheduled fairly.
pub(crate) const LINK_UNSENT_BYTES_MAX: u32 = 128 * 1024;

/// How long a relay's DESTROY is withheld from arti, which loses the link if the DESTROY coincides
/// with our own closing of the circuit (ADR 0018). Far longer than a core takes to close a circuit,
/// and too short for a client to notice.
pub const DESTROY_HELD_MS: u64 = 50;

/// DESTROYs of one link that are withheld at a time. Beyond this, arti gets the oldest at once.
pub const DESTROYS_HELD_MAX: usize = 4096;

/// How often the control core measures the lag of each core.
pub const LAG_POLL_MS: u64 = 1000;

/// How long a guard's refusal of a circuit counts towards `rustbalance_tor::limits::REFUSED_MAX`.
pub const REFUSED_WINDOW_MS: u64 = 10_000;

/// After this time without a refusal by a guard, circuit requests are no longer paced.
pub const REFUSED_SLOW_SECONDS: u64 = 60;

const _: () = assert!(DESTROY_HELD_MS < GUARD_UNDO_MS_MAX);
const _: () = assert!(6 * CREATE_LATE_MS < GUARD_ANSWER_MS_MAX);
const _: () = assert!(RING_BUFFERS.is_power_of_two());
const _: () = assert!(RING_SHORT_BUFFERS.is_power_of_two());
const _: () = assert!(SOCKET_RECEIVED_BYTES_SHORT >= RING_BUFFER_BYTES);
// One long buffer plus a multishot burst is at most 1.5 times the read-ahead bound.
const _: () = assert!(
    RING_BUFFER_BYTES + RING_MULTISHOT_RETRIES * RING_SHORT_BUFFER_BYTES
        <= SOCKET_RECEIVED_BYTES_MAX / 2 * 3
);
const _: () = assert!(LOOK_UPS_MAX > BLOCKING_THREADS_MAX);
