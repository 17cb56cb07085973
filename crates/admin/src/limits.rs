//! The bounds of this crate, and the relations between them.

pub(crate) use rustbalance_policy::limits::*;
pub(crate) use rustbalance_types::limits::*;

/// Longest request on the admin socket that is not HTTP. Applies to the JSON line, and to a
/// passphrase that follows the line.
pub const ADMIN_REQUEST_BYTES_MAX: usize = 4 << 10;

/// Longest answer that the client of the admin socket reads.
pub const ADMIN_ANSWER_BYTES_MAX: usize = 64 << 20;

/// Time limit of a connection to the admin socket, from its first byte to the end of the answer.
pub const ADMIN_SECONDS_MAX: u64 = 10;

/// Time limit of an upgrade, from the new process's request until its descriptors are published.
/// The new process fetches a directory and builds circuits in this time.
pub const HANDOVER_SECONDS_MAX: u64 = 1_800;

/// Longest line that the old process of an upgrade reads from the new one (see `revocations`). A
/// list of 1,024 authorized clients takes 400 kB at most. A longer line is answered with an error.
#[cfg(feature = "admin")]
pub(crate) const REVOCATION_BYTES_MAX: u64 = 1 << 20;

/// How long the new process of an upgrade waits for the old one to answer a revocation; then the
/// command fails. Longer than a managed C tor daemon may take to close a circuit.
pub(crate) const REVOCATION_SECONDS_MAX: u64 = 5;

const _: () = assert!(REVOCATION_SECONDS_MAX < HTTP_REQUEST_SECONDS_MAX);

/// Most concurrent connections to the admin socket.
pub const ADMIN_CONNECTIONS_MAX: usize = 16;

/// Interval between attempts to bind the OnionBalance-compatible status socket.
pub const SOCKET_RETRY_SECONDS: u64 = 10;

/// How long a cluster command may take: a joining node first receives the Raft log.
pub const CLUSTER_COMMAND_SECONDS_MAX: u64 = 60;

/// Most concurrent HTTP connections. At the limit, a new connection evicts the longest-idle
/// connection; if none is idle, the new connection is answered with 503 and closed.
pub const HTTP_CONNECTIONS_MAX: usize = 128;

/// Time limit for receiving a request's head, counted from the start of the connection or from the
/// last answer. A slower connection is closed.
pub const HTTP_HEAD_SECONDS_MAX: u64 = 15;

/// Longest request head; a longer head is answered with 431. hyper's minimum is 8 kB.
pub const HTTP_HEAD_BYTES_MAX: usize = 16 * 1024;

/// Largest request body; a larger body is answered with 413.
pub const HTTP_BODY_BYTES_MAX: usize = 64 * 1024;

/// Time limit from a request's head to the head of its answer, including reading the body. A slower
/// request is answered with 408.
pub const HTTP_REQUEST_SECONDS_MAX: u64 = ADMIN_SECONDS_MAX;

/// Replaces [`HTTP_REQUEST_SECONDS_MAX`] for a request that queries HSDirs.
pub const HTTP_VERIFY_SECONDS_MAX: u64 = VERIFY_SECONDS_WAIT_MAX + ADMIN_SECONDS_MAX;

/// Lifetime of a connection; afterwards it takes no further request. A browser opens the next one
/// by itself.
pub const HTTP_CONNECTION_SECONDS_MAX: u64 = 3600;

/// After the last answer on a connection, further bytes from the client are read and discarded for
/// this long: an immediate close would reset the connection and lose the answer.
pub const HTTP_LINGER_MS_MAX: u64 = 2_000;
/// Most bytes that are discarded during [`HTTP_LINGER_MS_MAX`].
pub const HTTP_LINGER_BYTES_MAX: u64 = 16 << 20;

/// A connection is closed if its client reads no byte of an answer for this long.
pub const HTTP_UNREAD_SECONDS_MAX: u64 = 10;

