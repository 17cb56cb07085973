//! The bounds of this crate, and the relations between them.

pub(crate) use rustbalance_types::limits::*;

// Files

/// A file that holds one line, such as an onion address.
pub const LINE_FILE_BYTES_MAX: usize = 4096;

/// Bytes in the path of a unix socket: `sun_path` has 108 with the final NUL (unix(7)).
pub const UNIX_SOCKET_PATH_BYTES_MAX: usize = 107;

/// Introduction points that a daemon keeps at least: tor refuses a smaller number.
pub const CTOR_INTRO_POINTS_MIN: u8 = 3;

// The process

/// From a daemon's start until its control port is there.
pub const CTOR_START_SECONDS_MAX: u64 = 60;

/// Pause between two attempts to connect to the control port of a starting daemon.
pub const CTOR_CONNECT_POLL_MS: u64 = 200;

/// From SIGTERM until a daemon is killed: a tor that is no relay ends at once.
pub const CTOR_END_MS_MAX: u64 = 3_000;

/// First wait before a daemon that ended is restarted; it doubles each time.
pub const CTOR_RESTART_MS_MIN: u64 = 1_000;

/// Longest wait before a daemon that ended is restarted.
pub const CTOR_RESTART_MS_MAX: u64 = 60_000;

/// A daemon that ran for this long is started again after the first wait.
pub const CTOR_RAN_WELL_SECONDS: u64 = 300;

/// Characters of a daemon's log line that are passed on.
pub const CTOR_LOG_CHARS_MAX: usize = 500;

// The control port

/// A line of a daemon's log or control port. Those of events have a circuit's whole path.
pub const CTOR_LINE_BYTES_MAX: usize = 64 * 1024;

/// An answer of a daemon's control port: a descriptor has 50 kB at most.
pub const CTOR_REPLY_BYTES_MAX: usize = 256 * 1024;

/// Characters of a control port's refusal that are passed on.
pub const CTOR_REFUSAL_CHARS_MAX: usize = 200;

/// Wait for an answer of a daemon's control port: tor answers from memory, between two turns of its
/// loop. A daemon that does not answer is given up, early enough for a descriptor without it within
/// 10 s.
pub const CTOR_ANSWER_MS_MAX: u64 = 8_000;

/// How often a daemon is asked for its descriptors.
pub const CTOR_POLL_MS: u64 = 1_000;

/// Least time between two polls, when introduction circuits come and go.
pub const CTOR_POLL_MS_MIN: u64 = 200;

/// How often a daemon is asked which guards it has links to.
pub const CTOR_GUARDS_POLL_MS: u64 = 30_000;

const _: () = assert!(CTOR_POLL_MS_MIN < CTOR_POLL_MS && CTOR_ANSWER_MS_MAX < 10_000);
