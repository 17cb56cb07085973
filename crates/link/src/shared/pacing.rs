//! Keeps an overloaded link a little slower than its relay reads. The link's task feeds a
//! [`LinkPacing`] once a second, and gives the resulting rate to the kernel.
//!
//! A relay at its `BandwidthRate` lets our cells wait for seconds, in its receive buffer and in its
//! own queues. No cell can pass another there, so each round trip of a visitor grows by that time.
//! At a lower rate the cells wait in their engines instead, where urgent ones go first.
//!
//! The signal is the round trip of a CREATE, which no client takes part in. Its part above the
//! link's shortest one, and above the wait in our own socket, is the *relay's delay*.
//!
//! ```text
//!               overloaded and congested, with a long delay
//!   unpaced  ------------------------------------------------>  paced
//!            <------------------------------------------------
//!               the overload ends, the relay reads much more than before,
//!               or a low rate has not helped; then it pauses
//! ```
//!
//! Terms: `docs/concepts.md`.

use std::time::{Duration, Instant};

use rustbalance_circuit::LinkCondition;

use crate::limits::{self, PACING_SHARES, PACING_STEPS};

/// The state of a link at the end of an interval.
#[derive(Clone, Copy)]
pub(super) struct PacingSample {
    pub(super) at: Instant,
    pub(super) condition: LinkCondition,
    /// All bytes that the socket has taken so far.
    pub(super) sent_bytes: u64,
    /// Those of them that have not left this machine.
    pub(super) unsent_bytes: usize,
    /// How much longer than the link's shortest one the interval's shortest round trip of a CREATE
    /// was; `None` if no CREATE was answered.
    pub(super) create_delay: Option<Duration>,
}

/// Decides the rate of one link.
#[derive(Default)]
pub(super) struct LinkPacing {
    previous: Option<PacingSample>,
    /// The smoothed bytes a second that the link sends; `None` unless it is congested.
    measured_rate: Option<f64>,
    limit: Option<RateLimit>,
    /// No limit begins before this time.
    paused_until: Option<Instant>,
}

/// The limit of a paced link.
struct RateLimit {
    /// The bytes a second that the relay has read without this limit.
    relay_rate: f64,
    /// The limit, as a share of `relay_rate`.
    share: f64,
    /// The relay's delay at the last change of `share`.
    delay: Duration,
    /// When `share` was last at least [`limits::PACING_LOW_SHARE`].
    high_at: Instant,
}

impl LinkPacing {
    /// Returns the most bytes a second that the link should send; `None` if it is unpaced.
    pub(super) fn rate(&self) -> Option<u64> {
        self.limit.as_ref().map(|limit| limit.rate() as u64)
    }

    /// Takes the next sample into account.
    pub(super) fn adjust(&mut self, sample: PacingSample) {
        self.measure_rate(sample);
        if !sample.condition.is_overloaded {
            self.limit = None;
            return;
        }
        let (Some(rate), Some(create_delay)) = (self.measured_rate, sample.create_delay) else {
            return;
        };
        let own_seconds = sample.unsent_bytes as f64 / rate.max(1.0);
        let delay = create_delay.saturating_sub(Duration::from_secs_f64(own_seconds));
        let first_limit =
            RateLimit { relay_rate: rate, share: PACING_SHARES.first, delay, high_at: sample.at };
        let Some(limit) = &mut self.limit else {
            let is_paused = self.paused_until.is_some_and(|until| sample.at < until);
            let may_begin = !is_paused && rate >= limits::PACING_BYTES_PER_SECOND_MIN;
            self.limit = (may_begin && is_long(delay)).then_some(first_limit);
            return;
        };
        limit.step(delay, sample.at);
        if sample.at >= limit.high_at + Duration::from_secs(limits::PACING_LOW_SECONDS_MAX) {
            self.paused_until = Some(sample.at + Duration::from_secs(limits::PACING_PAUSE_SECONDS));
            self.limit = None;
        } else if limit.share > PACING_SHARES.most || rate < PACING_SHARES.least * limit.rate() {
            // The relay's rate has changed. The next sample with a long delay sets a new limit.
            self.limit = None;
        }
    }

    fn measure_rate(&mut self, sample: PacingSample) {
        let span_max = Duration::from_millis(limits::PACING_INTERVAL_MS.end);
        let previous = self.previous.replace(sample).filter(|previous| {
            let is_congested = previous.condition.is_congested && sample.condition.is_congested;
            is_congested && previous.at < sample.at && sample.at <= previous.at + span_max
        });
        self.measured_rate = previous.map(|previous| {
            let bytes = (sample.sent_bytes - previous.sent_bytes) as f64;
            let rate = bytes / (sample.at - previous.at).as_secs_f64();
            let smoothed = self.measured_rate.unwrap_or(rate);
            smoothed + limits::PACING_SAMPLE_WEIGHT * (rate - smoothed)
        });
    }
}

impl RateLimit {
    fn rate(&self) -> f64 {
        self.share * self.relay_rate
    }

    /// Raises the share after a short delay. After a long one it lowers the share, unless the
    /// delay is already falling.
    fn step(&mut self, delay: Duration, now: Instant) {
        let previous = std::mem::replace(&mut self.delay, delay);
        if !is_long(delay) {
            self.share += PACING_STEPS.up;
        } else if delay + Duration::from_millis(limits::PACING_FALL_MS) > previous {
            self.share = (self.share - PACING_STEPS.down).max(PACING_SHARES.least);
        }
        if self.share >= limits::PACING_LOW_SHARE {
            self.high_at = now;
        }
    }
}

fn is_long(delay: Duration) -> bool {
    delay > Duration::from_millis(limits::PACING_DELAY_MS)
}

#[cfg(test)]
mod tests;
