//! The limits and timeouts of this crate, and compile-time checks of the relations between them.
//!
//! * A *turn* is the permission to start one circuit. While circuits are rate-limited, requests
//!   wait in queues for their turns.
//! * A *poll* downloads a descriptor from an HSDir, or checks another instance's introduction
//!   point.
//! * Two processes that have links to the same guards each get a *share* of the guards' rate limit.
//!   [`crate::GuardShare`] names the four shares.

pub(crate) use rustbalance_link::limits::{GUARD_ANSWER_MS_MAX, REFUSED_SLOW_SECONDS};
pub(crate) use rustbalance_types::limits::*;

pub(crate) mod classes;
pub(crate) mod guards;
pub(crate) mod health;

/// How many relays `doctor` asks the outbound proxy for. One of them may be down.
pub(crate) const PROXY_TRIALS_MAX: usize = 3;

/// The most links that a stack in single onion mode opens directly to rendezvous and introduction
/// points. At the limit, the link that has been idle longest is closed. If none is idle, the client
/// gets a three-hop circuit. The public network had 10,261 relays on 2026-04-18.
pub(crate) const DIRECT_LINKS_MAX: usize = 16_384;

/// The cells that may wait in a relay for the next relay, if the consensus does not say. It is the
/// public network's `circ_max_cell_queue_size_out` of 2026-04-18, and below C tor's own default.
pub(crate) const RELAY_OUTBOUND_QUEUE_CELLS_DEFAULT: i32 = 1000;

/// The same for cells that a rendezvous point passes on to the client (`circ_max_cell_queue_size`).
pub(crate) const RELAY_QUEUE_CELLS_DEFAULT: i32 = 1250;

/// C tor raises a lower value of either parameter to this.
pub(crate) const RELAY_QUEUE_CELLS_MIN: i32 = 50;

/// The room that a window leaves in a relay's queue for messages such as END, besides one SENDME
/// increment, unless the engine counts these messages.
pub(crate) const MESSAGE_CELLS_SPARE: i32 = 100;

/// Timeout for building a one-hop circuit to an introduction point. After it, a three-hop circuit
/// is built instead.
pub(crate) const DIRECT_POINT_MS_MAX: u64 = 10_000;

/// A relay closes an idle one-hop circuit when the relay has sent no cell on the circuit's link for
/// this long (`IDLE_ONE_HOP_CIRC_TIMEOUT` of C tor).
const RELAY_IDLE_ONE_HOP_SECONDS: u64 = 60;

/// Time between two keepalives on a link that carries one-hop circuits to introduction points.
pub(crate) const DIRECT_KEEPALIVE_SECONDS: u64 = 20;

// The circuit must survive one failed keepalive.
const _: () = assert!(2 * DIRECT_KEEPALIVE_SECONDS < RELAY_IDLE_ONE_HOP_SECONDS);

/// The most bytes that all circuit engines together may buffer, if no memory limit is set.
pub(crate) const ENGINE_MEMORY_BYTES_DEFAULT: u64 = 1 << 30;

/// A core counts as busy, and hands new clients to other cores, once its engine holds more than its
/// equal part of the memory limit, divided by this number.
pub(crate) const BUSY_MEMORY_DIVISOR: usize = 4;

/// An engine tells the others how much memory it holds when that has changed by its equal part of
/// the limit, divided by this number. So the engines' sum is exact to the same fraction of the
/// limit.
pub(crate) const MEMORY_REPORT_DIVISOR: usize = 32;

/// The stems that a process keeps ready while no client arrives, on the cores of its links to
/// guards. So many visitors can come at once, and none waits for a build.
pub(crate) const STEMS_IDLE_MAX: usize = 12;

/// The stems that a core keeps beyond those that its recent clients call for.
pub(crate) const STEMS_SPARE: usize = 2;

/// The most stems that a core keeps ready. A client that finds none waits for a whole circuit to be
/// built.
pub(crate) const STEMS_MAX: usize = 128;

/// The stems that a circuit to another service may use up until one ends at a relay that can be a
/// rendezvous point.
pub(crate) const RENDEZVOUS_STEM_DRAWS_MAX: usize = 4;

