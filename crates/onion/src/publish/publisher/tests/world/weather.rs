//! The faults and changes that a simulated service meets.

use std::time::Duration;

/// What happens, and how often.
#[derive(Clone, Copy)]
pub(crate) struct Weather {
    /// Of a hundred uploads, so many do not reach their HSDir.
    pub(in super::super) uploads_fail: u32,
    /// Of a hundred uploads, so many reach their HSDir, and the receipt is lost.
    pub(in super::super) receipts_lost: u32,
    /// Of a thousand relays, so many are missing in an hour's directory.
    pub(in super::super) relays_missing: u32,
    /// The longest time between two changes of points, if there are any.
    pub(in super::super) points_change: Option<Duration>,
    /// The longest time between two hand-overs, if there are any.
    pub(in super::super) hand_overs: Option<Duration>,
    /// The longest time between two spans without a directory, if there are any.
    pub(in super::super) outages: Option<Duration>,
}

/// No events but the passing of time.
pub(crate) const QUIET: Weather = Weather {
    uploads_fail: 0,
    receipts_lost: 0,
    relays_missing: 0,
    points_change: None,
    hand_overs: None,
    outages: None,
};

/// All kinds of events.
pub(crate) const STORM: Weather = Weather {
    uploads_fail: 15,
    receipts_lost: 5,
    relays_missing: 5,
    points_change: Some(Duration::from_secs(2 * 3600)),
    hand_overs: Some(Duration::from_secs(6 * 3600)),
    outages: Some(Duration::from_secs(9 * 3600)),
};
