//! The clock by which publish permits expire.

use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

use crate::limits::{CLUSTER_CLOCK_JUMP_SECONDS, CLUSTER_POLL_MS};

/// The time, in milliseconds from 1970.
pub(crate) fn wall_ms() -> u64 {
    u64::try_from(read(ClockId::CLOCK_REALTIME).as_millis()).unwrap_or(u64::MAX)
}

/// Time since boot. The clock cannot be set, and unlike [`std::time::Instant`] it advances during
/// suspend: a publisher that was suspended knows that its permit has expired.
pub fn now() -> Duration {
    read(ClockId::CLOCK_BOOTTIME)
}

/// The time until the next multiple of `each`. All polling loops wait this way, so their thread
/// wakes once for all of them.
pub fn until_next(each: Duration) -> Duration {
    until_next_after(now(), each)
}

fn until_next_after(now: Duration, each: Duration) -> Duration {
    let gone = now.as_nanos() % each.as_nanos().max(1);
    each.saturating_sub(Duration::from_nanos(u64::try_from(gone).unwrap_or_default()))
}

/// Every Linux since 2.6.39 has these clocks.
fn read(clock: ClockId) -> Duration {
    clock_gettime(clock).map(Duration::from).unwrap_or_default()
}

/// Completes when the wall clock jumps, as it does when a virtual machine resumes from a snapshot.
/// [`now`] does not advance in that case.
pub(crate) async fn jumped() {
    let mut started_at = None;
    loop {
        let (wall, since_start) = (read(ClockId::CLOCK_REALTIME), now());
        if is_jump(started_at.replace(wall.saturating_sub(since_start)), wall, since_start) {
            return;
        }
        tokio::time::sleep(until_next(Duration::from_millis(CLUSTER_POLL_MS))).await;
    }
}

/// Whether the boot time that the clocks imply differs from `started_at`, its last value.
fn is_jump(started_at: Option<Duration>, wall: Duration, since_start: Duration) -> bool {
    let longest = Duration::from_secs(CLUSTER_CLOCK_JUMP_SECONDS);
    started_at.is_some_and(|before| before.abs_diff(wall.saturating_sub(since_start)) > longest)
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
        let started_at = Some(at(1_000_000));
        for (wall, since_start, jumps) in [
            (1_000_100, 100, false),
            // Set by NTP.
            (1_000_105, 100, false),
            // It slept for an hour.
            (1_003_700, 3700, false),
            // It went on from a snapshot that was an hour old.
            (1_003_700, 100, true),
            (996_500, 100, true),
        ] {
            assert_eq!(is_jump(started_at, at(wall), at(since_start)), jumps, "{wall}");
        }
        assert!(!is_jump(None, at(1_000_000), at(5)));
    }
}
