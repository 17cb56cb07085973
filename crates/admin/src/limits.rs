//! The bounds of the admin interfaces, and the relations between these bounds. The interfaces are
//! the admin socket (a unix socket for commands), the HTTP server, and the dashboard's pages.
//!
//! In an *upgrade*, a new RustBalance process takes the services over from the old process.

#![cfg_attr(not(feature = "admin"), expect(dead_code, reason = "most are the server's"))]

pub(crate) use rustbalance_policy::limits::*;
pub(crate) use rustbalance_types::limits::*;

/// Longest request on the admin socket that is a line of JSON instead of HTTP. The line that
/// unlocks encrypted keys is followed by a passphrase, which has the same limit.
pub(crate) const ADMIN_REQUEST_BYTES_MAX: usize = 4 << 10;

/// Longest answer that the client of the admin socket reads.
pub(crate) const ADMIN_ANSWER_BYTES_MAX: usize = 64 << 20;

/// Time limit of one step on the admin socket, such as reading a request or writing an answer.
pub(crate) const ADMIN_SECONDS_MAX: u64 = 10;

/// Time limit of an upgrade, from the new process's request until its descriptors are published.
/// The new process fetches a directory and builds circuits in this time.
pub const HANDOVER_SECONDS_MAX: u64 = 1_800;

/// Longest *revocation*: a line of JSON that the new process of an upgrade sends to the old
/// process. A revocation removes authorized clients, or bans, prefers or closes a circuit. A longer
/// line is answered with an error. A list of 1,024 authorized clients takes 400 kB at most.
#[cfg(feature = "admin")]
pub(crate) const REVOCATION_BYTES_MAX: u64 = 1 << 20;

/// How long the new process of an upgrade waits for the answer to a revocation. After this time the
/// operator's command fails. The old process may have to ask one of its C tor daemons to close a
/// circuit, so this time is longer than the daemon may take for that.
pub(crate) const REVOCATION_SECONDS_MAX: u64 = 5;

const _: () = assert!(REVOCATION_SECONDS_MAX < HTTP_REQUEST_SECONDS_MAX);

/// How often the old process of an upgrade sends its counts of visits to the new process.
#[cfg(feature = "admin")]
pub(crate) const VISITS_INTERVAL_MS: u64 = 200;

/// Longest line with those counts. A span of time takes less than 500 bytes of it.
#[cfg(feature = "admin")]
pub(crate) const VISITS_BYTES_MAX: u64 = 64 << 10;

/// Most concurrent connections to the admin socket.
pub const ADMIN_CONNECTIONS_MAX: usize = 16;

/// While the admin socket has no room, it closes a connection that has sent nothing for this long.
pub(crate) const ADMIN_IDLE_MS_MAX: u64 = 200;

/// Most probes that a process makes at a time; a further request is refused. Each probe holds a
/// connection to the admin socket.
pub const ADMIN_PROBES_MAX: usize = 4;

const _: () = assert!(ADMIN_PROBES_MAX < ADMIN_CONNECTIONS_MAX);
// A probe's request fits into a line, even if JSON escapes each byte of its path.
const _: () = assert!(2 * CLIENT_PROBE_PATH_BYTES_MAX + 256 < ADMIN_REQUEST_BYTES_MAX);

/// Interval between attempts to bind the OnionBalance-compatible status socket. The check that a
/// socket's file still exists has the same interval. A cluster node also waits this long before it
/// tries again to take part in its cluster after an error.
pub const SOCKET_RETRY_SECONDS: u64 = 10;

/// Time limit of a command about the cluster. The limit is long because a node that joins has to
/// receive the Raft log before the command ends.
pub const CLUSTER_COMMAND_SECONDS_MAX: u64 = 60;

/// Most concurrent HTTP connections. At the limit, a new connection evicts the longest-idle
/// connection; if none is idle, the new connection is answered with 503 and closed.
pub(crate) const HTTP_CONNECTIONS_MAX: usize = 128;

/// The same limit for the HTTP connections whose file descriptors are of the process's reserve.
pub(crate) const HTTP_RESERVED_CONNECTIONS_MAX: usize = 8;

/// Time limit for receiving a request's head, counted from the start of the connection or from the
/// last answer. A slower connection is closed.
pub(crate) const HTTP_HEAD_SECONDS_MAX: u64 = 15;

/// Longest request head; a longer head is answered with 431. hyper's minimum is 8 kB.
pub(crate) const HTTP_HEAD_BYTES_MAX: usize = 16 * 1024;

/// Largest request body; a larger body is answered with 413.
pub const HTTP_BODY_BYTES_MAX: usize = 64 * 1024;

/// Time limit from a request's head to the head of its answer, including reading the body. A slower
/// request is answered with 408.
pub(crate) const HTTP_REQUEST_SECONDS_MAX: u64 = ADMIN_SECONDS_MAX;

/// Replaces [`HTTP_REQUEST_SECONDS_MAX`] for a request that queries HSDirs.
pub(crate) const HTTP_VERIFY_SECONDS_MAX: u64 = VERIFY_SECONDS_WAIT_MAX + ADMIN_SECONDS_MAX;

/// Lifetime of an HTTP connection; afterwards it accepts no further request. A browser then opens a
/// new connection by itself.
pub(crate) const HTTP_CONNECTION_SECONDS_MAX: u64 = 3600;

/// After the last answer on a connection, further bytes from the client are read and discarded for
/// this long: an immediate close would reset the connection and lose the answer.
pub(crate) const HTTP_LINGER_MS_MAX: u64 = 2_000;
/// Most bytes that are discarded during [`HTTP_LINGER_MS_MAX`].
pub(crate) const HTTP_LINGER_BYTES_MAX: u64 = 16 << 20;

