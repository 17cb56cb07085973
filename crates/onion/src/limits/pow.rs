//! Limits of the proof-of-work defence (hspow-spec).
//!
//! An introduction first waits for decryption in its instance's *backlog*, and then in the
//! service's *queue*. A client *pays* if it has a solution that counts. To make clients fetch a
//! descriptor with a higher effort, the service *renews* its introduction points: it replaces them
//! all.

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
/// drops the client with the lowest priority.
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

/// The lowest effort above 0 that is suggested, and that counts. Clients use at least this effort
/// when they retry.
pub(crate) const POW_EFFORT_MIN: u32 = 8;

/// How often the effort is computed.
pub(crate) const POW_UPDATE_SECONDS: u64 = 2;

/// The lowest effort against a flood that pays. It costs a client about a second, and wins a turn
/// within a few attempts against the saved work of 100 cores.
pub(crate) const POW_EFFORT_PAID: u32 = 200;

/// The highest effort that almost every client solves within its patience. A higher one lasts only
/// while the recent price justifies it.
pub(crate) const POW_EFFORT_BEARABLE_MAX: u32 = 1_000;

/// The time constant of the average price that sets an effort above [`POW_EFFORT_PAID`]. With all
/// the solutions that they can save, 100 cores raise the average to about 560.
pub(crate) const POW_AVERAGE_SECONDS: u64 = 30 * 60;

/// The time constant of the recent price.
pub(crate) const POW_RECENT_AVERAGE_SECONDS: u64 = 4 * 60;

/// The least time for which the effort stays up after a flood of unpaid clients.
pub(crate) const POW_HOLD_UNPAID_SECONDS: u64 = 60;

/// The same after a flood of paid clients. An attacker can force a renewal after each fall, which
/// harms clients for up to a seed's lifetime. So this is twice that lifetime.
pub(crate) const POW_HOLD_PAID_SECONDS: u64 = 4 * 3600;

/// The same for an effort above 8 that is taken over from a node which has left.
pub(crate) const POW_HOLD_ADOPTED_SECONDS: u64 = 15 * 60;

/// A flood has *returned* if it comes within this time after the effort fell.
pub(crate) const POW_FLOOD_MEMORY_SECONDS: u64 = 2 * 3600;

/// How long the effort stays up at most, and after a flood that has returned.
pub(crate) const POW_HOLD_SECONDS_MAX: u64 = 8 * 3600;

/// A flood that takes a fall from [`POW_EFFORT_PAID`] back within this time causes no renewal.
pub(crate) const POW_TRIAL_FALL_SECONDS: u64 = 60;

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