/// A core builds new stems once this many are missing, or a quarter of the stems that it wants
/// ready, whichever is fewer. It waits for that because builds that start together share writes and
/// wake-ups.
pub(crate) const STEM_REFILL_THRESHOLD_MAX: usize = 16;

/// A core that builds stems builds at least as many as its clients take in this time.
pub(crate) const STEM_GROUP_SECONDS: f64 = 4.0;

/// The limit of that number: the key agreements that the vector code computes at once.
pub(crate) const STEM_GROUP_MAX: usize = 8;

/// The most stems that a core builds at a time. At the limit, a rendezvous that finds no stem
/// fails.
pub(crate) const STEMS_BUILDING_MAX: usize = 2048;

/// After a burst of clients, the number of stems that a core keeps ready decays exponentially. This
/// is the time constant of the decay.
pub(crate) const STEM_PEAK_SECONDS: f64 = 300.0;

/// If a core has more stems ready than it needs, it closes the surplus ones at this age.
pub(crate) const STEM_SURPLUS_SECONDS: u64 = 120;

/// An unused stem is closed at a random age in this range, because its vanguards may have been
/// replaced by then.
pub(crate) const STEM_AGE_SECONDS: std::ops::Range<u64> = 1800..3600;

/// Minimum and maximum time from one check of a core's stems to the next.
pub(crate) const STEM_CHECK_MS: std::ops::Range<u64> = 250..16_000;

/// The most circuits that arti builds at a time in one process; at the limit a rendezvous starts no
/// build. A limit is needed because each build takes 42 kB. Even if the client has left, arti
/// continues the build until its timeout, `GUARD_ANSWER_MS_MAX`. A link of 100 kB/s can send this
/// many CREATEs in a third of that timeout.
pub(crate) const CIRCUIT_BUILDS_MAX: usize = 4096;

/// Timeout for building the circuit to an introduction point. A build that takes longer has a
/// silent relay on its path.
pub(crate) const POINT_BUILD_MS_MAX: u64 = 15_000;

/// The most introduction points that may wait for a turn (the permission to start a circuit).
pub(crate) const POINT_TURNS_MAX: usize = 8192;

/// The most descriptor uploads that may wait for a turn. Polls have a separate queue with the same
/// limit. A queue has room for all requests that the services can start at once.
pub(crate) const DESCRIPTOR_TURNS_MAX: usize = 2 * UPLOADS_AT_ONCE_MAX * CONFIGURED_SERVICES_MAX;

/// Minimum time between the starts of two descriptor uploads, across all services; the same holds
/// for two polls of HSDirs. Without it, hundreds of circuits would begin together, and would delay
/// each other and clients' circuits.
pub(crate) const DESCRIPTOR_TURNS_APART_MS: u64 = 2;

/// After this many turns have gone to other requests, one poll gets a turn. Polls have the lowest
/// priority, and could otherwise starve.
pub(crate) const TURNS_PER_POLL: u32 = 8;

/// While the guards are shared, clients and descriptor uploads get turns alternately, but only
/// while at most this many uploads wait. While more uploads wait, the uploads go first. So clients
/// delay the uploads by at most this many turns.
pub(crate) const UPLOADS_YIELDING_TO_CLIENTS_MAX: usize = 64;

/// The most rendezvous requests that may wait for a turn; at the limit the oldest is dropped.
pub(crate) const RENDEZVOUS_TURNS_MAX: usize = 40;

/// Circuits per second that a guard accepts from an IP address that has two or more links to it, if
/// the consensus does not say. This is `DoSCircuitCreationRate` of the public network. The pauses
/// of shares and rations are those for this rate, and [`crate::CreateLimit`] scales them.
pub const GUARD_CREATES_PER_SECOND: u64 = 2;

/// The same for a burst (`DoSCircuitCreationBurst`).
pub const GUARD_CREATES_BURST: u64 = 60;

/// A higher rate or burst in the consensus counts as this.
pub const GUARD_CREATES_MAX: u64 = 10_000;

/// The part of a guard's burst that two processes with the same guards leave unused. It
/// covers circuits that were already being built, and circuits that arti builds on its own.
pub const GUARD_CREATES_RESERVE: u64 = 10;

/// Pause between two circuits with the share `Old`.
pub const SHARE_PAUSE_MS_OLD: u64 = 850;