/// A connection is closed if its client reads no byte of an answer for this long.
pub(crate) const HTTP_UNREAD_SECONDS_MAX: u64 = 10;

/// Most concurrent streams of server-sent events, one for each open dashboard page; a further
/// request is answered with 503.
pub(crate) const HTTP_EVENT_STREAMS_MAX: usize = 32;

/// Interval between two server-sent events to an open dashboard page.
pub(crate) const HTTP_EVENT_INTERVAL_MS: u64 = 1_000;

/// Interval between two samples for the dashboard's charts.
pub(crate) const HTTP_HISTORY_INTERVAL_SECONDS: u64 = 10;

/// Most browser logins at the dashboard; a further login ends the least recently used login.
pub(crate) const HTTP_LOGINS_MAX: usize = 64;

/// A login ends after this long without use. An open page counts as use.
pub(crate) const HTTP_LOGIN_IDLE_SECONDS: u64 = 3600;

/// Lifetime of a login.
pub(crate) const HTTP_LOGIN_SECONDS_MAX: u64 = 24 * 3600;

/// This many HTTP requests with a wrong access token are answered without delay, even in quick
/// succession. The correct token is always accepted at once.
pub(crate) const HTTP_GUESSES_BURST: u32 = 5;
/// Beyond [`HTTP_GUESSES_BURST`], the answers to wrong tokens are delayed to be this far apart.
pub(crate) const HTTP_GUESS_INTERVAL_MS: u64 = 1_000;
/// If the answer to a wrong token would be delayed for longer than this, 429 is sent at once.
pub(crate) const HTTP_GUESS_WAIT_MS_MAX: u64 = 5_000;

/// `/readyz`, which needs no login, caches its answer for this long.
pub(crate) const HTTP_GLANCE_MS: u64 = 1_000;

/// Minutes of history in the dashboard's charts; each minute is one column.
pub(crate) const PAGES_HISTORY_MINUTES: usize = 60;

/// The dashboard shows at most this many log events, the newest ones. `rustbalance events` prints
/// older events too.
pub(crate) const PAGES_EVENTS_MAX: usize = 100;
/// The most draws and swaps that the dashboard lists without folding them away.
pub(crate) const PAGES_SELECTION_EVENTS_OPEN_MAX: usize = 3;
/// The most nodes that get a strip on the dashboard. Nodes that are away are left out first.
pub(crate) const PAGES_NODES_MAX: usize = rustbalance_policy::limits::CLUSTER_MEMBERS_MAX;

/// With up to this many services, the dashboard shows the section of each service expanded. With
/// more, it expands only the sections of services that are not ready.
pub(crate) const PAGES_SERVICES_OPEN_MAX: usize = 2;

/// The dashboard shows a strip of coloured boxes, one for the state of each instance. With more
/// instances than this, the strip is left out.
pub(crate) const PAGES_STRIP_MAX: usize = 64;

/// The dashboard truncates error messages, reasons and event texts to this many characters.
pub(crate) const PAGES_TEXT_CHARS_MAX: usize = 500;

/// The longest label of a figure that the dashboard shows whole: one line on a phone.
pub(crate) const PAGES_LABEL_CHARS_MAX: usize = 40;

/// Longest lifetime of a *verdict*: a mark that bans or prefers a client's circuit. The limit is a
/// day, because no client's circuit lives longer.
pub const VERDICT_SECONDS_MAX: u64 = 24 * 3600;

/// Time limit for unlocking keys that are stored encrypted. scrypt takes seconds for each service.
pub(crate) const UNLOCK_SECONDS_MAX: u64 = 120;

/// Time limit of `rustbalance descriptor verify`, which asks the HSDirs which descriptors they
/// hold. The limit allows for four rounds of queries, and a margin.
pub const VERIFY_SECONDS_WAIT_MAX: u64 = 180;

// A ticket, the text that admits a machine to a cluster, fits into the body of a request.
const _: () = assert!(CLUSTER_TICKET_BYTES_MAX < HTTP_BODY_BYTES_MAX);
// All stored log events fit into one answer, even if JSON escapes each byte as six bytes.
const _: () = assert!(EVENTS_MAX * EVENT_TEXT_BYTES_MAX * 6 <= ADMIN_ANSWER_BYTES_MAX);
// Event streams must leave connections free for other requests, such as health checks.
const _: () = assert!(HTTP_EVENT_STREAMS_MAX < HTTP_CONNECTIONS_MAX / 2);
const _: () = assert!(HTTP_HEAD_BYTES_MAX >= 8192);
const _: () = assert!(HTTP_GUESS_WAIT_MS_MAX < HTTP_REQUEST_SECONDS_MAX * 1_000);
const _: () = assert!(HTTP_LOGIN_IDLE_SECONDS < HTTP_LOGIN_SECONDS_MAX);
const _: () = assert!(60_u64.is_multiple_of(HTTP_HISTORY_INTERVAL_SECONDS));
const _: () = assert!(HTTP_EVENT_INTERVAL_MS < HTTP_HISTORY_INTERVAL_SECONDS * 1_000);

// Circuits and admission.

/// The circuits that a list has by default.
pub const LISTED_CIRCUITS_DEFAULT: u16 = 20;

/// The most circuits in a list.
pub const LISTED_CIRCUITS_MAX: u16 = 1000;

/// The highest rate of a tightening, as for `queue_rate`.
pub const TIGHTENING_RATE_MAX: u32 = 1_000_000;

/// The highest effort of a tightening. C tor's client solves no higher one (`hs_client.c`).
pub const TIGHTENING_EFFORT_MAX: u32 = 10_000;

/// The longest tightening, so that a forgotten one ends by itself.
pub const TIGHTENING_SECONDS_MAX: u64 = 3600;
