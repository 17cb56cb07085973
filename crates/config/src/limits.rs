//! The limits and defaults of the configuration's keys, and compile-time checks of the relations
//! between them.
//!
//! Names in backticks, such as `queue_max`, are keys of the configuration file.
//!
//! A *remote* instance is a C tor on another machine.

pub(crate) use rustbalance_ctor::limits::*;
pub(crate) use rustbalance_onion::limits::*;
pub(crate) use rustbalance_policy::limits::*;
pub(crate) use rustbalance_proxy::limits::*;
pub(crate) use rustbalance_tor::limits::*;
pub(crate) use rustbalance_types::limits::*;
pub(crate) use rustbalance_vault::limits::*;

// The file and the process.

/// The maximum size of a configuration file.
pub const CONFIG_FILE_BYTES_MAX: usize = 1 << 20;

/// The most master addresses of a service. Each adds three subcredentials, and every introduction
/// is tried with all of them.
pub(crate) const MASTER_ADDRESSES_MAX: usize = 16;

/// The default time for which open streams are served after SIGTERM. It is below the 90 seconds
/// after which systemd kills the process.
pub(crate) const DRAIN_SECONDS_DEFAULT: u64 = 30;

/// The longest `drain_s`: the time for which open streams are served after SIGTERM.
pub(crate) const DRAIN_SECONDS_MAX: u64 = 3600;

/// The smallest configurable memory budget. Even an idle instance uses more memory than this.
pub(crate) const MEMORY_BYTES_MIN: u64 = 32 << 20;

/// The highest configurable CPU number: the kernel's `cpu_set_t` has 1024 bits.
pub(crate) const CPU_NUMBER_MAX: u16 = 1023;

/// The largest `spin_us`: how long an idle thread that carries clients polls for work before it
/// sleeps. With a larger value, the thread would hardly ever sleep.
pub(crate) const SPIN_MICROSECONDS_MAX: u32 = 1_000;

/// The highest `[turbo] bandwidth_mbit`.
pub(crate) const BANDWIDTH_MBIT_MAX: u32 = 100_000;

/// The largest `warn_days`: how many days before a service's credentials expire the log warns.
/// Credentials are the keys for publishing in some time periods, without the master key.
pub(crate) const CREDENTIALS_WARN_DAYS_MAX: u64 = 366;

/// The largest `stored_periods`: the number of time periods for which a service with an encrypted
/// key file stores credentials on disk.
pub(crate) const STORED_PERIODS_MAX: u32 = 30;

/// The longest duration that a key of `[defence]` accepts: a year.
pub(crate) const DEFENCE_SECONDS_MAX: u64 = 365 * 24 * 3600;

const _: () = assert!(DRAIN_SECONDS_DEFAULT <= DRAIN_SECONDS_MAX);

// Services.

/// The maximum length of a service's name, which is part of file names in the state directory.
pub const SERVICE_NAME_CHARS_MAX: usize = 64;

/// The default of `added_services_max`: the number of services that may be added at run time.
pub const ADDED_SERVICES_DEFAULT: usize = 256;
/// The largest `added_services_max`.
pub(crate) const ADDED_SERVICES_MAX: usize = 1024;

/// The maximum number of `[[service.port]]` tables of one service.
pub const PORTS_PER_SERVICE_MAX: usize = 256;

/// The default burst of INTRODUCE2 cells if only the rate is configured (C tor:
/// `HiddenServiceEnableIntroDoSBurstPerSec`).
pub(crate) const INTRO_DOS_BURST_DEFAULT: u32 = 200;

/// Largest rate and burst that the DoS extension takes (rend-spec-v3, EST_INTRO_DOS_EXT).
pub const INTRO_DOS_MAX: u32 = i32::MAX as u32;

/// The highest `queue_rate` of `[service.pow]`.
pub(crate) const POW_QUEUE_RATE_MAX: u32 = 1_000_000;

/// The largest `streams_per_circuit_max`: a stream ID has 16 bits, and 0 is reserved.
pub(crate) const STREAMS_PER_CIRCUIT_MAX: u32 = 65_535;

/// The largest configurable rate and burst of a circuit, in streams or bytes.
pub(crate) const CIRCUIT_RATE_MAX: u64 = 1 << 40;

/// The shortest `verify_interval_s`: the time between two checks of which descriptors the service's
/// HSDirs hold. The check is off by default. No other software queries all HSDirs of a service, so
/// the check reveals that the service runs RustBalance.
pub const VERIFY_SECONDS_MIN: u64 = 60;

