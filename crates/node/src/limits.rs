//! The time limits and size limits of this crate. Const assertions check the relations between
//! them.

pub(crate) use rustbalance_admin::limits::*;
pub(crate) use rustbalance_onion::limits::*;
pub(crate) use rustbalance_tor::limits::*;
pub(crate) use rustbalance_types::limits::*;

/// How often a probe tries the lock of its directory while another probe holds it.
pub(crate) const PROBE_LOCK_POLL_MS: u64 = 200;

// Draining: the orderly end of a process

/// After the last stream has closed, the links to relays must be quiet for this long before the
/// process exits. That is longer than a slow client takes to acknowledge a window of cells (2.5 s
/// at 20 kB/s).
pub const DRAIN_QUIET_MS: u64 = 3_000;

/// The links count as quiet if together they send at most this many bytes in [`DRAIN_QUIET_MS`].
/// That allows a few padding cells, but not the 31 or more cells that follow a client's SENDME.
pub const DRAIN_QUIET_BYTES: u64 = 8 * 600;

/// Unless `drain_serves_new` is `false`, a stopping process accepts new clients until the
/// streams that were already open have ended. It then refuses new clients, and serves the remaining
/// ones for at most this long. The time has to cover the three round trips of a rendezvous and its
/// first response. It is kept short, because in a restart the service is unavailable meanwhile.
pub(crate) const DRAIN_LAST_CLIENTS_MS: u64 = 2_000;

/// Longest time that the old process of an upgrade keeps the streams that move bytes. It bounds how
/// long a machine needs memory for two processes, and runs the code that was replaced.
pub(crate) const DRAIN_MOVING_SECONDS_MAX: u64 = 3_600;

/// How often that process closes its idle circuits, and logs the streams that it has cut.
pub(crate) const DRAIN_MOVING_POLL_MS: u64 = 1_000;

/// Longest time that a stopping node of a cluster serves on, until the HSDirs list only other
/// nodes.
#[doc(hidden)]
pub const DRAIN_SUCCESSOR_SECONDS_MAX: u64 = 20;

// Upgrade: a new process takes over from an old one. The limits are in the order of the steps.

/// A new process that cannot use the old process's links begins the upgrade a second time. It
/// repeats that request for at most this long while the old process refuses it.
#[cfg(feature = "admin")]
pub(crate) const HANDOVER_REPEAT_MS_MAX: u64 = 3_000;

/// Longest time that a new process waits before it opens its first link. Guards limit the rate of
/// new circuits from one address, and the wait lets that allowance refill.
pub const HANDOVER_REST_MS_MAX: u64 = 15_000;

/// A new process that has no introduction point after this time cannot serve, and ends. Each of its
/// three or more points has then had several attempts.
#[cfg(feature = "admin")]
pub(crate) const HANDOVER_FIRST_POINT_SECONDS_MAX: u64 = 20;

/// Longest time that a new process waits for all its introduction points to be established. It then
/// asks the old process to release the state directory.
pub const HANDOVER_POINTS_SECONDS_MAX: u64 = 60;

/// Longest time from the moment when the old process stops publishing until the new process has
/// published.
pub const HANDOVER_PUBLISH_SECONDS_MAX: u64 = 120;

/// The waits of [`HANDOVER_POINTS_SECONDS_MAX`] and [`HANDOVER_PUBLISH_SECONDS_MAX`] are extended
/// when a new process has many circuits to build, because the guards' rate limit slows it down.
/// This is the upper bound for each extended wait. It includes up to 90 s for clients' circuits,
/// which count against the same rate limit.
pub const HANDOVER_SLOW_SECONDS_MAX: u64 = 690;

/// Longest time that a new process waits for its remaining uploads after it has published, before
/// the old process drains.
pub const HANDOVER_UPLOADS_SECONDS_MAX: u64 = 60;

/// Longest time that a new process waits to receive the sockets of the old process's links. A link
/// that is stalled is handed over later.
pub const HANDOVER_LINKS_MS_MAX: u64 = 2_000;

/// When a link that the new process got from the old process closes, the new process waits this
/// long for the old process to exit. If the old process still runs then, the new process abandons
/// the upgrade.
pub const HANDOVER_END_MS_MAX: u64 = 1_000;

/// How often a new process checks whether it has revoked authorized clients, or changed services,
/// that it has not yet reported to the old process.
pub const REVOCATIONS_POLL_MS: u64 = 100;

/// In an upgrade each of the two processes may be limited to a share of the guards' rate limit for
/// new circuits. After one process has ended, the remaining process keeps to its share for this
/// long. A guard may need this time to notice that the links of the ended process are gone.
pub const SHARE_AFTER_MS: u64 = 3_000;

