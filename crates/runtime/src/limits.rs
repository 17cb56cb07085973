//! The limits and timeouts of this crate. The assertions at the end check the relations between
//! them.
//!
//! A *ring* is a data core's I/O driver: an io_uring, or an emulation of one on epoll. The kernel
//! receives into the ring's *long* and *short* buffers, which all sockets of the core share. A
//! *single* receive completes once, and uses a long buffer. A *multishot* receive completes again
//! and again, and uses short buffers.
//!
//! A *piece* is a vector in which one socket queues received bytes. The socket's *reader* is the
//! task that consumes these bytes.

pub(crate) use rustbalance_types::limits::*;

/// Entries of a ring's submission queue; the completion queue has four times as many. Entries that
/// do not fit wait in user space.
pub(crate) const RING_ENTRIES: u32 = 512;

/// The number of a ring's long buffers, which serve single (not multishot) receives. Must be a
/// power of two, at most 2^15.
pub(crate) const RING_BUFFERS: u16 = 32;

/// The size of a long buffer. If the kernel has more bytes for a socket, as it often does, they
/// fill several buffers.
pub(crate) const RING_BUFFER_BYTES: usize = 32 * 1024;

/// How many times a core tries to create its ring while the kernel has no memory for it.
pub(crate) const RING_TRIES_MAX: u32 = 5;

/// The pause between two attempts to create a ring.
pub(crate) const RING_TRY_MS: u64 = 50;

/// How many empty send queues of sockets (`OutgoingBytes`) a core keeps for reuse.
pub(crate) const RING_SPARE_VECTORS_MAX: usize = 32;

/// How many unused byte vectors of each size a core keeps for reuse by its sockets.
pub(crate) const RING_SPARE_PIECES_MAX: usize = 32;

/// The total capacity of a core's unused vectors of one size; further vectors are freed.
pub(crate) const RING_SPARE_BYTES_MAX: usize = RING_SPARE_PIECES_MAX * RING_BUFFER_BYTES;

/// A reader that consumes a piece within this time gets a larger piece next. For a slow reader, a
/// larger piece would only tie up memory.
pub(crate) const PIECE_QUICK_MS: u64 = 100;

/// The size of the largest piece. A link receives into such pieces while many bytes wait for it in
/// the kernel. One piece fits the flow-control windows of several uploads, so their cells are
/// decrypted in one SIMD pass. No larger vector is kept for reuse.
pub(crate) const LINK_PIECE_BYTES_MAX: usize = 256 * 1024;

/// If a vector to be sent has at least this size, the socket takes it over (*adopts* it). The bytes
/// of a smaller vector are copied.
pub(crate) const SOCKET_ADOPTED_BYTES_MIN: usize = 4 * 1024;

/// The length of the periods over which a data core measures whether it is busy.
pub(crate) const BUSY_WINDOW_MS: u64 = 100;

/// A core is busy if it runs tasks for more than this percentage of `BUSY_WINDOW_MS`.
pub(crate) const BUSY_PERCENT: u32 = 50;

/// How long a ring that shuts down waits for its sends in flight.
pub(crate) const RING_END_SENDS_MS: u64 = 500;

/// How long a ring that shuts down then waits for its cancelled operations to complete.
pub(crate) const RING_END_MS: u64 = 2_000;

/// The *read-ahead bound*: a socket on a ring stops receiving when this many bytes wait for its
/// reader. A receive that is still in flight can raise their number to 1.5 times the bound: see the
/// assertion with `RING_MULTISHOT_RETRIES`.
pub const SOCKET_RECEIVED_BYTES_MAX: usize = 128 * 1024;

/// Bytes that wait to be sent on a socket of a ring, excluding the send in flight. Below this bound
/// a socket accepts a whole vector of any size, so the bound can be exceeded.
pub const SOCKET_OUTGOING_BYTES_MAX: usize = 64 * 1024;

/// Unsent bytes that the kernel may hold for a backend's TCP socket on a ring. Without a bound it
/// takes 4 MB (`tcp_wmem`) for a backend that does not read. The kernel asks for more at half the
/// bound, and then has room for all of the socket's outgoing bytes.
pub(crate) const BACKEND_UNSENT_BYTES_MAX: u32 = 2 * SOCKET_OUTGOING_BYTES_MAX as u32;

/// The same for a TCP socket that bytes are spliced to: half of it has room for a whole pipe.
pub const SPLICED_UNSENT_BYTES_MAX: u32 = 512 * 1024;

/// A download's receive buffer has room for what its client takes in this many round trips to the
/// backend. The kernel offers about half of a buffer, so one that is too small can double.
pub(crate) const RECEIVE_BUFFER_ROUND_TRIPS: f64 = 4.0;

/// The least time over which the rate of a download is measured for that.
pub(crate) const RECEIVE_BUFFER_REVIEW_MS: u64 = 50;

/// The least size of that buffer, which is Linux's default. With half of it in flight, a stream
/// from a backend 2 ms away can carry 32 MB/s, several times what a circuit does.
pub(crate) const BACKEND_RECEIVE_BUFFER_BYTES_MIN: usize = 128 * 1024;

