//! Slows down the answers to wrong tokens.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::http::StatusCode;

use super::refusal::Refusal;
use crate::limits;

/// Rate limit for wrong tokens. A token cannot be guessed; the limit only keeps guesses from
/// filling the log and costing time. It never delays the correct token.
#[derive(Default)]
pub(super) struct Guesses {
    /// The time by which all wrong tokens so far would be answered, at one for each interval and
    /// without the burst; `None` before the first wrong token.
    due: Mutex<Option<Instant>>,
}

impl Guesses {
    /// Returns the refusal of a wrong token, after its delay.
    pub(super) async fn refuse(&self) -> Refusal {
        match self.next_delay(Instant::now()) {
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
        let mut due = self.due.lock().unwrap_or_else(PoisonError::into_inner);
        let next = due.unwrap_or(now).max(now) + interval;
        let wait = next.saturating_duration_since(now + burst);
        let wait_max = Duration::from_millis(limits::HTTP_GUESS_WAIT_MS_MAX);
        (wait <= wait_max).then(|| {
            *due = Some(next);
            wait
        })
    }
}
