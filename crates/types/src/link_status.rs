//! The types in which the status report describes the links and the connection to the Tor network.
//! The crate `tor` fills them in, and the crate `admin` shows them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// One link to a relay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
}

/// The state of the connection to the Tor network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
    #[serde(default)]
    pub bytes_in_total: u64,
    /// Bytes sent on all links so far, TLS included; closed links count as well.
    #[serde(default)]
    pub bytes_out_total: u64,
    /// Circuits that relays refused on all links so far.
    #[serde(default)]
    pub creates_refused_total: u64,
    /// The number of distinct guards that had an open link in the last 24 hours.
    #[serde(default)]
    pub guards_last_day: u64,
    /// Circuits of the native circuit engine (ours, not arti's) that have closed, by cause.
    #[serde(default)]
    pub circuits_closed_total: BTreeMap<String, u64>,
    /// BEGINs that the native engine has refused because their circuit had reached its limit of
    /// streams.
    #[serde(default)]
    pub begins_refused_total: u64,
}
