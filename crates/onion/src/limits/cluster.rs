//! Limits for a service that runs on several nodes of a cluster.
//!
//! The `PARTITION_*`, `VISIT_*` and `CONTEST_*` constants belong to the *partition probe*, with
//! which a node learns whether the nodes that it misses still serve clients.

use std::ops::{Range, RangeInclusive};

use super::{
    DESCRIPTOR_LIFETIME_MINUTES, DOCUMENTS_PER_PERIOD_MAX, INTRO_POINTS_MAX, POINTS_LINGERING_MAX,
    REPUBLISH_SECONDS_MAX,
};

/// The shortest configurable time after which another node becomes the publisher. Each such change
/// uploads all descriptors again.
pub const CLUSTER_ROTATION_SECONDS_MIN: u64 = 60;

/// A publisher announces new descriptors to the other nodes before it uploads them. If the
/// announcement fails, it is retried after this long.
pub(crate) const ANNOUNCE_RETRY_MS: u64 = 200;

/// When the cluster has refused an announcement for this long, the publisher reports that as the
/// reason why it uploads nothing. The cluster elects a new leader in less time, so an election
/// alone causes no report.
pub(crate) const ANNOUNCE_REFUSED_SECONDS: u64 = 5;

/// Nodes begin their partition probes this far apart, in the order of their *ranks*. A node's rank
/// is its index among the nodes that have the service's key. If the first node has not published
/// when the second probes, both publish, and HSDirs keep one of the two working descriptors. A
/// longer wait would avoid the second upload. But a surviving node waits this long for each dead
/// node of a lower rank.
pub(crate) const PARTITION_RANK_SECONDS: u64 = 4;

/// A higher rank waits no longer than this one.
pub(crate) const PARTITION_RANK_MAX: u64 = 2;

/// The first pause before other HSDirs are tried, if none has answered. It then doubles.
pub(crate) const PARTITION_PROBE_SECONDS: u64 = 5;

/// The pause between two partition probes.
pub(crate) const PARTITION_WATCH_SECONDS: RangeInclusive<u64> = 50..=60;

/// The time between two regular partition probes that ask the HSDirs of all time periods.
pub(crate) const PARTITION_POLL_SECONDS: u64 = 600;

/// How long a partition probe waits for an HSDir.
pub(crate) const PARTITION_FETCH_SECONDS_MAX: u64 = 10;

/// The time from the start of a partition probe to its visits. It exceeds the wait for an HSDir, so
/// an HSDir cannot choose when the visits begin by delaying its answer.
pub(crate) const VISIT_AFTER_PROBE_SECONDS: u64 = PARTITION_FETCH_SECONDS_MAX + 1;

/// So many partition probes of an absence may be followed by visits, before
/// [`VISIT_INTERVAL_SECONDS`] applies. That lasts for at least 20 minutes.
pub(crate) const VISITS_BURST: u32 = 24;

/// The mean time between two partition probes with visits in a long absence. The death of the
/// absent nodes is then seen up to this much later.
pub(crate) const VISIT_INTERVAL_SECONDS: u64 = 600;

/// The points that are visited at the same time.
pub(crate) const VISIT_POINTS_MAX: usize = 3;

/// How long a visit may take until the rendezvous, and then until the stream is open.
pub(crate) const VISIT_SECONDS_MAX: u64 = 20;

/// The two rounds of visits begin at least this far apart, so that a backend may restart. Points
/// that their relays do not know are asked for again at once.
pub(crate) const VISIT_GAP_SECONDS_MIN: u64 = 10;

/// How long it may take to establish another node's point, and how long that node then has to take
/// the point back.
pub(crate) const CONTEST_SECONDS: u64 = 15;

/// How often the circuit of such a point is checked.
pub(crate) const CONTEST_POLL_MS: u64 = 250;

/// The shortest time between two contests for one point.
pub(crate) const CONTEST_REPEAT_SECONDS: u64 = 600;

/// The pause between two take-overs by one node. It doubles until a visit is served.
pub(crate) const TAKE_OVER_PAUSE_SECONDS: Range<u64> = 60..600;

