//! The bounds and defaults of the proxy, and the relations between them.

pub(crate) use rustbalance_types::limits::*;

// Choosing a backend and connecting to it.

/// The most backends of one port.
pub const BACKENDS_PER_PORT_MAX: usize = 256;

/// Largest weight of a backend.
pub const BACKEND_WEIGHT_MAX: u16 = 100;

/// A backend that has recovered can get its share of streams back gradually (*slow start*). It then
/// begins with this percentage of its weight.
pub(crate) const BACKEND_SLOW_START_PERCENT_MIN: u64 = 10;

/// The default timeout for connecting to a backend. It is short because backends are nearby.
pub const BACKEND_CONNECT_SECONDS_DEFAULT: u64 = 5;

/// The default timeout for connecting to a backend that is an onion service. It covers the
/// descriptor fetch, the introduction and the rendezvous.
pub const ONION_CONNECT_SECONDS_DEFAULT: u64 = 60;

/// The time for all attempts to find a backend for one stream: a C tor client gives up after two
/// minutes (`SocksTimeout`).
pub const BACKEND_ATTEMPTS_SECONDS_MAX: u64 = 120;

/// After a backend has refused a stream, other streams skip it for a time: its *back-off*. This is
/// the first back-off. Each further refusal doubles the back-off.
pub(crate) const BACKEND_BACK_OFF_MS_MIN: u64 = 1000;

/// The longest back-off of a backend.
pub(crate) const BACKEND_BACK_OFF_MS_MAX: u64 = 30_000;

/// The longest back-off while no backend of the port is up.
pub(crate) const BACKEND_ALL_DOWN_MS_MAX: u64 = 1000;

/// The default length of a port's queue, in which streams wait while all backends are at their
/// connection limit.
pub const BACKEND_QUEUE_DEFAULT: u32 = 1024;

/// The default timeout of a stream in that queue. For comparison: a Tor client has already waited
/// for seconds when its stream arrives.
pub const BACKEND_QUEUE_SECONDS_DEFAULT: u64 = 10;

/// A queued stream polls the backends this often even if no connection ends, because a backend may
/// have recovered.
pub(crate) const BACKEND_QUEUE_POLL_MS: u64 = 1000;

/// The pause before connecting again to a unix socket whose backlog is full. Unlike with TCP,
/// connect(2) fails at once in that case.
pub(crate) const BACKEND_QUEUE_FULL_WAIT_MS: u64 = 10;

/// A circuit that holds this many connections to backends is *greedy*. A browser holds six, and
/// perhaps a WebSocket.
pub(crate) const GREEDY_SLOTS_MIN: u32 = 8;

/// A greedy circuit gets none of the last `connections_max / BACKEND_RESERVE_DIVISOR` slots.
pub(crate) const BACKEND_RESERVE_DIVISOR: u32 = 4;

/// With `balance = "circuit"`, older circuits avoid a new backend for this long. The time is
/// bounded because circuit numbers wrap, though not within a day.
pub(crate) const BACKEND_NEW_MS: u64 = 24 * 3600 * 1000;

const _: () = assert!(BACKEND_BACK_OFF_MS_MIN <= BACKEND_ALL_DOWN_MS_MAX);
const _: () = assert!(BACKEND_ALL_DOWN_MS_MAX <= BACKEND_BACK_OFF_MS_MAX);

// Measuring backends.

/// A backend that closes a new connection within this time, without a byte, has failed the client.
/// A tunnel to a dead server takes one round trip, and servers keep an idle connection for 2 s or
/// more.
pub(crate) const BACKEND_CLOSES_AT_ONCE_MS: u64 = 1_000;

/// A backend is shown as *silent* once a client's request is this old and the backend has answered
/// no stream since. A web server answers much sooner, and a Tor client waits much longer.
pub const BACKEND_SILENT_MS: u64 = 5_000;

/// A backend is late if its first byte comes so long after the client's latest.
pub const BACKEND_LATE_MS: u64 = 2_000;

/// A stream adds its byte counts to its backend's totals whenever it has carried this many bytes in
/// one direction, and when it ends.
pub(crate) const BACKEND_BYTES_UNREPORTED_MAX: u64 = 1 << 20;

