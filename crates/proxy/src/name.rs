//! Resolves the host name of a backend.
//!
//! The name is looked up when the backend is configured, then at a fixed interval, and more often
//! while the backend is down. The system's resolver runs on a separate thread, since it may block.
//! A failed look-up keeps the known addresses.
//!
//! The resolver may complete a name with a search domain, and a wildcard there would send visitors'
//! requests to an unknown server. So a public address counts only if [`origin`] can confirm it.
//!
//! Streams do not trigger look-ups, so an observer of DNS queries cannot see when clients arrive.
//! The one exception is a stream that finds the backend down: look-ups then become more frequent,
//! unless the interval is short already ([`limits::RESOLVE_STEADY_SECONDS_MAX`]).

mod origin;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use rustbalance_runtime as runtime;

use crate::limits;

/// The shortest time from one look-up to the next.
const PAUSE_MIN: Duration = Duration::from_secs(limits::RESOLVE_RETRY_SECONDS_MIN);

/// Waits until the next look-up is due, normally for `interval`. While `is_urgent` returns `true`,
/// waits only for `retry`, and then doubles `retry` for the next call.
async fn pause(interval: Duration, retry: &mut Duration, is_urgent: impl Fn() -> bool) {
    let mut waited = Duration::ZERO;
    while waited < interval {
        let step = PAUSE_MIN.min(interval.saturating_sub(waited));
        runtime::sleep(step).await;
        waited += step;
        if !is_urgent() {
            *retry = PAUSE_MIN;
        } else if waited >= *retry {
            *retry = (2 * *retry).min(interval);
            return;
        }
    }
}

/// The look-ups of one host name.
#[derive(Debug)]
pub(crate) struct HostName {
    host: String,
    /// The backend's port.
    port: u16,
    /// The addresses, sorted; empty until a look-up succeeds.
    addresses: Vec<SocketAddr>,
    /// Whether the last look-up has failed. Only the first of consecutive failures is logged.
    is_failing: bool,
}

impl HostName {
    /// Creates a name without addresses.
    pub(crate) fn new(host: String, port: u16) -> HostName {
        HostName { host, port, addresses: Vec::new(), is_failing: false }
    }

    /// Looks the name up now and after each `interval`, for as long as the future is polled, and
    /// calls `on_answer` with the addresses of each answer. In two cases it retries sooner, with
    /// pauses that double:
    ///
    /// * No address is known yet. At boot, the resolver or the named machine may come up late.
    /// * `is_down` reports that the backend is down, and the interval is long. A restarted
    ///   container has a new address.
    pub(crate) async fn look_up(
        mut self,
        interval: Duration,
        is_down: impl Fn() -> bool,
        on_answer: impl Fn(&[SocketAddr]),
    ) {
        let mut retry = PAUSE_MIN;
        loop {
            let answer = origin::trusted_addresses(&self.host, self.port).await;
            self.record_answer(answer);
            if !self.is_failing {
                on_answer(&self.addresses);
            }
            pause(interval, &mut retry, || self.is_urgent(interval, is_down())).await;
        }
    }

    /// Whether the next look-up is due before `interval` has passed.
    fn is_urgent(&self, interval: Duration, is_down: bool) -> bool {
        let is_steady = interval <= Duration::from_secs(limits::RESOLVE_STEADY_SECONDS_MAX);
        self.addresses.is_empty() || is_down && !is_steady
    }

    fn record_answer(&mut self, answer: io::Result<Vec<SocketAddr>>) {
        let name = &self.host;
        match answer {
            Ok(mut addresses) if !addresses.is_empty() => {
                // Name servers rotate their answers.
                addresses.sort_unstable();
                addresses.dedup();
                let count = addresses.len();
                addresses.truncate(limits::NAME_ADDRESSES_MAX);
                // Partial answers differ each time, and would fill the log.
                if self.addresses.len() != addresses.len() {
                    tracing::info!(name, "the backend's host name resolves to {count} addresses");
                    if count > addresses.len() {
                        tracing::warn!(name, "only {} addresses are used", addresses.len());
                    }
                }
                self.addresses = addresses;
                self.is_failing = false;
            }
            _ if self.is_failing => {}
            failed => {
                self.is_failing = true;
                let reason =
                    failed.err().map_or("no address".to_owned(), |error| error.to_string());
                tracing::warn!(name, "cannot resolve the backend's host name: {reason}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::{Duration, HostName, PAUSE_MIN, limits, pause};

    #[tokio::test]
    async fn the_next_query_comes_early_only_while_the_backend_is_down() {
        let (hour, mut retry) = (Duration::from_secs(3600), PAUSE_MIN);
        let is_down = tokio::time::timeout(60 * PAUSE_MIN, pause(hour, &mut retry, || true));
        assert!(is_down.await.is_ok() && retry == 2 * PAUSE_MIN);
        let is_up = tokio::time::timeout(3 * PAUSE_MIN, pause(hour, &mut retry, || false));
        assert!(is_up.await.is_err() && retry == PAUSE_MIN);
    }

    #[test]
    fn a_refused_client_brings_no_query_forward_at_a_short_interval() {
        let mut name = HostName::new("app.internal".to_owned(), 80);
        let short = Duration::from_secs(limits::RESOLVE_STEADY_SECONDS_MAX);
        assert!(name.is_urgent(short, false), "there is no address yet");
        name.record_answer(Ok(vec![([192, 0, 2, 1], 80).into()]));
        assert!(!name.is_urgent(short, true));
        assert!(name.is_urgent(short + PAUSE_MIN, true));
    }

    #[test]
    fn a_query_that_fails_changes_nothing() {
        let mut name = HostName::new("app.internal".to_owned(), 80);
        assert!(name.addresses.is_empty());
        let [one, two] = ["192.0.2.1:80", "192.0.2.2:80"].map(|text| text.parse().expect("one"));
        name.record_answer(Err(io::ErrorKind::NotFound.into()));
        assert!(name.is_failing && name.addresses.is_empty());
        name.record_answer(Ok(vec![two, one, two]));
        assert!(!name.is_failing && name.addresses == [one, two]);
        for wrong in [Ok(Vec::new()), Err(io::ErrorKind::TimedOut.into())] {
            name.record_answer(wrong);
            assert!(name.is_failing && name.addresses == [one, two]);
        }
        name.record_answer(Ok(vec![two]));
        assert!(!name.is_failing && name.addresses == [two]);
    }
}
