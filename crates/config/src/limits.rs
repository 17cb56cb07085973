//! The bounds of this crate, and the relations between them.

pub(crate) use rustbalance_ctor::limits::*;
pub(crate) use rustbalance_onion::limits::*;
pub(crate) use rustbalance_policy::limits::*;
pub(crate) use rustbalance_proxy::limits::*;
pub(crate) use rustbalance_tor::limits::*;
pub(crate) use rustbalance_types::limits::*;
pub(crate) use rustbalance_vault::limits::*;

// The file and the process.

/// The size of a configuration file.
pub const CONFIG_FILE_BYTES_MAX: usize = 1 << 20;

/// Problems of a configuration that are printed; the others are counted.
pub(crate) const PROBLEMS_PRINTED_MAX: usize = 50;

/// How long open streams are served after SIGTERM, unless configured: below the 90 seconds after
/// which systemd kills.
pub const DRAIN_SECONDS_DEFAULT: u64 = 30;

/// Longest drain that can be configured.
pub const DRAIN_SECONDS_MAX: u64 = 3600;

/// Part of the machine's or the cgroup's memory that the process may hold, unless configured.
pub const MEMORY_PERCENT_DEFAULT: u8 = 75;

/// Smallest budget that can be configured: an instance holds more than this without a client.
pub const MEMORY_BYTES_MIN: u64 = 32 << 20;

/// CPUs that can be named: the kernel's `cpu_set_t` has this many bits.
pub const CPU_NUMBER_MAX: u16 = 1023;

/// How long a data core may poll before it sleeps. A core that polls for longer would hardly sleep.
pub const SPIN_MICROSECONDS_MAX: u32 = 1_000;

/// The largest `warn_days`.
pub const CREDENTIALS_WARN_DAYS_MAX: u64 = 366;

/// The most time periods for which credentials are kept beside sealed keys.
pub const STORED_PERIODS_MAX: u32 = 30;

/// The longest time in `[defence]`: a year.
pub(crate) const DEFENCE_SECONDS_MAX: u64 = 365 * 24 * 3600;

const _: () = assert!(DRAIN_SECONDS_DEFAULT <= DRAIN_SECONDS_MAX);

// Services.

/// Characters in a service's name, which is part of file names in the state directory.
pub const SERVICE_NAME_CHARS_MAX: usize = 64;

/// `[[service.port]]` tables of one service.
pub const PORTS_PER_SERVICE_MAX: usize = 256;

/// INTRODUCE2 in a burst where only the rate is configured (C tor:
/// `HiddenServiceEnableIntroDoSBurstPerSec`).
pub const INTRO_DOS_BURST_DEFAULT: u32 = 200;

/// Largest rate and burst that the DoS extension takes (rend-spec-v3, EST_INTRO_DOS_EXT).
pub const INTRO_DOS_MAX: u32 = i32::MAX as u32;

/// The highest `queue_rate` of `[service.pow]`.
pub(crate) const POW_QUEUE_RATE_MAX: u32 = 1_000_000;

/// Streams for a circuit that can be configured at most (the stream id has 16 bits, and 0 is none).
pub const STREAMS_PER_CIRCUIT_MAX: u32 = 65_535;

/// Largest rate and burst for a circuit that can be configured: a terabyte.
pub const CIRCUIT_RATE_MAX: u64 = 1 << 40;

/// The shortest `verify_interval_s`. By default there is no periodic check: no other software asks
/// all HSDirs of a service, so it would reveal RustBalance.
pub const VERIFY_SECONDS_MIN: u64 = 60;

/// The longest `verify_interval_s`.
pub const VERIFY_SECONDS_MAX: u64 = 24 * 3600;

/// The shortest `theft_check_s`.
pub const THEFT_CHECK_SECONDS_MIN: u64 = 60;

/// The longest `theft_check_s`.
pub const THEFT_CHECK_SECONDS_MAX: u64 = 7 * 24 * 3600;

/// Largest weight of a remote instance.
pub const REMOTE_WEIGHT_MAX: u16 = 100;

/// The shortest `remote_interval_min_s` without a warning: each poll builds some circuits.
pub const REMOTE_INTERVAL_SECONDS_CALM_MIN: u64 = 15;

/// The longest interval for remote instances: HSDirs forget a descriptor after three hours.
pub const REMOTE_INTERVAL_SECONDS_MAX: u64 = 3600;