// Health checks and host names.

/// The interval between probes of a backend that has no health checks and has refused a stream. If
/// no backend is up for `HEALTH_MS` (in `rustbalance-config`), other nodes take over this node's
/// clients. This interval is shorter than `HEALTH_MS`, so a probe can notice a recovery before the
/// takeover.
pub const BACKEND_RETRY_MS: u64 = 5_000;

/// The default interval and timeout of health checks for a backend that is an onion service. It is
/// long because each check is a stream through Tor.
pub const ONION_CHECK_SECONDS_DEFAULT: u64 = 60;

/// How long a check that has timed out still waits for its answer. With the default timeout that
/// makes 30 s, after which most visitors have left.
pub(crate) const CHECK_OVERDUE_MS_MAX: u64 = if cfg!(test) { 2_000 } else { 28_000 };

/// While a backend is down and a check is overdue, the next check waits up to this many intervals.
/// Further checks would take the workers of a saturated application from its visitors.
pub(crate) const CHECK_OVERDUE_PAUSES_MAX: u32 = 4;

/// While no backend of a port can take a stream, checks come this many times as often. Visitors are
/// refused from a backend's return until its next check.
pub(crate) const CHECK_OUTAGE_SPEED_UP: u32 = 8;

/// The most bytes that a health check reads to find the final HTTP status line. Interim responses
/// count too, so this leaves room for some `103 Early Hints`.
pub(crate) const CHECK_HEAD_BYTES_MAX: usize = 32 * 1024;

/// The default `Host` header of an HTTP check.
pub const CHECK_HOST_DEFAULT: &str = "localhost";

/// The size of a health check's read buffer.
pub(crate) const CHECK_PIECE_BYTES: usize = 1024;

/// A health check stores only this many bytes of each line of the answer: enough for a status line
/// without its reason phrase.
pub(crate) const CHECK_LINE_BYTES_KEPT: usize = 32;

/// The default interval between look-ups of a backend's host name.
pub const RESOLVE_SECONDS_DEFAULT: u64 = 60;

/// The first pause between look-ups while a host name has no address or its backend is down. The
/// pause doubles each time, up to the configured interval.
pub(crate) const RESOLVE_RETRY_SECONDS_MIN: u64 = 1;

/// If the configured interval between look-ups is at most this long, it is not shortened while the
/// backend is down. The DNS queries then do not reveal whether clients arrive.
pub const RESOLVE_STEADY_SECONDS_MAX: u64 = 5;

/// The most addresses of one host name that are used: the lowest ones. The log warns of more.
pub(crate) const NAME_ADDRESSES_MAX: usize = 256;

/// With `balance = "circuit"`, an address is held until more than this many answers in a row have
/// omitted it. If each answer lists a random half, one such run in 2^17 drops a live address.
pub(crate) const NAME_OMISSIONS_MAX: u32 = 16;

const _: () = assert!(CHECK_LINE_BYTES_KEPT < CHECK_HEAD_BYTES_MAX);

// Open streams.

/// The most circuits of one service for which the proxy stores rate limit state and a class
/// (preferred or banned). Each entry, called a gate, takes 100 bytes.
pub(crate) const GATES_MAX: usize = 65_536;

/// The default time for which a stream may be idle after one side has ended it.
pub const HALF_CLOSE_SECONDS_DEFAULT: u64 = 60;

/// After a client has left, at most this many bytes of its backend are read and dropped, and one
/// more for each byte of the upload. So a backend that answers while it reads gets all of it.
pub(crate) const DISCARDED_BYTES_MAX: usize = 64 * 1024;

/// For this many half-close timeouts, a backend may seem to take nothing of an upload: an hour by
/// default. TCP opens its window in steps of 64 KiB or more, however steadily the backend reads.
pub(crate) const DELIVERY_TIMEOUTS_MAX: u32 = 60;

/// An upload of at most this size is *short*: an ordinary request, which a backend reads at once.
pub(crate) const SHORT_UPLOAD_BYTES_MAX: usize = 8 * 1024;

