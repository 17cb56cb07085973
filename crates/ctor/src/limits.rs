//! Size limits, timeouts and polling intervals for the C tor daemons that RustBalance runs.

pub(crate) use rustbalance_types::limits::*;

// Files

/// The maximum size of a file that holds one line, such as an onion address.
pub const LINE_FILE_BYTES_MAX: usize = 4096;

/// The maximum length of a unix socket's path: `sun_path` has 108 bytes, including the final NUL
/// (unix(7)).
pub const UNIX_SOCKET_PATH_BYTES_MAX: usize = 107;

/// The minimum number of introduction points for a service: tor refuses a smaller number.
pub(crate) const CTOR_INTRO_POINTS_MIN: u8 = 3;

// The process

/// The longest wait, after a daemon's start, for its control port to accept a connection.
pub(crate) const CTOR_START_SECONDS_MAX: u64 = 60;

/// Pause between two attempts to connect to the control port of a starting daemon.
pub(crate) const CTOR_CONNECT_POLL_MS: u64 = 200;

/// The wait between SIGTERM and SIGKILL. It is short because a tor that is not a relay exits at
/// once on SIGTERM.
pub(crate) const CTOR_END_MS_MAX: u64 = 3_000;

/// The first delay before a daemon that has exited is restarted. The delay doubles with each
/// restart.
pub(crate) const CTOR_RESTART_MS_MIN: u64 = 1_000;

/// The longest delay before a daemon that has exited is restarted.
pub(crate) const CTOR_RESTART_MS_MAX: u64 = 60_000;

/// If a daemon ran for this long before it exited, its restart delay is reset to
/// [`CTOR_RESTART_MS_MIN`].
pub(crate) const CTOR_RAN_WELL_SECONDS: u64 = 300;

/// A warning from a daemon's log is cut to this many characters before it is copied to our log.
pub(crate) const CTOR_LOG_CHARS_MAX: usize = 500;

// The control port

/// The maximum length of a line from a daemon's log or control port. Event lines can be long,
/// because they list a circuit's whole path.
pub(crate) const CTOR_LINE_BYTES_MAX: usize = 64 * 1024;

/// The maximum size of a reply from a daemon's control port. A reply may contain a descriptor,
/// which has up to 50 kB.
pub(crate) const CTOR_REPLY_BYTES_MAX: usize = 256 * 1024;

/// The text of an error reply from the control port is cut to this many characters.
pub(crate) const CTOR_REFUSAL_CHARS_MAX: usize = 200;

/// The timeout for a reply from a daemon's control port. A healthy tor replies at once, from
/// memory. A daemon that misses the timeout counts as failed, and the service then publishes a
/// descriptor without that daemon's introduction points. The timeout is short enough for this to
/// happen within 10 s.
pub(crate) const CTOR_ANSWER_MS_MAX: u64 = 8_000;

/// How often a daemon is asked for its descriptors.
pub(crate) const CTOR_POLL_MS: u64 = 1_000;

/// The minimum time between two polls for descriptors. It limits the extra polls that happen when
/// one of the daemon's introduction circuits opens or closes.
pub(crate) const CTOR_POLL_MS_MIN: u64 = 200;

/// How often a daemon is asked which guards it has links to.
pub(crate) const CTOR_GUARDS_POLL_MS: u64 = 30_000;

const _: () = assert!(CTOR_POLL_MS_MIN < CTOR_POLL_MS && CTOR_ANSWER_MS_MAX < 10_000);
