//! Bounds of proof of work (hspow-spec).

use super::RENDEZVOUS_WAIT_MS_MAX;

/// Introductions a second that leave the queue by default (C tor: `HiddenServicePoWQueueRate`).
pub const POW_QUEUE_RATE_DEFAULT: u32 = 250;

/// The burst by default, in seconds of the rate: 2,500 at the default rate, as in C tor.
pub const POW_QUEUE_BURST_SECONDS: u32 = 10;

/// The bounds of `queue_rate = "auto"`. A flood that names dead rendezvous points can cause the
/// lower one. At the upper one each of two guards makes 500 circuits a second for the service.
pub(crate) const POW_AUTO_RATE_MIN: u32 = POW_QUEUE_RATE_DEFAULT;
pub(crate) const POW_AUTO_RATE_MAX: u32 = 1_000;

/// The automatic rate falls when circuits take longer: C tor's client waits for about 4 s.
pub(crate) const POW_AUTO_BUILD_SECONDS_MAX: u64 = 3;

/// In a flood, clients that pay less than the suggested effort get this fraction of the rate.
pub(crate) const POW_UNPAID_RATE_DIVISOR: u32 = 5;

/// The queue holds the clients of [`POW_WAIT_MS_MAX`] at its rate, within these bounds. One more
/// drops the one with the lowest effort.
pub(crate) const POW_QUEUE_MIN: usize = 1_024;
pub(crate) const POW_QUEUE_MAX: usize = 16_384;

/// Clients that a core takes from the queue before its other tasks run.
pub(crate) const POW_QUEUE_TURNS_MAX: usize = 256;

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
/// With 16, a download on a flooded core kept just under half of its rate.
pub(crate) const POW_BATCH: usize = 8;

/// Introductions that wait for their decryption on one instance: half a second of work, and 5 MB.
/// One more drops the oldest, whatever its effort.
pub(crate) const POW_BACKLOG_MAX: usize = 8_192;

/// The highest effort that is suggested and that counts: clients solve none above it.
pub(crate) const POW_EFFORT_MAX: u32 = 10_000;

/// The lowest effort above 0 that is suggested: clients retry with no less.
pub(crate) const POW_EFFORT_MIN: u32 = 8;

/// How often the effort is computed.
pub(crate) const POW_UPDATE_SECONDS: u64 = 2;

/// The effort falls no sooner than this after it was last raised, needed or lowered. Each change is
/// an upload to every HSDir.
pub(crate) const POW_FALL_SECONDS: u64 = 60;

/// The same while paying clients use most of the rate, so that a fall would congest the queue.
pub(crate) const POW_FALL_BUSY_SECONDS: u64 = 3600;

/// A flood that comes within this time after a fall doubles the time before the next first fall.
pub(crate) const POW_FLOOD_MEMORY_SECONDS: u64 = 2 * 3600;

/// After a flood that has paid, that time is so many times longer: its renewal costs each returning
/// client a solution for every old point.
pub(crate) const POW_HOLD_PAID_FACTOR: u32 = 4;

/// An effort up to this one costs a client about a second. After a paying flood that has returned,
/// it is held for so long.
pub(crate) const POW_EFFORT_CHEAP_MAX: u32 = 200;
pub(crate) const POW_HOLD_CHEAP_SECONDS: u64 = 3600;

/// The effort falls only so far that a flood which follows it would use this share of the rate.
pub(crate) const POW_PAYING_PERCENT_MAX: u64 = 80;

/// The longest time before a first fall.
pub(crate) const POW_HOLD_SECONDS_MAX: u64 = 16 * 60;

/// A process begins with a stored effort that is no older.
pub(crate) const POW_STORED_SECONDS_MAX: u64 = 15 * 60;

/// How long descriptors name one seed.
pub(crate) const POW_SEED_SECONDS: u64 = 105 * 60;

/// A seed expires this long after descriptors have begun to name the next one.
pub(crate) const POW_SEED_OVERLAP_SECONDS: u64 = 15 * 60;

/// Nonces of one seed that are remembered exactly: 1 MB with the table. More go into a filter.
pub(crate) const POW_NONCES_EXACT_MAX: usize = 1 << 16;

/// The size of that filter: 16 MiB.
pub(crate) const POW_NONCE_FILTER_WORDS: usize = 1 << 21;

/// How often nonces are written to their files, and those of other processes read.
pub(crate) const POW_SYNC_MS: u64 = 1_000;

/// Rounds that may follow each other for another effort or other authorized clients.
pub(crate) const ACCESS_ROUNDS_BURST: u32 = 4;

/// After these, one in this time.
pub(crate) const ACCESS_ROUND_INTERVAL_SECONDS: u64 = 15;

/// Between two times that a flood makes the service renew its points. The clients of the renewal
/// before have had the time to come back with the new descriptor.
pub(crate) const POW_RENEWAL_SECONDS_MIN: u64 = 30;

/// For this long after a renewal the old points may still be open, and count the flood.
pub(crate) const POW_RENEWAL_CLOSING_SECONDS: u64 = 20;

/// After a swap of Hydra's, the time in which the flooded points close and the queue empties.
pub(crate) const POW_AFTER_SWAP_SECONDS: u64 = 45;

const _: () = assert!(POW_CONGESTED_MS < POW_WAIT_MS_MAX);
const _: () = assert!(POW_WAIT_MS_MAX < RENDEZVOUS_WAIT_MS_MAX);
const _: () = assert!(POW_SEED_OVERLAP_SECONDS < POW_SEED_SECONDS);
const _: () = assert!(POW_UPDATE_SECONDS + ACCESS_ROUND_INTERVAL_SECONDS < 30);
