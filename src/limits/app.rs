//! Bounds of a process: its drain, its admin socket, an upgrade, cores that hang.

use super::{GUARD_CREATES_PER_SECOND, GUARD_CREATES_RESERVE, SHARE_PAUSE_MS_OLD};

/// After the last stream has closed, the links must be quiet for this long before the end: longer
/// than a slow client takes to acknowledge a window of cells (20 kB/s: 2.5 s).
pub const DRAIN_QUIET_MS: u64 = 3_000;

/// A link that sends no more than this in that time is quiet: it is room for some cells of padding,
/// and less than what a client's acknowledgement releases (31 cells and more).
pub const DRAIN_QUIET_BYTES: u64 = 8 * 600;

/// A request on the admin socket that is no HTTP: its line, or the passphrase behind it.
pub const ADMIN_REQUEST_BYTES_MAX: usize = 4 << 10;

/// One answer, as the client of the socket reads it.
pub const ADMIN_ANSWER_BYTES_MAX: usize = 64 << 20;

/// A connection to the admin socket, from its first byte to the last of the answer.
pub const ADMIN_SECONDS_MAX: u64 = 10;

/// From the moment when a new process asks to take over until its descriptors are published: it
/// gets a directory and builds circuits in this time.
pub const HANDOVER_SECONDS_MAX: u64 = 1_800;

/// Wait for introduction points of every instance before the old process is asked to let go.
pub const HANDOVER_POINTS_SECONDS_MAX: u64 = 60;

/// From the moment when the old process publishes no more until the new one has to have published.
pub const HANDOVER_PUBLISH_SECONDS_MAX: u64 = 120;

/// Connections to the admin socket at the same time.
pub const ADMIN_CONNECTIONS_MAX: usize = 16;

/// Between two tries to have the socket that tells status as OnionBalance does.
pub const SOCKET_RETRY_SECONDS: u64 = 10;

/// How long a data core may poll before it sleeps. A core that polls for longer would hardly sleep.
pub const SPIN_MICROSECONDS_MAX: u32 = 1_000;

/// How long a core may hang before the binary ends the process, so that its supervisor starts it
/// again: longer than systemd's watchdog takes with `WatchdogSec=30`.
pub const CORE_HUNG_SECONDS_MAX: u64 = 60;

/// Checks within that time, in each of which the core has to hang: a process that was stopped for a
/// while (SIGSTOP, a frozen cgroup) misses one.
pub const CORE_HUNG_LOOKS: u32 = 6;

/// How late a guard may notice that the links of an ended process are gone.
pub const SHARE_AFTER_MS: u64 = 3_000;

/// Longest wait of a new process before it opens its first link, for a guard that has just made
/// many circuits.
pub const HANDOVER_REST_MS_MAX: u64 = 15_000;

/// Longest wait for points, and then for uploads, of a new process that has too many to make to be
/// ready sooner at the pace that its guard allows.
pub const HANDOVER_SLOW_SECONDS_MAX: u64 = 600;

/// Longest wait of a new process that has published for its remaining uploads, before the old one
/// drains.
pub const HANDOVER_UPLOADS_SECONDS_MAX: u64 = 60;

const _: () =
    assert!(HANDOVER_POINTS_SECONDS_MAX + HANDOVER_PUBLISH_SECONDS_MAX < HANDOVER_SECONDS_MAX);
const _: () = assert!(CORE_HUNG_LOOKS > 1 && CORE_HUNG_SECONDS_MAX > 2 * 30 / 4);
const _: () = assert!(
    2 * HANDOVER_SLOW_SECONDS_MAX + HANDOVER_UPLOADS_SECONDS_MAX < HANDOVER_SECONDS_MAX
        && HANDOVER_PUBLISH_SECONDS_MAX <= HANDOVER_SLOW_SECONDS_MAX
        && HANDOVER_POINTS_SECONDS_MAX <= HANDOVER_SLOW_SECONDS_MAX
);
// The pause is long enough for the reserve to come back while one process asks.
const _: () = assert!(
    GUARD_CREATES_RESERVE * 1_000 * SHARE_PAUSE_MS_OLD
        <= HANDOVER_REST_MS_MAX * (GUARD_CREATES_PER_SECOND * SHARE_PAUSE_MS_OLD - 1_000)
);