/// Pause between two circuits with the share `New`, which the other process has meanwhile.
pub const SHARE_PAUSE_MS_NEW: u64 = 1_400;

/// Pause between two circuits with the share `Serving`.
pub(crate) const SHARE_PAUSE_MS_SERVING: u64 = 700;

/// Pause between two circuits with the share `Leaving`, which the other process has meanwhile.
pub(crate) const SHARE_PAUSE_MS_LEAVING: u64 = 3_000;

/// While there is no directory, a download is retried at least this often. arti waits longer before
/// it dials a relay again that has failed: 150 s and more.
pub const NETWORK_RETRY_SECONDS: u64 = 30;

/// How often to check whether an untimely directory (expired, or not yet valid) has become valid.
/// That can happen when the system time is changed.
pub(crate) const DIRECTORY_POLL_SECONDS: u64 = 5;

/// The most directory events that are queued for one receiver. Only a few occur each hour.
pub(crate) const DIRECTORY_EVENTS_MAX: usize = 16;

/// The least free disk space that the directory cache requires, however few relays the network has.
pub(crate) const DIRECTORY_BYTES_MAX: i64 = 32 << 20;

/// Free disk space that the directory cache requires for each relay. The larger of the total and
/// [`DIRECTORY_BYTES_MAX`] applies. arti's cache takes 5 kB for a relay of the public network; most
/// of that is the family list in the relay's microdescriptor.
pub(crate) const DIRECTORY_BYTES_PER_RELAY: i64 = 8 << 10;

/// How long a consensus's lists of required subprotocols are obeyed. arti has stopped using the
/// consensus by then. A process that lacks a required subprotocol refuses to start during this
/// time. Afterwards it may start and fetch a newer consensus, whose lists may differ.
pub(crate) const PROTOCOLS_OBEYED_SECONDS: u64 = 4 * 24 * 3600;

/// The share of the microdescriptors that a directory or its cache may lack, and count as complete.
/// Some relays' microdescriptors cannot be fetched or parsed.
pub(crate) const DIRECTORY_MISSING_PERCENT_MAX: usize = 1;

/// After so many failed series of requests, microdescriptors within that share stay missing until
/// the next consensus. Each series draws its directory cache anew.
pub(crate) const MICRODESC_SERIES_MAX: u32 = 3;

/// The most rows of the directory cache that one transaction changes. It bounds SQLite's journal.
pub(crate) const DIRECTORY_ROWS_PER_COMMIT_MAX: usize = 1_000;

/// How often a write of the directory cache is tried again.
pub(crate) const DIRECTORY_WRITE_RETRY_SECONDS: u64 = 30;

/// The largest consensus that is read from the directory cache. A larger one is downloaded.
pub(crate) const CONSENSUS_BYTES_MAX: u64 = 32 << 20;

/// The longest text of one signature of a consensus. That of a key of 4,096 bits has 840 bytes.
pub(crate) const CONSENSUS_SIGNATURE_BYTES_MAX: usize = 2048;

/// The most microdescriptors in one request, as in arti.
pub(crate) const MICRODESCS_PER_REQUEST_MAX: usize = 500;

/// While another process locks the directory cache, a download of the missing documents fails after
/// this time.
pub const LOCKED_CACHE_SECONDS_MAX: u64 = 300;
/// That download also fails if it brings less than [`LOCKED_CACHE_PROGRESS_BYTES_MIN`] in
/// this time.
pub(crate) const LOCKED_CACHE_STALL_SECONDS_MAX: u64 = 15;
/// The bytes that count as progress of a download: far more than padding and handshakes.
pub(crate) const LOCKED_CACHE_PROGRESS_BYTES_MIN: u64 = 64 << 10;
/// How often the progress of that download is checked.
pub(crate) const LOCKED_CACHE_POLL_MS: u64 = 100;

/// How often a process tries to get the lock on arti's state while another process holds it.
pub(crate) const STATE_LOCK_POLL_MS: u64 = 500;

/// The longest pause between two downloads while the last consensus can still be used.
pub(crate) const DIRECTORY_RENEW_SECONDS: u64 = 300;

/// How often the results of connections to relays are checked while there is no directory.
pub(crate) const NETWORK_POLL_MS: u64 = 1_000;

