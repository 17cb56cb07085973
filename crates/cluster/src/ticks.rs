//! Aligns the wake-ups of a node's polling loops, and detects jumps of the wall clock.

use std::time::Duration;

use rustbalance_types::clock;

use crate::limits::{CLUSTER_CLOCK_JUMP_SECONDS, CLUSTER_POLL_MS};

/// Returns the time until [`clock::boot_time`] reaches the next multiple of `interval`. Polling
/// loops sleep for this time, so that their wake-ups coincide and their thread wakes less often.
pub fn until_next(interval: Duration) -> Duration {
    until_next_after(clock::boot_time(), interval)
}

fn until_next_after(now: Duration, interval: Duration) -> Duration {
    let elapsed = now.as_nanos() % interval.as_nanos().max(1);
    interval.saturating_sub(Duration::from_nanos(u64::try_from(elapsed).unwrap_or_default()))
}

/// Completes when the wall clock jumps, as it does when a virtual machine resumes from a snapshot.
/// [`clock::boot_time`] does not count the time that the machine has spent in the snapshot.
pub(crate) async fn wall_clock_jump() {
    let mut booted_at = None;
    loop {
        let wall = clock::unix_time();
        let since_boot = clock::boot_time();
        if is_jump(booted_at.replace(wall.saturating_sub(since_boot)), wall, since_boot) {
            return;
        }
        tokio::time::sleep(until_next(Duration::from_millis(CLUSTER_POLL_MS))).await;
    }
}

/// Whether the wall clock has jumped. `wall - since_boot` is the date of the boot, which stays
/// constant unless the wall clock jumps. `booted_at` is that date as the previous poll computed it.
fn is_jump(booted_at: Option<Duration>, wall: Duration, since_boot: Duration) -> bool {
    let tolerance = Duration::from_secs(CLUSTER_CLOCK_JUMP_SECONDS);
    booted_at.is_some_and(|before| before.abs_diff(wall.saturating_sub(since_boot)) > tolerance)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{is_jump, until_next_after};

    #[test]
    fn all_that_polls_each_quarter_of_a_second_does_at_the_same_moment() {
        let (ms, each) = (Duration::from_millis, Duration::from_millis(250));
        for (now, wait) in [(0, 250), (1, 249), (249, 1), (250, 250), (100_100, 150)] {
            assert_eq!(until_next_after(ms(now), each), ms(wait), "{now}");
        }
        assert_eq!(until_next_after(ms(7), Duration::ZERO), Duration::ZERO);
    }

    #[test]
    fn a_snapshot_is_told_from_sleep_and_from_a_clock_that_is_set_a_little() {
        let at = Duration::from_secs;
        let booted_at = Some(at(1_000_000));
        for (wall, since_boot, jumps) in [
            (1_000_100, 100, false),
            // Set by NTP.
            (1_000_105, 100, false),
            // It slept for an hour.
            (1_003_700, 3700, false),
            // It went on from a snapshot that was an hour old.
            (1_003_700, 100, true),
            (996_500, 100, true),
        ] {
            assert_eq!(is_jump(booted_at, at(wall), at(since_boot)), jumps, "{wall}");
        }
        assert!(!is_jump(None, at(1_000_000), at(5)));
    }
}
