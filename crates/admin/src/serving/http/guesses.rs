//! Delays the answers to HTTP requests that present a wrong access token. The login handler and the
//! checks of bearer tokens call it.

use std::time::{Duration, Instant};

use axum::http::StatusCode;
use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;

use super::refusal::Refusal;
use crate::limits;

/// The rate limit for wrong tokens, shared by all clients. A token is too long to be guessed; the
/// limit only keeps attempts from filling the log and costing time. It never delays a request with
/// the correct token.
#[derive(Default)]
pub(super) struct Guesses {
    /// When the *backlog* ends; `None` before the first wrong token. The backlog is a span of time
    /// that begins now. Each wrong token extends it by one interval of
    /// [`limits::HTTP_GUESS_INTERVAL_MS`]. A backlog of up to [`limits::HTTP_GUESSES_BURST`]
    /// intervals causes no delay. If the backlog is longer, the answer is delayed by the excess.
    backlog_end: Mutex<Option<Instant>>,
}

impl Guesses {
    /// Count a wrong token, wait for its delay, and return a 401 answer. If the delay would be too
    /// long, return a 429 answer at once.
    pub(super) async fn refuse_after_delay(&self) -> Refusal {
        match self.next_delay(clock::now()) {
            Some(wait) => {
                tokio::time::sleep(wait).await;
                tracing::debug!("a wrong token was shown to the dashboard");
                Refusal::unauthorized()
            }
            None => {
                let detail = "too many wrong tokens: try again in a few seconds";
                Refusal::new(StatusCode::TOO_MANY_REQUESTS, detail)
            }
        }
    }

    /// Count a wrong token and return the delay of its answer, or `None` if the delay would be too
    /// long.
    pub(super) fn next_delay(&self, now: Instant) -> Option<Duration> {
        let interval = Duration::from_millis(limits::HTTP_GUESS_INTERVAL_MS);
        let burst = interval * limits::HTTP_GUESSES_BURST;
        let mut backlog_end = self.backlog_end.lock();
        let new_end = backlog_end.unwrap_or(now).max(now) + interval;
        let wait = new_end.saturating_duration_since(now + burst);
        let wait_max = Duration::from_millis(limits::HTTP_GUESS_WAIT_MS_MAX);
        (wait <= wait_max).then(|| {
            *backlog_end = Some(new_end);
            wait
        })
    }
}
