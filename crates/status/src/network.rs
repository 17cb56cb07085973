//! The connection to the Tor network: links and the consensus.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The state of the connection to the Tor network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NetworkStatus {
    /// A message that explains why the network cannot be reached; `None` while it can.
    pub trouble: Option<String>,
    /// While there is no directory: the time by which its download will be tried again (RFC 3339,
    /// UTC).
    pub next_try_at: Option<String>,
    /// Connections to relays that were established.
    pub connected_total: u64,
    /// Connections to relays that failed.
    pub failed_total: u64,
    /// Bytes received on all links so far, TLS included; closed links count as well.
    pub bytes_in_total: u64,
    /// Bytes sent on all links so far, TLS included; closed links count as well.
    pub bytes_out_total: u64,
    /// Circuits that relays refused on all links so far.
    pub creates_refused_total: u64,
    /// The number of distinct guards that had an open link in the last 24 hours.
    pub guards_last_day: u64,
    /// Circuits of the native circuit engine (ours, not arti's) that have closed, by cause.
    pub circuits_closed_total: BTreeMap<String, u64>,
    /// BEGINs that the native engine has refused because their circuit had reached its limit of
    /// streams.
    pub begins_refused_total: u64,
    /// The subprotocols that the consensus recommends or requires, and that this version lacks.
    pub missing_protocols: Option<String>,
    /// Answers of directory caches that were refused as forged, malformed or out of date.
    #[serde(default)]
    pub directory_refusals_total: u64,
    /// What the last such answer was.
    #[serde(default)]
    pub last_directory_refusal: Option<String>,
    /// When it came (RFC 3339, UTC).
    #[serde(default)]
    pub last_directory_refusal_at: Option<String>,
}

/// One link to a relay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LinkStatus {
    /// The number of the Tor stack that the link belongs to, counted from 0.
    pub stack: u16,
    /// The data core that runs the link; `None` while the control core runs it.
    pub core: Option<u16>,
    /// A number that stands for the relay without revealing its name or address. Links to the same
    /// relay have the same number.
    pub guard: u64,
    /// The number of circuits in use on the link. `None` if the link was opened only to fetch the
    /// directory, or has only just opened.
    pub circuits: Option<u64>,
    /// Bytes received, TLS included.
    pub bytes_in_total: u64,
    /// Bytes sent, TLS included.
    pub bytes_out_total: u64,
    /// CREATEs that the relay has refused, not counting circuits that arti builds in advance.
    /// `None` in the same cases as `circuits`.
    pub creates_refused_total: Option<u64>,
    /// The link's serial number. Links are numbered in the order in which they open.
    pub number: u64,
    /// `guard` once the relay was asked for a circuit of several hops, `directory` if it was asked
    /// only for the directory, and `None` before either.
    pub purpose: Option<String>,
    /// Bytes received a second, in about the last half minute.
    pub bytes_in_per_second: Option<u64>,
    /// Bytes sent a second, in the same time.
    pub bytes_out_per_second: Option<u64>,
    /// Whether the link carries less than clients ask for: for ten seconds, their bytes have waited
    /// over a second for it.
    pub full: bool,
    /// The link's part of the process's `answers_abandoned_total`.
    pub answers_abandoned_total: u64,
}

/// The age of the newest consensus, Tor's list of relays.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ConsensusStatus {
    /// Seconds since the consensus was made. On the public network it expires after three hours.
    pub age_s: u64,
    /// When it expires (RFC 3339, UTC).
    pub valid_until: String,
}
