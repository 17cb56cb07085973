//! The bounds of this crate, and the bounds shared by crates that do not depend on each other.
//!
//! A change here compiles the whole workspace again, so every other bound is in the crate that uses
//! it.

/// Buffers that a multishot receive fills in a row before the kernel does anything else
/// (`MULTISHOT_MAX_RETRY` of `io_uring/net.c`).
pub const RING_MULTISHOT_RETRIES: usize = 32;

/// Clients that a node asks another node of the cluster to serve (*refers* to it) at a time.
pub const REFERRALS_AT_ONCE: usize = 32;

/// Maximum size of a file in the state directory. The largest files hold arti's guards and the
/// digests of descriptors.
pub const STATE_FILE_BYTES_MAX: usize = 64 << 20;

/// Introduction points in a descriptor: above this C tor clients reject the whole descriptor
/// (`HS_CONFIG_V3_MAX_INTRO_POINTS`).
pub const INTRO_POINTS_MAX: u8 = 20;

/// Minimum and maximum lifetime of an introduction point; each lifetime is drawn at random between
/// them (C tor: `INTRO_POINT_LIFETIME_MIN_SECONDS`, `..MAX..`).
pub const POINT_LIFETIME_SECONDS_MIN: u64 = 18 * 3600;
/// See [`POINT_LIFETIME_SECONDS_MIN`].
pub const POINT_LIFETIME_SECONDS_MAX: u64 = 24 * 3600;

/// How long a point that was replaced still answers: the lifetime of the descriptors that name it.
pub const POINT_LINGER_SECONDS: u64 = DESCRIPTOR_LIFETIME_MINUTES as u64 * 60;

/// Lifetime written into a descriptor (C tor: 3 hours).
pub const DESCRIPTOR_LIFETIME_MINUTES: u16 = 180;

/// Minimum time between a publisher's rounds of uploads once its burst is used up, unless every
/// published point is gone.
pub const PUBLISH_ROUND_INTERVAL_SECONDS: u64 = 60;

/// The buffer of each direction of a stream: two full TLS records' worth of cells.
pub const RELAY_BUFFER_BYTES: usize = 32 * 1024;

/// The instance number of the first listener. It is above every real instance's number, so that the
/// IDs of listeners' and instances' circuits never collide.
pub const LISTEN_INSTANCE_FIRST: u16 = 1024;

/// The largest number of a circuit: scripts that read tor's PROXY line compute with 32 signed bits.
pub const CIRCUIT_NUMBER_MAX: u32 = (1 << 31) - 1;

/// Distance between the circuit numbers of the two processes of an upgrade. Even under a flood the
/// old process needs a day to open this many circuits. Numbers wrap around only at the eighth
/// upgrade; a reused number may still be banned in a front end.
pub(crate) const CIRCUIT_NUMBERS_APART: u32 = 1 << 28;

/// Circuits of listeners whose numbers are remembered: about 50 bytes each.
pub(crate) const LISTENER_NUMBERS_MAX: usize = 131_072;

/// Time periods for which descriptors are published at the same time (rend-spec-v3, section 2.2.4).
pub const PERIODS_LIVE_MAX: usize = 2;

/// Different descriptors of one period: one for each HSDir that clients ask, three in each of two
/// replicas (`hsdir_spread_fetch`, `hsdir_n_replicas`).
pub const DOCUMENTS_PER_PERIOD_MAX: usize = 6;

/// Services in one configuration.
pub const SERVICES_MAX: usize = 64;

/// In-process instances, each on a data core of its own: more than any machine has CPUs.
pub const INSTANCES_MAX: u16 = 256;

/// Free bytes and inodes that a start needs: for counters and keys, with a margin.
pub const STATE_BYTES_MIN: u64 = 1 << 20;
/// See [`STATE_BYTES_MIN`].
pub const STATE_FILES_MIN: u64 = 16;

/// A warning is logged once in this time for each cause; suppressed repeats are counted.
pub const REPEAT_SECONDS: u64 = 60;

/// Causes whose last warning is remembered; each costs the text of a line.
pub const REPEAT_CAUSES_MAX: usize = 256;

/// Events that a `LogBook` keeps; a new event replaces the oldest.
pub const EVENTS_MAX: usize = 1000;

/// Bytes of one event's text; the rest is cut off.
pub const EVENT_TEXT_BYTES_MAX: usize = 2048;

/// Resources count as short above this percentage of the memory budget, or of `RENDEZVOUS_OPEN_MAX`
/// on one core. Circuits without a stream are then closed, to keep room for new clients.
pub const SHORT_PERCENT: u64 = 75;

const _: () = assert!(POINT_LIFETIME_SECONDS_MIN < POINT_LIFETIME_SECONDS_MAX);
const _: () = assert!(POINT_LINGER_SECONDS >= DESCRIPTOR_LIFETIME_MINUTES as u64 * 60);
const _: () = assert!(RELAY_BUFFER_BYTES >= 498);
// The largest number is also the mask of the counter.
const _: () = assert!((CIRCUIT_NUMBER_MAX + 1).is_power_of_two());
const _: () = assert!(CIRCUIT_NUMBERS_APART <= CIRCUIT_NUMBER_MAX / 2);