/// The longest `verify_interval_s`.
pub const VERIFY_SECONDS_MAX: u64 = 24 * 3600;

/// The shortest `theft_check_s`: the time between two checks for a stolen key. The check asks one
/// HSDir whether it holds a descriptor that is signed with the key but was not published here.
pub(crate) const THEFT_CHECK_SECONDS_MIN: u64 = 60;

/// The longest `theft_check_s`.
pub(crate) const THEFT_CHECK_SECONDS_MAX: u64 = 7 * 24 * 3600;

/// Largest weight of a remote instance.
pub(crate) const REMOTE_WEIGHT_MAX: u16 = 100;

/// The smallest `remote_interval_min_s` that causes no warning. That key is the shortest time
/// between two polls of a remote instance, and each poll builds some circuits.
pub(crate) const REMOTE_INTERVAL_SECONDS_CALM_MIN: u64 = 15;

/// The longest time between two fetches of a remote instance's descriptor. It is well below the
/// three hours after which HSDirs forget a descriptor.
pub(crate) const REMOTE_INTERVAL_SECONDS_MAX: u64 = 3600;

const _: () = assert!(STREAMS_PER_CIRCUIT_DEFAULT <= STREAMS_PER_CIRCUIT_MAX);
const _: () = assert!(INTRO_DOS_BURST_DEFAULT <= INTRO_DOS_MAX);
const _: () = assert!(REMOTE_INTERVAL_SECONDS_MAX_DEFAULT <= REMOTE_INTERVAL_SECONDS_MAX);
const _: () = assert!(REMOTE_INTERVAL_SECONDS_CALM_MIN <= REMOTE_INTERVAL_SECONDS_MIN_DEFAULT);
const _: () = assert!(THEFT_CHECK_SECONDS_DEFAULT >= THEFT_CHECK_SECONDS_MIN);
const _: () = assert!(THEFT_CHECK_SECONDS_DEFAULT <= THEFT_CHECK_SECONDS_MAX);

// Backends and listeners.

/// The largest `connections_max` of a backend.
pub(crate) const BACKEND_CONNECTIONS_MAX: u32 = 1_000_000;

/// The largest `queue_max`: the number of streams that may wait for a free backend connection. Each
/// of them stays open on its client's circuit while it waits.
pub(crate) const BACKEND_QUEUE_MAX: u32 = 65_536;

/// The longest `slow_start_s`: the time in which a recovered backend grows to its full weight.
pub(crate) const BACKEND_SLOW_START_SECONDS_MAX: u64 = 3600;

/// The longest configurable wait for a backend. A Tor client times out its BEGIN before that.
pub const BACKEND_CONNECT_SECONDS_MAX: u64 = 120;

/// The longest `idle_timeout_s` and `half_close_timeout_s`: a day.
pub(crate) const STREAM_IDLE_SECONDS_MAX: u64 = 24 * 3600;

/// Time from one health check to the next, unless configured (HAProxy's `inter`).
pub(crate) const CHECK_INTERVAL_SECONDS_DEFAULT: u64 = 2;

/// The longest configurable time between two health checks.
pub(crate) const CHECK_INTERVAL_SECONDS_MAX: u64 = 3600;

/// The default timeout of a health check.
pub(crate) const CHECK_TIMEOUT_SECONDS_DEFAULT: u64 = 2;

/// The default number of passed checks in a row that mark a backend as up (HAProxy's `rise`).
pub(crate) const CHECK_RISE_DEFAULT: u32 = 2;

/// The default number of failed checks in a row that mark a backend as down (HAProxy's `fall`).
pub(crate) const CHECK_FALL_DEFAULT: u32 = 3;

/// The largest `rise` and `fall`.
pub(crate) const CHECK_RISE_FALL_MAX: u32 = 100;

/// How long an instance must be unhealthy before other instances supply its share of the published
/// introduction points. An instance is unhealthy if it is overloaded, or if no backend is up. The
/// time is longer than a backend needs to restart.
pub const HEALTH_MS: u64 = 10_000;

/// The longest configurable time between two look-ups of a backend's name.
pub(crate) const RESOLVE_SECONDS_MAX: u64 = 24 * 3600;

/// The maximum number of names in a port's `allow_hostnames`.
pub(crate) const ALLOWED_NAMES_MAX: usize = 256;

/// The maximum length of a host name (RFC 1035, section 2.3.4, without the final dot).
pub const HOST_NAME_CHARS_MAX: usize = 253;

/// The default listen(2) backlog for each listener and core. The kernel caps it at
/// `net.core.somaxconn` (4096 by default).
pub const LISTEN_BACKLOG_DEFAULT: u32 = 4096;

