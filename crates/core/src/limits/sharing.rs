//! Bounds of requests to guards: their order while a guard refuses circuits, their number while two
//! processes have a link to it, and their interval while no guard can be reached.

use super::{REFUSED_PAUSE_MS_MIN, REFUSED_WAIT_MS_MAX, SERVICES_MAX, UPLOADS_AT_ONCE_MAX};

/// Introduction points that wait for their turn to ask for a circuit.
pub const POINT_TURNS_MAX: usize = 8192;

/// Uploads and look-ups at HSDirs that wait for their turn: all that services start at once.
pub const DESCRIPTOR_TURNS_MAX: usize = 2 * UPLOADS_AT_ONCE_MAX * SERVICES_MAX;

/// Least time between the beginnings of two uploads, or of two looks, of all services together.
/// Hundreds of circuits that begin together delay each other, and those of clients.
pub const DESCRIPTOR_TURNS_APART_MS: u64 = 2;

/// Looks at HSDirs and points wait behind all other requests, but one goes after this many turns.
pub const TURNS_FOR_A_LOOK: u32 = 8;

/// Rendezvous that wait for their turn; one more drops the oldest.
pub const RENDEZVOUS_TURNS_MAX: usize = 40;

/// Circuits that a guard makes in a second for an address with two links or more
/// (`DoSCircuitCreationRate` of the public network; arti does not tell the consensus's value).
pub const GUARD_CREATES_PER_SECOND: u64 = 2;

/// Circuits that it makes at once (`DoSCircuitCreationBurst` of the public network).
pub const GUARD_CREATES_BURST: u64 = 60;

/// Of these, how many both processes of an upgrade leave unused: for circuits that were under way,
/// and for those that arti makes on its own.
pub const GUARD_CREATES_RESERVE: u64 = 10;

/// Between two circuits of the old process while clients come to it.
pub const SHARE_PAUSE_MS_OLD: u64 = 850;

/// The same for the new process, which asks only for its points and uploads.
pub const SHARE_PAUSE_MS_NEW: u64 = 1_400;

/// The same for the process to which all clients come while the other drains.
pub const SHARE_PAUSE_MS_SERVING: u64 = 700;

/// The same for the process that ends.
pub const SHARE_PAUSE_MS_LEAVING: u64 = 3_000;

/// While there is no directory, one is asked for at least this often. arti leaves relays alone that
/// have just failed, and does so for longer: 150 s and more.
pub const NETWORK_RETRY_SECONDS: u64 = 30;

/// How often it is looked whether a directory has become timely: a clock may have been set.
pub const DIRECTORY_LOOK_SECONDS: u64 = 5;

/// Events of the directory that wait for one of those who listen: there are some in an hour.
pub const DIRECTORY_EVENTS_MAX: usize = 16;

/// Room that a disk needs for the directory of a network of few relays.
pub const DIRECTORY_BYTES_MAX: i64 = 32 << 20;

/// Room that it needs for each relay of a larger one. arti's cache takes 5 kB for a relay of the
/// public network; most of that is the family in its microdescriptor.
pub(crate) const DIRECTORY_BYTES_PER_RELAY: i64 = 8 << 10;

/// For so long a consensus's lists of subprotocols are obeyed: longer than arti uses the consensus.
/// Afterwards a process may fetch another consensus, whose lists may differ.
pub(crate) const PROTOCOLS_OBEYED_SECONDS: u64 = 4 * 24 * 3600;

/// While a consensus has run out and is still of use (arti has three days), another one is asked
/// for so often. After three times as long another of arti's managers does it, then after twice as
/// long each.
pub const DIRECTORY_RENEW_SECONDS: u64 = 300;
/// Up to this: the last manager may have ended, as at a full disk, and then only another one helps.
pub const DIRECTORY_RENEW_SECONDS_MAX: u64 = 3600;

/// How often the results of connections to relays are checked while there is no directory.
pub const NETWORK_LOOK_MS: u64 = 1_000;

/// Downloads of a directory before arti gives up for good, and the process with it: a network may
/// be away for months.
pub const DIRECTORY_ATTEMPTS_MAX: u32 = u32::MAX;

const _: () = assert!(RENDEZVOUS_TURNS_MAX as u64 * REFUSED_PAUSE_MS_MIN >= REFUSED_WAIT_MS_MAX);
const _: () = assert!(2 * GUARD_CREATES_RESERVE <= GUARD_CREATES_BURST);
// Both processes together ask for less than the guard allows.
const _: () = assert!(
    1_000 * (SHARE_PAUSE_MS_OLD + SHARE_PAUSE_MS_NEW)
        < GUARD_CREATES_PER_SECOND * SHARE_PAUSE_MS_OLD * SHARE_PAUSE_MS_NEW
);
const _: () = assert!(
    1_000 * (SHARE_PAUSE_MS_SERVING + SHARE_PAUSE_MS_LEAVING)
        < GUARD_CREATES_PER_SECOND * SHARE_PAUSE_MS_SERVING * SHARE_PAUSE_MS_LEAVING
);
