//! The bounds of this crate, and the relations between them.

pub(crate) use rustbalance_types::limits::*;

// Choosing a backend and connecting to it.

/// Backends of one port.
pub const BACKENDS_PER_PORT_MAX: usize = 256;

/// Largest weight of a backend.
pub const BACKEND_WEIGHT_MAX: u16 = 100;

/// A backend that has come up begins with this share of its weight, in percent.
pub const BACKEND_SLOW_START_PERCENT_MIN: u64 = 10;

/// Wait for a backend to accept, unless configured: backends are near.
pub const BACKEND_CONNECT_SECONDS_DEFAULT: u64 = 5;

/// Wait for an onion service to accept, unless configured: its descriptor is fetched, it is asked
/// at an introduction point, and two circuits of many hops meet.
pub const ONION_CONNECT_SECONDS_DEFAULT: u64 = 60;

/// The time for all attempts to find a backend for one stream: a C tor client gives up after two
/// minutes (`SocksTimeout`).
pub const BACKEND_ATTEMPTS_SECONDS_MAX: u64 = 120;

/// A backend that refused is left alone for this long, twice as long after each further refusal.
pub const BACKEND_ASIDE_MS_MIN: u64 = 1000;

/// Longest time that a backend is left alone without being tried again.
pub const BACKEND_ASIDE_MS_MAX: u64 = 30_000;

/// Where no backend of a port is up, each is left alone for this long at most.
pub const BACKEND_ALL_OUT_MS_MAX: u64 = 1000;

/// Streams of a port that may wait for a connection, unless configured.
pub const BACKEND_QUEUE_DEFAULT: u32 = 1024;

/// How long each may wait, unless configured: a Tor client has waited for seconds by then.
pub const BACKEND_QUEUE_SECONDS_DEFAULT: u64 = 10;

/// A waiting stream polls the backends this often even if no stream ends: one may have come back.
pub const BACKEND_QUEUE_POLL_MS: u64 = 1000;

/// Wait before a unix socket whose queue is full is tried again: such a connect(2) does not wait.
pub const BACKEND_QUEUE_FULL_WAIT_MS: u64 = 10;

const _: () = assert!(BACKEND_ASIDE_MS_MIN <= BACKEND_ALL_OUT_MS_MAX);
const _: () = assert!(BACKEND_ALL_OUT_MS_MAX <= BACKEND_ASIDE_MS_MAX);

// Health checks and host names.

/// A backend without health checks that has refused a stream is tried this often until it accepts:
/// sooner than other nodes take over its clients (`HEALTH_MS` in `rustbalance-config`).
pub const BACKEND_RETRY_MS: u64 = 5_000;

/// Time from one health check of an onion service to the next, and for its answer, unless
/// configured: each is a stream through Tor.
pub const ONION_CHECK_SECONDS_DEFAULT: u64 = 60;

/// An answer to a health check is read up to its status line, and up to this many bytes, interim
/// answers before the status line included: room for some early hints.
pub const CHECK_HEAD_BYTES_MAX: usize = 32 * 1024;

/// What is read of such an answer at once.
pub const CHECK_PIECE_BYTES: usize = 1024;

/// What is kept of a line of such an answer: a status line without its reason phrase.
pub const CHECK_LINE_BYTES_KEPT: usize = 32;

/// Time from one look-up of a backend's name to the next, unless configured.
pub const RESOLVE_SECONDS_DEFAULT: u64 = 60;

/// The first wait for a new look-up while a name has no address or its backend is down. Each wait
/// doubles, up to the configured interval.
pub const RESOLVE_RETRY_SECONDS_MIN: u64 = 1;

/// Addresses of a name that are tried.
pub const NAME_ADDRESSES_MAX: usize = 16;

const _: () = assert!(CHECK_LINE_BYTES_KEPT < CHECK_HEAD_BYTES_MAX);

// Open streams.

/// Circuits of one service whose limits and verdicts are remembered: 100 bytes each.
pub const GATES_MAX: usize = 65_536;

/// How long a stream may be without bytes once one side has ended it, unless configured.
pub const HALF_CLOSE_SECONDS_DEFAULT: u64 = 60;

/// Reads and writes that one stream makes before other tasks of its core have their turn.
pub const RELAY_TURNS_MAX: usize = 16;

/// Buffers that a core keeps for streams to come: a megabyte.
pub const RELAY_BUFFERS_SPARE_MAX: usize = 32;

/// Buffers that a client or a backend fills in a row before its bytes go through a pipe, from one
/// kernel socket to another, without a copy.
pub const SPLICE_AFTER_FULL_BUFFERS: u8 = 2;

/// What such a pipe holds.
pub const SPLICE_PIPE_BYTES: usize = 256 * 1024;

/// The kernel's default size. A new pipe that holds less is closed: a copy takes fewer calls.
pub(crate) const SPLICE_PIPE_BYTES_MIN: usize = 64 * 1024;

/// After the kernel gave a pipe below that size, no new pipe is asked for in this time.
pub(crate) const SPLICE_PIPE_RETRY_MS: u64 = 1000;

/// Open pipes of the process: half of what a user may have without privileges
/// (`fs.pipe-user-pages-soft`: 64 MiB), since an upgrade has two processes. Further streams copy.
pub const SPLICE_PIPES_MAX: usize = 128;

/// Empty pipes that the process keeps for streams to come, besides one on each core.
pub const SPLICE_PIPES_SPARE_MAX: usize = 16;

/// Bytes that a pipe to a handler holds for each direction.
pub const HANDLER_PIPE_BYTES: usize = 64 * 1024;

/// The head of a request to the built-in page.
pub const HELLO_HEAD_BYTES_MAX: usize = 8 * 1024;

/// A request to the built-in page, from its first byte to the last of the answer.
pub const HELLO_SECONDS_MAX: u64 = 60;

const _: () = assert!(RELAY_BUFFER_BYTES <= SPLICE_PIPE_BYTES_MIN);
const _: () = assert!(SPLICE_PIPE_BYTES_MIN <= SPLICE_PIPE_BYTES);

// Listeners.

/// Connections that a listener takes in a row before the core serves the ones it has taken.
pub const LISTEN_IN_A_ROW_MAX: u32 = 32;

/// A listener that could not be opened is tried again after this long.
pub const LISTEN_OPEN_RETRY_MS: u64 = 1000;

/// Streams that wait on a core to which they were handed.
pub const HANDOFF_WAITING_MAX: usize = 1024;

/// From a connection to a listener until its PROXY header is whole. C tor writes it at once.
pub const PROXY_HEADER_SECONDS: u64 = 3;

/// The longest PROXY header that is read: two unix addresses of version 2, and room for what clouds
/// and TLS terminators put behind them (certificates' names, endpoints, padding).
pub const PROXY_HEADER_BYTES_MAX: usize = 4096;
