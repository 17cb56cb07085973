//! Keeps the dashboard up to date in the browsers that have it open. Once a second each open page
//! gets a *snapshot*, the newly rendered HTML of the dashboard's content, as a server-sent event.
//!
//! While a page is open, [`refresh`] renders the snapshots and puts them into a `watch` channel.
//! The event stream of each page reads from that channel.
//!
//! All pages share one snapshot, so each additional page costs only one write to its socket. A page
//! that reads too slowly misses snapshots and gets the newest snapshot next.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Redirect, Response};
use rustbalance_types::clock;
use serde_json::{Value, json};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::MissedTickBehavior;

use super::access::{Browser, Operator};
use super::connections::EndlessBody;
use super::pages;
use super::refusal::Refusal;
use super::site::Site;
use super::token::Token;
use crate::limits;

/// Render snapshots for open pages, until the future is dropped.
pub(super) async fn refresh(site: &Site) {
    let mut ticks = tokio::time::interval(Duration::from_millis(limits::HTTP_EVENT_INTERVAL_MS));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if site.live.snapshot.receiver_count() > 0 {
            site.live.snapshot.send_replace(encode_event("live", &site.with_view(pages::live)));
        }
    }
}

/// Encode a server-sent event. Carriage returns become spaces: they would end the line, and the
/// text after them would be parsed as a field of the event.
fn encode_event(name: &str, text: &str) -> Bytes {
    let text = text.replace('\r', " ");
    let lines = text.split('\n').map(|line| format!("data: {line}\n"));
    Bytes::from(format!("event: {name}\n{}\n", lines.collect::<String>()))
}

/// The event stream of one open page.
struct PageFeed {
    snapshots: watch::Receiver<Bytes>,
    /// The key of the page's login; `None` if the request carried the bearer token.
    login: Option<Token>,
    site: Arc<Site>,
    /// Counts this stream against the limit on open pages.
    _slot: OwnedSemaphorePermit,
}

impl PageFeed {
    /// Wait for the next snapshot. Returns `None` if the login has ended, or the process is
    /// shutting down.
    async fn next(mut self) -> Option<(Result<Bytes, !>, PageFeed)> {
        self.site.live.shutdown.run_until_cancelled(self.snapshots.changed()).await?.ok()?;
        if let Some(key) = &self.login {
            // Counts as a use of the login, and ends the stream if the login has ended.
            self.site.logins.touch(key, clock::now())?;
        }
        let snapshot = self.snapshots.borrow_and_update().clone();
        Some((Ok(snapshot), self))
    }
}

/// `GET /session`: what a page has to know before it opens its stream again, or `null` if its login
/// has ended. That is no 401, which would make a browser forget a reverse proxy's password.
pub(super) async fn session(browser: Result<Browser, Redirect>) -> Json<Option<Value>> {
    Json(browser.ok().map(|browser| json!({ "csrf": browser.csrf, "assets": *pages::ASSETS })))
}

/// `GET /events`: the stream of snapshots for one page.
pub(super) async fn events(
    operator: Operator,
    State(site): State<Arc<Site>>,
) -> Result<Response, Refusal> {
    let slot = Arc::clone(&site.live.stream_slots).try_acquire_owned().map_err(|_| {
        let detail = format!("{} pages are open already", limits::HTTP_EVENT_STREAMS_MAX);
        Refusal::new(StatusCode::SERVICE_UNAVAILABLE, detail)
    })?;
    let snapshots = site.live.snapshot.subscribe();
    let stream = PageFeed { snapshots, login: operator.login, site, _slot: slot };
    let body = Body::from_stream(futures::stream::unfold(stream, PageFeed::next));
    // Without the second header, nginx holds events back until its buffer is full.
    let headers = [("content-type", "text/event-stream"), ("x-accel-buffering", "no")];
    let mut response = (headers, body).into_response();
    response.extensions_mut().insert(EndlessBody);
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::encode_event;

    #[test]
    fn no_text_can_end_its_event_or_add_a_field_to_it() {
        let bytes = encode_event("live", "<p>a\nb\r\nc\revent: x\n\n</p>");
        let text = std::str::from_utf8(&bytes).expect("an event is UTF-8");
        let expected =
            "event: live\ndata: <p>a\ndata: b \ndata: c event: x\ndata: \ndata: </p>\n\n";
        assert_eq!(text, expected);
    }
}