// The waits fit into `HANDOVER_SECONDS_MAX`, the time limit of a whole upgrade.
const _: () =
    assert!(HANDOVER_POINTS_SECONDS_MAX + HANDOVER_PUBLISH_SECONDS_MAX < HANDOVER_SECONDS_MAX);
const _: () = assert!(
    LOCKED_CACHE_SECONDS_MAX + 2 * HANDOVER_SLOW_SECONDS_MAX + HANDOVER_UPLOADS_SECONDS_MAX
        < HANDOVER_SECONDS_MAX
        && HANDOVER_PUBLISH_SECONDS_MAX <= HANDOVER_SLOW_SECONDS_MAX
        && HANDOVER_POINTS_SECONDS_MAX <= HANDOVER_SLOW_SECONDS_MAX
);
// Both processes leave a reserve of a guard's allowance unused: `GUARD_CREATES_RESERVE` circuits.
// `HANDOVER_REST_MS_MAX` is long enough for that reserve to refill from zero, even while the old
// process builds one circuit every `SHARE_PAUSE_MS_OLD`.
const _: () = assert!(
    GUARD_CREATES_RESERVE * 1_000 * SHARE_PAUSE_MS_OLD
        <= HANDOVER_REST_MS_MAX * (GUARD_CREATES_PER_SECOND * SHARE_PAUSE_MS_OLD - 1_000)
);

// Publishing

/// The number of HSDirs that store a service's descriptors: two time periods, two replicas in each
/// (`hsdir_n_replicas`), and four HSDirs for each replica (`hsdir_spread_store`).
pub const HSDIRS_OF_A_SERVICE: u64 = 16;

// A round uploads the descriptors to their HSDirs. `UPLOADS_ENDED_MAX` is the capacity of the queue
// of upload results. That queue has room for the results of all rounds that may follow each other
// in a burst, and of the rounds in the following minute.
const _: () = assert!(
    UPLOADS_ENDED_MAX as u64
        >= HSDIRS_OF_A_SERVICE * (PUBLISH_ROUNDS_BURST + LOSS_ROUNDS_BURST + 3) as u64
);
// A check asks every HSDir which descriptor it holds. The queue of the answers has room for two
// checks.
const _: () = assert!(ANSWERS_WAITING_MAX as u64 >= 2 * HSDIRS_OF_A_SERVICE);

// The process

/// How often the control core checks for circuits of revoked clients to close, and how often the
/// old process of an upgrade reads the stored client lists.
pub const DISCONNECT_POLL_MS: u64 = 1_000;

/// How often the write of a command that could not be stored is repeated.
pub(crate) const WRITE_RETRY_MS: u64 = 1_000;

/// A core counts as hung after it has failed to answer this many checks in a row. If the whole
/// process was paused (SIGSTOP, a frozen cgroup), its cores miss only one check.
pub const CORE_HUNG_POLLS: u32 = 6;

/// Pause between two attempts to bind the dashboard's address.
pub const HTTP_RETRY_MS: u64 = 1_000;

/// Pause between two attempts to open the control port.
pub(crate) const CONTROL_RETRY_MS: u64 = 1_000;

/// How often the control port polls the log and the state of the network, for its events.
pub(crate) const CONTROL_POLL_MS: u64 = 250;

/// How long the old process of an upgrade still accepts connections at the control port after it
/// has released the state directory. The new process opens the port within this time.
pub(crate) const CONTROL_OVERLAP_MS: u64 = 1_000;

/// How long the old process of an upgrade may take to pass the control port's connections on. That
/// is longer than a login may take. A connection that has not passed by then ends with the process.
pub(crate) const CONTROL_PASS_SECONDS_MAX: u64 = 15;

/// The percentage of the memory budget that circuits' queues may hold. Above it, arti closes the
/// circuit whose data has waited longest. This is the last resort: RustBalance itself begins to
/// close circuits earlier, when the process's total memory reaches `SHORT_PERCENT` of the budget.
pub const MEMORY_QUEUES_PERCENT: u64 = 90;

// `MEMORY_REFUSE_PERCENT` is the percentage of the budget from which new clients are refused.
const _: () = assert!(MEMORY_QUEUES_PERCENT >= MEMORY_REFUSE_PERCENT);

/// The most calls of an embedding program that wait for the control core. A further caller waits
/// for room.
pub(crate) const CALLS_WAITING_MAX: usize = 64;

/// The most events that wait for a program's reader. Beyond that, the reader loses the oldest.
pub(crate) const EVENTS_WAITING_MAX: usize = 1024;

/// How often the status is searched for events, while a program reads them.
pub(crate) const EVENTS_POLL_MS: u64 = 500;

/// The bytes that a test's stream buffers in each direction.
pub(crate) const TEST_STREAM_BYTES: usize = 64 * 1024;
