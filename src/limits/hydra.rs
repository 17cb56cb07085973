//! Bounds of Hydra: when an instance counts as flooded, and how often others take its place.

use super::{
    CLUSTER_SWAP_SECONDS_MAX, LOSS_ROUNDS_BURST, PUBLISH_ROUND_INTERVAL_SECONDS,
    ROULETTE_EPOCH_SECONDS_MIN, UPLOAD_ATTEMPT_MS_MAX, UPLOAD_BACKOFF_MS_MIN, WELLNESS_MS,
};

/// Introductions a second, as a multiple of what is usual, from which on a flood is looked for.
pub const HYDRA_RATE_FACTOR_DEFAULT: u32 = 8;
/// The highest multiple that can be configured.
pub const HYDRA_RATE_FACTOR_MAX: u32 = 1000;

/// Introductions a second that are always usual.
pub const HYDRA_RATE_FLOOR_DEFAULT: u32 = 5;
/// The most that can be configured.
pub const HYDRA_RATE_FLOOR_MAX: u32 = 100_000;

/// The part of introductions, or of rendezvous, that has to lead to nothing.
pub const HYDRA_HARM_PERCENT_DEFAULT: u8 = 50;

/// How long a flood has to last.
pub const HYDRA_HOLD_SECONDS_DEFAULT: u64 = 5;
/// The longest that can be configured. A steady flood is found within twice this time, and
/// `wellness` waits for as long, so that of two reasons to publish the one with a standby comes
/// first.
pub const HYDRA_HOLD_SECONDS_MAX: u64 = WELLNESS_MS / 2000;

/// Of the time in which a flood pauses, one part in so many is taken from the time for which it has
/// lasted. So short bursts with pauses that are this many times as long are not found.
pub const HYDRA_PAUSES_PART: u32 = 4;

/// What is usual follows what is, with this half-life.
pub const HYDRA_HALF_LIFE_SECONDS_DEFAULT: u64 = 1800;
/// The shortest that can be configured. What is usual follows a flood until it is found, which may
/// take twice [`HYDRA_HOLD_SECONDS_MAX`]: by a fortieth of its rate with this half-life.
pub const HYDRA_HALF_LIFE_SECONDS_MIN: u64 = 300;
/// The longest that can be configured.
pub const HYDRA_HALF_LIFE_SECONDS_MAX: u64 = 86_400;

/// For how long a node remembers what was usual at another node, which may have died.
pub const HYDRA_USUAL_ELSEWHERE_SECONDS: u64 = HYDRA_HALF_LIFE_SECONDS_DEFAULT;

/// Harm is looked for in so much time at once. Longer, and the honest clients of a rush hour would
/// hide the flood that follows it.
pub const HYDRA_HARM_SECONDS_MAX: u64 = 30;

/// Rendezvous of which half have to fail: few may fail by chance.
pub const HYDRA_RENDEZVOUS_FLOOR_DEFAULT: u32 = 50;
/// The most that can be configured.
pub const HYDRA_RENDEZVOUS_FLOOR_MAX: u32 = 100_000;

/// A core that is so busy while its queues grow is harmed.
pub const HYDRA_BUSY_PERCENT_DEFAULT: u8 = 90;

/// A flood is over when there was no harm for so long. Many introductions alone do not make it
/// last: what is usual is not learned meanwhile, and honest clients may have become more.
pub const HYDRA_HEALED_SECONDS: u64 = 300;

/// How often instances are looked at.
pub const HYDRA_LOOK_MS: u64 = 1000;

/// The same while another instance takes the place of one.
pub const HYDRA_SWAP_LOOK_MS: u64 = 200;

/// How long a flooded instance keeps its points for half of the HSDirs that clients ask to take
/// descriptors without it. Then one HSDir of each time period is enough.
pub const HYDRA_UPLOADS_SECONDS_MAX: u64 = 10;

/// How long an instance that is replaced without a flood keeps its points for all HSDirs that
/// clients ask to take descriptors without it. Then half of these HSDirs are enough, and after
/// another [`HYDRA_UPLOADS_SECONDS_MAX`] one of each time period is.
pub const HYDRA_ALL_UPLOADS_SECONDS_MAX: u64 = 40;

/// For how long after a swap of nodes the next order waits for the replaced node's fresh points,
/// where no other node stands by. Then the order is refused.
pub const HYDRA_FRESH_POINTS_SECONDS_MAX: u64 = 30;

/// Swaps of one service: one in so much time, ...
pub const HYDRA_SWAP_SECONDS: u64 = 60;

/// ... of which so many may follow each other at once, ...
pub const HYDRA_SWAPS_BURST: u32 = 2;

/// ... and so many in an hour, ...
pub const HYDRA_SWAPS_PER_HOUR_DEFAULT: u32 = 12;
/// ... or so many if that is configured.
pub const HYDRA_SWAPS_PER_HOUR_MAX: u32 = 48;

/// How long `hydra swap` waits until HSDirs have the descriptor.
pub const HYDRA_SWAP_SECONDS_WAIT_MAX: u64 = 90;

const _: () = assert!(HYDRA_HOLD_SECONDS_DEFAULT < HYDRA_HARM_SECONDS_MAX);
const _: () = assert!(HYDRA_HOLD_SECONDS_DEFAULT <= HYDRA_HOLD_SECONDS_MAX);
// An upload that hangs is tried again in this time.
const _: () = assert!(
    HYDRA_ALL_UPLOADS_SECONDS_MAX * 1000 > UPLOAD_ATTEMPT_MS_MAX + 2 * UPLOAD_BACKOFF_MS_MIN
);
// With an HSDir that is down, there may still be one swap a minute.
const _: () =
    assert!(HYDRA_ALL_UPLOADS_SECONDS_MAX + HYDRA_UPLOADS_SECONDS_MAX < HYDRA_SWAP_SECONDS);
// There must be a round for a loss for each swap of a burst.
const _: () = assert!(HYDRA_SWAPS_BURST <= LOSS_ROUNDS_BURST);
const _: () = assert!(HYDRA_SWAP_SECONDS >= PUBLISH_ROUND_INTERVAL_SECONDS);
// There is a round for each swap and for the nodes of each of Roulette's epochs, and with it a
// place for its digests (`PUBLISHED_KEPT_MAX`).
const _: () = assert!(
    HYDRA_SWAPS_PER_HOUR_MAX as u64 + 3600 / ROULETTE_EPOCH_SECONDS_MIN
        <= 3600 / PUBLISH_ROUND_INTERVAL_SECONDS
);
const _: () =
    assert!(HYDRA_FRESH_POINTS_SECONDS_MAX + HYDRA_UPLOADS_SECONDS_MAX <= CLUSTER_SWAP_SECONDS_MAX);
