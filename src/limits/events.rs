//! Bounds of the event log, and of the commands that watch a running service.

use super::{ADMIN_ANSWER_BYTES_MAX, EVENT_TEXT_BYTES_MAX, EVENTS_MAX, HTTP_BODY_BYTES_MAX};

// A few megabytes at the most, and one answer on the admin socket even if each byte is escaped.
const _: () = assert!(EVENTS_MAX * EVENT_TEXT_BYTES_MAX * 6 <= ADMIN_ANSWER_BYTES_MAX);

/// Directives of a log's level, in bytes: they come in the body of one request.
pub const LOG_DIRECTIVES_BYTES_MAX: usize = 2048;

const _: () = assert!(LOG_DIRECTIVES_BYTES_MAX < HTTP_BODY_BYTES_MAX);

/// Between two questions of `rustbalance events --follow` and of `rustbalance turbo`.
pub const WATCH_MS: u64 = 1000;

/// How long `rustbalance turbo` waits until as many instances serve as shall serve.
pub const TURBO_SECONDS_WAIT_MAX: u64 = 60;

/// The longest time between two looks of `rustbalance top`.
pub const TOP_SECONDS_MAX: u64 = 60;

/// Characters of a filter that `rustbalance top` takes.
pub const TOP_FILTER_CHARS_MAX: usize = 64;

/// Answers and signals that wait for the loop of `rustbalance top`.
pub const TOP_EVENTS_WAITING_MAX: usize = 8;

/// Lines of one picture of `rustbalance top --once`.
pub const TOP_ONCE_LINES_MAX: usize = 1000;
