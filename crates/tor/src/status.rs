//! What the Tor stack reports about itself: plain values, no types of arti.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// One link to a relay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkStatus {
    /// The stack it belongs to, counted from 0.
    pub stack: u16,
    /// The data core that drives it; `None` while the control core does.
    pub core: Option<u16>,
    /// A number for the relay: equal numbers are the same relay. Never a name or an address.
    pub guard: u64,
    /// Circuits on it that are in use; `None` for a link that was opened only for the directory, or
    /// a moment ago.
    pub circuits: Option<u64>,
    /// Bytes received, TLS included.
    pub bytes_in_total: u64,
    /// Bytes sent, TLS included.
    pub bytes_out_total: u64,
    /// CREATEs that the relay refused, but for those that arti sends ahead; `None` as above.
    pub creates_refused_total: Option<u64>,
}

/// The state of the connection to the Tor network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkStatus {
    /// Why the network cannot be reached, in words; `None` while it can.
    pub trouble: Option<String>,
    /// When the directory is asked for again at the latest (RFC 3339, UTC), while there is none.
    pub next_try_at: Option<String>,
    /// Connections to relays that were established.
    pub connected_total: u64,
    /// Connections to relays that failed.
    pub failed_total: u64,
    /// Bytes received on all links so far, TLS included; closed links count as well.
    #[serde(default)]
    pub bytes_in_total: u64,
    /// Bytes sent on all links so far, as above.
    #[serde(default)]
    pub bytes_out_total: u64,
    /// Circuits that relays refused on all links so far.
    #[serde(default)]
    pub creates_refused_total: u64,
    /// Different relays that were dialled as guards, with a link in the last 24 hours.
    #[serde(default)]
    pub guards_last_day: u64,
    /// Circuits of the native engine that have closed, by cause.
    #[serde(default)]
    pub circuits_closed_total: BTreeMap<String, u64>,
    /// BEGINs that the native engine has refused, since their circuit had all its streams.
    #[serde(default)]
    pub begins_refused_total: u64,
}
