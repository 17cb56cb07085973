//! The bounds of this crate, and the relations between them.

pub(crate) use rustbalance_policy::limits::*;
pub(crate) use rustbalance_types::limits::*;

// The replicated state.

/// Machines that may rejoin without a ticket. The machine that was admitted first is dropped first.
pub const CLUSTER_MACHINES_MAX: usize = 256;
/// Addresses of a member.
pub const CLUSTER_ADDRESSES_MAX: usize = 4;
/// Bytes of a member's name, and of each address.
pub const CLUSTER_TEXT_BYTES_MAX: usize = 128;
/// Used tickets that have not expired. A further ticket is refused.
pub const CLUSTER_TICKETS_MAX: usize = 256;
/// A ticket's lifetime, unless the operator gives one.
pub const CLUSTER_TICKET_SECONDS_DEFAULT: u64 = 600;
/// Blinded keys whose last revision counter is stored: for all live periods, and for as many
/// earlier periods. The key that was published first is dropped first.
pub const CLUSTER_KEYS_MAX: usize = 2 * SERVICES_MAX * PERIODS_LIVE_MAX;
/// The most by which one command of a member may raise a revision counter. C tor's counters have 33
/// bits at most, and exhausting 64 bits in steps of this size takes hours.
pub const CLUSTER_COUNTER_LEAP_MAX: u64 = 1 << 40;
/// Descriptors that one command announces: one round of uploads.
pub const CLUSTER_DOCUMENTS_MAX: usize = DOCUMENTS_PER_PERIOD_MAX;
/// Descriptors that the state records for each blinded key; the oldest is dropped first. Each
/// member also keeps a record of them on its disk (`PUBLISHED_KEPT_MAX`).
pub const CLUSTER_DOCUMENTS_KNOWN_MAX: usize = 256;
/// Rounds of descriptors that a machine stores for its next cluster: three hours of several
/// services whose publisher changes every ten minutes.
pub const CLUSTER_ROUNDS_KEPT_MAX: usize = 1024;

// Raft.

/// Members that vote. The other members replicate the log, and become voters when a seat is free.
pub const CLUSTER_VOTERS_MAX: usize = 5;
/// A voter that is silent for this long loses its vote, if another member can take its place.
pub const CLUSTER_VOTER_SILENCE_SECONDS: u64 = 10;
/// The longest command that a member may ask the leader to write into the log.
pub const CLUSTER_COMMAND_BYTES_MAX: usize = 64 << 10;
/// Log entries in one request to another member.
pub const CLUSTER_ENTRIES_MAX: u64 = 64;
/// The interval of the leader's heartbeats. `openraft` wakes five times as often.
pub const CLUSTER_HEARTBEAT_MS: u64 = 300;
/// The shortest election timeout. The timeout starts to run only when no heartbeat has arrived for
/// `CLUSTER_ELECTION_MS_MAX`.
pub const CLUSTER_ELECTION_MS_MIN: u64 = 450;
/// The longest election timeout.
pub const CLUSTER_ELECTION_MS_MAX: u64 = 900;
/// The timeout for sending a snapshot to a member whose log is behind.
pub const CLUSTER_SNAPSHOT_MS_MAX: u64 = 10_000;

// Links.

/// Concurrent links from members; a further link is closed. Each member has two links to every
/// other member, and some more for single requests.
pub const CLUSTER_LINKS_MAX: usize = 4 * CLUSTER_MEMBERS_MAX;
/// Concurrent links from non-members, or from addresses that no member has; a further link is
/// closed.
pub const CLUSTER_STRANGERS_MAX: usize = 32;
/// The longest frame between members, sized for a snapshot of the state.
pub const CLUSTER_FRAME_BYTES_MAX: u32 = 16 << 20;
/// How long the handshake of a link may take.
pub const CLUSTER_HANDSHAKE_SECONDS_MAX: u64 = 5;
/// A link that receives nothing for this long is closed.
pub const CLUSTER_LINK_IDLE_SECONDS_MAX: u64 = 10;

// Reports and the publish permit.

/// The interval of a member's reports to all others.
pub const CLUSTER_REPORT_MS: u64 = 500;
/// The size of a member's announcement of its onion addresses and introduction points.
pub const CLUSTER_SERVES_BYTES_MAX: usize = 1 << 20;

