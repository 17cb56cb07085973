//! The bounds of this crate, and the relations between them.

pub(crate) use rustbalance_runtime::limits::*;
pub(crate) use rustbalance_types::limits::*;

pub(crate) mod guards;

/// Direct links of a stack in single onion mode. At the limit the link that has been idle longest
/// closes; if none is idle, the client gets a three-hop circuit.
pub(crate) const DIRECT_LINKS_MAX: usize = 5000;

/// How long the one-hop build to an introduction point may take, before three hops are built.
pub(crate) const DIRECT_POINT_MS_MAX: u64 = 10_000;

/// A relay closes an idle circuit of one hop once it has sent no cell on the link for this time
/// (`IDLE_ONE_HOP_CIRC_TIMEOUT` of C tor).
const RELAY_IDLE_ONE_HOP_SECONDS: u64 = 60;

/// Time between two keepalives on a link with introduction points of one hop.
pub(crate) const DIRECT_KEEPALIVE_SECONDS: u64 = 20;

// One keepalive may fail.
const _: () = assert!(2 * DIRECT_KEEPALIVE_SECONDS < RELAY_IDLE_ONE_HOP_SECONDS);

/// Bytes in the buffers of all engines together, if no memory limit is set.
pub(crate) const ENGINE_MEMORY_BYTES_DEFAULT: u64 = 1 << 30;

/// A core counts as busy, and hands new clients to other cores, once its engine holds more than its
/// memory limit divided by this number.
pub(crate) const BUSY_MEMORY_DIVISOR: usize = 4;

/// Stems that a core has ready without any client.
pub(crate) const STEMS_MIN: usize = 2;

/// Stems that a core builds in advance at most; further clients wait for a whole build.
pub(crate) const STEMS_MAX: usize = 128;

/// A core refills its stems only once a quarter of them, or this many, are missing: builds that
/// start together share writes and wake-ups.
pub(crate) const STEMS_TOGETHER_MAX: usize = 16;

/// Stems that a core builds at a time; at the limit a rendezvous starts no build.
pub(crate) const STEMS_BUILDING_MAX: usize = 2048;

/// After a burst of clients, the demand for stems falls by a factor of e in this time.
pub(crate) const STEM_PEAK_SECONDS: f64 = 300.0;

/// A surplus stem closes at this age.
pub(crate) const STEM_SPARE_SECONDS: u64 = 120;

/// Any stem closes at a random age in this range, since its vanguards may have been replaced.
pub(crate) const STEM_AGE_SECONDS: std::ops::Range<u64> = 1800..3600;

/// Minimum and maximum time from one check of a core's stems to the next.
pub(crate) const STEM_CHECK_MS: std::ops::Range<u64> = 250..16_000;

/// After this many failed extensions in a row a vanguard is skipped, if its set has another.
pub(crate) const VANGUARD_FAILURES_MAX: u32 = 3;

/// How long a failing vanguard is skipped.
pub(crate) const VANGUARD_SKIPPED_SECONDS: u64 = 60;

/// Circuits that arti builds at a time in one process; at the limit a rendezvous starts no build.
/// arti continues each build for up to `GUARD_ANSWER_MS_MAX` after its client has left, and each
/// takes 42 kB. At 100 kB/s a link sends all their CREATEs in a third of that time.
pub(crate) const CIRCUIT_BUILDS_MAX: usize = 4096;

/// The circuit to an introduction point is given up after this time: a relay on its path is silent.
pub(crate) const POINT_BUILD_MS_MAX: u64 = 15_000;

/// Introduction points that may wait for a turn, the permission to start a circuit (`turns`).
pub const POINT_TURNS_MAX: usize = 8192;

/// Uploads and polls of HSDirs that wait for their turn: as many as all services start at once.
pub const DESCRIPTOR_TURNS_MAX: usize = 2 * UPLOADS_AT_ONCE_MAX * SERVICES_MAX;

/// Minimum time between the starts of two uploads, or of two polls, of all services together.
/// Hundreds of circuits that begin together delay each other, and clients' circuits.
pub const DESCRIPTOR_TURNS_APART_MS: u64 = 2;

/// Polls (of HSDirs, and of other instances' points) wait behind all other requests, but one poll
/// is served after this many turns.
pub const TURNS_PER_POLL: u32 = 8;

/// While more than this many uploads wait in an upgrade, uploads precede all clients. So clients
/// delay the upgrade by at most this many turns.
pub(crate) const UPLOADS_BESIDE_CLIENTS_MAX: usize = 64;

/// Rendezvous that may wait for their turn; at the limit the oldest is dropped.
pub const RENDEZVOUS_TURNS_MAX: usize = 40;

/// Circuits that a guard accepts each second for an address with two links or more
/// (`DoSCircuitCreationRate` of the public network; arti does not expose the consensus's value).
pub const GUARD_CREATES_PER_SECOND: u64 = 2;

/// Circuits that a guard accepts in a burst (`DoSCircuitCreationBurst` of the public network).
pub const GUARD_CREATES_BURST: u64 = 60;

/// The part of the burst that both processes of an upgrade leave unused: for circuits that were
/// already being built, and for circuits that arti builds on its own.
pub const GUARD_CREATES_RESERVE: u64 = 10;

/// Pause between two circuits of the old process of an upgrade, while it still gets new clients.
pub const SHARE_PAUSE_MS_OLD: u64 = 850;

