//! Reads the system's clocks, and formats and parses times and durations. No other code may read a
//! clock: `clippy.toml` bans the direct calls.
//!
//! | function | can be set | counts a suspend | use it for |
//! |---|---|---|---|
//! | [`now`], [`since`] | no | no | timeouts and durations |
//! | [`boot_time`] | no | yes | leases, which expire while the machine sleeps |
//! | [`wall`], [`unix_time`], [`unix_ms`] | yes | yes | dates in documents, files and messages |
//!
//! Logic that a test should drive takes the time as an argument. Code that runs for each cell uses
//! a data core's last reading of [`now`], from `runtime::time::cached_now`.

use std::time::{Duration, Instant, SystemTime};

use nix::time::{ClockId, clock_gettime};

/// The clocks of a test that runs in virtual time.
#[derive(Clone, Copy)]
pub struct SimulatedClocks {
    /// Replaces [`now`].
    pub now: fn() -> Instant,
    /// Replaces [`boot_time`].
    pub boot_time: fn() -> Duration,
    /// Replaces [`wall`].
    pub wall: fn() -> SystemTime,
}

#[cfg(feature = "testing")]
thread_local! {
    static SIMULATED: std::cell::Cell<Option<SimulatedClocks>> =
        const { std::cell::Cell::new(None) };
}

/// Makes this thread read `clocks` in place of the system's.
#[cfg(feature = "testing")]
pub fn simulate(clocks: SimulatedClocks) {
    SIMULATED.set(Some(clocks));
}

/// Returns the clocks that replace the system's on this thread. Only tests have any.
#[inline]
pub fn simulated() -> Option<SimulatedClocks> {
    #[cfg(feature = "testing")]
    return SIMULATED.get();
    #[cfg(not(feature = "testing"))]
    None
}

/// Reads the monotonic clock.
#[inline]
#[expect(clippy::disallowed_methods, reason = "this is the one clock")]
pub fn now() -> Instant {
    simulated().map_or_else(Instant::now, |clocks| (clocks.now)())
}

/// Returns the time from `earlier` until [`now`], or zero if `earlier` is in the future.
#[inline]
pub fn since(earlier: Instant) -> Duration {
    now().saturating_duration_since(earlier)
}

/// Returns the time since the machine's boot (`CLOCK_BOOTTIME`).
pub fn boot_time() -> Duration {
    if let Some(clocks) = simulated() {
        return (clocks.boot_time)();
    }
    // The call does not fail: Linux has had this clock since 2.6.39.
    clock_gettime(ClockId::CLOCK_BOOTTIME).map(Duration::from).unwrap_or_default()
}

/// Reads the wall clock.
#[inline]
#[expect(clippy::disallowed_methods, reason = "this is the one clock")]
pub fn wall() -> SystemTime {
    simulated().map_or_else(SystemTime::now, |clocks| (clocks.wall)())
}

/// Returns the [`wall`] clock as the time since 1970, or zero if it is set to an earlier date.
pub fn unix_time() -> Duration {
    wall().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

/// Returns [`unix_time`] in milliseconds.
pub fn unix_ms() -> u64 {
    u64::try_from(unix_time().as_millis()).unwrap_or(u64::MAX)
}

/// Format a time as RFC 3339, in UTC and whole seconds.
pub fn rfc3339(time: SystemTime) -> String {
    humantime::format_rfc3339_seconds(time).to_string()
}

/// Parse a time that [`rfc3339`] has formatted; returns seconds since the Unix epoch.
pub fn unix_seconds(text: &str) -> Option<u64> {
    let time = humantime::parse_rfc3339(text).ok()?;
    Some(time.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_secs())
}

/// The error of [`length`]: the text is not a duration (a length of time).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}; write a number with its unit, as in 10m")]
pub struct NoLength(String);

/// Parse a duration as people write it: `10m`, `1h 30m`.
///
/// # Errors
/// [`NoLength`].
pub fn length(text: &str) -> Result<Duration, NoLength> {
    humantime::parse_duration(text).map_err(|error| NoLength(error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::{length, rfc3339, unix_seconds};

    #[test]
    fn a_time_is_written_in_whole_seconds_of_utc() {
        let time = SystemTime::UNIX_EPOCH + Duration::from_millis(1_000_000_000_999);
        assert_eq!(rfc3339(time), "2001-09-09T01:46:40Z");
        assert_eq!(unix_seconds(&rfc3339(time)), Some(1_000_000_000));
        assert_eq!(unix_seconds("yesterday"), None);
        assert_eq!(length("10m"), Ok(Duration::from_secs(600)));
        assert!(length("soon").is_err());
    }
}
