//! Bounds by which a stack keeps its guards (`tor::guards`).

/// How long arti waits for a circuit, in place of the time that it would learn. arti gives a guard
/// up that has not answered by then; C tor waits for a first hop for 60 s at least.
pub(crate) const GUARD_ANSWER_MS_MAX: u64 = 60_000;

/// For so long after a guard has refused a circuit or lost its link, arti's verdicts on guards are
/// undone. A verdict takes [`super::DESTROY_HELD_MS`] and four tasks, which may run on a full core.
pub(crate) const GUARD_VERDICT_MS_MAX: u64 = 5_000;

/// For this long after a link could not be opened no verdict is undone: arti's first wait for a
/// primary guard that is down.
pub(crate) const GUARD_DOWN_MS: u64 = 30_000;

/// Circuits that arti builds at a time in one process; with more, no rendezvous asks for one. arti
/// goes on with each for up to [`GUARD_ANSWER_MS_MAX`] after its client has left, in 42 kB. At 100
/// kB/s a link sends all their CREATEs in a third of that time.
pub(crate) const CIRCUIT_BUILDS_MAX: usize = 4096;

/// How long a relay is counted after its last link has closed.
pub(crate) const GUARD_COUNTED_SECONDS: u64 = 24 * 3600;

/// Relays that are counted at most; further ones count only while their link is open.
pub(crate) const GUARDS_COUNTED_MAX: usize = 4096;

/// The circuit to an introduction point is given up after this time: a relay on its path is silent.
pub(crate) const POINT_BUILD_MS_MAX: u64 = 15_000;

const _: () = assert!(super::DESTROY_HELD_MS < GUARD_VERDICT_MS_MAX);
const _: () = assert!(POINT_BUILD_MS_MAX < GUARD_ANSWER_MS_MAX);