/// When the content of the descriptors changes, the next partition probe is brought forward. It
/// begins no sooner than this after the last one.
pub(crate) const PARTITION_CHANGE_SECONDS: u64 = 15;

/// A side without a majority closes the absent machines' points if the HSDirs still have its own
/// descriptor after this time. A majority would have published by then.
pub(crate) const PARTITION_CLOSE_SECONDS: u64 = 45;

/// How many of its latest descriptors a node recognizes as its own. This covers four rounds of two
/// time periods; a node that loses its majority builds one or two rounds that no HSDir gets.
pub(crate) const PARTITION_OWN_DESCRIPTORS_MAX: usize = 4 * 2 * DOCUMENTS_PER_PERIOD_MAX;

/// While no selected node can serve, the publisher waits this long before it lists standby nodes.
/// By then a restarted node is back, or the leader has selected as many standbys as it needs.
pub(crate) const STANDBY_FALLBACK_SECONDS: u64 = 10;

/// The number of HSDirs of each time period that a partition probe asks before an upload.
pub(crate) const PARTITION_HSDIRS_ASKED: usize = 2;

/// If a partition probe finds only a descriptor that is older than this, the node publishes its
/// own. A working publisher would have replaced that descriptor after two hours, and HSDirs drop it
/// after `DESCRIPTOR_LIFETIME_MINUTES`.
pub(crate) const PARTITION_DESCRIPTOR_AGE_SECONDS: u64 = 130 * 60;

/// A node waits this much longer before it replaces a descriptor that is not its side's own. If
/// the side that has published it lives, that side has renewed it by then. Without the wait, two
/// sides that have once published together would do so at each renewal.
pub(crate) const PARTITION_RENEWAL_WAIT_SECONDS: u64 =
    PARTITION_POLL_SECONDS + *PARTITION_WATCH_SECONDS.end() + PARTITION_ROUND_SECONDS_MAX;

/// How long a node keeps trying to upload its descriptors after a partition probe. Then it probes
/// again.
pub(crate) const PARTITION_ROUND_SECONDS_MAX: u64 = 120;

/// The most clients of one service that wait to be *referred*: passed to another node, which serves
/// them. A further client is served by this node, or dropped.
pub(crate) const REFERRALS_WAITING_MAX: usize = 256;

/// A client that has waited for longer than this is not passed to another node.
pub(crate) const REFERRAL_AGE_MS_MAX: u64 = 10_000;

/// Roulette, which rotates the published nodes, considers a node's introduction points ready when
/// this percentage of them is up. A node with three points needs all three. The percentage is below
/// 100 because a node with a hundred points is always replacing some.
pub(crate) const ROULETTE_POINTS_PERCENT_MIN: usize = 80;

/// A service counts the relays at which it has had introduction points on one day. This is the most
/// relays that it remembers for that count. The network has fewer relays, so the bound is reached
/// only if a node of the cluster reports invented ones.
pub(crate) const INTRODUCTION_RELAYS_MAX: usize = 16_384;

// A point *lingers* while it is open but no longer published. Roulette changes the published nodes
// at intervals (*epochs*), and a node's old points linger for at most one epoch. The flood defence
// can publish a node again in the very next epoch, so an instance may have two sets of lingering
// points. A node or instance that the flood defence replaces adds no lingering points: it closes
// all its points.
const _: () = assert!(2 * INTRO_POINTS_MAX as usize <= POINTS_LINGERING_MAX);
const _: () = assert!(
    PARTITION_DESCRIPTOR_AGE_SECONDS
        + PARTITION_RENEWAL_WAIT_SECONDS
        + 2 * PARTITION_POLL_SECONDS
        + PARTITION_ROUND_SECONDS_MAX
        < DESCRIPTOR_LIFETIME_MINUTES as u64 * 60
);
const _: () = assert!(PARTITION_DESCRIPTOR_AGE_SECONDS > REPUBLISH_SECONDS_MAX);
// A contest closes the point of an owner that is alive. If the point is not steady yet, the owner
// counts a failure of the relay, and in the end leaves it. So a point has time to become steady.
const _: () = assert!(CONTEST_REPEAT_SECONDS > super::POINT_STEADY_SECONDS);
