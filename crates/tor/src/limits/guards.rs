//! The bounds on probes and draws of guards, on late stems, and on failures behind a guard.

/// A probe waits this long for one link, which is arti's time for one attempt. A request waits as
/// long for the probe, and then fails.
pub(crate) const GUARD_PROBE_MS_MAX: u64 = 5_000;

/// From one round of a probe to the next: a network that is back goes unnoticed for so long. Also
/// the wait for a silent primary guard before the next one is dialled beside it.
pub(crate) const GUARD_PROBE_PAUSE_MS: u64 = 2_000;

/// A core builds stems through the guards that arti has named for so long, and then asks again.
pub(crate) const GUARDS_DRAWN_MS: u64 = 5_000;

/// Questions to arti for its guards in use: one of two is missed once in 32,768 times.
pub(crate) const GUARD_DRAWS_MAX: usize = 16;

/// After a guard has failed to make a circuit, a core uses all guards alike for so long.
pub(crate) const IMPARTIAL_SECONDS: u64 = 60;

/// After a failure behind a guard, which that guard may have caused, a core uses all guards alike
/// for so many further stems. Such failures are too common to end the preference for a minute.
pub(crate) const IMPARTIAL_STEMS: u8 = 8;

/// A stem is late after twice the usual time of a build, and no sooner than this. Another one is
/// built in its place, and the late one goes on.
pub(crate) const STEM_LATE_MS_MIN: u64 = 1_000;

/// Stems through one guard that are judged together (C tor's `pb_mincircs`).
pub(crate) const PATH_BIAS_STEMS: u32 = 150;

/// If fewer of these get past the guard to their last hop, the log warns (C tor's `pb_warnpct`).
pub(crate) const PATH_BIAS_BUILT_PERCENT_MIN: u32 = 50;

/// Guards whose stems are counted, more than arti's sample has. A further one resets the counts.
pub(crate) const PATH_BIAS_GUARDS_MAX: usize = 64;
