//! Delays the answers to HTTP requests that present a wrong access token. The login handler and the
//! checks of bearer tokens call it.

use std::time::{Duration, Instant};

use axum::http::StatusCode;
use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;
use rustbalance_types::token_bucket::{TokenBucket, TokenRate};

use super::refusal::Refusal;
use crate::limits;

/// The rate limit for wrong tokens, shared by all clients. A token is too long to be guessed; the
/// limit only keeps attempts from filling the log and costing time. It never delays a request with
/// the correct token.
#[derive(Default)]
pub(super) struct Guesses {
    /// `None` before the first wrong token.
    bucket: Mutex<Option<TokenBucket>>,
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
        let pace = TokenRate { burst: limits::HTTP_GUESSES_BURST.into(), interval };
        let mut bucket = self.bucket.lock();
        let bucket = bucket.get_or_insert_with(|| TokenBucket::new(pace, now));
        let wait = bucket.next_token_at(now) - now;
        if wait > Duration::from_millis(limits::HTTP_GUESS_WAIT_MS_MAX) {
            return None;
        }
        bucket.reserve(now);
        Some(wait)
    }
}
