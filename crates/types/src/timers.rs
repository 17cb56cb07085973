//! The waits that an end-to-end test may shorten.
//!
//! In a build with the feature `fault-injection`, which no release has,
//! `RUSTBALANCE_TEST_TIMERS_DIVISOR=N` divides each of them by N. They are the waits of a minute or
//! so that a test would only sit through: the pace of rounds of uploads, and the time between two
//! theft checks. No time-out and no lease is among them, since a busy machine needs all of those.

use std::time::Duration;

/// How long such a wait takes in this process.
pub fn shortened(wait: Duration) -> Duration {
    #[cfg(feature = "fault-injection")]
    let wait = divided(wait, std::env::var("RUSTBALANCE_TEST_TIMERS_DIVISOR").ok().as_deref());
    wait
}

/// `wait` as it is, unless `divisor` is a number above 0.
#[cfg(feature = "fault-injection")]
fn divided(wait: Duration, divisor: Option<&str>) -> Duration {
    divisor.and_then(|divisor| wait.checked_div(divisor.parse().ok()?)).unwrap_or(wait)
}

#[cfg(all(test, feature = "fault-injection"))]
mod tests {
    use super::{Duration, divided};

    #[test]
    fn only_a_number_above_zero_shortens_a_wait() {
        let minute = Duration::from_secs(60);
        assert_eq!(divided(minute, Some("4")), Duration::from_secs(15));
        for divisor in [None, Some(""), Some("0"), Some("-4"), Some("fast")] {
            assert_eq!(divided(minute, divisor), minute, "{divisor:?}");
        }
    }
}