const _: () = assert!(STREAMS_PER_CIRCUIT_DEFAULT <= STREAMS_PER_CIRCUIT_MAX);
const _: () = assert!(INTRO_DOS_BURST_DEFAULT <= INTRO_DOS_MAX);
const _: () = assert!(REMOTE_INTERVAL_SECONDS_MAX_DEFAULT <= REMOTE_INTERVAL_SECONDS_MAX);
const _: () = assert!(REMOTE_INTERVAL_SECONDS_CALM_MIN <= REMOTE_INTERVAL_SECONDS_MIN_DEFAULT);
const _: () = assert!(THEFT_CHECK_SECONDS_DEFAULT >= THEFT_CHECK_SECONDS_MIN);
const _: () = assert!(THEFT_CHECK_SECONDS_DEFAULT <= THEFT_CHECK_SECONDS_MAX);

// Backends and listeners.

/// Largest number of connections of a backend that can be configured.
pub const BACKEND_CONNECTIONS_MAX: u32 = 1_000_000;

/// The largest `queue_max`: each waiting stream holds a stream of a client's circuit.
pub const BACKEND_QUEUE_MAX: u32 = 65_536;

/// Longest slow start that can be configured.
pub const BACKEND_SLOW_START_SECONDS_MAX: u64 = 3600;

/// Longest wait for a backend that can be configured. A Tor client gives up a BEGIN earlier.
pub const BACKEND_CONNECT_SECONDS_MAX: u64 = 120;

/// Longest times without bytes that can be configured: a day.
pub const STREAM_IDLE_SECONDS_MAX: u64 = 24 * 3600;

/// Time from one health check to the next, unless configured (HAProxy's `inter`).
pub const CHECK_INTERVAL_SECONDS_DEFAULT: u64 = 2;

/// The longest configurable time between two health checks.
pub const CHECK_INTERVAL_SECONDS_MAX: u64 = 3600;

/// Time for the answer to a health check, unless configured.
pub const CHECK_TIMEOUT_SECONDS_DEFAULT: u64 = 2;

/// Good checks until a backend is up, unless configured (HAProxy's `rise`).
pub const CHECK_RISE_DEFAULT: u32 = 2;

/// Bad checks until a backend is down, unless configured (HAProxy's `fall`).
pub const CHECK_FALL_DEFAULT: u32 = 3;

/// Most checks in a row that can be asked for.
pub const CHECK_RISE_FALL_MAX: u32 = 100;

/// How long a change in an instance's health must last before the introduction points are divided
/// again: longer than a backend's restart.
pub const HEALTH_MS: u64 = 10_000;

/// The longest configurable time between two look-ups of a backend's name.
pub const RESOLVE_SECONDS_MAX: u64 = 24 * 3600;

/// Names that a port may allow.
pub const ALLOWED_NAMES_MAX: usize = 256;

/// Characters in a host name (RFC 1035, section 2.3.4, without the final dot).
pub const HOST_NAME_CHARS_MAX: usize = 253;

/// Connections that the kernel accepts ahead for each listener and core, unless configured; more
/// than `net.core.somaxconn` (4096 by default) have no effect.
pub const LISTEN_BACKLOG_DEFAULT: u32 = 4096;

/// Largest backlog that can be configured.
pub const LISTEN_BACKLOG_MAX: u32 = 65_535;

/// Listeners of one process.
pub const LISTENS_MAX: usize = 64;

const _: () = assert!(BACKEND_CONNECT_SECONDS_DEFAULT <= BACKEND_CONNECT_SECONDS_MAX);
const _: () = assert!(BACKEND_CONNECT_SECONDS_MAX <= BACKEND_ATTEMPTS_SECONDS_MAX);
const _: () = assert!(ONION_CONNECT_SECONDS_DEFAULT <= BACKEND_CONNECT_SECONDS_MAX);
const _: () = assert!(ONION_CHECK_SECONDS_DEFAULT <= BACKEND_CONNECT_SECONDS_MAX);
const _: () = assert!(BACKEND_RETRY_MS < HEALTH_MS);
const _: () = assert!(HYDRA_HOLD_SECONDS_MAX == HEALTH_MS / 2000);

// The cluster.

/// The longest `rotation_s`.
pub const CLUSTER_ROTATION_SECONDS_MAX: u64 = 86_400;

/// The longest `island_after_s`, `refound_after_s` and `evict_s`.
pub const CLUSTER_WAIT_SECONDS_MAX: u64 = 86_400;

/// The largest weight of a node in the draw for the publisher.
pub const CLUSTER_WEIGHT_MAX: u16 = 100;

/// How long Roulette publishes one selection of nodes, unless configured.
pub const ROULETTE_EPOCH_SECONDS_DEFAULT: u64 = 600;

/// Nodes that Roulette publishes at a time, unless configured.
pub const ROULETTE_DRAW_DEFAULT: u16 = 3;

