//! The bounds of this crate, and the relations between them.

use rustbalance_vault::limits::CLIENTS_MAX;

/// Longest line, with its line ending. A longer one gets `500 Line too long.`, and the connection
/// closes.
pub(crate) const CONTROL_LINE_BYTES_MAX: usize = 32 * 1024;

// A line must hold an `ADD_ONION` with the most clients that fit in a descriptor, plus its other
// arguments.
const _: () = assert!(CLIENTS_MAX * (" ClientAuthV3=".len() + 52) + 4096 <= CONTROL_LINE_BYTES_MAX);

/// Keys of one `GETINFO`, each of which may list all services. More get a 512.
pub(crate) const CONTROL_KEYS_MAX: usize = 64;

/// Open connections. Further ones wait in the kernel's queue, which has the same size.
pub const CONTROL_CONNECTIONS_MAX: usize = 256;

/// A connection that has not logged in after this time is closed.
pub(crate) const CONTROL_LOGIN_SECONDS_MAX: u64 = 10;

/// How long a connection whose login has failed still counts towards the limit of open connections.
/// This bounds the guesses of a password to [`CONTROL_CONNECTIONS_MAX`] a second.
pub(crate) const CONTROL_REFUSED_MS: u64 = 1_000;

/// Events queued for a slow connection. Beyond this it loses the oldest, and the log warns.
pub const CONTROL_EVENTS_MAX: usize = 1024;

/// Pause between attempts to remove a closed connection's services. The process refuses removals
/// during an upgrade, for example.
pub(crate) const CONTROL_REMOVE_RETRY_MS: u64 = 1_000;
