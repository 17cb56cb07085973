//! Bounds of what the members of a cluster agree on.

use super::{
    DESCRIPTOR_LIFETIME_MINUTES, DOCUMENTS_PER_PERIOD_MAX, HTTP_BODY_BYTES_MAX, INTRO_POINTS_MAX,
    PERIODS_LIVE_MAX, POINTS_LINGERING_MAX, REPUBLISH_SECONDS_MAX, SERVICES_MAX,
};

/// Members of a cluster: one a machine.
pub const CLUSTER_MEMBERS_MAX: usize = 64;

/// Machines that come back without a ticket; the one that was let in first is forgotten first.
pub const CLUSTER_MACHINES_MAX: usize = 256;

/// Addresses of a member.
pub const CLUSTER_ADDRESSES_MAX: usize = 4;

/// Bytes of a member's name, and of each address.
pub const CLUSTER_TEXT_BYTES_MAX: usize = 128;

/// Tickets that were used and have not ended. A further one is refused.
pub const CLUSTER_TICKETS_MAX: usize = 256;

/// Blinded keys whose last counter is known: those of all live periods, and of as many before. The
/// one that was published first is forgotten first.
pub const CLUSTER_KEYS_MAX: usize = 2 * SERVICES_MAX * PERIODS_LIVE_MAX;

/// How far above the last revision counter a member may say that it has published, without proof.
/// C tor's counters have 33 bits at most, and who uses up 64 bits in such steps is at it for hours.
pub const CLUSTER_COUNTER_LEAP_MAX: u64 = 1 << 40;

/// Rounds of descriptors that a machine keeps to hand them in to its next cluster: those of three
/// hours, where each of some services has another publisher every ten minutes.
pub const CLUSTER_ROUNDS_KEPT_MAX: usize = 1024;

/// Documents that are known of each blinded key; the oldest is forgotten first. Each member keeps
/// on its disk what it has learned of them ([`super::PUBLISHED_KEPT_MAX`]).
pub const CLUSTER_DOCUMENTS_KNOWN_MAX: usize = 256;

/// Documents that one command announces: those of one round.
pub const CLUSTER_DOCUMENTS_MAX: usize = DOCUMENTS_PER_PERIOD_MAX;

/// A command that a member asks the leader to write into the log.
pub const CLUSTER_COMMAND_BYTES_MAX: usize = 64 << 10;

/// So many entries of the log go to another member at a time.
pub const CLUSTER_ENTRIES_MAX: u64 = 64;

/// A frame between members: a snapshot of the state is the longest.
pub const CLUSTER_FRAME_BYTES_MAX: u32 = 16 << 20;

/// The leader of the log is heard so often. `openraft` wakes five times as often.
pub const CLUSTER_HEARTBEAT_MS: u64 = 300;

/// A member that has not heard it for [`CLUSTER_ELECTION_MS_MAX`] wants another leader after a
/// further time between this one and that.
pub const CLUSTER_ELECTION_MS_MIN: u64 = 450;

/// See [`CLUSTER_ELECTION_MS_MIN`].
pub const CLUSTER_ELECTION_MS_MAX: u64 = 900;

/// How long the state may take to a member whose log is behind.
pub const CLUSTER_SNAPSHOT_MS_MAX: u64 = 10_000;

/// Between two looks for a cluster that was founded apart from this one.
pub const CLUSTER_OTHERS_SECONDS: u64 = 10;

/// A member tells all others so often how it stands.
pub const CLUSTER_REPORT_MS: u64 = 500;

/// What a member serves, as it tells the others: addresses and introduction points.
pub const CLUSTER_SERVES_BYTES_MAX: usize = 1 << 20;

/// A member that was silent for so long is not drawn.
pub const CLUSTER_SILENCE_MS: u64 = 1500;

/// How long a publisher has its right after it asked for it to be renewed.
pub const CLUSTER_LEASE_MS: u64 = 2000;

