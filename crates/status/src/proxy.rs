//! The proxy's backends, circuits and listeners, and how streams have fared.

use rustbalance_types::histogram::{Durations, Percentiles};
use serde::{Deserialize, Serialize};

/// One backend of one port. Times are RFC 3339, in UTC.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BackendStatus {
    /// The virtual port, or the first port of a range.
    #[serde(rename = "virtual")]
    pub virtual_port: u16,
    /// The last port of a range; `None` for a single port.
    pub virtual_last: Option<u16>,
    /// The backend's address.
    pub address: String,
    /// Whether the backend gets streams.
    pub state: BackendState,
    /// Connections that are open or being made.
    pub open: u64,
    /// Connections that failed.
    pub failed_total: u64,
    /// The result of the last health check: `ok` or the error; `null` if there was no check.
    pub check: Option<String>,
    /// Streams that wait in the port's queue for a free backend.
    pub queued: u32,
    /// Streams that timed out in the port's queue, found it full, or were evicted from it for
    /// another circuit's stream.
    pub queue_refused_total: u64,
    /// Whether neither a stream nor a health check has tried the backend yet.
    pub untried: bool,
    /// Whether the backend has no health check, so that only a stream finds out that it has died.
    pub unchecked: bool,
    /// When the backend last accepted a stream or passed a check.
    pub reached_at: Option<String>,
    /// Whether the backend is down by its checks and still answers, so that it gets the streams
    /// that no other backend can take.
    pub last_resort: bool,
    /// The number of a host name's addresses; `None` for any other backend.
    pub addresses: Option<usize>,
    /// How many of these addresses are up.
    pub addresses_up: Option<usize>,
    /// When [`BackendStatus::state`] last changed, or the backend was configured.
    pub state_since: Option<String>,
    /// Set while the backend accepts connections and does not answer: when the first request
    /// without an answer came.
    pub silent_since: Option<String>,
    /// Why a connection or a health check last failed.
    pub last_error: Option<String>,
    /// When that failure happened.
    pub last_error_at: Option<String>,
    /// Payload from clients, in bytes.
    pub bytes_in_total: u64,
    /// Payload to clients, in bytes.
    pub bytes_out_total: u64,
    /// Streams without an answer: the client had sent bytes, or the backend closed at once.
    pub unanswered_total: u64,
    /// A histogram of how long streams took to connect.
    pub connect_times: Durations,
    /// A histogram of the time from a client's first byte to the backend's first byte. If the
    /// backend sends first, the time begins with the connection.
    pub first_byte_times: Durations,
    /// The percentiles of `connect_times` in the last five minutes; `None` without a stream.
    pub recent_connect: Option<Percentiles>,
    /// The same percentiles of `first_byte_times`.
    pub recent_first_byte: Option<Percentiles>,
}

/// Whether a backend gets streams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum BackendState {
    /// Health checks pass, and the last connection was accepted or none was tried yet.
    #[default]
    Up,
    /// Health checks fail, or the last connection failed.
    Down,
    /// The operator has told the backend to drain: it gets no new streams.
    Draining,
    /// The operator has put the backend into maintenance: it gets no new streams and no checks.
    Maintenance,
}

/// Counters of circuit limits and verdicts, for all circuits of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CircuitsStatus {
    /// Circuits that are preferred now.
    pub preferred: u64,
    /// Circuits that are banned now.
    pub banned: u64,
    /// Streams that were refused because their circuit was at its limit of open streams.
    pub refused_streams_total: u64,
    /// Streams that were refused because their circuit exceeded its rate of new streams.
    pub refused_rate_total: u64,
    /// Streams that were refused because their circuit is banned.
    pub refused_banned_total: u64,
    /// Streams that were ended because their circuit exceeded its rate of bytes.
    pub ended_bytes_total: u64,
    /// Streams that were ended because the operator banned or closed their circuit.
    pub ended_operator_total: u64,
    /// Streams that asked for a port that is not served.
    pub unknown_ports_total: u64,
    /// Circuits whose verdict and rate limit state were evicted from the full table of circuits.
    pub forgotten_total: u64,
    /// Streams and verdicts whose circuit found no room in the table, because it was full of banned
    /// circuits. Such streams share the limits of one circuit, and such verdicts are refused.
    pub not_remembered_total: u64,
}

/// How the accepted streams of a service have fared, at all its backends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AnswersStatus {
    /// Streams whose client has got a byte.
    pub answered_total: u64,
    /// Streams without an answer: the client had sent bytes, or the backend closed at once.
    pub unanswered_total: u64,
    /// The other streams that their backend or a limit has cut.
    pub interrupted_total: u64,
    /// Streams that had no answer two seconds after their client's latest byte.
    pub late_total: u64,
    /// Streams that did not end in good order, by cause.
    pub cut: CutsStatus,
    /// When a stream last got its first byte (RFC 3339, UTC).
    pub last_at: Option<String>,
}

/// Counts the streams that did not end in good order. A client that ends its stream before the
/// answer is complete has not cut it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CutsStatus {
    /// The client's circuit closed, or its connection was reset, before it had ended the stream.
    pub client_total: u64,
    /// The backend reset its connection, or ended it while bytes for it were waiting.
    pub backend_total: u64,
    /// The stream was idle for too long.
    pub timeout_total: u64,
    /// The circuit exceeded its rate of bytes, or was banned.
    pub limit_total: u64,
    /// RustBalance gave the stream up, such as for lack of memory.
    pub dropped_total: u64,
}

impl CutsStatus {
    /// Returns each cause's name with its count.
    pub fn by_cause(&self) -> [(&'static str, u64); 5] {
        [
            ("client", self.client_total),
            ("backend", self.backend_total),
            ("timeout", self.timeout_total),
            ("limit", self.limit_total),
            ("dropped", self.dropped_total),
        ]
    }
}

/// One listener: a socket on which other programs, such as C tor, bring clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ListenStatus {
    /// The listener's address.
    pub address: String,
    /// The service whose backends serve its clients.
    pub service: String,
    /// Whether its socket was passed to the process, for example by systemd.
    pub passed: bool,
    /// Connections that were accepted.
    pub accepted_total: u64,
    /// PROXY headers that were wrong, or did not come in time.
    pub headers_refused_total: u64,
    /// Connections that were handed to another core.
    pub handed_off_total: u64,
    /// Connections that the accepting core kept because the other core's queue was full.
    pub handoff_full_total: u64,
    /// Streams that are open.
    pub streams_open: u64,
    /// Streams that were accepted.
    pub streams_total: u64,
    /// Streams that were refused.
    pub streams_refused_total: u64,
    /// Payload from clients, in bytes.
    pub bytes_in_total: u64,
    /// Payload to clients, in bytes.
    pub bytes_out_total: u64,
}