/// A first download of the directory that has not advanced for this long is reported with a cause.
pub(crate) const BOOTSTRAP_STALL_SECONDS: u64 = 40;

/// The slowest line on which the public consensus arrives within the 10 s that tor-dirclient allows
/// for a body.
pub(crate) const DIRECTORY_KBIT_MIN: u32 = 620;

/// How often a stack checks for new links on its own. That is needed only if no descriptor
/// publisher uses the stack, because a publisher runs the check too. A check is cheap.
pub(crate) const LINKS_POLL_SECONDS: u64 = 5;

/// How often a stack reads the guards that another stack or process writes, and tries that
/// process's lock. arti adopts the result once a minute.
pub(crate) const STATE_REFRESH_SECONDS: u64 = 10;

/// A guard is passed over once it has refused this many circuits in a row. One refusal is not
/// enough, because a busy relay refuses a circuit now and then.
pub(crate) const REFUSED_MAX: u32 = 3;

/// A guard counts as refusing all circuits, as its DoS defence does, after this many refusals in a
/// row. The defence has marked the address by the first of them, so the others cost little.
pub(crate) const REFUSED_ALL_MIN: u32 = 24;

/// The same holds once it has been passed over for this long, which is the time of five trials.
pub(crate) const REFUSED_ALL_MS: u64 = 8_000;

/// Initial pause between two circuits once a guard refuses circuits. Within a second it grows
/// to the pause of the lowest `DoSCircuitCreationRate`.
pub(crate) const REFUSED_PAUSE_MS_MIN: u64 = 500;

/// The longest pause between two circuits, reached after many refusals.
pub(crate) const REFUSED_PAUSE_MS_MAX: u64 = 4_000;

/// While circuits are rate-limited, a client gets no turn once its introduction is this old,
/// because the circuit would come too late. On the public network a C tor client leaves its
/// rendezvous point after about 4 s, and our circuit to that point takes 1 s to build.
pub const REFUSED_WAIT_MS_MAX: u64 = 3_000;

/// Timeout for INTRO_ESTABLISHED, in addition to the circuit timeouts.
pub(crate) const POINT_ESTABLISH_MS_MAX: u64 = 30_000;

/// The most descriptor uploads that one service runs at the same time.
pub const UPLOADS_AT_ONCE_MAX: usize = 16;

/// Timeout of one attempt to upload one descriptor to one HSDir.
pub const UPLOAD_ATTEMPT_MS_MAX: u64 = 30_000;

/// Timeout for looking up an open link, to read the clock skew that its relay has reported.
pub(crate) const CLOCK_SKEW_ASK_MS_MAX: u64 = 5_000;

/// The process publishes no descriptor while relays prove that its clock is ahead by this much. A
/// descriptor's revision counter is derived from the clock. After a counter from the future, HSDirs
/// would refuse the descriptors of the next publisher.
pub const CLOCK_SKEW_PUBLISH_MS_MAX: u64 = 300_000;

/// The number of relays that must report a clock skew before the median of their reports counts as
/// proof. With this many, a single lying relay cannot fake a skew.
pub(crate) const CLOCK_RELAYS_MIN: usize = 3;

/// The most bytes that arti's memory quota reserves in advance for one circuit or stream whose
/// queues are empty. It reserves 16 KiB for the sending end of a queue, and again for the receiving
/// end (`MAX_CACHE` in tor-memquota). A stream has two queues, so four ends. A circuit has four
/// ends too, and a fifth on its link's queue.
pub(crate) const QUEUE_ADVANCES_BYTES_MAX: u64 = 5 * 16 * 1024;

/// The bytes that arti's memory quota reserves for a new circuit or stream. At that time only one
/// end of each of its two queues has a reservation.
pub(crate) const QUEUE_ADVANCES_BYTES_NEW: u64 = 2 * 16 * 1024;

const _: () = assert!(POINT_BUILD_MS_MAX < GUARD_ANSWER_MS_MAX);
const _: () = assert!(RENDEZVOUS_TURNS_MAX as u64 * REFUSED_PAUSE_MS_MIN >= REFUSED_WAIT_MS_MAX);
const _: () = assert!(2 * GUARD_CREATES_RESERVE <= GUARD_CREATES_BURST);
// Two processes with the same guards together start fewer circuits per second than a guard allows.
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
