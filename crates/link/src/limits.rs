//! Size limits and timeouts for links, the TLS connections to relays.
//!
//! arti shares a link with RustBalance's circuit engines, one on each core. An engine gives the
//! link its outgoing cells in *batches*. In a [hand-over](crate::handover), one process (the
//! *exporter*) offers its links to another (the *importer*), and for a while both use them.

use rustbalance_circuit::cell::CELL_BYTES;
use rustbalance_types::limits::INSTANCES_MAX;

/// The longest head of an HTTP proxy's answer.
pub(crate) const PROXY_ANSWER_BYTES_MAX: usize = 16 * 1024;
/// The most headers in that answer.
pub(crate) const PROXY_ANSWER_HEADERS_MAX: usize = 64;
/// How long a trial of the proxy waits for each step. arti allows a whole link this time.
pub(crate) const PROXY_TRIAL_SECONDS_MAX: u64 = 5;

/// The maximum plaintext of a TLS record (RFC 8446, section 5.1).
pub(crate) const RECORD_DATA_BYTES_MAX: usize = 1 << 14;

/// The maximum number of records under one AES-GCM key (RFC 8446, section 5.5). The last of them
/// is a KeyUpdate.
pub(crate) const RECORDS_PER_KEY_MAX: u64 = 1 << 24;

/// The maximum number of consecutive records without data: session tickets, key updates and empty
/// records. One more closes the link.
pub(crate) const IDLE_RECORDS_MAX: u8 = 64;

/// The bytes in a chunk of C tor's buffers on a 64-bit machine, and so in its longest TLS record.
pub(crate) const CHUNK_BYTES: usize = 4048;

/// The most that C tor writes to a link at a time.
pub(crate) const WRITE_BYTES_MAX: usize = 32 * CELL_BYTES;

/// How long our NETINFO waits for the link's first CREATE, with which C tor sends it. The wait
/// delays no circuit, and only runs out if the circuit for which the link was opened is gone.
pub(crate) const NETINFO_HELD_MS: u64 = 2_000;

/// The bytes that a TLS handshake reads at a time. A relay's flight has 1 to 3 kB.
pub(crate) const HANDSHAKE_READ_BYTES: usize = 4096;

/// The maximum number of cells in a batch. It lets eight circuits each send about one SENDME
/// increment.
pub(crate) const BATCH_CELLS_MAX: usize = 252;

/// One core does a link's I/O, and the engines of other cores queue their batches for that core.
/// This is the maximum number of batches that one engine may queue, besides one that is urgent or
/// has its turn at the budget. At the limit the engine stops encrypting cells. A deeper queue would
/// hide the link's speed from congestion control.
pub(crate) const BATCHES_OUTWARD_MAX: usize = 2;

/// A link's *budget* is the number of bytes that it sends in this time. The engines together queue
/// about that many bytes of downloads for the link, and then wait for their turns.
pub(crate) const BUDGET_MS: u64 = 10;

/// The budget of the slowest link: two batches of 16 cells.
pub(crate) const BUDGET_BYTES_MIN: usize = 2 * 16 * CELL_BYTES;

/// With this many unsent bytes the kernel counts as full, whatever the budget is. The send buffer
/// of a slow link may have no room for more.
pub(crate) const KERNEL_FULL_BYTES_MAX: usize = 32 * 1024;

/// The largest budget, for a link that is as fast as the cores.
pub(crate) const BUDGET_BYTES_MAX: usize = 4 << 20;

/// The shortest and the longest time over which the rate of a full link is measured.
pub(crate) const RATE_SAMPLE_MS: std::ops::Range<u64> = 100..1_000;

/// The time between two [samples](crate::samples) of an active link.
pub(crate) const SAMPLE_MS: u64 = 1_000;

/// A link counts as active once it has carried so many bytes since its last sample.
pub(crate) const SAMPLE_BYTES_MIN: u64 = 16 * 1024;

/// A CREATE is late if its answer takes so much longer than the link's fastest.
pub(crate) const LATE_CREATE_MS: u64 = 500;

/// The shortest and the longest time between two samples from which a link's pacing is decided.
pub(crate) const PACING_INTERVAL_MS: std::ops::Range<u64> = 1_000..4_000;

/// A link's rate is the median of so many samples: a full relay stalls, and reads in bursts.
pub(crate) const PACING_SAMPLES: usize = 5;

/// An overloaded link is slowed while its relay delays a CREATE by more than this.
pub(crate) const PACING_DELAY_MS: u64 = 150;

/// A link is not slowed further while that delay falls by this much in each interval.
pub(crate) const PACING_FALL_MS: u64 = 50;

