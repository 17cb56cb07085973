//! Keeps an overloaded link a little slower than its relay reads. The link's task feeds a
//! [`LinkPacing`] once a second, and gives the resulting rate to the kernel.
//!
//! A relay at its `BandwidthRate` lets our cells wait for seconds, in its receive buffer and in its
//! own queues. No cell can pass another there, so each round trip of a visitor grows by that time.
//! At a lower rate the cells wait in their engines instead, where urgent ones go first.
//!
//! The signal is the round trip of a CREATE, which ends at the relay: a client cannot lengthen it
//! by answering late. Its part above the link's shortest one, and above the wait in our own socket,
//! is the *relay's delay*. A flood of handshakes at the relay lengthens it too, and no lower rate
//! helps then. So the rate has a floor, and a limit that stays near the floor ends.
//!
//! ```text
//!               overloaded and congested, with a long delay
//!   unpaced  ------------------------------------------------>  paced
//!            <------------------------------------------------
//!               the overload ends, the relay's rate changes much,
//!               or a low rate has not helped; then it pauses
//! ```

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
    /// The part of `sent_bytes` that has not left this machine.
    pub(super) unsent_bytes: usize,
    /// How much longer than the link's shortest one the interval's shortest round trip of a CREATE
    /// was; `None` if no CREATE was answered.
    pub(super) create_delay: Option<Duration>,
}

/// Decides the rate of one link.
#[derive(Default)]
pub(super) struct LinkPacing {
    previous: Option<PacingSample>,
    /// The latest bytes a second since the link became congested, or since its last limit ended.
    rates: Vec<f64>,
    limit: Option<RateLimit>,
    /// No limit begins before this time.
    paused_until: Option<Instant>,
}

/// The limit of a paced link.
struct RateLimit {
    /// The bytes a second that the relay has read without a limit.
    relay_rate: f64,
    /// The limit, as a share of `relay_rate`.
    share: f64,
    /// The relay's latest delay, and when it was measured.
    delay: Duration,
    delay_at: Instant,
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
        let now = sample.at;
        let rate = self.measure_rate(sample);
        let delay = sample.create_delay.zip(rate).map(|(create_delay, rate)| {
            let own_seconds = sample.unsent_bytes as f64 / rate.max(1.0);
            create_delay.saturating_sub(Duration::from_secs_f64(own_seconds))
        });
        let Some(limit) = &mut self.limit else {
            let is_paused = self.paused_until.is_some_and(|until| now < until);
            if sample.condition.is_overloaded && !is_paused {
                self.limit =
                    rate.zip(delay).and_then(|(rate, delay)| RateLimit::new(rate, delay, now));
            }
            return;
        };
        limit.step(delay, now);
        let is_useless = now >= limit.high_at + Duration::from_secs(limits::PACING_LOW_SECONDS_MAX);
        if is_useless {
            self.paused_until = Some(now + Duration::from_secs(limits::PACING_PAUSE_SECONDS));
        }
        let has_rate_changed = limit.share > PACING_SHARES.most
            || rate.is_some_and(|rate| rate < PACING_SHARES.least * limit.rate());
        if is_useless || has_rate_changed || !sample.condition.is_overloaded {
            self.limit = None;
            // The next limit must not rest on a rate that this one has lowered.
            self.rates.clear();
        }
    }

    /// Returns the link's rate, once it has been congested for enough samples.
    fn measure_rate(&mut self, sample: PacingSample) -> Option<f64> {
        let span_max = Duration::from_millis(limits::PACING_INTERVAL_MS.end);
        let previous = self.previous.replace(sample).filter(|previous| {
            let is_congested = previous.condition.is_congested && sample.condition.is_congested;
            is_congested && previous.at < sample.at && sample.at <= previous.at + span_max
        });
        let Some(previous) = previous else {
            self.rates.clear();
            return None;
        };
        let bytes = (sample.sent_bytes - previous.sent_bytes) as f64;
        let rate = bytes / (sample.at - previous.at).as_secs_f64();
        if self.rates.len() == limits::PACING_SAMPLES {
            self.rates.remove(0);
        }
        self.rates.push(rate);
        let mut sorted = <[f64; limits::PACING_SAMPLES]>::try_from(&self.rates[..]).ok()?;
        sorted.sort_by(f64::total_cmp);
        Some(sorted[limits::PACING_SAMPLES / 2])
    }
}

impl RateLimit {
    /// Returns the first limit of a link, if it needs one.
    fn new(relay_rate: f64, delay: Duration, now: Instant) -> Option<RateLimit> {
        let limit = RateLimit {
            relay_rate,
            share: PACING_SHARES.first,
            delay,
            delay_at: now,
            high_at: now,
        };
        (is_long(delay) && relay_rate >= limits::PACING_BYTES_PER_SECOND_MIN).then_some(limit)
    }

    fn rate(&self) -> f64 {
        self.share * self.relay_rate
    }

    /// Lowers the share after a long delay, unless the delay is already falling. Raises it after a
    /// short one, and while none has been measured for some time.
    fn step(&mut self, delay: Option<Duration>, now: Instant) {
        let fall = Duration::from_millis(limits::PACING_FALL_MS);
        let is_recent =
            now < self.delay_at + Duration::from_secs(limits::PACING_DELAY_KEPT_SECONDS);
        let step = match delay {
            Some(delay) if !is_long(delay) => PACING_STEPS.up,
            Some(delay) if delay + fall > self.delay => -PACING_STEPS.down,
            None if !is_recent => PACING_STEPS.up,
            Some(_) | None => 0.0,
        };
        self.share = (self.share + step).max(PACING_SHARES.least);
        if let Some(delay) = delay {
            self.delay = delay;
            self.delay_at = now;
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
