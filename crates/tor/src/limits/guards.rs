//! The bounds on probes and draws of guards, on late stems, and on failures at the hops after a
//! guard.

/// How long a probe waits for one link: as long as arti gives one attempt. A request waits as long
/// for the probe, and then fails.
pub(crate) const GUARD_PROBE_MS_MAX: u64 = 5_000;

/// Time between two rounds of a probe, and so the longest delay in noticing that the network is
/// back. Also the wait for a silent primary guard before the next one is dialled in parallel.
pub(crate) const GUARD_PROBE_PAUSE_MS: u64 = 2_000;

/// How long a core caches the guards that arti has selected.
pub(crate) const GUARDS_DRAWN_MS: u64 = 5_000;

/// Guard selections that a core makes to find the guards in use. With two guards, one is missed
/// once in 32,768 times.
pub(crate) const GUARD_DRAWS_MAX: usize = 16;

/// A core prefers the guards whose links it owns. It stops that for this long after a guard has
/// failed to create a circuit.
pub(crate) const NO_PREFERENCE_SECONDS: u64 = 60;

/// A core also stops that preference for this many stems after a failure at a later hop, which the
/// guard may have caused. Such failures are too common to end the preference for a minute.
pub(crate) const NO_PREFERENCE_STEMS: u8 = 8;

/// A stem is late after twice the usual time of a build, and no sooner than this. A replacement is
/// started, and the late build continues.
pub(crate) const STEM_LATE_MS_MIN: u64 = 1_000;

/// Stems through one guard over which its success rate is computed (C tor's `pb_mincircs`).
pub(crate) const PATH_BIAS_STEMS: u32 = 150;

/// The log warns if a lower percentage of a guard's stems reach their last hop (C tor's
/// `pb_warnpct`).
pub(crate) const PATH_BIAS_BUILT_PERCENT_MIN: u32 = 50;

/// The most guards whose stems are counted; arti's sample is smaller. Beyond this limit all counts
/// are reset.
pub(crate) const PATH_BIAS_GUARDS_MAX: usize = 64;