/// Most concurrent streams of server-sent events, one for each open dashboard page; a further
/// request is answered with 503.
pub const HTTP_EVENT_STREAMS_MAX: usize = 32;

/// Interval between two server-sent events to an open dashboard page.
pub const HTTP_EVENT_INTERVAL_MS: u64 = 1_000;

/// Interval between two samples for the dashboard's charts.
pub const HTTP_HISTORY_INTERVAL_SECONDS: u64 = 10;

/// Most concurrent logins; a further login ends the least recently used login.
pub const HTTP_LOGINS_MAX: usize = 64;

/// A login ends after this long without use. An open page counts as use.
pub const HTTP_LOGIN_IDLE_SECONDS: u64 = 3600;

/// Lifetime of a login.
pub const HTTP_LOGIN_SECONDS_MAX: u64 = 24 * 3600;

/// This many wrong tokens in quick succession are answered without delay. The correct token is
/// always accepted at once.
pub const HTTP_GUESSES_BURST: u32 = 5;
/// After the burst, at most one wrong token is answered in each such interval.
pub const HTTP_GUESS_INTERVAL_MS: u64 = 1_000;
/// A wrong token whose answer would wait longer than this gets 429.
pub const HTTP_GUESS_WAIT_MS_MAX: u64 = 5_000;

/// `/readyz`, which needs no login, caches its answer for this long.
pub const HTTP_GLANCE_MS: u64 = 1_000;

/// Most characters of a service's name or a backend's address in a request.
pub const HTTP_NAME_CHARS_MAX: usize = 512;

/// Minutes of history in the dashboard's charts; each minute is one column.
pub const PAGES_HISTORY_MINUTES: usize = 60;

/// Most events on the dashboard, which shows the newest; `rustbalance events` prints older events
/// too.
pub const PAGES_EVENTS_MAX: usize = 100;

/// With up to this many services the dashboard unfolds all of them; with more, only the services
/// that are not ready.
pub const PAGES_SERVICES_OPEN_MAX: usize = 2;

/// Most instances for which the dashboard shows a row of coloured boxes, one for each instance,
/// below the Turbo switch.
pub const PAGES_STRIP_MAX: usize = 64;

/// Most characters that a page shows of a text that it does not write itself: an error, a reason or
/// an event.
pub const PAGES_TEXT_CHARS_MAX: usize = 500;

/// Longest lifetime of a verdict on a circuit: a day. No client's circuit lives longer.
pub const VERDICT_SECONDS_MAX: u64 = 24 * 3600;

/// How long unlocking sealed keys may take: scrypt takes seconds for each service.
pub const UNLOCK_SECONDS_MAX: u64 = 120;

/// Time limit of `rustbalance descriptor verify`: four rounds of HSDir queries, and a margin.
pub const VERIFY_SECONDS_WAIT_MAX: u64 = 180;

const _: () = assert!(CLUSTER_TICKET_BYTES_MAX < HTTP_BODY_BYTES_MAX);
// All events take a few megabytes at most, and fit into one answer even if each byte is escaped.
const _: () = assert!(EVENTS_MAX * EVENT_TEXT_BYTES_MAX * 6 <= ADMIN_ANSWER_BYTES_MAX);
// Event streams must leave connections free for other requests, such as health checks.
const _: () = assert!(HTTP_EVENT_STREAMS_MAX < HTTP_CONNECTIONS_MAX / 2);
const _: () = assert!(HTTP_HEAD_BYTES_MAX >= 8192);
const _: () = assert!(HTTP_GUESS_WAIT_MS_MAX < HTTP_REQUEST_SECONDS_MAX * 1_000);
const _: () = assert!(HTTP_LOGIN_IDLE_SECONDS < HTTP_LOGIN_SECONDS_MAX);
const _: () = assert!(HTTP_EVENT_INTERVAL_MS < HTTP_HISTORY_INTERVAL_SECONDS * 1_000);
