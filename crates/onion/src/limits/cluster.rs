//! Bounds of what the members of a cluster agree on.

use super::{
    DESCRIPTOR_LIFETIME_MINUTES, INTRO_POINTS_MAX, POINTS_LINGERING_MAX, REPUBLISH_SECONDS_MAX,
};

/// The shortest turn of a cluster's publisher: each change uploads all descriptors.
pub const CLUSTER_ROTATION_SECONDS_MIN: u64 = 60;

/// Until a publisher announces a round again, after it could not.
pub const ANNOUNCE_RETRY_MS: u64 = 200;

/// Refused for so long, a publisher tells why it uploads nothing: there is a new leader sooner.
pub const ANNOUNCE_REFUSED_SECONDS: u64 = 5;

/// Of several nodes that have lost the others, each waits so much longer than the one before it
/// until it asks HSDirs whether clients find a descriptor. Where the first one has not
/// published by then, both do, and HSDirs keep one descriptor with points that are up. A longer
/// wait would save that round, and delay a survivor by as much for each dead node before it.
pub const ISLAND_RANK_SECONDS: u64 = 4;

/// A node publishes at most so often because the points of the others are gone.
pub const ISLAND_LEFT_OUT_SECONDS: u64 = 3600;

/// Relays of such points are asked again so long after the first time, twice as long after the
/// second, and so on, until the next probe. A relay may take a minute until it knows that a point
/// is gone (`onion::instance`). Other HSDirs are asked after this time where none could be.
pub const ISLAND_PROBE_SECONDS: u64 = 5;

/// Relays of such points that are asked at the same time.
pub const ISLAND_PROBES_MAX: usize = 4;

/// Between two partition probes, at least; half as long again at most.
pub const ISLAND_POLL_SECONDS: u64 = 600;

/// HSDirs of each period that a partition probe asks.
pub const ISLAND_HSDIRS_ASKED: usize = 2;

/// A descriptor of others that is older is replaced: HSDirs drop it after
/// `DESCRIPTOR_LIFETIME_MINUTES`, and a publisher replaces its own after two hours.
pub const ISLAND_DESCRIPTOR_AGE_SECONDS: u64 = 130 * 60;

/// How long a node that is alone publishes at most before it probes again.
pub const ISLAND_ROUND_SECONDS_MAX: u64 = 120;

/// Clients of one service that wait for another node to serve them; one more is served here, or
/// dropped.
pub const REFERRALS_WAITING_MAX: usize = 256;

/// A client that has waited for longer is not given to another node.
pub const REFERRAL_AGE_MS_MAX: u64 = 10_000;

/// A node counts as having its introduction points with this part of them: all of three, and not
/// every one of a hundred, some of which are always being replaced.
pub const ROULETTE_POINTS_PERCENT_MIN: usize = 80;

/// Relays that are counted as those which have seen a service on one day: more than the network
/// has, unless a node of the cluster makes them up.
pub const INTRODUCTION_RELAYS_MAX: usize = 16_384;

// A grace lasts an epoch at most, and a swap can name a node again in the epoch after its turn: an
// instance has the old points of two turns then. A node or an instance that a swap replaces closes
// its points, those that linger too.
const _: () = assert!(2 * INTRO_POINTS_MAX as usize <= POINTS_LINGERING_MAX);
const _: () = assert!(
    ISLAND_DESCRIPTOR_AGE_SECONDS + 2 * ISLAND_POLL_SECONDS + ISLAND_ROUND_SECONDS_MAX
        < DESCRIPTOR_LIFETIME_MINUTES as u64 * 60
);
const _: () = assert!(ISLAND_DESCRIPTOR_AGE_SECONDS > REPUBLISH_SECONDS_MAX);
