//! Bounds of the circuit engine's driver (`tor::engine`), and of a link that engines share with
//! arti (`runtime::shared_link`).

/// Cells in a batch from an engine to a link: two TLS records.
pub(crate) const BATCH_CELLS_MAX: usize = 63;

/// Batches of one engine that wait for a link. With more the engine encrypts nothing: a deeper
/// queue would hide the link's speed from congestion control.
pub(crate) const BATCHES_OUTWARD_MAX: usize = 2;

/// Batches that wait for one engine. Further cells are collected in one more batch.
pub(crate) const BATCHES_INWARD_MAX: usize = 8;

/// With so many cells in that batch, or as many bytes waiting for arti, the link is not read.
pub(crate) const LINK_UNDELIVERED_CELLS_MAX: usize = 1024;

/// Bytes of arti's that wait for a link; with more, arti's write waits.
pub(crate) const LINK_ARTI_BYTES_MAX: usize = 64 * 1024;

/// Bytes that a link takes from TLS at a time: one record.
pub(crate) const LINK_READ_BYTES: usize = 16 * 1024;

/// Reads or writes of a link before other tasks of its core have their turn.
pub(crate) const LINK_TURNS_MAX: usize = 16;

/// Links of a stack in single onion mode. Beyond it the one that is idle for longest closes; where
/// none is idle, the client gets three hops.
pub(crate) const DIRECT_LINKS_MAX: usize = 5000;

/// How long an introduction point's circuit of one hop may take, before one of three is built.
pub(crate) const DIRECT_POINT_MS_MAX: u64 = 10_000;

/// Engines on one link: one for each core, and one more that is ending. A further one gets no
/// circuit there.
pub(crate) const LINK_ENGINES_MAX: usize = 2 * super::INSTANCES_MAX as usize;

/// Bytes in the buffers of all engines together, where no memory limit says otherwise.
pub(crate) const ENGINE_MEMORY_BYTES_DEFAULT: u64 = 1 << 30;

/// Stems that a core has ready without any client.
pub(crate) const STEMS_MIN: usize = 2;

/// Stems that a core builds ahead at most; further clients wait for a whole build.
pub(crate) const STEMS_MAX: usize = 128;

/// Stems that a core builds at a time; with more, no rendezvous asks for one.
pub(crate) const STEMS_BUILDING_MAX: usize = 2048;

/// The stems that a burst of clients calls for fall by a factor of e in this time.
pub(crate) const STEM_PEAK_SECONDS: f64 = 300.0;

/// A stem that clients do not call for closes at this age.
pub(crate) const STEM_SPARE_SECONDS: u64 = 120;

/// Any stem closes at an age between these, since its vanguards may have been replaced.
pub(crate) const STEM_AGE_SECONDS: std::ops::Range<u64> = 1800..3600;

/// Least and most time from one check of a core's stems to the next.
pub(crate) const STEM_CHECK_MS: std::ops::Range<u64> = 250..16_000;

/// A vanguard to which so many circuits in a row could not be extended is passed over, if another
/// of its set is not ...
pub(crate) const VANGUARD_FAILURES_MAX: u32 = 3;

/// ... for this long.
pub(crate) const VANGUARD_PASSED_OVER_SECONDS: u64 = 60;
