//! The limits and timeouts of the control port.

use rustbalance_vault::limits::CLIENTS_MAX;

/// Maximum length of a command line, including its line ending. A longer line is answered with `500
/// Line too long.`, and the connection closes.
pub(crate) const CONTROL_LINE_BYTES_MAX: usize = 32 * 1024;

// A line must hold an `ADD_ONION` with the most clients that fit in a descriptor, plus its other
// arguments. A client's key has 52 characters.
const _: () = assert!(CLIENTS_MAX * (" ClientAuthV3=".len() + 52) + 4096 <= CONTROL_LINE_BYTES_MAX);

/// Maximum number of keys in one `GETINFO`; more are refused with status 512. This bounds the
/// reply, since each key may list all services.
pub(crate) const CONTROL_KEYS_MAX: usize = 64;

/// Maximum number of open connections. Further ones wait in the listen backlog, which has the same
/// size.
pub const CONTROL_CONNECTIONS_MAX: usize = 256;

/// A connection that has not logged in after this time is closed.
pub(crate) const CONTROL_LOGIN_SECONDS_MAX: u64 = 10;

/// How long a connection whose login has failed still counts towards the limit of open connections.
/// This bounds the guesses of a password to [`CONTROL_CONNECTIONS_MAX`] a second.
pub(crate) const CONTROL_FAILED_LOGIN_MS: u64 = 1_000;

/// Maximum number of events queued for a controller that reads slowly. Beyond this the oldest
/// events are dropped, and a warning is logged.
pub const CONTROL_EVENTS_MAX: usize = 1024;

/// The services cannot be changed while another process takes them over. A command that would
/// change them is retried at this interval, and so is the removal of a closed connection's
/// services.
pub(crate) const CONTROL_RETRY_MS: u64 = 250;

/// A connection can be paused, for another process to continue it, only while it has at most this
/// many unsent bytes.
pub(crate) const CONTROL_UNSENT_BYTES_MAX: usize = 256 * 1024;