/// The limit of open files, divided by this, is the number of descriptors that no client gets.
pub(crate) const FILES_RESERVED_DIVISOR: u64 = 4;

/// The most descriptors that no client gets.
pub(crate) const FILES_RESERVED_MAX: u64 = 512;

/// For this long after a client's socket was refused, the status says that descriptors are short.
pub(crate) const FILES_SHORT_SECONDS: u64 = 60;

/// The most file descriptors that one estimate of the sockets' memory reads.
pub(crate) const SOCKET_SAMPLE_MAX: u32 = 512;

/// The maximum length of a message that passes file descriptors to another process.
pub(crate) const FD_MESSAGE_BYTES_MAX: usize = 1 << 20;

/// How long a socket of a ring may keep sending written bytes after its handle was dropped.
pub(crate) const SOCKET_LINGER_MS: u64 = 2_000;

/// The capacity that a socket's queue of received bytes may keep once all bytes were read.
pub(crate) const SOCKET_BYTES_KEPT: usize = 4 * 1024;

/// Accepted connections that may wait for a listener's task. At this number the ring stops
/// accepting.
pub(crate) const LISTENER_WAITING_MAX: usize = 64;

/// The number of a ring's short buffers, which serve multishot receives. Must be a power of two, at
/// most 2^15.
pub const RING_SHORT_BUFFERS: u16 = 256;

/// The size of a short buffer: enough for a request, or some cells.
pub const RING_SHORT_BUFFER_BYTES: usize = 4 * 1024;

/// The kernel ends a multishot receive after this many bytes, from Linux 6.17 on. Without that,
/// Linux 7.3 fills all short buffers for one socket before a cancellation takes effect.
pub(crate) const RING_MULTISHOT_BYTES_MAX: usize = RING_MULTISHOT_RETRIES * RING_SHORT_BUFFER_BYTES;

/// A socket that fills this many short buffers in a row changes to single receives into long
/// buffers.
pub(crate) const RING_FULL_IN_A_ROW: u8 = 2;

/// After this many small single receives in a row, a socket returns to a multishot receive.
pub(crate) const RING_RECEIVES_ONCE: u8 = 8;

/// Replaces `SOCKET_RECEIVED_BYTES_MAX` while memory is scarce.
pub(crate) const SOCKET_RECEIVED_BYTES_SHORT: usize = 32 * 1024;

/// How many requests for one socket other threads can have queued for the socket's ring: a receive,
/// a send and a close. Each of the three is queued only once, however often the socket is polled
/// meanwhile.
///
/// So the limit of open files (`RLIMIT_NOFILE`) also bounds the ring's request queue. Every request
/// except a cancellation keeps a descriptor open. Cancellations are bounded too, because an
/// operation is cancelled only once.
pub(crate) const REMOTE_OPERATIONS_PER_SOCKET_MAX: usize = 3;

/// Concurrent DNS look-ups. Each has a thread, which blocks for as long as the resolver does. These
/// threads are separate from `BLOCKING_THREADS_MAX`, so look-ups delay no other blocking job.
pub(crate) const LOOK_UPS_MAX: usize = 16;

/// The timeout of a look-up. The resolver waits 5 s for each dead nameserver (resolv.conf(5)). So
/// it reaches a third nameserver after 10 s, and this timeout is twice as long.
pub(crate) const LOOK_UP_SECONDS_MAX: u64 = 20;

/// The pause after a failed `accept(2)`, as when the process has no file descriptor left.
pub(crate) const LISTEN_RETRY_MS: u64 = 100;

/// Threads for blocking work, in each pool of the process and in each tokio driver.
pub(crate) const BLOCKING_THREADS_MAX: usize = 4;

/// Tasks a core polls before it checks sockets and timers again. tokio's default is 61; a smaller
/// value costs system calls, a larger one lets busy tasks starve sockets.
pub(crate) const RUNNER_BATCH_TASKS: u32 = 61;

/// How often the control core measures each core's lag: how long a task waits before it runs.
pub(crate) const LAG_POLL_MS: u64 = 1000;

/// The pause before a task that has panicked is started again. It doubles with each further panic.
pub(crate) const TASK_PAUSE_MS_MIN: u64 = 250;
/// The longest such pause. A task that has run for longer gets the shortest pause again.
pub(crate) const TASK_PAUSE_MS_MAX: u64 = 60_000;

const _: () = assert!(TASK_PAUSE_MS_MIN < TASK_PAUSE_MS_MAX);
const _: () = assert!(RING_BUFFERS.is_power_of_two());
const _: () = assert!(RING_SHORT_BUFFERS.is_power_of_two());
const _: () = assert!(SOCKET_RECEIVED_BYTES_SHORT >= RING_BUFFER_BYTES);
// A multishot receive is cancelled when more bytes wait than a long buffer holds. It can still fill
// `RING_MULTISHOT_RETRIES` short buffers then. The sum is at most 1.5 times the read-ahead bound.
const _: () = assert!(
    RING_BUFFER_BYTES + RING_MULTISHOT_RETRIES * RING_SHORT_BUFFER_BYTES
        <= SOCKET_RECEIVED_BYTES_MAX / 2 * 3
);
const _: () = assert!(LOOK_UPS_MAX > BLOCKING_THREADS_MAX);
