//! Decides which failed attempts to establish an introduction point count against its relay, and
//! how long to wait between attempts. Does no I/O: the caller is a *slot*, the loop that keeps one
//! point established, and it reports the outcome of each attempt.

use std::time::Duration;

use crate::limits;

/// An event that a slot reports: an attempt has failed, an established point has ended, or a wait
/// is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PointEvent {
    /// No relay could be chosen.
    NoRelay,
    /// The attempt failed, and counts against the relay.
    Refused,
    /// The point could not be established for a reason on our side: the relay was not contacted.
    NotContacted,
    /// The circuit closed after the point had been up for this duration.
    Lost(Duration),
    /// The last failure coincided with the loss of a link to a guard, so it does not count against
    /// the relay.
    LinkWasLost,
    /// The point is due for replacement, for example because its lifetime or its limit of
    /// introductions is used up.
    Spent,
    /// A newer generation of the service (after a reload) or another process has taken the point
    /// over, or is about to.
    Yielded,
    /// The back-off wait has elapsed.
    Waited,
    /// Another point was established during the wait, which shows that the network works again.
    NetworkBack,
}

/// The failures and the back-off of one point slot.
#[derive(Debug)]
pub(super) struct RetryState {
    /// The number of failures that count against the current relay: failed attempts and short-lived
    /// circuits. A circuit that stays up for long enough resets it.
    failures: u32,
    /// The next wait, without jitter.
    backoff_ms: u64,
}

impl RetryState {
    pub(super) fn new() -> RetryState {
        RetryState { failures: 0, backoff_ms: limits::POINT_BACKOFF_MS_MIN }
    }

    /// Apply an event; returns whether the slot waits before its next attempt.
    pub(super) fn apply(&mut self, event: PointEvent) -> bool {
        let stable_after = Duration::from_secs(limits::POINT_STEADY_SECONDS);
        match event {
            PointEvent::NoRelay | PointEvent::NotContacted => true,
            PointEvent::Refused => {
                self.failures += 1;
                true
            }
            PointEvent::Lost(up_for) if up_for < stable_after => {
                self.failures += 1;
                true
            }
            PointEvent::Lost(_) | PointEvent::Spent | PointEvent::Yielded => {
                *self = RetryState::new();
                false
            }
            PointEvent::LinkWasLost => {
                self.failures = self.failures.saturating_sub(1);
                false
            }
            PointEvent::Waited => {
                self.backoff_ms = (self.backoff_ms * 2).min(limits::POINT_BACKOFF_MS_MAX);
                false
            }
            PointEvent::NetworkBack => {
                self.backoff_ms = limits::POINT_BACKOFF_MS_MIN;
                false
            }
        }
    }

    /// Whether the relay has failed so often that the slot must choose another one. If so, this
    /// also resets the count of failures for the next relay.
    pub(super) fn gives_up_relay(&mut self) -> bool {
        let gives_up_relay = self.failures >= limits::POINT_RETRIES_SAME_RELAY;
        if gives_up_relay {
            self.failures = 0;
        }
        gives_up_relay
    }

    pub(super) fn backoff_ms(&self) -> u64 {
        self.backoff_ms
    }

    /// Whether the back-off has grown above its minimum. Only then does another point that comes up
    /// end the wait early.
    pub(super) fn has_backed_off(&self) -> bool {
        self.backoff_ms > limits::POINT_BACKOFF_MS_MIN
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{PointEvent, RetryState};
    use crate::limits;

    /// A point that was up for this long counts as steady.
    const STEADY: Duration = Duration::from_secs(limits::POINT_STEADY_SECONDS);

    /// Whether the relay is given up after these events.
    fn gives_up_after(events: &[PointEvent]) -> bool {
        let mut retry = RetryState::new();
        for event in events {
            retry.apply(*event);
        }
        retry.gives_up_relay()
    }

    #[test]
    fn a_relay_is_kept_however_often_the_link_to_the_guard_is_lost() {
        let flap = [PointEvent::Lost(Duration::ZERO), PointEvent::Waited, PointEvent::LinkWasLost];
        assert!(!gives_up_after(&flap.repeat(10)));
    }

    #[test]
    fn a_relay_has_three_attempts_and_short_lives_count_as_failed_ones() {
        let short = PointEvent::Lost(STEADY - Duration::from_millis(1));
        for failed in [PointEvent::Refused, short] {
            let mut events = vec![failed; limits::POINT_RETRIES_SAME_RELAY as usize];
            assert!(gives_up_after(&events), "{failed:?}");
            events.pop();
            assert!(!gives_up_after(&events), "{failed:?}");
        }
        assert!(gives_up_after(&[
            PointEvent::Refused,
            short,
            PointEvent::Waited,
            PointEvent::Refused
        ]));
    }

    #[test]
    fn what_is_no_fault_of_the_relay_costs_it_no_attempt() {
        for harmless in [
            PointEvent::NotContacted,
            PointEvent::NoRelay,
            PointEvent::Waited,
            PointEvent::NetworkBack,
        ] {
            assert!(!gives_up_after(&[harmless; 10]), "{harmless:?}");
            assert!(
                !gives_up_after(&[PointEvent::Refused, harmless, PointEvent::Refused]),
                "{harmless:?}"
            );
        }
    }

    #[test]
    fn a_point_that_was_up_for_long_has_all_its_attempts_again_and_comes_back_at_once() {
        for good in [PointEvent::Lost(STEADY), PointEvent::Spent] {
            let mut retry = RetryState::new();
            for event in
                [PointEvent::Refused, PointEvent::Waited, PointEvent::Refused, PointEvent::Waited]
            {
                retry.apply(event);
            }
            assert!(retry.has_backed_off());
            assert!(!retry.apply(good), "no wait after {good:?}");
            assert!(!retry.has_backed_off());
            assert!(retry.apply(PointEvent::Refused));
            assert!(retry.apply(PointEvent::Refused));
            assert!(!retry.gives_up_relay());
        }
    }

    #[test]
    fn another_relay_begins_with_all_attempts_and_the_waits_go_on() {
        let mut retry = RetryState::new();
        for _ in 0..limits::POINT_RETRIES_SAME_RELAY {
            assert!(retry.apply(PointEvent::Refused));
            retry.apply(PointEvent::Waited);
        }
        assert!(retry.gives_up_relay());
        assert!(!retry.gives_up_relay(), "said once");
        let waits = retry.backoff_ms();
        assert_eq!(waits, limits::POINT_BACKOFF_MS_MIN << limits::POINT_RETRIES_SAME_RELAY);
    }

    #[test]
    fn waits_double_up_to_a_bound_until_the_network_is_back() {
        let mut retry = RetryState::new();
        let mut before = 0;
        for _ in 0..20 {
            assert!(retry.apply(PointEvent::NoRelay));
            assert!(before < retry.backoff_ms() || before == limits::POINT_BACKOFF_MS_MAX);
            before = retry.backoff_ms();
            retry.apply(PointEvent::Waited);
        }
        assert_eq!(retry.backoff_ms(), limits::POINT_BACKOFF_MS_MAX);
        retry.apply(PointEvent::NetworkBack);
        assert_eq!(retry.backoff_ms(), limits::POINT_BACKOFF_MS_MIN);
    }
}
