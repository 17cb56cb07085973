//! Bounds of the dashboard and the HTTP API, and what happens where one is reached.

use super::{ADMIN_SECONDS_MAX, VERIFY_SECONDS_WAIT_MAX};

/// Connections at the same time. One more closes the connection that has been idle for the longest
/// time; if requests run on all of them, it is answered with 503 and closed.
pub const HTTP_CONNECTIONS_MAX: usize = 128;

/// From the first moment of a connection, or from the last answer, until the next request's head is
/// whole; then it is closed.
pub const HTTP_HEAD_SECONDS_MAX: u64 = 15;

/// The head of a request; a longer one is answered with 431. hyper takes no less than 8 kB.
pub const HTTP_HEAD_BYTES_MAX: usize = 16 * 1024;

/// The body of a request; a larger one is answered with 413.
pub const HTTP_BODY_BYTES_MAX: usize = 64 * 1024;

/// From a request's head to the head of its answer, with the body read; then 408 is answered.
pub const HTTP_REQUEST_SECONDS_MAX: u64 = ADMIN_SECONDS_MAX;

/// The same where HSDirs are asked.
pub const HTTP_VERIFY_SECONDS_MAX: u64 = VERIFY_SECONDS_WAIT_MAX + ADMIN_SECONDS_MAX;

/// Life of a connection; then it takes no further request. A browser opens the next one by itself.
pub const HTTP_CONNECTION_SECONDS_MAX: u64 = 3600;

/// After the last answer on a connection, what the client still sends is read and thrown away for
/// this long, and up to this many bytes: closed at once, TCP would drop the answer as well.
pub const HTTP_LINGER_MS_MAX: u64 = 2_000;
/// See [`HTTP_LINGER_MS_MAX`].
pub const HTTP_LINGER_BYTES_MAX: u64 = 16 << 20;

/// An answer of which the client reads nothing for this long ends with its connection.
pub const HTTP_UNREAD_SECONDS_MAX: u64 = 10;

/// Streams of live events at the same time; one more is answered with 503.
pub const HTTP_EVENT_STREAMS_MAX: usize = 32;

/// Between two events of a stream.
pub const HTTP_EVENT_INTERVAL_MS: u64 = 1_000;

/// Between two points of the dashboard's charts.
pub const HTTP_HISTORY_INTERVAL_SECONDS: u64 = 10;

/// Logins at the same time; one more ends the one that was not used for the longest time.
pub const HTTP_LOGINS_MAX: usize = 64;

/// A login that is not used for this long ends. An open page uses it.
pub const HTTP_LOGIN_IDLE_SECONDS: u64 = 3600;

/// Life of a login.
pub const HTTP_LOGIN_SECONDS_MAX: u64 = 24 * 3600;

/// Wrong tokens that are answered at once; after these, one is answered in
/// [`HTTP_GUESS_INTERVAL_MS`], and those that would wait for longer than [`HTTP_GUESS_WAIT_MS_MAX`]
/// get 429. The right token is taken at once, however many wrong ones come.
pub const HTTP_GUESSES_BURST: u32 = 5;
/// See [`HTTP_GUESSES_BURST`].
pub const HTTP_GUESS_INTERVAL_MS: u64 = 1_000;
/// See [`HTTP_GUESSES_BURST`].
pub const HTTP_GUESS_WAIT_MS_MAX: u64 = 5_000;

/// What is told without a login is looked up anew after this long.
pub const HTTP_GLANCE_MS: u64 = 1_000;

/// Between two tries to listen at the address while another process has it.
pub const HTTP_RETRY_MS: u64 = 1_000;

/// Most characters of a service's name or a backend's address in a request.
pub const HTTP_NAME_CHARS_MAX: usize = 512;

// Requests and streams never take all connections from the health check.
const _: () = assert!(HTTP_EVENT_STREAMS_MAX < HTTP_CONNECTIONS_MAX / 2);
const _: () = assert!(HTTP_HEAD_BYTES_MAX >= 8192);
const _: () = assert!(HTTP_GUESS_WAIT_MS_MAX < HTTP_REQUEST_SECONDS_MAX * 1_000);
const _: () = assert!(HTTP_LOGIN_IDLE_SECONDS < HTTP_LOGIN_SECONDS_MAX);
const _: () = assert!(HTTP_EVENT_INTERVAL_MS < HTTP_HISTORY_INTERVAL_SECONDS * 1_000);
