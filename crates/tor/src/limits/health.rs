//! The limits by which [`crate::health`] judges guards and vanguards.
//!
//! | term | meaning |
//! |---|---|
//! | *verdict* | what is wrong with a relay: it is silent, refusing, failing or slow |
//! | *passed over* | a relay with a verdict gets no circuit while a better relay is available |
//! | *trial* | a circuit that is built only to keep or end a verdict |
//! | *usual time* | the median time of the latest builds through a guard |

// Silent guards

/// How often the state of the links is read, and the due trials are started.
pub(crate) const POLL_MS: u64 = 1_000;

/// A guard that sends nothing for this long after a CREATE gets no further circuit. The wait in its
/// queue of handshakes is added.
pub(crate) const SILENT_MS: u64 = 2_000;

/// A guard gets a trial when it has sent nothing for this many of the longest padding timeouts. One
/// timeout is too short, because each PADDING that we send restarts the timer of the relay.
pub(crate) const QUIET_PADDING_TIMEOUTS: u32 = 3;

/// On a link without padding, a guard gets a trial after this time without a cell. C tor sends one
/// after 300 s (`KeepalivePeriod`).
pub(crate) const QUIET_SECONDS_UNPADDED: u64 = 310;

// Congested and rationed links

/// A link counts as busy each time that it has sent this many more bytes: a new circuit's window.
pub(crate) const BUSY_BYTES: u64 = 64_000;

/// How long the link then counts as busy.
pub(crate) const BUSY_MS: u64 = 5_000;

/// A busy link counts as congested if a CREATE on it is unanswered for this long, beyond the wait
/// in the guard's queue of handshakes. An extension that is answered sooner shows that wait.
pub(crate) const QUEUED_CREATE_MS: u64 = 1_000;

/// The link stays congested for this multiple of the CREATE's wait, because its clients ask for
/// more than their windows have put into the queue so far.
pub(crate) const QUEUED_CREATE_HOLD_FACTOR: u32 = 3;

/// A wait for a hop has another cause than the link once the guard has answered a CREATE that was
/// sent this much later.
pub(crate) const OVERTAKEN_MS: u64 = 1_000;

/// The pause between two circuits through a guard that may count two links from us.
pub(crate) const RATION_PAUSE_MS: u64 = 550;

const _: () = assert!(RATION_PAUSE_MS * super::GUARD_CREATES_PER_SECOND > 1_000);

// Late and failed builds

/// A guard has a usual time after this many builds.
pub(crate) const BUILD_TIMES_MIN: usize = 5;

/// The most builds, the latest ones, of which the usual time is the median.
pub(crate) const BUILD_TIMES_MAX: usize = 31;

/// The most guards whose build times are kept. The guard that was unused longest is dropped first.
pub(crate) const GUARDS_TIMED_MAX: usize = 8;

/// A build is late after twice the usual time, but no sooner than this. Another build is then
/// started, and the late build continues too.
pub(crate) const LATE_MS_MIN: u64 = 1_000;

/// While no link to a guard has room, a build is late no sooner than this. Each of its hops
/// waits in our queue or the guard's, and so would those of another build.
pub(crate) const CONGESTED_LATE_MS: u64 = 10_000;

/// A hop counts as failed if it has not answered in this time, because a client has left by then.
pub(crate) const HOP_MS_MAX: u64 = 5_000;

/// After this many failed builds in a row a relay is passed over.
pub(crate) const FAILED_BUILDS_MAX: u32 = 3;

const _: () = assert!(HOP_MS_MAX < super::GUARD_ANSWER_MS_MAX);

// Slow vanguards

/// A build is slow only if it exceeds the usual time by more than this.
pub(crate) const SLOW_EXCESS_MS_MIN: u64 = 250;

/// After this many slow builds in a row a vanguard gets trials.
pub(crate) const SLOW_BUILDS_SUSPECTED: u32 = 2;

/// After this many slow builds in a row a vanguard is passed over.
pub(crate) const SLOW_BUILDS_MAX: u32 = 4;

const _: () = assert!(SLOW_BUILDS_SUSPECTED < SLOW_BUILDS_MAX);

// The build timeout, which gives up the slowest circuits

/// One in this many circuits, the slowest, is given up. That equals C tor's `cbtquantile` of 80.
pub(crate) const REJECTED_ONE_OF: usize = 5;

/// The most circuits that are given up in a row.
pub(crate) const REJECTED_BURST: usize = 10;

/// A guard's build timeout is computed after this many builds, and again after each as many more.
pub(crate) const TIMEOUT_BUILDS_MIN: usize = 19;

/// The most builds, the latest ones, from which the build timeout is computed.
pub(crate) const TIMEOUT_BUILDS_MAX: usize = 129;

/// A circuit that is built within this time is never given up (C tor's `cbtmintimeout`).
pub(crate) const TIMEOUT_MS_MIN: u64 = 10;

/// The most circuits to an introduction point that are given up before one is kept.
pub(crate) const POINT_REJECTIONS_MAX: usize = 2;

const _: () = assert!(REJECTED_ONE_OF <= TIMEOUT_BUILDS_MIN);

// Trials, and the end of a verdict

/// The shortest time between two trials of a relay. It doubles while the verdict holds.
pub(crate) const TRIAL_MS_MIN: u64 = 2_000;

/// The longest time between two trials of a relay. Once the time has grown to this, it is drawn at
/// random from the upper half, because a fixed period would be a mark.
pub(crate) const TRIAL_MS_MAX: u64 = 30_000;

/// A vanguard that is suspected of being slow gets trials from a core for this long after the
/// core's last client.
pub(crate) const SLOW_TRIALS_SECONDS: u64 = 60;

/// The longest time for which a vanguard is passed over as slow. Any other verdict ends if no build
/// has confirmed it for this long.
pub(crate) const VERDICT_SECONDS_MAX: u64 = 600;

const _: () = assert!(TRIAL_MS_MAX < 1_000 * VERDICT_SECONDS_MAX);

// Introduction points that leave a bad path

/// A guard's silence or refusals count as lasting after this time. Introduction points then leave
/// a silent guard.
pub(crate) const GUARD_LASTING_MS: u64 = 3_000;

/// Introduction points leave a vanguard whose verdict has held for this long, which is the time of
/// three trials.
pub(crate) const VANGUARD_LASTING_MS: u64 = 10_000;

/// How often a point may move to another path without a pause.
pub(crate) const POINT_MOVES_BURST: u64 = 3;

/// The pause between further moves of a point.
pub(crate) const POINT_MOVE_SECONDS: u64 = 300;
