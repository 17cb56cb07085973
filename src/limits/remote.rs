//! Bounds of remote instances, and of how the points are divided among instances.

use super::BACKEND_RETRY_MS;

/// Remote instances of one service: with the in-process instances they fill every descriptor many
/// times over.
pub const REMOTES_MAX: usize = 64;

/// Largest weight of a remote instance.
pub const REMOTE_WEIGHT_MAX: u16 = 100;

/// Time between two looks at a remote instance's points, and between two fetches of its descriptor
/// after a change, unless configured.
pub const REMOTE_INTERVAL_SECONDS_MIN_DEFAULT: u64 = 60;

/// Time between two fetches while nothing changes, unless configured (OnionBalance: 600 s).
pub const REMOTE_INTERVAL_SECONDS_MAX_DEFAULT: u64 = 600;

/// Shortest interval without a warning: each look builds some circuits.
pub const REMOTE_INTERVAL_SECONDS_CALM_MIN: u64 = 15;

/// Longest that either interval can be configured: the HSDirs forget a descriptor after three
/// hours.
pub const REMOTE_INTERVAL_SECONDS_MAX: u64 = 3600;

/// Instances of a service that are not in this process: remote ones and C tor daemons.
pub const GUESTS_MAX: usize = REMOTES_MAX + 256;

/// How often this machine's ability to serve is checked.
pub const WELLNESS_LOOK_MS: u64 = 1_000;

/// A change of that ability has to last for this long before the points are divided again: longer
/// than a backend's restart.
pub const WELLNESS_MS: u64 = 10_000;

/// An instance has to be without overload for this long before it gets its share back: clients
/// return within seconds of a publication, and each further change costs one more descriptor.
pub const OVERLOAD_RECOVERY_MS: u64 = 60_000;

/// For this long after an introduction was dropped its instance counts as overloaded: less than
/// [`WELLNESS_MS`], so that one burst alone is no reason to publish.
pub const OVERLOAD_DROPPED_MS: u64 = 5_000;

/// Link specifiers of a remote instance's introduction point: IPv4, IPv6 and two identities.
pub const LINK_SPECIFIERS_MAX: usize = 4;

/// Their bytes: what these four have.
pub const LINK_SPECIFIERS_BYTES_MAX: usize = 8 + 20 + 22 + 34;

/// Fetches and probes of remote instances of one service that run at the same time.
pub const REMOTE_FETCHES_AT_ONCE_MAX: usize = 16;

/// HSDirs that are asked for one descriptor, of six.
pub const REMOTE_HSDIRS_TRIED_MAX: usize = 4;

/// Fetches in a row that may fail before a remote instance leaves the descriptor, unless a relay
/// says that it has a point of the instance.
pub const REMOTE_FAILURES_MAX: u32 = 5;

/// First wait after a fetch that has failed; it doubles up to the time between two looks.
pub const REMOTE_RETRY_SECONDS_MIN: u64 = 5;

/// Points of one remote instance that are asked for at one look: a C tor service has three.
pub const PROBES_AT_ONCE_MAX: usize = 4;

/// Time to ask a relay for a point, from the decision until the relay's answer.
pub const PROBE_MS_MAX: u64 = 30_000;

/// Refusals in a row after which a point is gone, where its relay may limit its rate.
pub(crate) const PROBE_REFUSALS: u32 = 5;

/// The least time between two of them: a relay fills a point's token bucket once a second.
pub(crate) const PROBE_PAUSE_MS: u64 = 1_000;

/// The body of the INTRODUCE1 that asks: a client's key, 246 bytes of payload as C tor pads them,
/// and a MAC.
pub const PROBE_BODY_BYTES: usize = 32 + 246 + 32;

const _: () = assert!(WELLNESS_LOOK_MS < OVERLOAD_DROPPED_MS && OVERLOAD_DROPPED_MS < WELLNESS_MS);
const _: () = assert!(WELLNESS_MS < OVERLOAD_RECOVERY_MS);
const _: () = assert!(BACKEND_RETRY_MS < WELLNESS_MS);
const _: () = assert!(REMOTE_INTERVAL_SECONDS_MIN_DEFAULT <= REMOTE_INTERVAL_SECONDS_MAX_DEFAULT);
const _: () = assert!(REMOTE_INTERVAL_SECONDS_MAX_DEFAULT <= REMOTE_INTERVAL_SECONDS_MAX);
const _: () = assert!(REMOTE_INTERVAL_SECONDS_CALM_MIN <= REMOTE_INTERVAL_SECONDS_MIN_DEFAULT);
