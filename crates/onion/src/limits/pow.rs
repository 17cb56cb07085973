//! Bounds of proof of work (hspow-spec). A client *pays* if its solution has at least the suggested
//! effort.

use super::RENDEZVOUS_WAIT_MS_MAX;

/// Introductions a second that leave the queue by default (C tor: `HiddenServicePoWQueueRate`).
pub const POW_QUEUE_RATE_DEFAULT: u32 = 250;

/// The burst by default, in seconds of the rate: 2,500 at the default rate, as in C tor.
pub const POW_QUEUE_BURST_SECONDS: u32 = 10;

/// The bounds of `queue_rate = "auto"`. A flood with dead rendezvous points can push the rate to
/// the lower bound. At the upper bound each of two guards makes 500 circuits a second for the
/// service.
pub(crate) const POW_AUTO_RATE_MIN: u32 = POW_QUEUE_RATE_DEFAULT;
pub(crate) const POW_AUTO_RATE_MAX: u32 = 1_000;

/// The automatic rate falls when circuits take longer than this to build: C tor's client waits for
/// about 4 s.
pub(crate) const POW_AUTO_BUILD_SECONDS_MAX: u64 = 3;

/// In a flood, clients below the suggested effort get the rate divided by this number.
pub(crate) const POW_UNPAID_RATE_DIVISOR: u32 = 5;

/// The queue's capacity is its rate times [`POW_WAIT_MS_MAX`], within these bounds. A full queue
/// drops the client with the lowest effort.
pub(crate) const POW_QUEUE_MIN: usize = 1_024;
pub(crate) const POW_QUEUE_MAX: usize = 16_384;

/// Clients that a core takes from the queue before its other tasks run.
pub(crate) const POW_QUEUE_TURNS_MAX: usize = 256;

/// An introduction that has waited for this long is dropped (C tor: half of `MAX_REND_TIMEOUT`).
pub(crate) const POW_WAIT_MS_MAX: u64 = 15_000;

/// The queue is congested when an introduction has waited for this long.
pub(crate) const POW_CONGESTED_MS: u64 = 1_000;

/// A core gets no introduction from the effort queue while this many wait in its own queue, which
/// is not ordered by effort.
pub(crate) const POW_CORE_QUEUE_MAX: usize = 16;

/// How soon the queue is polled again when every core is at [`POW_CORE_QUEUE_MAX`].
pub(crate) const POW_RETRY_MS: u64 = 5;

/// Introductions that a core decrypts before it yields. Other cores help a core with a longer
/// backlog. With a batch of 16, a download on a flooded core fell just below half of its rate.
pub(crate) const POW_BATCH: usize = 8;

/// Introductions that wait for their decryption on one instance: half a second of work, and 5 MB. A
/// full backlog drops the oldest, regardless of its effort.
pub(crate) const POW_BACKLOG_MAX: usize = 8_192;

/// The highest effort that is suggested or credited: clients solve no puzzle above it.
pub(crate) const POW_EFFORT_MAX: u32 = 10_000;

/// The lowest effort above 0 that is suggested: clients retry with no less.
pub(crate) const POW_EFFORT_MIN: u32 = 8;

/// How often the effort is computed.
pub(crate) const POW_UPDATE_SECONDS: u64 = 2;

/// The effort falls no sooner than this after it was last raised, needed or lowered. Each change is
/// an upload to every HSDir.
pub(crate) const POW_FALL_SECONDS: u64 = 60;

/// Replaces [`POW_FALL_SECONDS`] while paying clients use most of the rate, so that a fall would
/// congest the queue.
pub(crate) const POW_FALL_BUSY_SECONDS: u64 = 3600;

/// A flood that returns within this time after a fall doubles the hold time: the time from a rise
/// of the effort to its first fall.
pub(crate) const POW_FLOOD_MEMORY_SECONDS: u64 = 2 * 3600;

/// After a flood that solved puzzles, the hold time is multiplied by this factor: renewing the
/// points costs each returning client a solution for every old point.
pub(crate) const POW_HOLD_PAID_FACTOR: u32 = 4;

/// An effort up to `POW_EFFORT_CHEAP_MAX` costs a client about a second. After a paying flood has
/// returned, such an effort is held for `POW_HOLD_CHEAP_SECONDS`.
pub(crate) const POW_EFFORT_CHEAP_MAX: u32 = 200;
pub(crate) const POW_HOLD_CHEAP_SECONDS: u64 = 3600;

/// A lower effort lets an attacker pay for more introductions. The effort falls only so far that
/// paying clients would then use this percentage of the rate.
pub(crate) const POW_PAYING_PERCENT_MAX: u64 = 80;

/// The longest time from a rise of the effort to its first fall.
pub(crate) const POW_HOLD_SECONDS_MAX: u64 = 16 * 60;

/// A new process ignores a stored effort that is older than this.
pub(crate) const POW_STORED_SECONDS_MAX: u64 = 15 * 60;

/// How long descriptors list one seed.
pub(crate) const POW_SEED_SECONDS: u64 = 105 * 60;

/// A seed expires this long after descriptors have begun to list the next seed.
pub(crate) const POW_SEED_OVERLAP_SECONDS: u64 = 15 * 60;

/// Nonces of one seed that are remembered exactly: 1 MB with the hash table. More go into a Bloom
/// filter.
pub(crate) const POW_NONCES_EXACT_MAX: usize = 1 << 16;

/// The size of the nonce filter in 64-bit words: 16 MiB.
pub(crate) const POW_NONCE_FILTER_WORDS: usize = 1 << 21;

/// How often nonces are written to their files, and those of other processes read.
pub(crate) const POW_SYNC_MS: u64 = 1_000;

/// Burst of upload rounds for changes of the effort or of the authorized clients.
pub(crate) const ACCESS_ROUNDS_BURST: u32 = 4;

/// The interval between such rounds once [`ACCESS_ROUNDS_BURST`] is used up.
pub(crate) const ACCESS_ROUND_INTERVAL_SECONDS: u64 = 15;

/// The shortest time between two renewals of the points in a flood. It lets clients come back with
/// the descriptor of the previous renewal.
pub(crate) const POW_RENEWAL_SECONDS_MIN: u64 = 30;

/// For this long after a renewal the old points may still be open, and receive the flood.
pub(crate) const POW_RENEWAL_CLOSING_SECONDS: u64 = 20;

/// The time after a Hydra swap in which the flooded points close and the queue empties.
pub(crate) const POW_AFTER_SWAP_SECONDS: u64 = 45;

const _: () = assert!(POW_CONGESTED_MS < POW_WAIT_MS_MAX);
const _: () = assert!(POW_WAIT_MS_MAX < RENDEZVOUS_WAIT_MS_MAX);
const _: () = assert!(POW_SEED_OVERLAP_SECONDS < POW_SEED_SECONDS);
const _: () = assert!(POW_UPDATE_SECONDS + ACCESS_ROUND_INTERVAL_SECONDS < 30);