/// Introduction points of one service that a member may report as accepted by the HSDirs. This is
/// more than the descriptors of all live periods hold. A longer list is ignored.
pub(crate) const CLUSTER_ACCEPTED_POINTS_MAX: usize = 1024;
/// A member that was silent for this long is left out of draws.
pub const CLUSTER_SILENCE_MS: u64 = 1500;
/// The introduction points of a member that was silent for this long are removed from the
/// descriptor.
pub const CLUSTER_POINTS_SILENCE_MS: u64 = 3000;
/// How often the leader checks whether the publish permit has to move.
pub const CLUSTER_POLL_MS: u64 = 250;
/// How long a publish permit lasts from the request for its renewal.
pub const CLUSTER_LEASE_MS: u64 = 2000;

// Leaving and rediscovery.

/// How long a leaving member waits for another member to become the publisher.
pub const CLUSTER_LEAVE_SECONDS_MAX: u64 = 5;
/// A larger jump of the wall clock makes a machine rejoin, because it may have been resumed from a
/// snapshot.
pub const CLUSTER_CLOCK_JUMP_SECONDS: u64 = 10;
/// How often a machine in rediscovery polls the machines that it knows.
pub const CLUSTER_GATHER_MS: u64 = 500;
/// The interval of checks for a second cluster of the same machines.
pub const CLUSTER_OTHERS_SECONDS: u64 = 10;

// Vaults.

/// How often a node checks its keys, and calls the other nodes while it waits for keys or retries.
pub(crate) const VAULT_POLL_MS: u64 = 1000;
/// How often two idle vaults exchange reports, and how long a lock or a wipe of the cluster waits
/// for the nodes.
pub(crate) const VAULT_REPORT_SECONDS: u64 = 5;
/// How long a call between two vaults may take.
pub(crate) const VAULT_CALL_SECONDS_MAX: u64 = 10;
/// A process that was suspended for longer may have missed an eviction.
pub(crate) const VAULT_PAUSE_SECONDS_MAX: u64 = 30;
/// Evictions, locks and wipes that are dated further ahead are ignored, because no later grant or
/// unlock could override them.
pub(crate) const VAULT_CLOCK_AHEAD_MS_MAX: u64 = 24 * 3600 * 1000;
/// Evictions that a node records. Beyond that the oldest is dropped, which voids all earlier
/// grants.
pub(crate) const VAULT_EVICTIONS_MAX: usize = 1024;
/// Hand-overs of keys that a node reports. A node that has missed more logs only the newest.
pub(crate) const VAULT_HAND_OVERS_MAX: usize = CLUSTER_MEMBERS_MAX;

// A descriptor's record takes 40 bytes of a snapshot, which has to fit into a frame.
const _: () =
    assert!(CLUSTER_KEYS_MAX * CLUSTER_DOCUMENTS_KNOWN_MAX * 40 < CLUSTER_FRAME_BYTES_MAX as usize);
const _: () = assert!(CLUSTER_DOCUMENTS_KNOWN_MAX >= 2 * CLUSTER_DOCUMENTS_MAX);
// Each entry has up to 1024 bytes of overhead.
const _: () = assert!(
    (CLUSTER_COMMAND_BYTES_MAX as u64 + 1024) * CLUSTER_ENTRIES_MAX
        < CLUSTER_FRAME_BYTES_MAX as u64
);
// A descriptor's record takes 42 bytes of a command.
const _: () = assert!(CLUSTER_DOCUMENTS_KNOWN_MAX * 42 + 1024 < CLUSTER_COMMAND_BYTES_MAX);
const _: () = assert!(CLUSTER_SERVES_BYTES_MAX < CLUSTER_FRAME_BYTES_MAX as usize);
const _: () = assert!(CLUSTER_MACHINES_MAX >= CLUSTER_MEMBERS_MAX);
const _: () = assert!(CLUSTER_SILENCE_MS >= 3 * CLUSTER_REPORT_MS);
const _: () = assert!(CLUSTER_LEASE_MS >= 3 * CLUSTER_POLL_MS);
const _: () = assert!(CLUSTER_ELECTION_MS_MIN > CLUSTER_HEARTBEAT_MS);
// A publisher may keep its permit while the others elect another leader.
const _: () = assert!(CLUSTER_LEASE_MS > 2 * CLUSTER_ELECTION_MS_MAX);
