//! The bounds of this crate, and the relations between them.

pub(crate) use rustbalance_admin::limits::*;
pub(crate) use rustbalance_components::limits::*;
pub(crate) use rustbalance_config::limits::*;
pub(crate) use rustbalance_ctor::limits::*;
pub(crate) use rustbalance_node::limits::*;
pub(crate) use rustbalance_onion::limits::*;
pub(crate) use rustbalance_policy::limits::*;
pub(crate) use rustbalance_types::limits::*;
pub(crate) use rustbalance_vault::limits::*;

/// How long a core may hang before the binary ends the process, so that its supervisor starts it
/// again: longer than systemd's watchdog takes with `WatchdogSec=30`.
pub const CORE_HUNG_SECONDS_MAX: u64 = 60;

/// Directives of a log's level, in bytes: they come in the body of one request.
pub const LOG_DIRECTIVES_BYTES_MAX: usize = 2048;

/// Between two polls of `rustbalance events --follow` and of `rustbalance turbo`.
pub const WATCH_MS: u64 = 1000;

/// How long `rustbalance turbo` waits until the wanted number of instances serve.
pub const TURBO_SECONDS_WAIT_MAX: u64 = 60;

/// The longest time between two polls of `rustbalance top`.
pub const TOP_SECONDS_MAX: u64 = 60;

/// Characters of a filter that `rustbalance top` takes.
pub const TOP_FILTER_CHARS_MAX: usize = 64;

/// Answers and signals that wait for the loop of `rustbalance top`.
pub const TOP_EVENTS_WAITING_MAX: usize = 8;

/// Lines of one picture of `rustbalance top --once`.
pub const TOP_ONCE_LINES_MAX: usize = 1000;

/// How long `hydra swap` waits until HSDirs have the descriptor.
pub const HYDRA_SWAP_SECONDS_WAIT_MAX: u64 = 90;

/// Between two polls of `rustbalance upgrade`.
pub(crate) const UPGRADE_POLL_MS: u64 = 100;

/// Between two polls of `rustbalance service add --wait`.
pub(crate) const SERVICE_POLL_MS: u64 = 100;

/// How long `rustbalance upgrade` waits for a new process to appear; then the upgrade has failed.
pub(crate) const UPGRADE_START_SECONDS_MAX: u64 = 30;

/// How long `rustbalance upgrade` waits for the old process to notice a failure.
pub(crate) const UPGRADE_ROLLBACK_SECONDS_MAX: u64 = 5;

/// Reports that `rustbalance upgrade` reads; after these it watches the new process from outside.
pub(crate) const UPGRADE_REPORTS_BYTES_MAX: u64 = 1 << 20;

/// Log lines that wait for the log's reader; lines beyond these are lost.
pub const LOG_LINES_WAITING_MAX: usize = 1024;

/// Bytes of one field of a journal entry; the rest is cut off. A datagram has several fields, and a
/// unix socket takes 200 kB at a time by default (`net.core.wmem_default`).
pub const LOG_FIELD_BYTES_MAX: usize = 32 * 1024;

/// How long an ending process waits for its last lines to be written.
pub const LOG_FLUSH_MS_MAX: u64 = 1000;

const _: () = assert!(CORE_HUNG_POLLS > 1 && CORE_HUNG_SECONDS_MAX > 2 * 30 / 4);
const _: () = assert!(LOG_DIRECTIVES_BYTES_MAX < HTTP_BODY_BYTES_MAX);
