//! Limits for *remote instances*: onion services on other machines, whose introduction points this
//! service publishes as its own.
//!
//! The service *fetches* a remote instance's descriptor from HSDirs to learn the points. It
//! *probes* a point by sending an INTRODUCE1 to the point's relay; the relay refuses it if the
//! point is gone.

/// The most remote instances of one service. That is ample: so many instances have many times more
/// points than a descriptor can list.
pub const REMOTES_MAX: usize = 64;

/// The default time between two probes of a remote instance's points. Also the wait for the next
/// fetch after a fetch has found changed points.
pub const REMOTE_INTERVAL_SECONDS_MIN_DEFAULT: u64 = 60;

/// Time between two fetches while nothing changes, unless configured (OnionBalance: 600 s).
pub const REMOTE_INTERVAL_SECONDS_MAX_DEFAULT: u64 = 600;

/// The most instances of a service outside this process: remote instances and C tor daemons.
pub(crate) const EXTERNAL_INSTANCES_MAX: usize = REMOTES_MAX + 256;

/// The most link specifiers of a remote instance's introduction point: IPv4, IPv6 and two
/// identities.
pub(crate) const LINK_SPECIFIERS_MAX: usize = 4;

/// The total encoded size of those four link specifiers.
pub(crate) const LINK_SPECIFIERS_BYTES_MAX: usize = 8 + 20 + 22 + 34;

/// The most fetches and probes that one service runs at the same time.
pub(crate) const REMOTE_FETCHES_AT_ONCE_MAX: usize = 16;

/// One fetch tries at most this many of a descriptor's six HSDirs.
pub(crate) const REMOTE_HSDIRS_TRIED_MAX: usize = 4;

/// After this many failed fetches in a row, a remote instance's points are no longer published,
/// unless a probe has shown that one of them still exists.
pub(crate) const REMOTE_FAILURES_MAX: u32 = 5;

/// The wait after the first failed fetch. It doubles with each further failure, up to the time
/// between two probes.
pub(crate) const REMOTE_RETRY_SECONDS_MIN: u64 = 5;

/// Points of one remote instance that are probed at a time: a C tor service has three.
pub(crate) const PROBES_AT_ONCE_MAX: usize = 4;

/// The timeout of one probe, up to the relay's answer.
pub(crate) const PROBE_MS_MAX: u64 = 30_000;

/// A relay also refuses a probe that exceeds the point's rate limit. So a point that may have a
/// rate limit counts as gone only after this many refusals in a row.
pub(crate) const PROBE_REFUSALS: u32 = 5;

/// The shortest pause before a refused probe is repeated: a relay refills a point's token bucket
/// once a second.
pub(crate) const PROBE_PAUSE_MS: u64 = 1_000;

/// The visits under each of two addresses that decide whether an instance answers only for its own.
/// A flooded instance that serves half of its clients is blamed in one check of 512, until the next
/// visit gets through.
pub(crate) const ADDRESS_CHECK_VISITS: usize = 4;

const _: () = assert!(REMOTE_INTERVAL_SECONDS_MIN_DEFAULT <= REMOTE_INTERVAL_SECONDS_MAX_DEFAULT);