/// After this time without an answered CREATE, a paced link's rate rises.
pub(crate) const PACING_DELAY_KEPT_SECONDS: u64 = 4;

/// A slower link is not paced. The bytes in its ring are known only to one batch, and that would
/// take about [`PACING_DELAY_MS`].
pub(crate) const PACING_BYTES_PER_SECOND_MIN: f64 = 64_000.0;

/// A paced link's rates, as shares of the rate that its relay has read before.
pub(crate) struct PacingShares {
    pub(crate) least: f64,
    pub(crate) first: f64,
    /// Above this, the link is no longer paced.
    pub(crate) most: f64,
}

/// The least share bounds what a delay with another cause can cost.
pub(crate) const PACING_SHARES: PacingShares = PacingShares { least: 0.7, first: 0.9, most: 1.25 };

/// How much a paced link's share changes in one interval.
pub(crate) struct PacingSteps {
    pub(crate) up: f64,
    pub(crate) down: f64,
}

pub(crate) const PACING_STEPS: PacingSteps = PacingSteps { up: 0.01, down: 0.04 };

/// If a link's share stays below this for [`PACING_LOW_SECONDS_MAX`], its rate is not what delays
/// the relay. The link is then not paced for [`PACING_PAUSE_SECONDS`].
pub(crate) const PACING_LOW_SHARE: f64 = 0.75;

/// See [`PACING_LOW_SHARE`]. That share empties a queue of seven seconds in this time.
pub(crate) const PACING_LOW_SECONDS_MAX: u64 = 30;

/// See [`PACING_LOW_SHARE`].
pub(crate) const PACING_PAUSE_SECONDS: u64 = 120;

/// How long engines have to use their turns, before the next engines get theirs. So a core that
/// hangs delays the link's other cores by at most this time.
pub(crate) const TURN_MS: u64 = 1;

/// Reading from a link pauses while one engine, or arti, has this many received bytes that it has
/// not yet taken.
pub(crate) const UNDELIVERED_BYTES_MAX: usize = 1024 * CELL_BYTES;

/// Received cells are queued for an engine in *runs* of consecutive cells. Up to this many queued
/// runs are references into the receive buffers, which keeps those buffers allocated. Further runs
/// are copied.
pub(crate) const SHARED_RUNS_MAX: usize = 64;

/// arti's writes wait while this many of its bytes are queued for a link.
pub(crate) const ARTI_BYTES_MAX: usize = 64 * 1024;

/// The maximum number of reads or writes before a link's task yields to the core's other tasks.
pub(crate) const IO_CALLS_PER_POLL_MAX: usize = 16;

/// The maximum number of engines on one link: for each core, one running and one shutting down. A
/// further engine gets no circuit on the link. `INSTANCES_MAX` is the maximum number of such cores.
pub(crate) const ENGINES_MAX: usize = 2 * INSTANCES_MAX as usize;

/// For this long after a DESTROY, the circuit's ID is not reused, and cells that arrive for it are
/// dropped.
pub(crate) const ID_HELD_SECONDS: u64 = 60;

/// A link that has sent nothing for this long sends a PADDING, even if padding is switched off.
/// A NAT or firewall then keeps its entry. This is C tor's `KeepalivePeriod`.
pub(crate) const KEEPALIVE_SECONDS: u64 = 300;

/// In a hand-over, the process that has a link's socket forwards cells to the other process, the
/// *guest*. Reading from the link pauses while the guest accepts no more cells. If such a pause
/// lasts this long, the guest loses its circuits on the link.
pub(crate) const GUEST_STALL_MS_MAX: u64 = 3_000;

/// The timeout of each read and write while the links are offered. A timeout fails the hand-over.
pub(crate) const OFFER_SECONDS_MAX: u64 = 10;

/// Before it offers its links, the exporter waits at most this long for links that are still
/// being opened. A link that opens later is not offered.
pub(crate) const OFFER_DIAL_SECONDS_MAX: u64 = 3;

/// The importer waits at most this long for a link's state after it has asked for the state. It
/// then ends the link, and dials the relay again.
pub(crate) const LINK_STATE_SECONDS_MAX: u64 = 10;

/// The maximum size of the state that is passed to the importer with a link. The state has four
/// bytes for each circuit ID. If it is larger, the link is closed.
pub(crate) const LINK_STATE_BYTES_MAX: usize = 64 << 20;

/// Bytes that a link on tokio receives at a time: two full TLS records.
pub(crate) const LINK_READ_AHEAD_BYTES: usize = 32 * 1024;

