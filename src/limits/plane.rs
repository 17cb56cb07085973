//! Bounds of streams, listeners and backends.

use super::{BACKEND_CONNECT_SECONDS_MAX, GUESTS_MAX, INSTANCES_MAX};

/// The buffer of each direction of a stream: two full TLS records' worth of cells.
pub const RELAY_BUFFER_BYTES: usize = 32 * 1024;

/// Buffers that a client or a backend fills in a row before its bytes go through a pipe, from one
/// kernel socket to another, without a copy.
pub const SPLICE_AFTER_FULL_BUFFERS: u8 = 2;

/// What such a pipe holds.
pub const SPLICE_PIPE_BYTES: usize = 256 * 1024;

/// The kernel's default size. A new pipe that holds less is closed: a copy takes fewer calls.
pub(crate) const SPLICE_PIPE_BYTES_MIN: usize = 64 * 1024;

/// After such a pipe, no new one is asked for in this time.
pub(crate) const SPLICE_PIPE_RETRY_MS: u64 = 1000;

/// Open pipes of the process: half of what a user may have without privileges
/// (`fs.pipe-user-pages-soft`: 64 MiB), since an upgrade has two processes. Further streams copy.
pub const SPLICE_PIPES_MAX: usize = 128;

/// Empty pipes that the process keeps for streams to come, besides one on each core.
pub const SPLICE_PIPES_SPARE_MAX: usize = 16;

/// Reads and writes that one stream makes before other tasks of its core have their turn.
pub const RELAY_TURNS_MAX: usize = 16;

/// Buffers that a core keeps for streams to come: a megabyte.
pub const RELAY_BUFFERS_SPARE_MAX: usize = 32;

/// How long a stream may be without bytes once one side has ended it, unless configured.
pub const HALF_CLOSE_SECONDS_DEFAULT: u64 = 60;

/// Longest times without bytes that can be configured: a day.
pub const STREAM_IDLE_SECONDS_MAX: u64 = 24 * 3600;

/// The time for all attempts to find a backend for one stream: a C tor client gives up after two
/// minutes (`SocksTimeout`).
pub const BACKEND_ATTEMPTS_SECONDS_MAX: u64 = 120;

/// From a connection to a listener until its PROXY header is whole. C tor writes it at once.
pub const PROXY_HEADER_SECONDS: u64 = 3;

/// The longest PROXY header that is read: two unix addresses of version 2, and room for what clouds
/// and TLS terminators put behind them (certificates' names, endpoints, padding).
pub const PROXY_HEADER_BYTES_MAX: usize = 4096;

/// Streams that wait on a core to which they were handed.
pub const HANDOFF_WAITING_MAX: usize = 1024;

/// Connections that a listener takes in a row before the core serves the ones it has taken.
pub const LISTEN_IN_A_ROW_MAX: u32 = 32;

/// A listener that could not be opened is tried again after this long.
pub const LISTEN_OPEN_RETRY_MS: u64 = 1000;

/// Circuits of one service whose limits and verdicts are remembered: 100 bytes each.
pub const GATES_MAX: usize = 65_536;

/// Longest verdict on a circuit: a day, which no client's circuit outlives.
pub const VERDICT_SECONDS_MAX: u64 = 24 * 3600;

/// Largest rate and burst for a circuit that can be configured: a terabyte.
pub const CIRCUIT_RATE_MAX: u64 = 1 << 40;

/// Connections that the kernel accepts ahead for each listener and core, unless configured; more
/// than `net.core.somaxconn` (4096 by default) have no effect.
pub const LISTEN_BACKLOG_DEFAULT: u32 = 4096;

/// Largest backlog that can be configured.
pub const LISTEN_BACKLOG_MAX: u32 = 65_535;

/// Listeners of one process.
pub const LISTENS_MAX: usize = 64;

/// The first listener's number among instances: above every instance's number, so that the ids of
/// circuits at listeners and those at instances never meet.
pub const LISTEN_INSTANCE_FIRST: u16 = 1024;

/// A backend that refused is left alone for this long, twice as long after each further refusal.
pub const BACKEND_ASIDE_MS_MIN: u64 = 1000;

/// Longest time that a backend is left alone without being tried again.
pub const BACKEND_ASIDE_MS_MAX: u64 = 30_000;

/// A stream that waits for a connection looks again after this long, even if none has ended:
/// a backend may have come back.
pub const BACKEND_QUEUE_LOOK_MS: u64 = 1000;

/// A backend that has come up begins with this share of its weight, in percent.
pub const BACKEND_SLOW_START_PERCENT_MIN: u64 = 10;

/// Wait before a unix socket whose queue is full is tried again: such a connect(2) does not wait.
pub const BACKEND_QUEUE_FULL_WAIT_MS: u64 = 10;

/// The head of a request to the built-in page.
pub const HELLO_HEAD_BYTES_MAX: usize = 8 * 1024;

/// A request to the built-in page, from its first byte to the last of the answer.
pub const HELLO_SECONDS_MAX: u64 = 60;

const _: () = assert!(RELAY_BUFFER_BYTES >= 498);
const _: () = assert!(RELAY_BUFFER_BYTES <= SPLICE_PIPE_BYTES_MIN);
const _: () = assert!(SPLICE_PIPE_BYTES_MIN <= SPLICE_PIPE_BYTES);
const _: () = assert!(BACKEND_CONNECT_SECONDS_MAX <= BACKEND_ATTEMPTS_SECONDS_MAX);
const _: () = assert!(INSTANCES_MAX as usize + GUESTS_MAX <= LISTEN_INSTANCE_FIRST as usize);

/// Bytes that a pipe to a handler holds for each direction.
pub const HANDLER_PIPE_BYTES: usize = 64 * 1024;
