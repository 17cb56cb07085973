//! Formats and parses times, and parses durations.

use std::time::{Duration, SystemTime};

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
