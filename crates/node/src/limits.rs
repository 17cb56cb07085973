//! The time limits and size limits of this crate. Const assertions check the relations between
//! them.

pub(crate) mod bottleneck;

pub(crate) use rustbalance_admin::limits::*;
#[cfg(feature = "cluster")]
pub(crate) use rustbalance_cluster::limits::*;
pub(crate) use rustbalance_config::limits::*;
pub(crate) use rustbalance_ctor::limits::*;
pub(crate) use rustbalance_onion::limits::*;
pub(crate) use rustbalance_policy::limits::*;
pub(crate) use rustbalance_tor::limits::*;
pub(crate) use rustbalance_types::limits::*;
pub(crate) use rustbalance_vault::limits::*;

/// How often a probe tries the lock of its directory while another probe holds it.
pub(crate) const PROBE_LOCK_POLL_MS: u64 = 200;

// Draining: the orderly end of a process

/// After the last stream has closed, the links to relays must be quiet for this long before the
/// process exits. That is longer than a slow client takes to acknowledge a window of cells (2.5 s
/// at 20 kB/s).
pub(crate) const DRAIN_QUIET_MS: u64 = 3_000;

/// The links count as quiet if together they send at most this many bytes in [`DRAIN_QUIET_MS`].
/// That allows a few padding cells, but not the 31 or more cells that follow a client's SENDME.
pub(crate) const DRAIN_QUIET_BYTES: u64 = 8 * 600;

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
pub const DRAIN_SUCCESSOR_SECONDS_MAX: u64 = 20;

// Upgrade: a new process takes over from an old one. The limits are in the order of the steps.

/// A new process that cannot use the old process's links begins the upgrade a second time. It
/// repeats that request for at most this long while the old process refuses it.
#[cfg(feature = "admin")]
pub(crate) const HANDOVER_REPEAT_MS_MAX: u64 = 3_000;

/// Longest time that a new process waits before it opens its first link. Guards limit the rate of
/// new circuits from one address, and the wait lets that allowance refill.
pub(crate) const HANDOVER_REST_MS_MAX: u64 = 25_000;

/// A new process that has no introduction point after this time cannot serve, and ends. Each of its
/// three or more points has then had several attempts.
#[cfg(feature = "admin")]
pub(crate) const HANDOVER_FIRST_POINT_SECONDS_MAX: u64 = 20;

/// Longest time that a new process waits for all its introduction points to be established. It then
/// asks the old process to release the state directory.
pub(crate) const HANDOVER_POINTS_SECONDS_MAX: u64 = 60;

/// Longest time from the moment when the old process stops publishing until the new process has
/// published.
pub(crate) const HANDOVER_PUBLISH_SECONDS_MAX: u64 = 120;

/// The waits of [`HANDOVER_POINTS_SECONDS_MAX`] and [`HANDOVER_PUBLISH_SECONDS_MAX`] are extended
/// when a new process has many circuits to build, because the guards' rate limit slows it down.
/// This is the upper bound for each extended wait. It includes up to 90 s for clients' circuits,
/// which count against the same rate limit.
pub(crate) const HANDOVER_SLOW_SECONDS_MAX: u64 = 690;

/// Longest time that a new process waits for its remaining uploads after it has published, before
/// the old process drains.
pub(crate) const HANDOVER_UPLOADS_SECONDS_MAX: u64 = 60;

/// Longest time that a new process waits to receive the sockets of the old process's links. A link
/// that is stalled is handed over later.
pub(crate) const HANDOVER_LINKS_MS_MAX: u64 = 2_000;

/// When a link that the new process got from the old process closes, the new process waits this
/// long for the old process to exit. If the old process still runs then, the new process abandons
/// the upgrade.
pub(crate) const HANDOVER_END_MS_MAX: u64 = 1_000;

/// How often a new process checks whether it has revoked authorized clients, or changed services,
/// that it has not yet reported to the old process.
pub(crate) const REVOCATIONS_POLL_MS: u64 = 100;

/// In an upgrade each of the two processes may be limited to a share of the guards' rate limit for
/// new circuits. After one process has ended, the remaining process keeps to its share for this
/// long. A guard may need this time to notice that the links of the ended process are gone.
pub(crate) const SHARE_AFTER_MS: u64 = 3_000;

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
// process builds circuits with its share, and the consensus allows only one circuit a second.
const _: () = assert!(
    GUARD_CREATES_RESERVE * 1_000 * SHARE_PAUSE_MS_OLD * GUARD_CREATES_PER_SECOND
        <= HANDOVER_REST_MS_MAX * (GUARD_CREATES_PER_SECOND * SHARE_PAUSE_MS_OLD - 1_000)
);

// Publishing

