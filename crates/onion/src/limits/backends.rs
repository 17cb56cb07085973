//! Limits of the circuits to a backend that is an onion service.

use std::ops::{Range, RangeInclusive};

/// The cores that use a backend divide this many circuits among them.
pub(crate) const BACKEND_CIRCUITS: usize = 64;

/// A core's part of [`BACKEND_CIRCUITS`] stays in this range. Twice as many may exist, with those
/// that are being built, are silent, or wait for their last streams to end.
pub(crate) const BACKEND_CORE_CIRCUITS: RangeInclusive<usize> = 4..=16;

/// A core builds further circuits when each has this many streams. It doubles their number, so that
/// relays learn little about the load.
pub(crate) const BACKEND_CIRCUIT_STREAMS: usize = 2;

/// A stream cannot change its circuit. So while further circuits are being built, a stream waits
/// for one rather than join this many streams.
pub(crate) const BACKEND_CROWDED_STREAMS: usize = 3;

/// Up to this many streams of a core never wait for that. A browser opens as many.
pub(crate) const BACKEND_UNCROWDED_STREAMS: usize = 6;

/// The longest such wait.
pub(crate) const BACKEND_CROWDED_MS_MAX: u64 = 4000;

/// A circuit is replaced at a random age in this range, before a C tor service would close it for
/// its age (`MaxCircuitDirtiness`).
pub(crate) const BACKEND_CIRCUIT_AGE_SECONDS: Range<u64> = 420..570;

/// A replaced circuit stays open for this long after its last stream, whose upload may still be
/// on its way.
pub(crate) const BACKEND_LINGER_SECONDS: u64 = 60;

/// A core keeps a circuit for this long after the last stream has begun.
pub(crate) const BACKEND_IDLE_SECONDS: u64 = 600;

/// A circuit is *silent* if a BEGIN waits, and nothing has come for this many of its round trips.
pub(crate) const BACKEND_SILENT_ROUND_TRIPS: u32 = 4;

/// That time stays in this range, and so does the time after which an attempt at a circuit is late.
pub(crate) const BACKEND_LATE_MS: RangeInclusive<u64> = 3000..=10_000;

/// A circuit is closed, with its streams, once it has been silent for this long.
pub(crate) const BACKEND_SILENT_SECONDS_MAX: u64 = 60;

/// A BEGIN is given up after this time, also on a circuit that is not silent.
pub(crate) const BACKEND_BEGIN_SECONDS_MAX: u64 = 120;

/// The circuits on which one stream is begun, if they close or do not answer.
pub(crate) const BACKEND_BEGINS_MAX: usize = 4;

/// The streams that wait for a circuit fail with this attempt in a row, or with a later one.
pub(crate) const BACKEND_ATTEMPTS_MAX: u32 = 4;

/// From this many late or failed attempts in a row on, each attempt fetches the descriptor again,
/// and waits a second longer.
pub(crate) const BACKEND_SETBACKS_FOR_FETCH: u32 = 2;

/// The longest such wait, while a stream waits.
pub(crate) const BACKEND_PAUSE_SECONDS_MAX: u64 = 5;

/// The wait after [`BACKEND_ATTEMPTS_MAX`] attempts, while no stream waits.
pub(crate) const BACKEND_UNWANTED_PAUSE_SECONDS: u64 = 60;

/// The effort of a solution is doubled at most this many times, since the service may be dead.
pub(crate) const BACKEND_EFFORT_RAISES_MAX: u32 = 3;

/// All cores together begin one attempt in this time, whatever the backend does.
pub(crate) const BACKEND_ATTEMPT_INTERVAL_MS: u64 = 1000;

/// The attempts that may begin at once, after a time without any.
pub(crate) const BACKEND_ATTEMPTS_BURST: u32 = 32;

/// The time limit of an attempt, most of which only a puzzle can take.
pub(crate) const BACKEND_ATTEMPT_SECONDS_MAX: u64 = 300;

/// A fetch, or its error, serves all attempts for at least this long.
pub(crate) const BACKEND_DESCRIPTOR_MS_MIN: u64 = 3000;

/// An older descriptor is fetched again, and used only if that fails.
pub(crate) const BACKEND_DESCRIPTOR_FRESH_SECONDS: u64 = 3600;

/// An older descriptor is dropped: the usual `descriptor-lifetime`.
pub(crate) const BACKEND_DESCRIPTOR_SECONDS_MAX: u64 = 3 * 3600;

/// The backends whose first stream can wait for a core to start their task. A further stream fails.
pub(crate) const BACKEND_NEW_TASKS_MAX: usize = 65_536;

/// How often a core reviews its circuits to a backend.
pub(crate) const BACKEND_REVIEW_MS: u64 = 1000;

const _: () = assert!(BACKEND_CIRCUIT_AGE_SECONDS.end < BACKEND_IDLE_SECONDS);
const _: () = assert!(*BACKEND_LATE_MS.end() < 1000 * BACKEND_SILENT_SECONDS_MAX);
const _: () = assert!(BACKEND_SETBACKS_FOR_FETCH < BACKEND_ATTEMPTS_MAX);
const _: () = assert!(BACKEND_SILENT_SECONDS_MAX < BACKEND_BEGIN_SECONDS_MAX);
const _: () = assert!(*BACKEND_CORE_CIRCUITS.end() <= BACKEND_ATTEMPTS_BURST as usize);