/// The half-close timeout after the client of a short upload has left. A backend that ignores the
/// end of file learns by its next write after this that nobody waits for its answer.
pub(crate) const SHORT_UPLOAD_WAIT_MS: u64 = 1000;

/// The first pause between two checks whether a backend has the whole request of a client that has
/// left. The pause doubles each time.
pub(crate) const DELIVERY_POLL_MS_MIN: u64 = 5;

/// The longest pause between those checks.
pub(crate) const DELIVERY_POLL_MS_MAX: u64 = 1000;

/// The most reads and writes that a stream makes in one direction before it yields to the other
/// tasks of its core.
pub(crate) const RELAY_TURNS_MAX: usize = 16;

/// The most unused stream buffers that a core keeps for reuse: a megabyte in all.
pub(crate) const RELAY_BUFFERS_SPARE_MAX: usize = 32;

/// After a socket has filled this many buffers in a row, its bytes are no longer copied. They go to
/// the other socket through a pipe, with splice(2).
pub(crate) const SPLICE_AFTER_FULL_BUFFERS: u8 = 2;

/// The capacity that is requested for a splice pipe.
pub(crate) const SPLICE_PIPE_BYTES: usize = 256 * 1024;

/// The smallest useful splice pipe, and the kernel's default size. A smaller pipe is closed,
/// because copying takes fewer system calls.
pub(crate) const SPLICE_PIPE_BYTES_MIN: usize = 64 * 1024;

/// After the kernel has returned a pipe that is too small, no new pipe is created for this long.
pub(crate) const SPLICE_PIPE_RETRY_MS: u64 = 1000;

/// The most splice pipes of the process; further streams copy their bytes. The kernel allows an
/// unprivileged user 64 MiB of pipes (`fs.pipe-user-pages-soft`). This many pipes take only half of
/// that, so that two processes can run side by side.
pub(crate) const SPLICE_PIPES_MAX: usize = 128;

/// The most empty pipes that the process keeps for reuse, besides one on each core.
pub(crate) const SPLICE_PIPES_SPARE_MAX: usize = 16;

/// The capacity, in each direction, of the in-memory pipe to a handler (a backend inside an
/// embedding program).
pub(crate) const HANDLER_PIPE_BYTES: usize = 64 * 1024;

/// The longest HTTP request head that the built-in test page reads.
pub(crate) const HELLO_HEAD_BYTES_MAX: usize = 8 * 1024;

/// The timeout for reading a request to the built-in test page and writing the answer.
pub(crate) const HELLO_SECONDS_MAX: u64 = 60;

const _: () = assert!(DELIVERY_POLL_MS_MIN <= DELIVERY_POLL_MS_MAX);
const _: () = assert!(
    2 * SPLICE_PIPE_BYTES <= rustbalance_runtime::limits::SPLICED_UNSENT_BYTES_MAX as usize
);
const _: () = assert!(RELAY_BUFFER_BYTES <= SPLICE_PIPE_BYTES_MIN);
const _: () = assert!(SPLICE_PIPE_BYTES_MIN <= SPLICE_PIPE_BYTES);

// Listeners: sockets on which other programs, such as C tor, bring clients.

/// A listener accepts this many connections in a row, and then yields so that its core can serve
/// them.
pub(crate) const LISTEN_IN_A_ROW_MAX: u32 = 32;

/// A listener that could not be opened is tried again after this long.
pub(crate) const LISTEN_OPEN_RETRY_MS: u64 = 1000;

/// The length of a core's queue of connections that other cores have accepted and handed to it.
pub(crate) const HANDOFF_WAITING_MAX: usize = 1024;

/// The time within which a new connection must deliver its whole PROXY header. C tor writes the
/// header at once.
pub(crate) const PROXY_HEADER_SECONDS: u64 = 3;

/// The longest PROXY header that is read. It fits a version 2 header with two unix addresses, and
/// the extra fields that cloud balancers and TLS terminators append (certificate names, endpoints,
/// padding).
pub(crate) const PROXY_HEADER_BYTES_MAX: usize = 4096;
