//! Decides when a client's circuit is too old. The circuit's session asks.
//!
//! | the limit | a circuit of that age closes |
//! |---|---|
//! | the default | once it has no stream |
//! | the default, and a removal has spared the circuit | at the next multiple of that age |
//! | set by the operator | at once |

use std::time::{Duration, Instant};

use crate::config::DefenceSettings;
use crate::limits::CIRCUIT_AGE_POLL_SECONDS;

/// The age limit of one circuit.
pub(super) struct AgeLimit {
    age_max: Duration,
    cuts_streams: bool,
    /// When the circuit's age reaches the next multiple of `age_max`.
    next_multiple_at: Instant,
    is_reached: bool,
}

impl AgeLimit {
    /// Returns the limit of a circuit that opens at `now`; `None` if the limit is switched off.
    pub(super) fn new(settings: &DefenceSettings, now: Instant) -> Option<AgeLimit> {
        let age_max = settings.circuit_age_max;
        (!age_max.is_zero()).then(|| AgeLimit {
            age_max,
            cuts_streams: settings.age_cuts_streams,
            next_multiple_at: now + age_max,
            is_reached: false,
        })
    }

    /// Returns the time until [`Self::closes`] has to be asked.
    pub(super) fn wait(&self, now: Instant) -> Duration {
        let left = self.next_multiple_at.saturating_duration_since(now);
        if self.is_reached { left.min(Duration::from_secs(CIRCUIT_AGE_POLL_SECONDS)) } else { left }
    }

    /// Whether the circuit closes now. If it `is_spared`, it may be that of a removed client, whom
    /// an endless stream must not keep in.
    pub(super) fn closes(
        &mut self,
        now: Instant,
        has_stream: bool,
        is_spared: impl Fn() -> bool,
    ) -> bool {
        if now >= self.next_multiple_at {
            if self.cuts_streams || is_spared() {
                return true;
            }
            self.is_reached = true;
            self.next_multiple_at += self.age_max;
        }
        self.is_reached && !has_stream
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::{AgeLimit, DefenceSettings};

    const HOUR: Duration = Duration::from_secs(3600);

    /// Returns the age in hours at which a circuit closes. It has a stream for `streams_for` hours,
    /// and a removal spares it after `spared_after` hours.
    fn closes_after(settings: DefenceSettings, streams_for: u32, spared_after: u32) -> Option<u64> {
        let opened = clock::now();
        let mut limit = AgeLimit::new(&settings, opened)?;
        let mut age = Duration::ZERO;
        loop {
            age += limit.wait(opened + age);
            if limit.closes(opened + age, age < streams_for * HOUR, || age >= spared_after * HOUR) {
                return Some(age.as_secs() / HOUR.as_secs());
            }
        }
    }

    #[test]
    fn the_default_limit_waits_for_the_streams_unless_a_removal_has_spared_the_circuit() {
        let default = DefenceSettings::default();
        assert_eq!(closes_after(default, 1, 1000), Some(24));
        assert_eq!(closes_after(default, 100, 1000), Some(100));
        assert_eq!(closes_after(default, 100, 2), Some(24));
        assert_eq!(closes_after(default, 100, 30), Some(48));
    }

    #[test]
    fn the_operators_limit_cuts_streams_and_zero_is_no_limit() {
        let explicit = DefenceSettings { age_cuts_streams: true, ..DefenceSettings::default() };
        assert_eq!(closes_after(explicit, 100, 1000), Some(24));
        let off = DefenceSettings { circuit_age_max: Duration::ZERO, ..explicit };
        assert_eq!(closes_after(off, 100, 0), None);
    }
}
