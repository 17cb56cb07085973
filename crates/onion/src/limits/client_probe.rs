//! Limits of `rustbalance probe`, which visits an onion service as a client does.

/// The time limit of a whole probe, unless the operator gives one.
pub const CLIENT_PROBE_SECONDS_DEFAULT: u64 = 120;

/// The longest time limit of a whole probe.
pub const CLIENT_PROBE_SECONDS_MAX: u64 = 600;

/// The time limit of each step that waits for a relay or for the service.
pub(crate) const CLIENT_PROBE_STEP_SECONDS_MAX: u64 = 20;

/// How long a probe waits for the other HSDirs after the first one has sent a descriptor.
pub(crate) const CLIENT_PROBE_LATE_HSDIR_SECONDS_MAX: u64 = 5;

/// A probe that keeps failing makes at least this many attempts, and at least one at each
/// introduction point.
pub(crate) const CLIENT_PROBE_ATTEMPTS: usize = 6;

/// Introduction points that are checked at a time, once the probe's result is known.
pub(crate) const CLIENT_PROBE_POINTS_AT_ONCE_MAX: usize = 4;

/// The lowest effort of a solution after an introduction that the service has not answered
/// (hspow-spec, "Client timeout").
pub(crate) const CLIENT_PROBE_RETRY_EFFORT_MIN: u32 = 8;

/// The highest effort of a solution, as in C tor and arti.
pub(crate) const CLIENT_PROBE_EFFORT_MAX: u32 = 10_000;

/// A step's detail is cut to this length, since it may quote a relay or the service.
pub(crate) const CLIENT_PROBE_DETAIL_CHARS_MAX: usize = 300;

/// How long a probe with its own Tor stack waits for a usable directory to become current and
/// complete.
pub(crate) const CLIENT_PROBE_DIRECTORY_SECONDS_MAX: u64 = 20;

/// How often the directory is polled in that time, and how often a request to an HSDir is repeated
/// while arti has no vanguards.
pub(crate) const CLIENT_PROBE_DIRECTORY_POLL_MS: u64 = 200;

/// A directory counts as complete with this many known relays for each missing one. A few
/// microdescriptors may be unavailable for as long as a consensus lasts.
pub(crate) const CLIENT_PROBE_RELAYS_PER_MISSING_MIN: usize = 200;

const _: () = assert!(CLIENT_PROBE_SECONDS_DEFAULT <= CLIENT_PROBE_SECONDS_MAX);
const _: () = assert!(CLIENT_PROBE_STEP_SECONDS_MAX < CLIENT_PROBE_SECONDS_DEFAULT);
const _: () = assert!(CLIENT_PROBE_RETRY_EFFORT_MIN <= CLIENT_PROBE_EFFORT_MAX);