/// The largest `draw`: Roulette needs twice as many nodes as it publishes.
pub const ROULETTE_DRAW_MAX: u16 = CLUSTER_MEMBERS_MAX as u16 / 2;

// C tor daemons, managed and generated.

/// Daemons that `ctor generate` proposes; on a machine with more CPUs it says that more can be had.
pub const CTOR_DAEMONS_PROPOSED_MAX: u16 = 8;

/// Daemons that `ctor generate` makes at most: OnionBalance takes two introduction points of each
/// and has no bound of its own, and clients reject a descriptor with more than
/// `INTRO_POINTS_MAX`.
pub const CTOR_DAEMONS_MAX: u16 = 10;

/// File descriptors that a generated daemon may open: one for each stream and each link.
pub const CTOR_DESCRIPTORS: u32 = 262_144;

/// Daemons that one process runs at most: each is a core's worth of work.
pub const CTOR_INSTANCES_MAX: u16 = 64;

/// Longest path of a unix socket that HAProxy listens on: it first binds a temporary one, with its
/// process id appended.
pub const HAPROXY_SOCKET_PATH_BYTES_MAX: usize = 97;

/// The suffix of a unix socket's temporary name: a dot and a process id.
pub const SOCKET_SUFFIX_BYTES_MAX: usize = 8;

const _: () = assert!(CTOR_DAEMONS_MAX * 2 <= INTRO_POINTS_MAX as u16);
const _: () = assert!(CTOR_DAEMONS_PROPOSED_MAX <= CTOR_DAEMONS_MAX);

// Imports.

/// Lists and maps within each other in a YAML file: OnionBalance's has four.
pub const YAML_DEPTH_MAX: usize = 16;

/// A torrc together with all files that it includes.
#[cfg(feature = "import")]
pub(crate) const TORRC_BYTES_MAX: usize = 1 << 20;

/// Files within each other, the first included (C tor: `MAX_INCLUDE_RECURSION_LEVEL`).
pub(crate) const TORRC_DEPTH_MAX: usize = 31;

/// Files that are read, each as often as it is included.
pub(crate) const TORRC_FILES_MAX: usize = 1024;

/// Options in all files: more than the ports that a configuration can have.
pub(crate) const TORRC_OPTIONS_MAX: usize = 20_000;

/// Directory entries that all `%include` lines look at.
pub(crate) const TORRC_ENTRIES_MAX: usize = 10_000;

/// Bytes of a path in a torrc (`PATH_MAX`).
#[cfg(feature = "import")]
pub(crate) const TORRC_PATH_BYTES_MAX: usize = 4096;

/// Characters of a torrc's text that a comment or a message repeats; the rest is cut off.
#[cfg(feature = "import")]
pub(crate) const TORRC_SHOWN_CHARS_MAX: usize = 200;

/// Problems of a torrc that are printed; the others are counted.
#[cfg(feature = "import")]
pub(crate) const TORRC_PROBLEMS_MAX: usize = 100;

const _: () = assert!(SERVICES_MAX * PORTS_PER_SERVICE_MAX < TORRC_OPTIONS_MAX);
const _: () = assert!(TORRC_DEPTH_MAX <= TORRC_FILES_MAX && TORRC_FILES_MAX <= TORRC_ENTRIES_MAX);

// Relations between the bounds of the crates below.

const _: () = assert!(HYDRA_HOLD_SECONDS_DEFAULT < HYDRA_HARM_SECONDS_MAX);
const _: () = assert!(HYDRA_HOLD_SECONDS_DEFAULT <= HYDRA_HOLD_SECONDS_MAX);
// An upload that hangs is tried again in this time.
const _: () = assert!(
    HYDRA_ALL_UPLOADS_SECONDS_MAX * 1000 > UPLOAD_ATTEMPT_MS_MAX + 2 * UPLOAD_BACKOFF_MS_MIN
);
// There must be a round for a loss for each swap of a burst.
const _: () = assert!(HYDRA_SWAPS_BURST <= LOSS_ROUNDS_BURST);
// There is a round for each swap and for the nodes of each of Roulette's epochs, and with it a
// place for its digests (`PUBLISHED_KEPT_MAX`).
const _: () = assert!(
    HYDRA_SWAPS_PER_HOUR_MAX as u64 + 3600 / ROULETTE_EPOCH_SECONDS_MIN
        <= 3600 / PUBLISH_ROUND_INTERVAL_SECONDS
);

/// Services that may be added at run time, by default. One more is refused.
pub(crate) const ADDED_SERVICES_DEFAULT: usize = 256;
/// The most that `added_services_max` may be.
pub(crate) const ADDED_SERVICES_MAX: usize = 1024;
