//! The limits and timeouts for choosing and dialling guards, and for judging failed circuits.
//!
//! A *probe* is the task that dials guards in rounds while no link to a primary guard is open.

/// How long a probe waits for one link to open. It equals arti's timeout for one connection
/// attempt. A request for a circuit also waits this long for the probe, and then fails.
pub(crate) const GUARD_PROBE_MS_MAX: u64 = 5_000;

/// For this long after an outage, a failure counts against no guard: its dial may have begun in the
/// outage. That is twice the time for which arti waits for one connection.
pub(crate) const OUTAGE_GRACE_MS: u64 = 2 * GUARD_PROBE_MS_MAX;

/// Time between two rounds of a probe, and so the longest delay in noticing that the network is
/// back. Also the wait for a silent primary guard before the next one is dialled in parallel.
pub(crate) const GUARD_PROBE_PAUSE_MS: u64 = 2_000;

/// While no guard answers at all, a probe dials a second non-primary guard after this time, a third
/// after three times as long, and a fourth after seven times.
pub(crate) const GUARD_PROBE_WIDEN_SECONDS: u64 = 120;

/// How long a core caches the guards that arti has selected.
pub(crate) const GUARD_CACHE_MS: u64 = 5_000;

/// The most times in a row that a core asks arti for a guard, in order to learn all guards in use.
/// With two guards in use, the chance of missing one is 1 in 32,768.
pub(crate) const GUARD_DRAWS_MAX: usize = 16;

/// A guard's success rate is computed each time this many stems through it have been built or have
/// failed (C tor's `pb_mincircs`).
pub(crate) const PATH_BIAS_STEMS: u32 = 150;

/// A warning is logged if less than this percentage of the stems through a guard reach their last
/// hop (C tor's `pb_warnpct`).
pub(crate) const PATH_BIAS_BUILT_PERCENT_MIN: u32 = 50;

/// The most guards for which success rates are kept; arti's guard sample is smaller than this. If
/// one more guard appears, all counts are reset.
pub(crate) const PATH_BIAS_GUARDS_MAX: usize = 64;

/// A change of the wall clock by this much counts as a step, after which the directory is loaded
/// again.
pub(crate) const CLOCK_STEP_SECONDS_MIN: u64 = 60;

/// For this long after the start or a step of the clock, a first consensus is not fetched from a
/// guard that was never used. The first answer of a relay shows whether the clock is wrong.
pub(crate) const UNUSED_GUARDS_HIDDEN_SECONDS: u64 = 30;

/// The wait for a link that we have closed to end, before its relay is dialled again.
pub(crate) const LINK_CLOSE_MS: u64 = 500;