/// Pause between two circuits of the new process, while it builds circuits for its points, its
/// uploads and its first clients.
pub const SHARE_PAUSE_MS_NEW: u64 = 1_400;

/// Pause between two circuits of the process that gets all new clients while the other drains.
pub const SHARE_PAUSE_MS_SERVING: u64 = 700;

/// Pause between two circuits of the process that drains.
pub const SHARE_PAUSE_MS_LEAVING: u64 = 3_000;

/// While there is no directory, a download is retried at least this often. On its own arti waits
/// longer before it retries a relay that has failed: 150 s and more.
pub const NETWORK_RETRY_SECONDS: u64 = 30;

/// How often to check whether a directory has become timely: the system time may have been changed.
pub const DIRECTORY_POLL_SECONDS: u64 = 5;

/// Directory events queued for one receiver; there are a few each hour.
pub const DIRECTORY_EVENTS_MAX: usize = 16;

/// Free disk space needed for the directory of a small network.
pub const DIRECTORY_BYTES_MAX: i64 = 32 << 20;

/// Free disk space needed for each relay of a larger network. arti's cache takes 5 kB for a relay
/// of the public network; most of that is the family in its microdescriptor.
pub(crate) const DIRECTORY_BYTES_PER_RELAY: i64 = 8 << 10;

/// How long a consensus's lists of subprotocols are obeyed: longer than arti uses the consensus.
/// Afterwards a process may fetch another consensus, whose lists may differ.
pub(crate) const PROTOCOLS_OBEYED_SECONDS: u64 = 4 * 24 * 3600;

/// How often a new consensus is asked for while the last one has expired and is still usable (arti
/// allows three days). After three times as long arti's directory manager is replaced; that wait
/// doubles with each replacement.
pub const DIRECTORY_RENEW_SECONDS: u64 = 300;
/// The longest wait before the directory manager is replaced. The manager may have ended, for
/// example on a full disk, and then only a new one helps.
pub const DIRECTORY_RENEW_SECONDS_MAX: u64 = 3600;

/// How often the results of connections to relays are checked while there is no directory.
pub const NETWORK_POLL_MS: u64 = 1_000;

/// Attempts to download a directory before arti gives up and the process exits. The network may be
/// down for months.
pub const DIRECTORY_ATTEMPTS_MAX: u32 = u32::MAX;

/// How often a Tor stack without a publisher checks for new links. A check is quick.
pub const LINKS_POLL_SECONDS: u64 = 5;

/// Circuits that a guard refuses within `REFUSED_WINDOW_MS` before requests are slowed down. A busy
/// relay refuses one now and then.
pub const REFUSED_MAX: usize = 3;

/// Initial pause between two circuits once a guard refuses circuits: the rate that the public
/// network's guards allow (`DoSCircuitCreationRate=2`).
pub const REFUSED_PAUSE_MS_MIN: u64 = 500;

/// The longest pause between two circuits, reached after many refusals.
pub const REFUSED_PAUSE_MS_MAX: u64 = 4_000;

/// A client gets no turn to ask for a circuit once its introduction is this old. On the public
/// network a C tor client leaves its rendezvous point after about 4 s, and the circuit takes 1 s.
pub const REFUSED_WAIT_MS_MAX: u64 = 3_000;

/// Timeout for INTRO_ESTABLISHED, in addition to the circuit timeouts.
pub const POINT_ESTABLISH_MS_MAX: u64 = 30_000;

/// Uploads that run at the same time.
pub const UPLOADS_AT_ONCE_MAX: usize = 16;

/// Timeout of one attempt to upload one descriptor to one HSDir.
pub const UPLOAD_ATTEMPT_MS_MAX: u64 = 30_000;

/// Timeout for looking up an open link, to read the clock skew that its relay has reported.
pub const CLOCK_SKEW_ASK_MS_MAX: u64 = 5_000;

/// The process publishes nothing while relays prove that its clock is ahead by this much: a
/// revision counter from the future would block the next publisher.
pub const CLOCK_SKEW_PUBLISH_MS_MAX: u64 = 300_000;

/// Relays that must report a clock skew before their median counts as proof: with this many, one
/// relay that lies changes nothing.
pub const CLOCK_RELAYS_MIN: usize = 3;

/// The most that arti's quota reserves in advance for a circuit or a stream with empty queues: 16
/// KiB for each end of a queue (`MAX_CACHE` in tor-memquota). A stream has two queues; a circuit
/// has two, and one end of its link's queue.
pub const QUEUE_ADVANCES_BYTES_MAX: u64 = 5 * 16 * 1024;

/// The bytes reserved for a new circuit or stream: only one end of each of its two queues has a
/// reservation.
pub const QUEUE_ADVANCES_BYTES_NEW: u64 = 2 * 16 * 1024;

const _: () = assert!(POINT_BUILD_MS_MAX < GUARD_ANSWER_MS_MAX);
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
const _: () = assert!(POINT_TURNS_MAX > INSTANCES_MAX as usize * INTRO_POINTS_MAX as usize);
const _: () = assert!(REFUSED_PAUSE_MS_MIN < REFUSED_PAUSE_MS_MAX);
const _: () = assert!(REFUSED_PAUSE_MS_MIN < REFUSED_WAIT_MS_MAX);
