//! Limits of the proof-of-work defence (hspow-spec).
//!
//! An introduction first waits for decryption in its instance's *backlog*, and then in the
//! service's *queue*, which is ordered by effort. A client *pays* if its solution has at least the
//! effort that descriptors suggest. The *hold time* is the time from a rise of that effort to its
//! first fall. To make clients fetch a descriptor with a higher effort, the service *renews* its
//! introduction points: it replaces them all.

use super::RENDEZVOUS_WAIT_MS_MAX;

/// The rate at which `queue_rate = "auto"` begins, in introductions a second: the default of C
/// tor's `HiddenServicePoWQueueRate`.
pub const POW_QUEUE_RATE_DEFAULT: u32 = 250;

/// The default burst is the rate times this many seconds: 2,500 introductions with `"auto"`, as in
/// C tor.
pub const POW_QUEUE_BURST_SECONDS: u32 = 10;

/// The bounds of the rate with `queue_rate = "auto"`. A flood that names unreachable rendezvous
/// points can push the rate down to the lower bound. The upper bound holds for each set of guards:
/// each of its two guards then carries 500 new circuits a second for the service. In single onion
/// mode it holds for each instance.
pub(crate) const POW_AUTO_RATE_MIN: u32 = POW_QUEUE_RATE_DEFAULT;
pub(crate) const POW_AUTO_RATE_MAX: u32 = 1_000;

/// The automatic rate falls when circuits take longer than this to build: C tor's client waits for
/// about 4 s.
pub(crate) const POW_AUTO_BUILD_SECONDS_MAX: u64 = 3;

/// In a flood, clients that do not pay are limited to the queue's rate divided by this number.
pub(crate) const POW_UNPAID_RATE_DIVISOR: u32 = 5;

/// The queue's capacity is its rate times [`POW_WAIT_MS_MAX`], within these bounds. A full queue
/// drops the client with the lowest effort.
pub(crate) const POW_QUEUE_MIN: usize = 1_024;
pub(crate) const POW_QUEUE_MAX: usize = 16_384;

/// The most clients that a core takes from the queue before it lets its other tasks run.
pub(crate) const POW_QUEUE_TURNS_MAX: usize = 256;

/// An introduction that has waited for this long is dropped (C tor: half of `MAX_REND_TIMEOUT`).
pub(crate) const POW_WAIT_MS_MAX: u64 = 15_000;

/// The queue is congested when an introduction has waited for this long.
pub(crate) const POW_CONGESTED_MS: u64 = 1_000;

/// A core gets no further client from the service's queue while this many wait in the core's own
/// rendezvous queue, which is not ordered by effort.
pub(crate) const POW_CORE_QUEUE_MAX: usize = 16;

/// The clients that wait to be sent to another node are limited to the queue's rate divided by this
/// number. As many again are on their way.
pub(crate) const POW_REFERRAL_DIVISOR: u32 = 8;

/// After the other nodes have refused a client, the queue refers none for this long. Their bursts
/// keep the turns of that time.
pub(crate) const POW_REFERRAL_PAUSE_MS: u64 = 1_000;

/// How soon the queue is polled again when every core is at [`POW_CORE_QUEUE_MAX`].
pub(crate) const POW_RETRY_MS: u64 = 5;

/// The most introductions in one instance's backlog: half a second of decryption, and 5 MB. A full
/// backlog drops the oldest, regardless of its effort.
pub(crate) const POW_BACKLOG_MAX: usize = 8_192;

/// The highest effort that is suggested; a solution with a higher effort counts as this. Clients
/// solve no harder puzzle.
pub(crate) const POW_EFFORT_MAX: u32 = 10_000;

/// The lowest effort above 0 that is suggested. Clients use at least this effort when they retry.
pub(crate) const POW_EFFORT_MIN: u32 = 8;

/// How often the effort is computed.
pub(crate) const POW_UPDATE_SECONDS: u64 = 2;

/// The suggested effort falls no sooner than this after it last changed, or was last needed against
/// congestion. Each change costs an upload to every HSDir.
pub(crate) const POW_FALL_SECONDS: u64 = 60;

/// Replaces [`POW_FALL_SECONDS`] while paying clients use most of the rate. A lower effort could
/// congest the queue then.
pub(crate) const POW_FALL_BUSY_SECONDS: u64 = 3600;

/// If a flood returns within this time after the effort fell, the hold time doubles.
pub(crate) const POW_FLOOD_MEMORY_SECONDS: u64 = 2 * 3600;

/// After a flood of paying clients, the hold time is multiplied by this factor. The reason is that
/// such a flood forces a renewal if it returns after the effort has fallen. A renewal costs each
/// client with an old descriptor one solution for every old point.
pub(crate) const POW_HOLD_PAID_FACTOR: u32 = 4;

/// An effort up to `POW_EFFORT_CHEAP_MAX` costs a client about a second. After a paying flood has
/// returned, such an effort does not fall for `POW_HOLD_CHEAP_SECONDS`.
pub(crate) const POW_EFFORT_CHEAP_MAX: u32 = 200;
pub(crate) const POW_HOLD_CHEAP_SECONDS: u64 = 3600;

/// A lower effort lets an attacker pay for more introductions. This limits each fall: with the same
/// work as before, paying clients must use at most this percentage of the rate at the lower effort.
pub(crate) const POW_PAYING_PERCENT_MAX: u64 = 80;

/// The longest hold time, unless [`POW_HOLD_CHEAP_SECONDS`] applies.
pub(crate) const POW_HOLD_SECONDS_MAX: u64 = 16 * 60;

/// A node takes over the effort of another that has not reported for this long. An upgraded node is
/// back sooner, so the effort of its tightening stays its own.
pub(crate) const POW_PEER_ABSENCE_SECONDS: u64 = 30;

/// A stored effort that is older than this is ignored.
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

/// How often the nonces of accepted solutions are written to disk, and the nonces that other
/// processes have written are read.
pub(crate) const POW_SYNC_MS: u64 = 1_000;

/// How many times in quick succession descriptors may be uploaded because the effort or the
/// authorized clients have changed.
pub(crate) const ACCESS_ROUNDS_BURST: u32 = 4;

/// The interval between such uploads once [`ACCESS_ROUNDS_BURST`] is used up.
pub(crate) const ACCESS_ROUND_INTERVAL_SECONDS: u64 = 15;

/// The shortest time between two renewals of the points. Clients need this time to fetch the
/// descriptor of the first renewal, and to use it.
pub(crate) const POW_RENEWAL_SECONDS_MIN: u64 = 30;

/// For this long after a renewal the old points may still be open, and receive the flood.
pub(crate) const POW_RENEWAL_CLOSING_SECONDS: u64 = 20;

/// No renewal begins for this long after the flood defence Hydra has replaced an instance with a
/// standby. In this time the flooded points close and the queue empties.
pub(crate) const POW_AFTER_SWAP_SECONDS: u64 = 45;

const _: () = assert!(POW_CONGESTED_MS < POW_WAIT_MS_MAX);
const _: () = assert!(POW_WAIT_MS_MAX < RENDEZVOUS_WAIT_MS_MAX);
const _: () = assert!(POW_SEED_OVERLAP_SECONDS < POW_SEED_SECONDS);
const _: () = assert!(POW_UPDATE_SECONDS + ACCESS_ROUND_INTERVAL_SECONDS < 30);

/// The most tightenings with separate ends. A further one is merged with the newest.
pub(crate) const POW_TIGHTENINGS_MAX: usize = 16;
