//! The bounds of this crate, and the relations between them.

pub(crate) use rustbalance_types::limits::*;

/// How long arti waits for a circuit, in place of the time that it would learn; C tor waits for a
/// first hop for 60 s at least. A link that brings nothing for so long after a CREATE is closed.
pub const GUARD_ANSWER_MS_MAX: u64 = 60_000;

/// For so long after a guard has refused a circuit or lost its link, arti's verdicts on guards are
/// undone. A verdict takes `DESTROY_HELD_MS` and four tasks, which may run on a full core.
pub(crate) const GUARD_VERDICT_MS_MAX: u64 = 5_000;

/// arti's verdicts are also undone while a CREATE is unanswered for longer than this. arti's
/// shortest wait is that for a circuit of one hop: a sixth of `GUARD_ANSWER_MS_MAX`.
pub(crate) const CREATE_LATE_MS: u64 = 5_000;

/// For this long after a link could not be opened no verdict is undone: arti's first wait for a
/// primary guard that is down.
pub(crate) const GUARD_DOWN_MS: u64 = 30_000;

/// How long a relay is counted after its last link has closed.
pub(crate) const GUARD_COUNTED_SECONDS: u64 = 24 * 3600;

/// Relays that are counted at most; further ones count only while their link is open.
pub(crate) const GUARDS_COUNTED_MAX: usize = 4096;

/// Entries of a ring's submission queue; the completion queue has four times as many. What does not
/// fit waits in user space.
pub const RING_ENTRIES: u32 = 512;

/// Buffers that a ring receives into, one receive at a time: a power of two, at most 2^15.
pub const RING_BUFFERS: u16 = 32;

/// One of them. A socket's receive queue is often larger: it then fills several.
pub const RING_BUFFER_BYTES: usize = 32 * 1024;

/// Attempts to make a ring while there is no memory for it.
pub const RING_TRIES_MAX: u32 = 5;

/// The pause between two such attempts.
pub const RING_TRY_MS: u64 = 50;

/// Lists of outgoing bytes that a core keeps for sockets to come.
pub const RING_SPARE_VECTORS_MAX: usize = 32;

/// Vectors of each size that a core keeps for the bytes of its sockets.
pub const RING_SPARE_PIECES_MAX: usize = 32;

/// The bytes of those of one size; further ones are freed.
pub(crate) const RING_SPARE_BYTES_MAX: usize = RING_SPARE_PIECES_MAX * RING_BUFFER_BYTES;

/// A reader that uses a piece up within this time gets a larger one. A slow one would only hold it.
pub(crate) const PIECE_QUICK_MS: u64 = 100;

/// The most that a backlogged link receives at a time: the windows of several uploads, which then
/// share the vector code. The pool keeps no larger vector.
pub(crate) const LINK_PIECE_BYTES_MAX: usize = 256 * 1024;

/// A smaller vector that a writer hands to a socket is copied.
pub(crate) const SOCKET_ADOPTED_BYTES_MIN: usize = 4 * 1024;

/// A data core measures over this time whether it is busy.
pub(crate) const BUSY_WINDOW_MS: u64 = 100;

/// It is busy if it runs tasks for more than this part of that time.
pub(crate) const BUSY_PERCENT: u32 = 50;

/// When a ring ends, how long sends that are under way may take.
pub const RING_END_SENDS_MS: u64 = 500;

/// When a ring ends, how long cancelled operations may take.
pub const RING_END_MS: u64 = 2_000;

/// Bytes that a socket on a ring receives ahead of its reader. What the kernel is receiving when
/// this is reached comes on top: at most half as much (`RING_MULTISHOT_RETRIES`).
pub const SOCKET_RECEIVED_BYTES_MAX: usize = 128 * 1024;

/// Bytes that wait to be sent on a socket of a ring, beside those that are being sent. A vector
/// that is handed over below this bound may end above it.
pub const SOCKET_OUTGOING_BYTES_MAX: usize = 64 * 1024;

/// Bytes of a message that carries file descriptors. A longer one is an error.
pub(crate) const FD_MESSAGE_BYTES_MAX: usize = 1 << 20;

/// How long a socket of a ring whose handle is gone may take to send what was written.
pub const SOCKET_LINGER_MS: u64 = 2_000;

/// Capacity that a socket keeps once everything was read.
pub const SOCKET_BYTES_KEPT: usize = 4 * 1024;