/// The number of HSDirs that store a service's descriptors: two time periods, two replicas in each
/// (`hsdir_n_replicas`), and four HSDirs for each replica (`hsdir_spread_store`).
pub(crate) const HSDIRS_OF_A_SERVICE: u64 = 16;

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
pub(crate) const DISCONNECT_POLL_MS: u64 = 1_000;

/// How often the write of a command that could not be stored is repeated.
pub(crate) const WRITE_RETRY_MS: u64 = 1_000;

/// A core counts as hung after it has failed to answer this many checks in a row. If the whole
/// process was paused (SIGSTOP, a frozen cgroup), its cores miss only one check.
pub const CORE_HUNG_POLLS: u32 = 6;

/// Pause between two attempts to bind the dashboard's address.
pub(crate) const HTTP_RETRY_MS: u64 = 1_000;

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
pub(crate) const MEMORY_QUEUES_PERCENT: u64 = 90;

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

// Health

/// How often this machine's ability to serve is checked.
pub(crate) const HEALTH_POLL_MS: u64 = 1_000;

/// The percentage of its share that a machine keeps while only some of its ports have a backend.
/// This applies only if no other machine serves every port.
pub(crate) const HEALTH_PARTIAL_PERCENT: u8 = 50;

/// How long an instance counts as overloaded after it dropped an introduction. A change of health
/// causes a new descriptor only if it lasts for `HEALTH_MS`. The overload from a single burst of
/// dropped introductions ends sooner, and so causes no new descriptor.
pub(crate) const OVERLOAD_DROPPED_MS: u64 = 5_000;

/// An instance has to be without overload for this long before it gets back its share of the
/// published introduction points. The wait is long because clients come back within seconds of the
/// new descriptor, and may overload the instance again. Each such change costs one more descriptor.
pub(crate) const OVERLOAD_RECOVERY_MS: u64 = 60_000;

const _: () = assert!(HEALTH_POLL_MS < OVERLOAD_DROPPED_MS && OVERLOAD_DROPPED_MS < HEALTH_MS);
const _: () = assert!(HEALTH_MS < OVERLOAD_RECOVERY_MS);

// Memory

/// How often the control core checks the process's memory.
pub(crate) const MEMORY_POLL_MS: u64 = 1000;

/// From this percentage of the memory budget on, the cores *trim*: they return their cached memory
/// to the kernel.
pub(crate) const MEMORY_TRIM_PERCENT: u64 = 80;

/// Shortest pause between two trims.
pub(crate) const MEMORY_TRIM_SECONDS: u64 = 5;

/// Longest pause between two trims. The pause doubles after each trim that returned too little
/// memory.
pub(crate) const MEMORY_TRIM_SECONDS_MAX: u64 = 320;

/// A trim counts as useful if it returns at least 1/N of the budget, where N is this number.
pub(crate) const MEMORY_TRIM_WORTH_ONE_OF: u64 = 50;

/// Below this percentage of the budget, a process that refuses new clients accepts them again.
pub(crate) const MEMORY_ACCEPT_AGAIN_PERCENT: u64 = 85;

/// From this percentage of the budget on, arti's quota for queued data is set to its minimum. The
/// process gets this far only if closing the circuits with the most memory has not been enough.
/// Under the small quota, arti may close a connection to a relay. That is better than the process
/// being killed.
pub(crate) const MEMORY_OVERRUN_PERCENT: u64 = 110;

// From `SHORT_PERCENT` of the budget on, circuits without a stream are closed. From
// `MEMORY_REFUSE_PERCENT` on, new clients may be refused.
const _: () = assert!(SHORT_PERCENT < MEMORY_TRIM_PERCENT);
const _: () = assert!(SHORT_PERCENT < MEMORY_ACCEPT_AGAIN_PERCENT);
const _: () = assert!(MEMORY_ACCEPT_AGAIN_PERCENT < MEMORY_REFUSE_PERCENT);

// Hostname files and the status

/// The largest valid size of a `hostname_file`, which holds an onion address and a newline. A
/// larger file is never overwritten.
pub(crate) const HOSTNAME_FILE_BYTES_MAX: usize = 64;

/// The interval between two samples of the counters, from which the status takes its `recent`
/// figures.
pub(crate) const RECENT_SAMPLE_SECONDS: u64 = 30;

/// The number of these samples that are kept. They span five minutes.
pub(crate) const RECENT_SAMPLES_MAX: usize = 11;

/// The most spans between samples that are kept of the old processes of upgrades. Only upgrades in
/// quick succession leave more than [`RECENT_SAMPLES_MAX`].
#[cfg(any(feature = "admin", test))]
pub(crate) const RECENT_OLD_SPANS_MAX: usize = 64;

