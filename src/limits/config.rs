//! Bounds of what can be configured, and defaults.

use super::{BACKEND_CONNECT_SECONDS_DEFAULT, INTRO_POINTS_DEFAULT, STREAMS_PER_CIRCUIT_DEFAULT};

/// A configuration file.
pub const CONFIG_FILE_BYTES_MAX: usize = 1 << 20;

/// A file of the state directory. The largest are arti's guards, and the digests of descriptors.
pub(crate) const STATE_FILE_BYTES_MAX: usize = 64 << 20;

/// A file that holds one line, such as an onion address.
pub(crate) const LINE_FILE_BYTES_MAX: usize = 4096;

/// Problems of a configuration that are printed; the others are counted.
pub(crate) const PROBLEMS_PRINTED_MAX: usize = 50;

/// Lists and maps within each other in a YAML file: OnionBalance's has four.
pub const YAML_DEPTH_MAX: usize = 16;

/// `[[service.port]]` tables of one service.
pub const PORTS_PER_SERVICE_MAX: usize = 256;

/// Backends of one port.
pub const BACKENDS_PER_PORT_MAX: usize = 256;

/// Characters in a service's name, which is part of file names in the state directory.
pub const SERVICE_NAME_CHARS_MAX: usize = 64;

/// CPUs that can be named: the kernel's `cpu_set_t` has this many bits.
pub const CPU_NUMBER_MAX: u16 = 1023;

/// Introduction points that each instance keeps, unless configured (C tor: 3).
pub const INTRO_POINTS_PER_INSTANCE_DEFAULT: u8 = 3;

/// INTRODUCE2 in a burst where only the rate is configured (C tor:
/// `HiddenServiceEnableIntroDoSBurstPerSec`).
pub const INTRO_DOS_BURST_DEFAULT: u32 = 200;

/// Largest rate and burst that the DoS extension takes (rend-spec-v3, EST_INTRO_DOS_EXT).
pub const INTRO_DOS_MAX: u32 = i32::MAX as u32;

/// Streams for a circuit that can be configured at most (the stream id has 16 bits, and 0 is none).
pub const STREAMS_PER_CIRCUIT_MAX: u32 = 65_535;

/// Largest weight of a backend.
pub const BACKEND_WEIGHT_MAX: u16 = 100;

/// Largest number of connections of a backend that can be configured.
pub const BACKEND_CONNECTIONS_MAX: u32 = 1_000_000;

/// Streams of a port that may wait for a connection, unless configured.
pub const BACKEND_QUEUE_DEFAULT: u32 = 1024;

/// Most that can be configured: each stream that waits holds a stream of a client's circuit.
pub const BACKEND_QUEUE_MAX: u32 = 65_536;

/// How long each may wait, unless configured: a Tor client has waited for seconds by then.
pub const BACKEND_QUEUE_SECONDS_DEFAULT: u64 = 10;

/// Time from one health check to the next, unless configured (HAProxy's `inter`).
pub const CHECK_INTERVAL_SECONDS_DEFAULT: u64 = 2;

/// Longest that can be configured.
pub const CHECK_INTERVAL_SECONDS_MAX: u64 = 3600;

/// Time for the answer to a health check, unless configured.
pub const CHECK_TIMEOUT_SECONDS_DEFAULT: u64 = 2;

/// Good checks until a backend is up, unless configured (HAProxy's `rise`).
pub const CHECK_RISE_DEFAULT: u32 = 2;

/// Bad checks until a backend is down, unless configured (HAProxy's `fall`).
pub const CHECK_FALL_DEFAULT: u32 = 3;

/// Most checks in a row that can be asked for.
pub const CHECK_RISE_FALL_MAX: u32 = 100;

/// Longest slow start that can be configured.
pub const BACKEND_SLOW_START_SECONDS_MAX: u64 = 3600;

/// Longest wait for a backend that can be configured. A Tor client gives up a BEGIN earlier.
pub const BACKEND_CONNECT_SECONDS_MAX: u64 = 120;

/// How long open streams are served after SIGTERM, unless configured: below the 90 seconds after
/// which systemd kills.
pub const DRAIN_SECONDS_DEFAULT: u64 = 30;

/// Longest drain that can be configured.
pub const DRAIN_SECONDS_MAX: u64 = 3600;

/// Part of the machine's or the cgroup's memory that the process may hold, unless configured.
pub const MEMORY_PERCENT_DEFAULT: u8 = 75;

/// Smallest budget that can be configured: an instance holds more than this without a client.
pub const MEMORY_BYTES_MIN: u64 = 32 << 20;

/// Bytes in the path of a unix socket: `sun_path` has 108 with the final NUL (unix(7)).
pub const UNIX_SOCKET_PATH_BYTES_MAX: usize = 107;

const _: () = assert!(INTRO_POINTS_PER_INSTANCE_DEFAULT <= INTRO_POINTS_DEFAULT);
const _: () = assert!(STREAMS_PER_CIRCUIT_DEFAULT <= STREAMS_PER_CIRCUIT_MAX);
const _: () = assert!(BACKEND_CONNECT_SECONDS_DEFAULT <= BACKEND_CONNECT_SECONDS_MAX);
const _: () = assert!(DRAIN_SECONDS_DEFAULT <= DRAIN_SECONDS_MAX);
const _: () = assert!(INTRO_DOS_BURST_DEFAULT <= INTRO_DOS_MAX);