/// The introduction points of a member that was silent for so long leave the descriptor.
pub const CLUSTER_POINTS_SILENCE_MS: u64 = 3000;

/// A member publishes for so long, unless configured.
pub const CLUSTER_ROTATION_SECONDS_DEFAULT: u64 = 600;

/// The shortest time that may be configured for it: each change uploads all descriptors.
pub const CLUSTER_ROTATION_SECONDS_MIN: u64 = 60;

/// The longest.
pub const CLUSTER_ROTATION_SECONDS_MAX: u64 = 86_400;

/// A member that hears less than half of those that vote for so long looks for others, unless
/// configured.
pub const CLUSTER_ISLAND_SECONDS_DEFAULT: u64 = 10;

/// A member that was silent for so long is removed, unless configured. It comes back by itself.
pub const CLUSTER_EVICT_SECONDS_DEFAULT: u64 = 3600;

/// Machines that have looked for more than half of the others for so long go on without them,
/// unless configured.
pub const CLUSTER_REFOUND_SECONDS_DEFAULT: u64 = 600;

/// A wall clock that is set by more makes a machine join anew: it may have been resumed from a
/// snapshot.
pub const CLUSTER_CLOCK_JUMP_SECONDS: u64 = 10;

/// Times that may be configured are no longer.
pub const CLUSTER_WAIT_SECONDS_MAX: u64 = 86_400;

/// How often a member may be drawn beside others, at most.
pub const CLUSTER_WEIGHT_MAX: u16 = 100;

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
/// second, and so on, until the next look. A relay may take a minute until it knows that a point is
/// gone (`onion::instance`). Other HSDirs are asked after this time where none could be.
pub const ISLAND_PROBE_SECONDS: u64 = 5;

/// Relays of such points that are asked at the same time.
pub const ISLAND_PROBES_MAX: usize = 4;

/// From one such question to the next, at least; half as long again at most.
pub const ISLAND_LOOK_SECONDS: u64 = 600;

/// HSDirs of each period that are asked.
pub const ISLAND_HSDIRS_ASKED: usize = 2;

/// A descriptor of others that is older is replaced: HSDirs drop it after
/// [`DESCRIPTOR_LIFETIME_MINUTES`], and a publisher replaces its own after two hours.
pub const ISLAND_DESCRIPTOR_AGE_SECONDS: u64 = 130 * 60;

/// How long such a node publishes at most before it looks again.
pub const ISLAND_ROUND_SECONDS_MAX: u64 = 120;

/// How often a machine without a cluster asks those that it knows.
pub const CLUSTER_GATHER_MS: u64 = 500;

/// A member that was silent for so long votes no more, once another one can in its place.
pub const CLUSTER_VOTER_SILENCE_SECONDS: u64 = 10;

/// How often the leader looks whether the right to publish has to go to another member.
pub const CLUSTER_LOOK_MS: u64 = 250;

/// A member that could not write its revision counters leaves publishing to others for so long:
/// only who publishes writes them, and notices that there is room again.
pub const CLUSTER_DISK_SECONDS: u64 = 600;

/// How long a member that leaves waits for another one to publish.
pub const CLUSTER_LEAVE_SECONDS_MAX: u64 = 5;

/// Links from members at the same time; a further one is closed. Each has two to every other one,
/// and some for single questions.
pub const CLUSTER_LINKS_MAX: usize = 4 * CLUSTER_MEMBERS_MAX;

/// Links from machines that are no members, or from addresses where there is none; a further one is
/// closed.
pub const CLUSTER_STRANGERS_MAX: usize = 32;

/// A link on which nothing came for so long is closed.
pub const CLUSTER_LINK_IDLE_SECONDS_MAX: u64 = 10;

/// Members that vote. Others get the log, and vote once there is a place.
pub const CLUSTER_VOTERS_MAX: usize = 5;

/// How long the handshake of a link may take.
pub const CLUSTER_HANDSHAKE_SECONDS_MAX: u64 = 5;

