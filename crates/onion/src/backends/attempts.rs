//! Decides when the next attempt at a circuit to one backend may begin, for all cores and without
//! I/O. A *setback* is an attempt that is late, or fails before it is late. Attempts that have
//! begun side by side are one setback, since none of them could learn from the others.

use std::time::{Duration, Instant};

use crate::limits;

const INTERVAL: Duration = Duration::from_millis(limits::BACKEND_ATTEMPT_INTERVAL_MS);

pub(super) struct AttemptRecord {
    successes: u64,
    /// Since the last success.
    pub(super) setbacks: u32,
    /// Whether streams should no longer wait for the backend.
    is_unreachable: bool,
    began_at: Instant,
    /// When the whole burst is allowed again.
    refilled_at: Instant,
}

/// The record's counts when an attempt began.
#[derive(Clone, Copy)]
pub(super) struct BegunAttempt {
    successes: u64,
    pub(super) setbacks: u32,
}

/// The state of the core that asks for an attempt.
#[derive(Clone, Copy)]
pub(super) struct AskingCore {
    pub(super) has_timely_attempt: bool,
    pub(super) has_waiting_stream: bool,
}

impl AttemptRecord {
    pub(super) fn new(now: Instant) -> AttemptRecord {
        AttemptRecord {
            successes: 0,
            setbacks: 0,
            is_unreachable: false,
            began_at: now,
            refilled_at: now,
        }
    }

    /// Counts an attempt, unless none may begin now. After a setback a core makes one timely
    /// attempt at a time, since more would not help.
    pub(super) fn begin(&mut self, core: AskingCore, now: Instant) -> Option<BegunAttempt> {
        let pause_seconds = if self.is_unreachable && !core.has_waiting_stream {
            limits::BACKEND_UNWANTED_PAUSE_SECONDS
        } else {
            let further = self.setbacks.saturating_sub(limits::BACKEND_SETBACKS_FOR_FETCH - 1);
            u64::from(further).min(limits::BACKEND_PAUSE_SECONDS_MAX)
        };
        let is_paused =
            pause_seconds > 0 && now < self.began_at + Duration::from_secs(pause_seconds);
        let refilled_at = self.refilled_at.max(now) + INTERVAL;
        if is_paused
            || (self.setbacks > 0 && core.has_timely_attempt)
            || refilled_at > now + INTERVAL * limits::BACKEND_ATTEMPTS_BURST
        {
            return None;
        }
        (self.began_at, self.refilled_at) = (now, refilled_at);
        Some(BegunAttempt { successes: self.successes, setbacks: self.setbacks })
    }

    pub(super) fn note_success(&mut self) {
        (self.successes, self.setbacks, self.is_unreachable) = (self.successes + 1, 0, false);
    }

    pub(super) fn note_setback(&mut self, attempt: BegunAttempt) {
        if attempt.successes == self.successes {
            self.setbacks = self.setbacks.max(attempt.setbacks.saturating_add(1));
        }
    }

    /// Records a failure, and returns whether the waiting streams should give up. `is_final` says
    /// that the next attempt would fail too.
    pub(super) fn note_failure(&mut self, attempt: BegunAttempt, is_final: bool) -> bool {
        let is_current = attempt.successes == self.successes;
        let is_last = attempt.setbacks >= limits::BACKEND_ATTEMPTS_MAX - 1;
        self.is_unreachable |= is_current && is_last;
        is_current && (is_last || is_final)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::{AskingCore, AttemptRecord};

    /// Returns the attempts of ten minutes, if each ends at once.
    fn attempts(has_waiting_stream: bool, succeeds: bool) -> usize {
        let start = clock::now();
        let mut record = AttemptRecord::new(start);
        let core = AskingCore { has_timely_attempt: false, has_waiting_stream };
        let is_made = |tick: &u64| {
            let attempt = record.begin(core, start + Duration::from_millis(*tick));
            if let Some(attempt) = attempt.filter(|_| !succeeds) {
                record.note_setback(attempt);
                record.note_failure(attempt, false);
            }
            attempt.is_some()
        };
        (0..600_000).filter(is_made).count()
    }

    #[test]
    fn a_backend_forces_one_attempt_a_second_and_a_dead_one_gets_fewer() {
        assert_eq!(attempts(true, true), 32 + 599);
        assert_eq!(attempts(true, false), 123);
        assert_eq!(attempts(false, false), 13);
    }

    #[test]
    fn attempts_side_by_side_are_one_setback_and_none_after_a_success() {
        let now = clock::now();
        let mut record = AttemptRecord::new(now);
        let core = AskingCore { has_timely_attempt: true, has_waiting_stream: true };
        let attempts = [(); 16].map(|()| record.begin(core, now).expect("the burst has room"));
        for attempt in attempts {
            record.note_setback(attempt);
            assert!(!record.note_failure(attempt, false));
        }
        assert!(record.setbacks == 1 && record.begin(core, now).is_none());
        record.note_success();
        record.note_setback(attempts[0]);
        assert!(!record.note_failure(attempts[0], true) && record.begin(core, now).is_some());
    }
}
