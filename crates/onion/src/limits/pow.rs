//! Bounds of proof of work (hspow-spec).

use super::RENDEZVOUS_WAIT_MS_MAX;

/// Introductions a second that leave the queue by default (C tor: `HiddenServicePoWQueueRate`).
pub const POW_QUEUE_RATE_DEFAULT: u32 = 250;

/// The burst by default, in seconds of the rate: 2,500 at the default rate, as in C tor.
pub const POW_QUEUE_BURST_SECONDS: u32 = 10;

/// Introductions in the queue of a service; one more drops the one with the lowest effort.
pub(crate) const POW_QUEUE_MAX: usize = 16_384;

/// An introduction that has waited for this long is dropped (C tor: half of `MAX_REND_TIMEOUT`).
pub(crate) const POW_WAIT_MS_MAX: u64 = 15_000;

/// The queue is congested when an introduction has waited for this long.
pub(crate) const POW_CONGESTED_MS: u64 = 1_000;

/// A core gets no introduction from the queue while so many wait for it: in a core's own queue the
/// effort does not count.
pub(crate) const POW_HANDED_MAX: usize = 16;

/// How soon the queue is polled again when every core has that many.
pub(crate) const POW_RETRY_MS: u64 = 5;

/// Introductions that a core decrypts in one turn. Other cores help one that has more waiting.
pub(crate) const POW_BATCH: usize = 16;

/// The highest effort that is suggested and that counts: clients solve none above it.
pub(crate) const POW_EFFORT_MAX: u32 = 10_000;

/// The lowest effort above 0 that is suggested: clients retry with no less.
pub(crate) const POW_EFFORT_MIN: u32 = 8;

/// How often the effort is computed.
pub(crate) const POW_UPDATE_SECONDS: u64 = 10;

/// The effort falls no sooner than this after it was last raised, needed or lowered. Each change is
/// an upload to every HSDir.
pub(crate) const POW_FALL_SECONDS: u64 = 60;

/// How long descriptors name one seed.
pub(crate) const POW_SEED_SECONDS: u64 = 105 * 60;

/// A seed expires this long after descriptors have begun to name the next one.
pub(crate) const POW_SEED_OVERLAP_SECONDS: u64 = 15 * 60;

/// Nonces that are remembered for one seed: 19 MB with the tables. One more forgets those of the
/// lowest efforts, and solutions with these efforts count as effort 0 from then on.
pub(crate) const POW_NONCES_MAX: usize = 1 << 20;

/// How often nonces are written to their files, and those of other processes read.
pub(crate) const POW_SYNC_MS: u64 = 1_000;

/// Rounds that may follow each other for another effort or other authorized clients.
pub(crate) const ACCESS_ROUNDS_BURST: u32 = 4;

/// After these, one in this time.
pub(crate) const ACCESS_ROUND_INTERVAL_SECONDS: u64 = 15;

/// Between two times that a flood makes the service replace its points. Clients fetch a descriptor
/// about as often anyway, when its seed expires.
pub(crate) const POW_RENEWAL_SECONDS_MIN: u64 = 2 * 3600;

/// How long the replaced points still answer: new ones have to come up, and reach the HSDirs.
pub(crate) const POW_RENEWAL_GRACE_SECONDS: u64 = 60;

/// For this long after that grace the old points may still be open, and count the flood.
pub(crate) const POW_RENEWAL_CLOSING_SECONDS: u64 = 20;

/// After a swap of Hydra's, the time in which the flooded points close and the queue empties.
pub(crate) const POW_AFTER_SWAP_SECONDS: u64 = 45;

const _: () = assert!(POW_CONGESTED_MS < POW_WAIT_MS_MAX);
const _: () = assert!(POW_WAIT_MS_MAX < RENDEZVOUS_WAIT_MS_MAX);
const _: () = assert!(POW_SEED_OVERLAP_SECONDS < POW_SEED_SECONDS);
const _: () = assert!(POW_UPDATE_SECONDS + ACCESS_ROUND_INTERVAL_SECONDS < 30);