/// How long a ticket lets a machine in, at most.
pub const CLUSTER_TICKET_SECONDS_MAX: u64 = 3600;

/// How long a ticket lets a machine in, unless the operator says it.
pub const CLUSTER_TICKET_SECONDS_DEFAULT: u64 = 600;

/// The text of a ticket.
pub const CLUSTER_TICKET_BYTES_MAX: usize = 16 << 10;

/// For so many time periods after the current one a node gets credentials by joining.
pub const CLUSTER_CREDENTIALS_PERIODS: u32 = 30;

/// Clients of one service that wait for another node to serve them; one more is served here, or
/// dropped.
pub const REFERRALS_WAITING_MAX: usize = 256;

/// Clients that another node is asked to serve at a time.
pub const REFERRALS_AT_ONCE: usize = 32;

/// A client that has waited for longer is not given to another node.
pub const REFERRAL_AGE_MS_MAX: u64 = 10_000;

/// A machine that has left the cluster may come back within this time, as in an upgrade: until then
/// it counts where others are drawn.
pub const CLUSTER_RETURN_SECONDS: u64 = 30;

/// Roulette: how long the nodes are named that were drawn, unless the operator says it.
pub const ROULETTE_EPOCH_SECONDS_DEFAULT: u64 = 600;

/// The shortest. C tor's client asks an HSDir once in 15 minutes for one descriptor, unless a
/// request succeeds in between (`REND_HID_SERV_ACCESS_PERIOD`, `hs_common.h`), and there are six
/// that it can ask: three of them may be used up by epochs.
pub const ROULETTE_EPOCH_SECONDS_MIN: u64 = 300;
/// The longest.
pub const ROULETTE_EPOCH_SECONDS_MAX: u64 = 86_400;

/// The nodes of the next epoch must have their introduction points at this part of an epoch: an
/// epoch begins when these have been up for the rest of that time.
pub const ROULETTE_READY_PERCENT: u32 = 80;

/// A node counts as having its introduction points with this part of them: all of three, and not
/// every one of a hundred, some of which are always being replaced.
pub const ROULETTE_POINTS_PERCENT_MIN: usize = 80;

/// An epoch is put off for this part of its length at most; then nodes from the deck take the
/// places of those that are not ready.
pub const ROULETTE_PUT_OFF_PERCENT_MAX: u32 = 50;

// A node whose points come up as the epoch ends keeps its turn.
const _: () = assert!(100 - ROULETTE_READY_PERCENT < ROULETTE_PUT_OFF_PERCENT_MAX);

/// How long an epoch lasts in a panic.
pub const ROULETTE_PANIC_SECONDS: u64 = ROULETTE_EPOCH_SECONDS_MIN;

/// How long the old introduction points of a node answer in a panic, where they are not used again.
pub const ROULETTE_PANIC_GRACE_SECONDS: u64 = 60;

// A grace lasts an epoch at most, and a swap can name a node again in the epoch after its turn: an
// instance has the old points of two turns then. A node or an instance that a swap replaces closes
// its points, those that linger too.
const _: () = assert!(2 * INTRO_POINTS_MAX as usize <= POINTS_LINGERING_MAX);

/// How many nodes are named at a time, unless the operator says it.
pub const ROULETTE_DRAW_DEFAULT: u16 = 3;
/// The most.
pub const ROULETTE_DRAW_MAX: u16 = CLUSTER_MEMBERS_MAX as u16 / 2;

/// Relays that are counted as those which have seen a service on one day: more than the network
/// has, unless a node of the cluster makes them up.
pub const INTRODUCTION_RELAYS_MAX: usize = 16_384;

/// How long `cluster swap` waits for new descriptors: the publisher may have to wait for its next
/// round.
pub const CLUSTER_SWAP_SECONDS_MAX: u64 = 50;

/// How long an order to the cluster may take: a machine that joins gets the log first.
pub const CLUSTER_ORDER_SECONDS_MAX: u64 = 60;