/// The largest configurable listen(2) backlog.
pub(crate) const LISTEN_BACKLOG_MAX: u32 = 65_535;

/// The maximum number of `[[listen]]` tables.
pub(crate) const LISTENS_MAX: usize = 64;

const _: () = assert!(BACKEND_CONNECT_SECONDS_DEFAULT <= BACKEND_CONNECT_SECONDS_MAX);
const _: () = assert!(BACKEND_CONNECT_SECONDS_MAX <= BACKEND_ATTEMPTS_SECONDS_MAX);
const _: () = assert!(ONION_CONNECT_SECONDS_DEFAULT <= BACKEND_CONNECT_SECONDS_MAX);
const _: () = assert!(ONION_CHECK_SECONDS_DEFAULT <= BACKEND_CONNECT_SECONDS_MAX);
// A backend that has refused a stream is probed again before the instances count as unhealthy.
const _: () = assert!(BACKEND_RETRY_MS < HEALTH_MS);
// The hold time (`hold_s`) is how long a high rate must last to count as a flood. Hydra detects a
// steady flood within twice the hold time. Twice the longest hold time equals `HEALTH_MS`. So Hydra
// reacts to a flood before the flooded instance counts as unhealthy.
const _: () = assert!(HYDRA_HOLD_SECONDS_MAX == HEALTH_MS / 2000);

// The cluster.

/// The longest `rotation_s`: how long a node is the publisher before another node takes over.
pub(crate) const CLUSTER_ROTATION_SECONDS_MAX: u64 = 86_400;

/// The longest `island_after_s`, `refound_after_s` and `evict_s`. These keys set how long a node
/// waits for nodes that it cannot reach.
pub(crate) const CLUSTER_WAIT_SECONDS_MAX: u64 = 86_400;

/// The largest weight of a node in the random choice of the publisher.
pub(crate) const CLUSTER_WEIGHT_MAX: u16 = 100;

/// How long Roulette publishes one selection of nodes, unless configured.
pub(crate) const ROULETTE_EPOCH_SECONDS_DEFAULT: u64 = 600;

/// The default number of nodes that Roulette publishes at a time.
pub(crate) const ROULETTE_DRAW_DEFAULT: u16 = 3;

/// The largest `draw`: the number of nodes that Roulette publishes at a time. Roulette makes a
/// selection only if the cluster has at least twice `draw` nodes.
pub(crate) const ROULETTE_DRAW_MAX: u16 = CLUSTER_MEMBERS_MAX as u16 / 2;

// Managed C tor daemons.

/// The room that a unix socket's path must leave for a suffix. The socket is first bound under a
/// temporary name, which is its path followed by a dot and a process ID.
pub(crate) const SOCKET_SUFFIX_BYTES_MAX: usize = 8;

// Relations between the limits of the crates that this crate depends on.

// The default hold time is shorter than the window in which Hydra measures the harm of a flood.
const _: () = assert!(HYDRA_HOLD_SECONDS_DEFAULT < HYDRA_HARM_SECONDS_MAX);
const _: () = assert!(HYDRA_HOLD_SECONDS_DEFAULT <= HYDRA_HOLD_SECONDS_MAX);
// After a swap, Hydra waits for the HSDirs to accept the new descriptors. An upload that hangs must
// be retried before that wait ends.
const _: () = assert!(
    HYDRA_ALL_UPLOADS_SECONDS_MAX * 1000 > UPLOAD_ATTEMPT_MS_MAX + 2 * UPLOAD_BACKOFF_MS_MIN
);
// Rounds are rate-limited, but `LOSS_ROUNDS_BURST` rounds may follow each other quickly when
// instances are lost. Each swap removes an instance from the descriptor, and needs one such round.
// The swaps of a burst follow each other without a pause.
const _: () = assert!(HYDRA_SWAPS_BURST <= HYDRA_NODE_SWAPS_BURST_MAX);
const _: () = assert!(HYDRA_NODE_SWAPS_BURST_MAX <= LOSS_ROUNDS_BURST);
// The rate limit on rounds must allow a round for each swap and each Roulette epoch in an hour.
// A service also keeps a list of the descriptors that it has published. The size of that list
// (`PUBLISHED_KEPT_MAX`) follows from the same rate limit, so the list has room for these rounds.
const _: () = assert!(
    HYDRA_SWAPS_PER_HOUR_MAX as u64 + 3600 / ROULETTE_EPOCH_SECONDS_MIN
        <= 3600 / PUBLISH_ROUND_INTERVAL_SECONDS
);
