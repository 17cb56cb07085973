//! Bounds of remote instances, and of how the points are divided among instances.

/// Remote instances of one service: with the in-process instances they fill every descriptor many
/// times over.
pub const REMOTES_MAX: usize = 64;

/// Time between two probes of a remote instance's points, and between two fetches of its descriptor
/// after a change, unless configured.
pub const REMOTE_INTERVAL_SECONDS_MIN_DEFAULT: u64 = 60;

/// Time between two fetches while nothing changes, unless configured (OnionBalance: 600 s).
pub const REMOTE_INTERVAL_SECONDS_MAX_DEFAULT: u64 = 600;

/// Instances of a service that are not in this process: remote ones and C tor daemons.
pub const EXTERNAL_INSTANCES_MAX: usize = REMOTES_MAX + 256;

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

/// First wait after a fetch that has failed; it doubles up to the time between two probes.
pub const REMOTE_RETRY_SECONDS_MIN: u64 = 5;

/// Points of one remote instance that are probed at a time: a C tor service has three.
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

const _: () = assert!(REMOTE_INTERVAL_SECONDS_MIN_DEFAULT <= REMOTE_INTERVAL_SECONDS_MAX_DEFAULT);
