//! Clocks that are wrong at the start or are set later, and relays that lie.

use std::time::{Duration, SystemTime};

use super::{ClockError, KnownClocks, OwnClocks};
use crate::limits::{CLOCK_LONE_RELAY_SECONDS, CLOCK_REPORTS_MAX};

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
const ERRORS: [i64; 8] =
    [2 * HOUR, 3 * DAY, 400 * DAY, 7000 * DAY, -2 * HOUR, -3 * DAY, -400 * DAY, -7000 * DAY];

/// The true time, so many seconds after the boot.
fn date(seconds: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs((1_800_000_000 + seconds).unsigned_abs())
}

/// Our clocks so many seconds after the boot, with a wall clock that is `ahead`.
fn own(seconds: i64, ahead: i64) -> OwnClocks {
    OwnClocks { booted_at: date(ahead), since_boot: Duration::from_secs(seconds.unsigned_abs()) }
}

/// Lets a relay whose clock is `ahead` answer a handshake. Its link has the relay's number.
fn report(clocks: &mut KnownClocks, relay: u8, seconds: i64, ahead: i64) {
    let peer = Some(([192, 0, 2, relay], 443).into());
    clocks.note_relay(relay.into(), peer, date(seconds + ahead), own(seconds, 0));
}

fn open_link(clocks: &mut KnownClocks, relay: u8, seconds: i64, ahead: i64) {
    report(clocks, relay, seconds, ahead);
    clocks.note_verified(relay.into());
}

#[test]
fn a_clock_that_is_set_does_not_move_the_guard_time_which_runs_on() {
    let mut clocks = KnownClocks::new();
    clocks.note_consensus(date(-HOUR), own(10, 0));
    open_link(&mut clocks, 1, 11, 0);
    assert_eq!(clocks.guard_time(own(12, 0)), date(12));
    for (error, day) in ERRORS.into_iter().zip(1..) {
        assert_eq!(clocks.guard_time(own(day * DAY, error)), date(day * DAY), "{error}");
    }
}

#[test]
fn a_clock_that_is_wrong_at_the_start_never_puts_the_guard_time_ahead() {
    for error in ERRORS {
        let mut clocks = KnownClocks::new();
        assert!(clocks.guard_time(own(10, error)) < date(-7000 * DAY), "nothing expires yet");
        open_link(&mut clocks, 1, 11, 0);
        clocks.note_consensus(date(12 - HOUR), own(12, error));
        let time = clocks.guard_time(own(12, error));
        assert!((date(12 - HOUR)..=date(12)).contains(&time), "{error}");
        assert_eq!(clocks.guard_time(own(30, 0)), date(30), "{error}");
    }
}

#[test]
fn relays_cannot_put_the_guard_time_ahead_or_stop_it() {
    for lie in ERRORS {
        let mut clocks = KnownClocks::new();
        (1..=3).for_each(|relay| open_link(&mut clocks, relay, 10, lie));
        clocks.note_consensus(date(DAY), own(DAY, 0));
        assert_eq!(clocks.guard_time(own(2 * DAY, 0)), date(2 * DAY), "{lie}");
    }
    // An attacker on the line sets our clock, and answers in place of the guard.
    let mut clocks = KnownClocks::new();
    report(&mut clocks, 1, 10, 400 * DAY);
    assert!(clocks.guard_time(own(10, 400 * DAY)) < date(0));
    // Only the certificates of a hostile relay are valid by our clock.
    report(&mut clocks, 2, 10, 0);
    open_link(&mut clocks, 3, 10, 400 * DAY);
    assert_eq!(clocks.guard_time(own(10, 400 * DAY)), date(10));
}

#[test]
fn the_error_follows_our_clock_and_one_relay_that_agrees_with_us_ends_it() {
    let day = Duration::from_secs(DAY.unsigned_abs());
    let mut clocks = KnownClocks::new();
    assert_eq!(clocks.error(own(0, DAY)), None);
    report(&mut clocks, 1, 10, 0);
    report(&mut clocks, 2, 10, 0);
    assert_eq!(clocks.error(own(DAY, DAY)), Some(ClockError::Fast(day)));
    assert_eq!(clocks.error(own(DAY, -DAY)), Some(ClockError::Slow(day)));
    report(&mut clocks, 3, 20, DAY - 1);
    assert_eq!(clocks.error(own(DAY, DAY)), Some(ClockError::Fast(Duration::from_secs(1))));
    assert_eq!(clocks.error(own(DAY, HOUR)), None, "the relays are on both sides");
    (4..50).for_each(|relay| report(&mut clocks, relay, 30, 0));
    assert_eq!(clocks.relays.len(), CLOCK_REPORTS_MAX);
}

#[test]
fn one_relay_is_believed_only_for_a_while_however_often_it_answers() {
    let end = i64::try_from(CLOCK_LONE_RELAY_SECONDS).expect("it is small");
    let mut clocks = KnownClocks::new();
    (0..end).for_each(|second| report(&mut clocks, 1, second, 3 * DAY));
    assert!(clocks.error(own(end - 1, 0)).is_some());
    assert_eq!(clocks.error(own(end, 0)), None);
    let mut behind_proxy = KnownClocks::new();
    (0..3).for_each(|link| behind_proxy.note_relay(link, None, date(3 * DAY), own(0, 0)));
    assert_eq!(behind_proxy.error(own(end, 0)), None);
}

#[test]
fn only_a_recent_failure_under_a_fast_clock_is_the_fault_of_the_clock() {
    let mut clocks = KnownClocks::new();
    open_link(&mut clocks, 1, 10, 0);
    assert!(!clocks.has_failed_handshake(own(11, 3 * DAY)));
    report(&mut clocks, 2, 10, 0);
    assert!(clocks.has_failed_handshake(own(11, 3 * DAY)));
    for (seconds, ahead) in [(11, 0), (11, 60), (11, -3 * DAY), (100, 3 * DAY)] {
        assert!(!clocks.has_failed_handshake(own(seconds, ahead)), "{seconds}, {ahead}");
    }
}