/// A rate is taken from the newest sample that is at least this old.
pub(crate) const RECENT_RATE_SECONDS_MIN: u64 = 5;

// Turbo and Hydra

/// How often Turbo, which adds and removes instances at run time, checks the progress of a change.
pub(crate) const TURBO_POLL_MS: u64 = 200;

/// Pause after an instance could not be added.
pub(crate) const TURBO_RETRY_SECONDS: u64 = 5;

/// An instance that is being removed first waits until the HSDirs have descriptors that omit it.
/// For this long, it waits for all HSDirs that clients ask. Afterwards, half of each time period's
/// HSDirs are enough. A service needs the same half to count as `ready`.
pub(crate) const TURBO_UPLOADS_SECONDS_MAX: u64 = 10;

/// The longest total wait for descriptors that omit an instance that is being removed. Afterwards
/// the instance closes its introduction points anyway. The wait is long because uploads are
/// rate-limited: after many rounds of uploads, the publisher starts only one round a minute. The
/// round itself takes time too.
pub(crate) const TURBO_LEAVE_SECONDS_MAX: u64 = 180;

/// How often Hydra, the flood detection, checks the instances.
pub(crate) const HYDRA_POLL_MS: u64 = 1000;

/// How often Hydra checks while it replaces a flooded instance with a standby instance.
pub const HYDRA_SWAP_POLL_MS: u64 = 200;

const _: () = assert!(TURBO_UPLOADS_SECONDS_MAX < TURBO_LEAVE_SECONDS_MAX);
const _: () = assert!(2 * PUBLISH_ROUND_INTERVAL_SECONDS < TURBO_LEAVE_SECONDS_MAX);

// C tor daemons

/// The capacity of each daemon's queue of circuits to close. If the queue is full, a further
/// circuit stays open. Only the stream for which the circuit was to be closed ends.
pub(crate) const CTOR_CLOSES_MAX: usize = 256;

/// Longest wait for a daemon to confirm that it has closed a circuit.
pub(crate) const CTOR_CLOSE_MS_MAX: u64 = 3_000;

/// A daemon that is being removed ends when it has had no stream for this long.
pub(crate) const CTOR_QUIET_MS: u64 = 2_000;

// Vault and cluster

/// How often a passphrase may be tried in a minute, while the service runs.
pub(crate) const UNLOCK_TRIES_A_MINUTE: usize = 5;

/// A joining node gets credentials for the current time period and for this many later ones.
/// Credentials let a node publish without the master key.
pub(crate) const CLUSTER_CREDENTIALS_PERIODS: u32 = 30;

/// A node asks for new credentials when its credentials cover fewer time periods than this.
#[cfg(feature = "cluster")]
pub(crate) const CLUSTER_RENEWAL_PERIODS: u32 = 20;

/// After a node has failed to write its revision counters, it lets other nodes publish for this
/// long. The wait is a fixed time because only the publishing node writes the counters. A node that
/// does not publish cannot notice that its disk has room again.
pub(crate) const CLUSTER_DISK_SECONDS: u64 = 600;

/// For this long after a member has fallen silent, a node needs a passed health check to count as
/// able to serve. By then the default checks have marked a lost backend as down.
#[cfg(feature = "cluster")]
pub(crate) const CLUSTER_DOUBT_SECONDS: u64 = 30;

/// A check that has passed this soon after a member's last report may have preceded the failure.
#[cfg(feature = "cluster")]
pub(crate) const CLUSTER_DOUBT_MARGIN_MS: u64 = 1000;

/// A cluster that has evicted a machine watches the HSDirs for this long after a disturbance. That
/// covers the machine's longest pause between two take-overs, its visits and its uploads.
#[cfg(feature = "cluster")]
pub(crate) const CLUSTER_DISTURBANCE_SECONDS: u64 = 900;

/// The points of a node that is no longer in its cluster answer for this long. The cluster has
/// replaced the descriptor by then, even one with which that node had taken over.
#[cfg(feature = "cluster")]
pub(crate) const CLUSTER_DEPARTURE_SECONDS: u64 = 120;

/// How long the command `cluster swap`, which replaces a published node with a standby node, waits
/// for new descriptors. The publisher may have to wait for its next round of uploads.
pub(crate) const CLUSTER_SWAP_SECONDS_MAX: u64 = 50;

// A swap may first wait for a standby node's fresh introduction points, and then for the uploads.
const _: () =
    assert!(HYDRA_FRESH_POINTS_SECONDS_MAX + HYDRA_UPLOADS_SECONDS_MAX <= CLUSTER_SWAP_SECONDS_MAX);

/// An expired consensus counts as a fault after this time, in which a download may still end.
pub(crate) const CONSENSUS_GRACE_SECONDS: u64 = 60;
