//! The time of an event. The publisher's loop reads the monotonic clock and the wall clock once for
//! each event, and passes both times to the code that handles the event.

use std::time::{Instant, SystemTime};

/// The time, by both clocks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    /// The monotonic clock, for timers.
    pub(super) instant: Instant,
    /// The wall clock, which the Tor network uses.
    pub(super) wall: SystemTime,
}

impl Now {
    /// Returns the seconds since the Unix epoch, by the wall clock.
    pub(super) fn seconds(self) -> u64 {
        let since = self.wall.duration_since(SystemTime::UNIX_EPOCH);
        since.map_or(0, |since| since.as_secs())
    }
}
