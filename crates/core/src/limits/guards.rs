//! Bounds by which a stack keeps its guards (`tor::guards`).

/// How long arti waits for a circuit, in place of the time that it would learn. arti gives a guard
/// up that has not answered by then; C tor waits for a first hop for 60 s at least.
pub(crate) const GUARD_ANSWER_MS_MAX: u64 = 60_000;

/// For this long after a guard has refused a circuit, arti's verdicts on guards are undone. The
/// verdict takes [`super::DESTROY_HELD_MS`] and four tasks, which may run on a full core.
pub(crate) const GUARD_VERDICT_MS_MAX: u64 = 5_000;

/// CREATEs without an answer on the links of one stack; with more, no rendezvous asks for a
/// circuit. arti keeps 42 kB for each until the answer comes, also when the client has left.
pub(crate) const CREATES_UNANSWERED_MAX: usize = 4096;

/// How long a relay is counted after its last link has closed.
pub(crate) const GUARD_COUNTED_SECONDS: u64 = 24 * 3600;

/// Relays that are counted at most; further ones count only while their link is open.
pub(crate) const GUARDS_COUNTED_MAX: usize = 4096;

/// The circuit to an introduction point is given up after this time: a relay on its path is silent.
pub(crate) const POINT_BUILD_MS_MAX: u64 = 15_000;

const _: () = assert!(super::DESTROY_HELD_MS < GUARD_VERDICT_MS_MAX);
const _: () = assert!(POINT_BUILD_MS_MAX < GUARD_ANSWER_MS_MAX);