// A document is 40 bytes of a snapshot, which has to fit into a frame.
const _: () =
    assert!(CLUSTER_KEYS_MAX * CLUSTER_DOCUMENTS_KNOWN_MAX * 40 < CLUSTER_FRAME_BYTES_MAX as usize);
const _: () = assert!(CLUSTER_DOCUMENTS_KNOWN_MAX >= 2 * CLUSTER_DOCUMENTS_MAX);
// Some more bytes stand around each entry.
const _: () = assert!(
    (CLUSTER_COMMAND_BYTES_MAX as u64 + 1024) * CLUSTER_ENTRIES_MAX
        < CLUSTER_FRAME_BYTES_MAX as u64
);
// A document is 42 bytes of a command.
const _: () = assert!(CLUSTER_DOCUMENTS_KNOWN_MAX * 42 + 1024 < CLUSTER_COMMAND_BYTES_MAX);
const _: () = assert!(
    ISLAND_DESCRIPTOR_AGE_SECONDS + 2 * ISLAND_LOOK_SECONDS + ISLAND_ROUND_SECONDS_MAX
        < DESCRIPTOR_LIFETIME_MINUTES as u64 * 60
);
const _: () = assert!(ISLAND_DESCRIPTOR_AGE_SECONDS > REPUBLISH_SECONDS_MAX);
const _: () = assert!(CLUSTER_TICKET_BYTES_MAX < HTTP_BODY_BYTES_MAX);
const _: () = assert!(CLUSTER_SERVES_BYTES_MAX < CLUSTER_FRAME_BYTES_MAX as usize);
const _: () = assert!(CLUSTER_MACHINES_MAX >= CLUSTER_MEMBERS_MAX);
const _: () = assert!(CLUSTER_SILENCE_MS >= 3 * CLUSTER_REPORT_MS);
const _: () = assert!(CLUSTER_LEASE_MS >= 3 * CLUSTER_LOOK_MS);
const _: () = assert!(CLUSTER_ELECTION_MS_MIN > CLUSTER_HEARTBEAT_MS);
// A publisher may keep its right while the others choose another leader.
const _: () = assert!(CLUSTER_LEASE_MS > 2 * CLUSTER_ELECTION_MS_MAX);

/// How often a node looks at its keys, and calls the others while it waits for something.
#[cfg(feature = "cluster")]
pub(crate) const VAULT_LOOK_MS: u64 = 1000;

/// How often the vaults of two nodes exchange reports otherwise, and how long a lock or a wipe of
/// the cluster waits for the nodes.
#[cfg(feature = "cluster")]
pub(crate) const VAULT_REPORT_SECONDS: u64 = 5;

/// How long a call between two vaults may take.
#[cfg(feature = "cluster")]
pub(crate) const VAULT_CALL_SECONDS_MAX: u64 = 10;

/// A process that has stood still for longer may have missed an eviction.
#[cfg(feature = "cluster")]
pub(crate) const VAULT_PAUSE_SECONDS_MAX: u64 = 30;

/// Evictions, locks and wipes that are dated further ahead are ignored: nothing could follow them.
#[cfg(feature = "cluster")]
pub(crate) const VAULT_CLOCK_AHEAD_MS_MAX: u64 = 24 * 3600 * 1000;

/// Evictions that a node records. Then the oldest is forgotten, and ends all grants before it.
#[cfg(feature = "cluster")]
pub(crate) const VAULT_EVICTIONS_MAX: usize = 1024;

/// Hand-overs that a node reports. A node that was away for more does not log the older ones.
#[cfg(feature = "cluster")]
pub(crate) const VAULT_HAND_OVERS_MAX: usize = CLUSTER_MEMBERS_MAX;

/// A node asks for new credentials when those that it was granted last for fewer time periods.
#[cfg(feature = "cluster")]
pub(crate) const CLUSTER_RENEWAL_PERIODS: u32 = 20;
