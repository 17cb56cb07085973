//! The limits that this crate uses, and those shared by crates that do not depend on each other.
//!
//! A change here recompiles the whole workspace, so every other limit is defined in the crate that
//! uses it.

/// How many buffers an io_uring multishot receive can fill in a row before the kernel does anything
/// else (`MULTISHOT_MAX_RETRY` in `io_uring/net.c`).
pub const RING_MULTISHOT_RETRIES: usize = 32;

/// Maximum number of clients in one batch of referrals. In a *referral*, a node of a cluster asks
/// another node to serve a client.
pub const REFERRALS_AT_ONCE: usize = 32;

/// Maximum size of a file in the state directory. The largest files hold arti's guards and the
/// digests of descriptors.
pub const STATE_FILE_BYTES_MAX: usize = 64 << 20;

/// Maximum number of introduction points in a descriptor. C tor clients reject a descriptor with
/// more (`HS_CONFIG_V3_MAX_INTRO_POINTS`).
pub const INTRO_POINTS_MAX: u8 = 20;

/// Minimum and maximum lifetime of an introduction point; each lifetime is drawn at random between
/// them (C tor: `INTRO_POINT_LIFETIME_MIN_SECONDS`, `..MAX..`).
pub const POINT_LIFETIME_SECONDS_MIN: u64 = 18 * 3600;
/// See [`POINT_LIFETIME_SECONDS_MIN`].
pub const POINT_LIFETIME_SECONDS_MAX: u64 = 24 * 3600;

/// How long a replaced introduction point stays open: until the descriptors that list it expire.
pub const POINT_LINGER_SECONDS: u64 = DESCRIPTOR_LIFETIME_MINUTES as u64 * 60;

/// Lifetime written into a descriptor (C tor: 3 hours).
pub const DESCRIPTOR_LIFETIME_MINUTES: u16 = 180;

/// Minimum time between two rounds of descriptor uploads, after an initial burst of rounds. A round
/// that follows the loss of all published introduction points has a separate limit.
pub const PUBLISH_ROUND_INTERVAL_SECONDS: u64 = 60;

/// The largest buffer of received bytes that a backend's socket lends to a circuit without a copy.
/// Each such write counts as this much of the circuit engine's memory.
pub const SHARED_BUFFER_BYTES_MAX: usize = 64 * 1024;

/// The buffer of each direction of a stream: two full TLS records' worth of cells.
pub const RELAY_BUFFER_BYTES: usize = 32 * 1024;

/// A *listener* is a socket on which another program brings clients. In the IDs of its circuits,
/// the field `instance` is this number plus the listener's number. Every real instance has a lower
/// number, so the IDs never collide.
pub const LISTEN_INSTANCE_FIRST: u16 = 1024;

/// The largest circuit number. Scripts that read the number from tor's PROXY protocol header use
/// signed 32-bit integers.
pub(crate) const CIRCUIT_NUMBER_MAX: u32 = (1 << 31) - 1;

/// When a new process takes a service over, it starts its circuit numbers this far ahead of the old
/// process. Even under a flood, the old process would need a day to open this many circuits. With
/// this offset the numbers wrap around after eight takeovers, and with a larger one they would do
/// so sooner. Numbers should rarely be reused, because a front end may still ban the number of an
/// earlier circuit.
pub(crate) const CIRCUIT_NUMBER_PROCESS_OFFSET: u32 = 1 << 28;

/// How many circuits of listeners have their numbers remembered, at about 50 bytes each.
pub(crate) const LISTENER_NUMBERS_MAX: usize = 131_072;

/// Maximum number of time periods for which descriptors are published at the same time
/// (rend-spec-v3, section 2.2.4).
pub const PERIODS_LIVE_MAX: usize = 2;

/// Maximum number of different descriptors in one time period: one for each HSDir that clients ask.
/// Clients ask three HSDirs (`hsdir_spread_fetch`) in each of two replicas (`hsdir_n_replicas`).
pub const DOCUMENTS_PER_PERIOD_MAX: usize = 6;

/// Maximum number of services on a node of a cluster.
pub const SERVICES_MAX: usize = 64;

/// Maximum number of services in the configuration of a process that is in no cluster.
pub const CONFIGURED_SERVICES_MAX: usize = 256;

/// Maximum number of in-process instances. Each has a thread of its own, pinned to a CPU.
pub const INSTANCES_MAX: u16 = 256;

/// The state directory's file system counts as full with fewer free bytes or inodes. They are
/// enough for revision counters and keys, with a margin.
pub(crate) const STATE_BYTES_MIN: u64 = 1 << 20;
/// See [`STATE_BYTES_MIN`].
pub(crate) const STATE_FILES_MIN: u64 = 16;

/// A warning is logged once in this time for each cause; suppressed repeats are counted.
pub const REPEAT_SECONDS: u64 = 60;

/// For how many causes the time of the last warning is remembered. Each entry stores the text of a
/// log line.
pub(crate) const REPEAT_CAUSES_MAX: usize = 256;

/// How many log events are kept in memory (`log_book::Entries`); a new one replaces the oldest.
pub const EVENTS_MAX: usize = 1000;

/// Maximum length of the text of a log event in memory; the rest is cut off.
pub const EVENT_TEXT_BYTES_MAX: usize = 2048;

/// A shortage begins when a resource is used to this percentage. The resource is the memory budget,
/// or one core's limit of open rendezvous circuits (`RENDEZVOUS_OPEN_MAX`). Circuits without a
/// stream are then closed, to keep room for new clients.
pub const SHORT_PERCENT: u64 = 75;

/// The longest path of the HTTP request that `rustbalance probe` sends.
pub const CLIENT_PROBE_PATH_BYTES_MAX: usize = 1024;

/// The maximum number of a configuration's problems that are printed; the rest are counted.
pub const PROBLEMS_PRINTED_MAX: usize = 50;

/// The default memory budget, as a percentage of the machine's or the cgroup's memory.
pub const MEMORY_PERCENT_DEFAULT: u8 = 75;

/// The maximum number of C tor daemons that one process manages. Each can keep a core busy.
pub const CTOR_INSTANCES_MAX: u16 = 64;

const _: () = assert!(POINT_LIFETIME_SECONDS_MIN < POINT_LIFETIME_SECONDS_MAX);
const _: () = assert!(POINT_LINGER_SECONDS >= DESCRIPTOR_LIFETIME_MINUTES as u64 * 60);
// A DATA cell carries up to 498 bytes.
const _: () = assert!(RELAY_BUFFER_BYTES >= 498);
// The largest number is also the mask of the counter.
const _: () = assert!((CIRCUIT_NUMBER_MAX + 1).is_power_of_two());
const _: () = assert!(CIRCUIT_NUMBER_PROCESS_OFFSET <= CIRCUIT_NUMBER_MAX / 2);
