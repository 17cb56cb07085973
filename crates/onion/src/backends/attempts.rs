//! Decides when the next attempt at a circuit to one backend may begin, for all cores and without
//! I/O. A *setback* is an attempt that is late, or fails before it is late.

use std::time::{Duration, Instant};

use crate::limits;

const INTERVAL: Duration = Duration::from_millis(limits::BACKEND_ATTEMPT_INTERVAL_MS);

pub(super) struct AttemptRecord {
    /// Since the last success.
    pub(super) setbacks: u32,
    /// Since the last success.
    pub(super) failures: u32,
    began_at: Instant,
    /// When the whole burst is allowed again.
    refilled_at: Instant,
}

/// The state of the core that asks for an attempt.
#[derive(Clone, Copy)]
pub(super) struct AskingCore {
    pub(super) has_timely_attempt: bool,
    pub(super) has_waiting_stream: bool,
}

impl AttemptRecord {
    pub(super) fn new(now: Instant) -> AttemptRecord {
        AttemptRecord { setbacks: 0, failures: 0, began_at: now, refilled_at: now }
    }

    /// Whether an attempt may begin; if so, it is counted. After a setback a core makes one timely
    /// attempt at a time, since more would not help.
    pub(super) fn begin(&mut self, core: AskingCore, now: Instant) -> bool {
        let pause_seconds = if self.is_unreachable() && !core.has_waiting_stream {
            limits::BACKEND_UNWANTED_PAUSE_SECONDS
        } else {
            let further = (self.setbacks + 1).saturating_sub(limits::BACKEND_SETBACKS_FOR_FETCH);
            u64::from(further).min(limits::BACKEND_PAUSE_SECONDS_MAX)
        };
        let is_paused =
            pause_seconds > 0 && now < self.began_at + Duration::from_secs(pause_seconds);
        let refilled_at = self.refilled_at.max(now) + INTERVAL;
        if is_paused
            || (self.setbacks > 0 && core.has_timely_attempt)
            || refilled_at > now + INTERVAL * limits::BACKEND_ATTEMPTS_BURST
        {
            return false;
        }
        (self.began_at, self.refilled_at) = (now, refilled_at);
        true
    }

    pub(super) fn note_success(&mut self) {
        (self.setbacks, self.failures) = (0, 0);
    }

    /// Whether streams should no longer wait for the backend.
    pub(super) fn is_unreachable(&self) -> bool {
        self.failures >= limits::BACKEND_FAILURES_MAX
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
            let is_made = record.begin(core, start + Duration::from_millis(*tick));
            record.setbacks += u32::from(is_made && !succeeds);
            record.failures = record.setbacks;
            is_made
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
    fn attempts_run_side_by_side_only_without_a_setback() {
        let now = clock::now();
        let mut record = AttemptRecord::new(now);
        let core = AskingCore { has_timely_attempt: true, has_waiting_stream: true };
        assert!(record.begin(core, now));
        record.setbacks = 1;
        assert!(!record.begin(core, now));
        record.note_success();
        assert!(record.begin(core, now));
    }
}
