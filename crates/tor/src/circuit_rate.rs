//! A token bucket for circuits, without a clock. Turns, rationed guards and the moves of
//! introduction points each have one.

use std::time::{Duration, Instant};

/// A rate of circuits: a burst, and then one circuit after each pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CircuitPace {
    pub(crate) burst: u64,
    pub(crate) pause: Duration,
}

/// Keeps circuits to a [`CircuitPace`]. Each circuit takes one token.
#[derive(Debug)]
pub(crate) struct CircuitRate {
    pace: CircuitPace,
    tokens: u64,
    /// When a token was last added.
    refilled_at: Instant,
}

impl CircuitRate {
    /// Creates a bucket that holds the whole burst.
    pub(crate) fn new(pace: CircuitPace, now: Instant) -> CircuitRate {
        CircuitRate { pace, tokens: pace.burst, refilled_at: now }
    }

    pub(crate) fn pace(&self) -> CircuitPace {
        self.pace
    }

    /// Changes the pause, and keeps the tokens.
    pub(crate) fn with_pause(mut self, pause: Duration, now: Instant) -> CircuitRate {
        self.refill(now);
        self.pace.pause = pause;
        self
    }

    /// Returns the earliest time of the next circuit.
    pub(crate) fn next_turn_at(&self, now: Instant) -> Instant {
        if self.tokens > 0 { now } else { self.refilled_at + self.pace.pause }
    }

    pub(crate) fn note_turn(&mut self, now: Instant) {
        self.refill(now);
        self.tokens = self.tokens.saturating_sub(1);
    }

    /// Adds the tokens that are due for the time that has passed.
    fn refill(&mut self, now: Instant) {
        let tokens_max = self.pace.burst.max(1);
        while self.tokens < tokens_max && self.refilled_at + self.pace.pause <= now {
            self.tokens += 1;
            self.refilled_at += self.pace.pause;
        }
        if self.tokens >= tokens_max {
            self.refilled_at = now;
        }
    }
}
