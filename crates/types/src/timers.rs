//! Lets an end-to-end test shorten long waits.
//!
//! In a build with the feature `fault-injection`, which no release has,
//! `RUSTBALANCE_TEST_TIMERS_DIVISOR=N` divides by N every wait that is passed to [`shortened`].
//! These are long waits that a test would only sit through, such as the pause between rounds of
//! descriptor uploads, or between two checks for a stolen key. Timeouts and a cluster's leases are
//! never shortened, because a busy machine needs their full length.

use std::time::Duration;

/// Returns `wait`, divided by the test divisor if one is set.
pub fn shortened(wait: Duration) -> Duration {
    #[cfg(feature = "fault-injection")]
    let wait = divided(wait, std::env::var("RUSTBALANCE_TEST_TIMERS_DIVISOR").ok().as_deref());
    wait
}

/// Returns `wait / divisor`, or `wait` unchanged if `divisor` is not a number above 0.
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
