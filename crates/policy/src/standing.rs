//! Decides when a node leaves its new clients to other nodes because its backends time out or stay
//! silent. Clients can cause both, so a [`BackendStanding`] changes neither readiness nor the
//! points in a descriptor. Nodes report their standings to each other, and clients move only to a
//! better one. So they never move in a circle, and a mistake costs only a detour.
//!
//! ```text
//!   Answers --two requests wait, and nothing answers--> Silent --a rest--> Untried
//!      ^                                                  |  ^--a request--'  |
//!      '------------------ any answer --------------------+-------------------'
//! ```
//!
//! Time-outs end with the proxy's own probe. Only a client's request can show that a silent backend
//! is back, and that client is lost if it is not. So the rests grow with the silence.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::limits;

/// How a node's backends of one service treat their clients, from the best to the worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackendStanding {
    /// Nothing is known against them.
    #[default]
    Answers,
    /// They were silent, and the next request decides.
    Untried,
    /// Some clients get no connection.
    Impaired,
    /// They accept connections, and answer no request.
    Silent,
    /// No port has a backend that accepts a connection in time.
    Unreachable,
}

/// One poll's observations of a service's backends.
#[derive(Clone, Copy, Debug, Default)]
pub struct BackendSigns {
    /// The streams and health checks that have got an answer.
    pub answers_total: u64,
    /// The streams that have waited for a first byte.
    pub requests_total: u64,
    /// Whether the last connection of some port has timed out.
    pub has_timeout: bool,
    /// Whether some port has a backend that accepts connections.
    pub has_open_port: bool,
    /// The clients that were passed to other nodes; `None` if this node is not published.
    pub passed_on_total: Option<u64>,
}

/// The standing of this node, and the best one among the other nodes.
#[derive(Clone, Debug, Default)]
pub struct StandingState {
    own: BackendStanding,
    /// `None` if no other node takes clients.
    elsewhere: Option<BackendStanding>,
    answers_total: u64,
    answered_at: Option<Instant>,
    /// [`BackendSigns::requests_total`] at the last answer.
    requests_before: u64,
    timeouts_since: Option<Instant>,
    silence: Option<Silence>,
}

/// A run of requests without an answer.
#[derive(Clone, Copy, Debug)]
struct Silence {
    since: Instant,
    phase: SilencePhase,
}

#[derive(Clone, Copy, Debug)]
enum SilencePhase {
    /// The answers may still come.
    Waiting,
    /// The backends are spared, since this time and this count of clients passed on.
    Resting { since: Instant, passed_on_before: u64 },
    /// The backends get clients until the count of requests exceeds this one.
    Trial { requests_before: u64 },
}

impl BackendStanding {
    /// Whether nothing is known against the backends.
    pub fn answers(&self) -> bool {
        *self == BackendStanding::Answers
    }

    /// Whether clients get answers, as far as is known.
    pub fn serves(self) -> bool {
        matches!(self, BackendStanding::Answers | BackendStanding::Impaired)
    }
}

impl StandingState {
    /// Records the observations of one poll.
    pub fn note(&mut self, signs: BackendSigns, now: Instant) {
        if std::mem::replace(&mut self.answers_total, signs.answers_total) != signs.answers_total {
            self.answered_at = Some(now);
            self.requests_before = signs.requests_total;
            self.silence = None;
        }
        // The count falls when a client leaves early.
        self.requests_before = self.requests_before.min(signs.requests_total);
        self.silence = self.next_silence(signs, now);
        self.timeouts_since = signs.has_timeout.then(|| self.timeouts_since.unwrap_or(now));
        let by_silence = match self.silence.map(|silence| silence.phase) {
            None | Some(SilencePhase::Waiting) => BackendStanding::Answers,
            Some(SilencePhase::Resting { .. }) => BackendStanding::Silent,
            Some(SilencePhase::Trial { .. }) => BackendStanding::Untried,
        };
        self.own = by_silence.max(self.standing_by_timeouts(signs, now));
    }

    /// Records the best standing among the other nodes that take clients.
    pub fn note_elsewhere(&mut self, best: Option<BackendStanding>) {
        self.elsewhere = best;
    }

    /// Returns the standing of this node.
    pub fn own(&self) -> BackendStanding {
        self.own
    }

    /// Returns the best standing among the other nodes; `None` if none takes clients.
    pub fn elsewhere(&self) -> Option<BackendStanding> {
        self.elsewhere
    }

    /// Whether new clients are better off at another node.
    pub fn passes_clients_on(&self) -> bool {
        match self.own {
            BackendStanding::Answers | BackendStanding::Untried => false,
            // Silence may be feigned, so it sends no client to a node with a known fault.
            BackendStanding::Impaired | BackendStanding::Silent => self.has_sound_peer(),
            BackendStanding::Unreachable => self.elsewhere.is_some_and(|best| best < self.own),
        }
    }

    fn has_sound_peer(&self) -> bool {
        self.elsewhere.is_some_and(|best| best <= BackendStanding::Untried)
    }

    fn standing_by_timeouts(&self, signs: BackendSigns, now: Instant) -> BackendStanding {
        let is_old = |at| now >= at + Duration::from_millis(limits::STANDING_TIMEOUTS_MS);
        if !self.timeouts_since.is_some_and(is_old) {
            BackendStanding::Answers
        } else if !signs.has_open_port && self.answered_at.is_none_or(is_old) {
            BackendStanding::Unreachable
        } else {
            BackendStanding::Impaired
        }
    }

    fn next_silence(&self, signs: BackendSigns, now: Instant) -> Option<Silence> {
        let Silence { since, phase } =
            self.silence.unwrap_or(Silence { since: now, phase: SilencePhase::Waiting });
        let passed_on_before = signs.passed_on_total.unwrap_or(0);
        let resting = SilencePhase::Resting { since: now, passed_on_before };
        let next = match phase {
            SilencePhase::Waiting => {
                if signs.requests_total - self.requests_before < limits::STANDING_REQUESTS_MIN {
                    return None;
                }
                let has_lasted = now >= since + Duration::from_millis(limits::STANDING_SILENCE_MS);
                has_lasted.then_some(resting)
            }
            SilencePhase::Resting { since: rests_since, passed_on_before } => {
                let passed_on =
                    signs.passed_on_total.map(|total| total.saturating_sub(passed_on_before));
                let rest = self.rest(rests_since - since, passed_on);
                let is_over = rest.is_some_and(|rest| now >= rests_since + rest);
                is_over.then_some(SilencePhase::Trial { requests_before: signs.requests_total })
            }
            SilencePhase::Trial { requests_before } => {
                (signs.requests_total > requests_before).then_some(resting)
            }
        };
        Some(Silence { since, phase: next.unwrap_or(phase) })
    }

    /// Returns the length of a rest that has begun after `silence`, and in which so many clients
    /// were `passed_on`. Returns `None` while those are too few to risk one.
    fn rest(&self, silence: Duration, passed_on: Option<u64>) -> Option<Duration> {
        if !self.has_sound_peer() {
            // There is nothing to lose, and the first backend to return must be found.
            return Some(Duration::from_millis(limits::STANDING_SILENCE_MS));
        }
        let rest = silence.clamp(
            Duration::from_secs(limits::STANDING_REST_SECONDS_MIN),
            Duration::from_secs(limits::STANDING_REST_SECONDS_MAX),
        );
        passed_on.is_none_or(|count| count >= limits::STANDING_REST_CLIENTS_MIN).then_some(rest)
    }
}

#[cfg(test)]
mod tests;