/// Connections that a listener on a ring accepts ahead.
pub const LISTENER_WAITING_MAX: usize = 64;

/// Buffers of a ring for multishot receives: a power of two, at most 2^15.
pub const RING_SHORT_BUFFERS: u16 = 256;

/// One of them: a request, or some cells.
pub const RING_SHORT_BUFFER_BYTES: usize = 4 * 1024;

/// After this many full short buffers in a row the socket gets long ones.
pub const RING_FULL_IN_A_ROW: u8 = 2;

/// Single receives in a row that have to bring little before the socket returns to a multishot
/// receive.
pub const RING_RECEIVES_ONCE: u8 = 8;

/// Bytes that a socket on a ring receives ahead of its reader while memory is scarce.
pub const SOCKET_RECEIVED_BYTES_SHORT: usize = 32 * 1024;

/// Remote operations of one open descriptor that may wait for its ring's own thread: to receive, to
/// send, to close. A handle asks for each once, however often it is polled before that thread does
/// it. So their queue is bounded by the descriptors that the process may have open
/// (`RLIMIT_NOFILE`): every entry in the queue but a cancellation keeps one open, and an operation
/// is cancelled once.
pub const REMOTE_OPERATIONS_PER_SOCKET_MAX: usize = 3;

/// Look-ups that have a thread at the same time. A thread hangs for as long as the resolver does;
/// this bounds the number of such threads. No other job waits for a look-up.
pub const LOOK_UPS_MAX: usize = 16;

/// Longest wait for an answer: time for two dead nameservers before one that answers (each 5 s, by
/// resolv.conf(5)), twice.
pub const LOOK_UP_SECONDS_MAX: u64 = 20;

/// A listener that has no descriptor left tries again after this long.
pub const LISTEN_RETRY_MS: u64 = 100;

/// Threads for blocking work: of the process, and of each driver of tokio's.
pub const BLOCKING_THREADS_MAX: usize = 4;

/// Tasks a core polls before it checks sockets and timers again. tokio's default is 61; a smaller
/// value costs system calls, a larger one lets a busy reactor starve sockets.
pub const RUNNER_BATCH_TASKS: u32 = 61;

/// Bytes that a link without a ring receives at a time: two full TLS records.
pub const LINK_READ_AHEAD_BYTES: usize = 32 * 1024;

/// Bytes in a link's socket that the kernel has not sent yet (`TCP_NOTSENT_LOWAT`); bytes in flight
/// do not count. With more the link's writes wait, so cells stay where circuits take turns.
pub(crate) const LINK_UNSENT_BYTES_MAX: u32 = 128 * 1024;

/// How long a relay's DESTROY is kept from arti, which loses the link when it comes together with
/// our own end of the circuit (ADR 0018): far longer than a core takes to handle
/// such an end, and too short for a client to notice.
pub const DESTROY_HELD_MS: u64 = 50;

/// DESTROYs of one link that are held at a time. When there are more, arti gets the oldest at once.
pub const DESTROYS_HELD_MAX: usize = 4096;

/// How often the control core measures the lag of each core.
pub const LAG_POLL_MS: u64 = 1000;

/// How long a guard's refusal counts towards `rustbalance_tor::limits::REFUSED_MAX`.
pub const REFUSED_WINDOW_MS: u64 = 10_000;

/// After this time without a refusal circuits are asked for without pauses again.
pub const REFUSED_SLOW_SECONDS: u64 = 60;

const _: () = assert!(DESTROY_HELD_MS < GUARD_VERDICT_MS_MAX);
const _: () = assert!(6 * CREATE_LATE_MS < GUARD_ANSWER_MS_MAX);
const _: () = assert!(RING_BUFFERS.is_power_of_two());
const _: () = assert!(RING_SHORT_BUFFERS.is_power_of_two());
const _: () = assert!(SOCKET_RECEIVED_BYTES_SHORT >= RING_BUFFER_BYTES);
// A burst on top of what may wait is at most half as much again as what may be asked for.
const _: () = assert!(
    RING_BUFFER_BYTES + RING_MULTISHOT_RETRIES * RING_SHORT_BUFFER_BYTES
        <= SOCKET_RECEIVED_BYTES_MAX / 2 * 3
);
const _: () = assert!(LOOK_UPS_MAX > BLOCKING_THREADS_MAX);
