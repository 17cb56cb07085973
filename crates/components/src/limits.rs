//! The limits, timeouts and poll intervals of this crate. Compile-time assertions check the
//! relations between them.

#[cfg(feature = "cluster")]
pub(crate) use rustbalance_admin::limits::*;
#[cfg(feature = "cluster")]
pub(crate) use rustbalance_cluster::limits::*;
pub(crate) use rustbalance_config::limits::*;
pub(crate) use rustbalance_ctor::limits::*;
pub(crate) use rustbalance_onion::limits::*;
pub(crate) use rustbalance_policy::limits::*;
#[cfg(feature = "cluster")]
pub(crate) use rustbalance_tor::limits::*;
pub(crate) use rustbalance_types::limits::*;
pub(crate) use rustbalance_vault::limits::*;

// Health

/// How often this machine's ability to serve is checked.
pub const HEALTH_POLL_MS: u64 = 1_000;

/// The percentage of its share that a machine keeps while only some of its ports have a backend.
/// This applies only if no other machine serves every port.
pub(crate) const HEALTH_PARTIAL_PERCENT: u8 = 50;

/// How long an instance counts as overloaded after it dropped an introduction. A change of health
/// causes a new descriptor only if it lasts for `HEALTH_MS`. The overload from a single burst of
/// dropped introductions ends sooner, and so causes no new descriptor.
pub const OVERLOAD_DROPPED_MS: u64 = 5_000;

/// An instance has to be without overload for this long before it gets back its share of the
/// published introduction points. The wait is long because clients come back within seconds of the
/// new descriptor, and may overload the instance again. Each such change costs one more descriptor.
pub const OVERLOAD_RECOVERY_MS: u64 = 60_000;

const _: () = assert!(HEALTH_POLL_MS < OVERLOAD_DROPPED_MS && OVERLOAD_DROPPED_MS < HEALTH_MS);
const _: () = assert!(HEALTH_MS < OVERLOAD_RECOVERY_MS);

// Memory

/// How often the control core checks the process's memory.
pub const MEMORY_POLL_MS: u64 = 1000;

/// From this percentage of the memory budget on, the cores *trim*: they return their cached memory
/// to the kernel.
pub const MEMORY_TRIM_PERCENT: u64 = 80;

/// Shortest pause between two trims.
pub const MEMORY_TRIM_SECONDS: u64 = 5;

/// Longest pause between two trims. The pause doubles after each trim that returned too little
/// memory.
pub const MEMORY_TRIM_SECONDS_MAX: u64 = 320;

/// A trim counts as useful if it returns at least 1/N of the budget, where N is this number.
pub const MEMORY_TRIM_WORTH_ONE_OF: u64 = 50;

/// Below this percentage of the budget, a process that refuses new clients accepts them again.
pub const MEMORY_ACCEPT_AGAIN_PERCENT: u64 = 85;

/// From this percentage of the budget on, arti's quota for queued data is set to its minimum. The
/// process gets this far only if closing the circuits with the most memory has not been enough.
/// Under the small quota, arti may close a connection to a relay. That is better than the process
/// being killed.
pub const MEMORY_OVERRUN_PERCENT: u64 = 110;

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

/// A rate is taken from the newest sample that is at least this old.
pub(crate) const RECENT_RATE_SECONDS_MIN: u64 = 5;

// Turbo and Hydra

/// How often Turbo, which adds and removes instances at run time, checks the progress of a change.
pub const TURBO_POLL_MS: u64 = 200;

/// Pause after an instance could not be added.
pub const TURBO_RETRY_SECONDS: u64 = 5;

/// An instance that is being removed first waits until the HSDirs have descriptors that omit it.
/// For this long, it waits for all HSDirs that clients ask. Afterwards, half of each time period's
/// HSDirs are enough. A service needs the same half to count as `ready`.
pub const TURBO_UPLOADS_SECONDS_MAX: u64 = 10;

/// The longest total wait for descriptors that omit an instance that is being removed. Afterwards
/// the instance closes its introduction points anyway. The wait is long because uploads are
/// rate-limited: after many rounds of uploads, the publisher starts only one round a minute. The
/// round itself takes time too.
pub const TURBO_LEAVE_SECONDS_MAX: u64 = 180;

/// How often Hydra, the flood detection, checks the instances.
pub const HYDRA_POLL_MS: u64 = 1000;

/// How often Hydra checks while it replaces a flooded instance with a standby instance.
pub const HYDRA_SWAP_POLL_MS: u64 = 200;

const _: () = assert!(TURBO_UPLOADS_SECONDS_MAX < TURBO_LEAVE_SECONDS_MAX);
const _: () = assert!(2 * PUBLISH_ROUND_INTERVAL_SECONDS < TURBO_LEAVE_SECONDS_MAX);

// C tor daemons

/// The capacity of each daemon's queue of circuits to close. If the queue is full, a further
/// circuit stays open. Only the stream for which the circuit was to be closed ends.
pub const CTOR_CLOSES_MAX: usize = 256;

/// Longest wait for a daemon to confirm that it has closed a circuit.
pub const CTOR_CLOSE_MS_MAX: u64 = 3_000;

/// A daemon that is being removed ends when it has had no stream for this long.
pub const CTOR_QUIET_MS: u64 = 2_000;

// Vault and cluster

/// How often a passphrase may be tried in a minute, while the service runs.
pub const UNLOCK_TRIES_A_MINUTE: usize = 5;

/// A joining node gets credentials for the current time period and for this many later ones.
/// Credentials let a node publish without the master key.
pub const CLUSTER_CREDENTIALS_PERIODS: u32 = 30;

/// A node asks for new credentials when its credentials cover fewer time periods than this.
#[cfg(feature = "cluster")]
pub(crate) const CLUSTER_RENEWAL_PERIODS: u32 = 20;

/// After a node has failed to write its revision counters, it lets other nodes publish for this
/// long. The wait is a fixed time because only the publishing node writes the counters. A node that
/// does not publish cannot notice that its disk has room again.
pub const CLUSTER_DISK_SECONDS: u64 = 600;

/// How long the command `cluster swap`, which replaces a published node with a standby node, waits
/// for new descriptors. The publisher may have to wait for its next round of uploads.
pub const CLUSTER_SWAP_SECONDS_MAX: u64 = 50;

// A swap may first wait for a standby node's fresh introduction points, and then for the uploads.
const _: () =
    assert!(HYDRA_FRESH_POINTS_SECONDS_MAX + HYDRA_UPLOADS_SECONDS_MAX <= CLUSTER_SWAP_SECONDS_MAX);

/// An expired consensus counts as a fault after this time, in which a download may still end.
pub(crate) const CONSENSUS_GRACE_SECONDS: u64 = 60;
