//! The bounds of this crate, and the relations between them.

pub(crate) use rustbalance_admin::limits::*;
pub(crate) use rustbalance_onion::limits::*;
pub(crate) use rustbalance_tor::limits::*;
pub(crate) use rustbalance_types::limits::*;

// Drain

/// After the last stream has closed, the links must be quiet for this long before the end: longer
/// than a slow client takes to acknowledge a window of cells (20 kB/s: 2.5 s).
pub const DRAIN_QUIET_MS: u64 = 3_000;

/// A link counts as quiet if it sends at most this many bytes in [`DRAIN_QUIET_MS`]. That allows a
/// few padding cells, but not the 31 or more cells that follow a client's SENDME.
pub const DRAIN_QUIET_BYTES: u64 = 8 * 600;

/// With `drain_serves_new`: how long the last clients are served after the process has stopped
/// accepting new clients. The service is unavailable for this long in a restart; a rendezvous with
/// its first response needs three round trips.
pub(crate) const DRAIN_LAST_CLIENTS_MS: u64 = 2_000;

// Upgrade, in the order of its steps

/// Longest wait of a new process before it opens its first link, so that a guard's allowance of new
/// circuits can refill.
pub const HANDOVER_REST_MS_MAX: u64 = 15_000;

/// Longest wait for the introduction points of every instance, before the old process is asked to
/// release the state directory.
pub const HANDOVER_POINTS_SECONDS_MAX: u64 = 60;

/// Longest time from the moment when the old process stops publishing until the new process has
/// published.
pub const HANDOVER_PUBLISH_SECONDS_MAX: u64 = 120;

/// Upper bound of the waits for points and for publication. They are extended when the guard's rate
/// limit slows a new process that has many circuits to build. Up to 90 s of the bound are for
/// clients' circuits, which count against the same limit.
pub const HANDOVER_SLOW_SECONDS_MAX: u64 = 690;

/// Longest time that a new process waits for its remaining uploads after it has published, before
/// the old process drains.
pub const HANDOVER_UPLOADS_SECONDS_MAX: u64 = 60;

/// Longest wait of a new process for the sockets of its links. A stalled link is handed over later.
pub const HANDOVER_LINKS_MS_MAX: u64 = 2_000;

/// If the old process still runs this long after an inherited link has closed, the new process
/// assumes that the old process is not ending, and abandons the upgrade.
pub const HANDOVER_END_MS_MAX: u64 = 1_000;

/// How often a new process checks for revocations that it has not yet sent to the old process.
pub const REVOCATIONS_POLL_MS: u64 = 100;

/// How late a guard may notice that the links of an ended process are gone.
pub const SHARE_AFTER_MS: u64 = 3_000;

const _: () =
    assert!(HANDOVER_POINTS_SECONDS_MAX + HANDOVER_PUBLISH_SECONDS_MAX < HANDOVER_SECONDS_MAX);
const _: () = assert!(
    2 * HANDOVER_SLOW_SECONDS_MAX + HANDOVER_UPLOADS_SECONDS_MAX < HANDOVER_SECONDS_MAX
        && HANDOVER_PUBLISH_SECONDS_MAX <= HANDOVER_SLOW_SECONDS_MAX
        && HANDOVER_POINTS_SECONDS_MAX <= HANDOVER_SLOW_SECONDS_MAX
);
// `HANDOVER_REST_MS_MAX` is long enough for the guard's reserve of circuits to refill while the old
// process keeps requesting circuits.
const _: () = assert!(
    GUARD_CREATES_RESERVE * 1_000 * SHARE_PAUSE_MS_OLD
        <= HANDOVER_REST_MS_MAX * (GUARD_CREATES_PER_SECOND * SHARE_PAUSE_MS_OLD - 1_000)
);

// Publishing

/// HSDirs of a service: two periods of two replicas, each stored four times (`hsdir_n_replicas`,
/// `hsdir_spread_store`).
pub const HSDIRS_OF_A_SERVICE: u64 = 16;

// The queue of finished uploads has room for one upload to every HSDir in each round: the rounds of
// a burst, and those of the following minute.
const _: () = assert!(
    UPLOADS_ENDED_MAX as u64
        >= HSDIRS_OF_A_SERVICE * (PUBLISH_ROUNDS_BURST + LOSS_ROUNDS_BURST + 3) as u64
);
const _: () = assert!(ANSWERS_WAITING_MAX as u64 >= 2 * HSDIRS_OF_A_SERVICE);

// The process

/// How often the control core checks for circuits of revoked clients to close, and how often the
/// old process of an upgrade reads the stored client lists.
pub const DISCONNECT_POLL_MS: u64 = 1_000;

/// Checks in a row that a core has to miss to count as hung. A process that was stopped for a while
/// (SIGSTOP, a frozen cgroup) misses only one.
pub const CORE_HUNG_POLLS: u32 = 6;

/// Pause between two attempts to bind the dashboard's address.
pub const HTTP_RETRY_MS: u64 = 1_000;

/// Pause between two attempts to open the control port.
pub(crate) const CONTROL_RETRY_MS: u64 = 1_000;

/// How long the old process of an upgrade accepts at the control port after it has released the
/// state directory. The new process opens the port within this time.
pub(crate) const CONTROL_OVERLAP_MS: u64 = 1_000;

/// Part of the memory budget that the queues of circuits may hold before arti closes the circuit
/// whose data has waited longest. This is the last resort: our own eviction begins earlier, when
/// all memory of the process reaches `SHORT_PERCENT` of the budget.
pub const MEMORY_QUEUES_PERCENT: u64 = 90;

const _: () = assert!(MEMORY_QUEUES_PERCENT >= MEMORY_REFUSE_PERCENT);

/// The size of a `hostname_file`: an onion address and the end of its line. A larger file is not
/// replaced.
pub(crate) const HOSTNAME_FILE_BYTES_MAX: usize = 64;