/// Bytes in a link's socket that the kernel has not sent yet (`TCP_NOTSENT_LOWAT`); bytes in flight
/// do not count. Above this the link's writes wait, so cells stay in user space, where circuits are
/// scheduled fairly.
pub(crate) const LINK_UNSENT_BYTES_MAX: u32 = 128 * 1024;

/// How long a relay's DESTROY is withheld from arti. arti loses the whole link if a DESTROY arrives
/// while we close the same circuit (ADR 0018). The delay is far longer than a core takes to close a
/// circuit, and too short for a client to notice.
pub(crate) const DESTROY_HELD_MS: u64 = 50;

/// DESTROYs of one link that are withheld at a time. Beyond this, arti gets the oldest at once.
pub(crate) const DESTROYS_HELD_MAX: usize = 4096;

/// How long arti waits for a circuit to be built. This replaces the timeout that arti would learn
/// from build times; C tor also waits at least 60 s for a first hop. A link that receives nothing
/// for this long after a CREATE is closed.
pub const GUARD_ANSWER_MS_MAX: u64 = 60_000;

/// arti counts a failed circuit against its guard, even if the guard is up. We undo such failures
/// for this long after a guard has refused a circuit or lost its link. The time is this long
/// because arti records a failure late. We withhold the guard's DESTROY from arti for
/// `DESTROY_HELD_MS`. The failure then passes through four tasks, which may run on an overloaded
/// core.
pub(crate) const GUARD_UNDO_MS_MAX: u64 = 5_000;

/// Guard failures are also undone while a CREATE is unanswered for longer than this. This value
/// must be less than arti's shortest circuit timeout. That is the timeout of a one-hop circuit, a
/// sixth of `GUARD_ANSWER_MS_MAX`.
pub(crate) const CREATE_LATE_MS: u64 = 5_000;

/// For this long after a link could not be opened, no guard failure is undone. Equals arti's first
/// retry delay for a primary guard that is down.
pub(crate) const GUARD_DOWN_MS: u64 = 30_000;

/// How long a relay counts as a recent guard after its last link has closed.
pub(crate) const GUARD_COUNTED_SECONDS: u64 = 24 * 3600;

/// How many recent guards are remembered at most; further guards count only while their link is
/// open.
pub(crate) const GUARDS_COUNTED_MAX: usize = 4096;

/// A guard's refusals of circuits are forgotten after this time without another.
pub const REFUSED_SLOW_SECONDS: u64 = 60;

/// How long a guard may keep a half-open link. Linux gives up after 15 minutes of
/// retransmissions (`tcp_retries2`), and on an idle link these may begin only after 5 minutes.
pub const HALF_OPEN_SECONDS_MAX: u64 = 1800;

/// Once packets pass again, a guard notices a half-open link by its next retransmission. Linux
/// retransmits at least every 120 s (`TCP_RTO_MAX`).
pub(crate) const HALF_OPEN_NOTICED_SECONDS: u64 = 125;

/// How many half-open links are remembered at most; one more replaces the oldest.
pub(crate) const HALF_OPEN_LINKS_MAX: usize = 1024;

/// A silent link is closed this long after the kernel's timeout for unacknowledged bytes. So if
/// packets are lost, the kernel ends the link first, and we can distinguish that from a relay that
/// hangs.
pub(crate) const SILENT_LINK_GRACE_MS: u64 = 5_000;

/// The latest so many relays say whether our clock is wrong: as many as there are primary guards.
pub(crate) const CLOCK_REPORTS_MAX: usize = 3;

/// How long a relay's word that our clock is wrong counts while no other relay has answered.
pub(crate) const CLOCK_LONE_RELAY_SECONDS: u64 = 600;

/// A clock that is less fast than this fails no handshake. C tor renews a link's certificate three
/// hours before it expires (`TestingLinkKeySlop`).
pub(crate) const CLOCK_FAST_SECONDS_MIN: u64 = 3600;

const _: () = assert!(DESTROY_HELD_MS < GUARD_UNDO_MS_MAX);
const _: () = assert!(6 * CREATE_LATE_MS < GUARD_ANSWER_MS_MAX);
const _: () = assert!(CHUNK_BYTES <= RECORD_DATA_BYTES_MAX);
const _: () = assert!(OFFER_DIAL_SECONDS_MAX < OFFER_SECONDS_MAX);
const _: () = assert!(PACING_SHARES.least < PACING_LOW_SHARE);
const _: () = assert!(PACING_LOW_SHARE < PACING_SHARES.first && PACING_SHARES.most > 1.0);
const _: () = assert!(TURN_MS < BUDGET_MS && BUDGET_MS < RATE_SAMPLE_MS.start);
