//! A host name of a backend, and the addresses that its last look-up gave.
//!
//! The system's resolver runs on a thread that may block: when the proxy gets the backend, at every
//! interval, and sooner while the backend is down. A client causes a query only by finding the
//! backend down: otherwise an observer would see when clients come. A failed query changes nothing.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use rustbalance_runtime::{self as runtime, net};

use crate::limits;

/// The shortest time from one look-up to the next.
const SOONEST: Duration = Duration::from_secs(limits::RESOLVE_RETRY_SECONDS_MIN);

/// Wait for `interval`; while a look-up `is_urgent` only for `retry`, which doubles then.
async fn pause(interval: Duration, retry: &mut Duration, is_urgent: impl Fn() -> bool) {
    let mut waited = Duration::ZERO;
    while waited < interval {
        let step = SOONEST.min(interval.saturating_sub(waited));
        runtime::sleep(step).await;
        waited += step;
        if !is_urgent() {
            *retry = SOONEST;
        } else if waited >= *retry {
            *retry = (2 * *retry).min(interval);
            return;
        }
    }
}

/// A name with its addresses. The look-up writes it; a stream reads it when it begins.
#[derive(Debug)]
pub(crate) struct Name {
    host: String,
    /// The port at each of its addresses.
    port: u16,
    /// Its addresses, in the resolver's order; none before the first look-up.
    found: RwLock<Arc<[SocketAddr]>>,
}

impl Name {
    /// A name that was not looked up yet.
    pub(crate) fn new(host: String, port: u16) -> Name {
        Name { host, port, found: RwLock::default() }
    }

    /// The addresses of the last look-up.
    pub(crate) fn found(&self) -> Arc<[SocketAddr]> {
        Arc::clone(&self.found.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Look it up now and after each interval, for as long as this is polled. While no address was
    /// found yet it is looked up sooner, after waits that double: at boot the resolver, or the
    /// machine with that name, may be up a moment late. The same while the backend `is_down`: a
    /// container that starts anew has another address.
    pub(crate) async fn look_up(&self, interval: Duration, is_down: impl Fn() -> bool) {
        let mut failing = false;
        let mut retry = SOONEST;
        loop {
            let answer = net::look_up(self.host.clone(), self.port).await;
            self.note(answer, &mut failing);
            pause(interval, &mut retry, || self.found().is_empty() || is_down()).await;
        }
    }

    /// Take what the resolver has said.
    fn note(&self, answer: io::Result<Vec<SocketAddr>>, failing: &mut bool) {
        let host = &self.host;
        match answer {
            Ok(mut addresses) if !addresses.is_empty() => {
                addresses.truncate(limits::NAME_ADDRESSES_MAX);
                if *self.found() != *addresses {
                    tracing::info!(
                        name = host,
                        "the backend's host name resolves to {} addresses",
                        addresses.len()
                    );
                    *self.found.write().unwrap_or_else(PoisonError::into_inner) = addresses.into();
                }
                *failing = false;
            }
            wrong if !std::mem::replace(failing, true) => {
                let wrong = wrong.err().map_or("no address".to_owned(), |error| error.to_string());
                let known = self.found().len();
                tracing::warn!(
                    name = host,
                    "cannot resolve the backend's host name: {wrong}; {known} addresses are known"
                );
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::{Duration, Name, SOONEST, pause};

    #[tokio::test]
    async fn the_next_query_comes_early_only_while_the_backend_is_down() {
        let (hour, mut retry) = (Duration::from_secs(3600), SOONEST);
        let is_down = tokio::time::timeout(60 * SOONEST, pause(hour, &mut retry, || true));
        assert!(is_down.await.is_ok() && retry == 2 * SOONEST);
        let is_up = tokio::time::timeout(3 * SOONEST, pause(hour, &mut retry, || false));
        assert!(is_up.await.is_err() && retry == SOONEST);
    }

    #[test]
    fn a_query_that_fails_changes_nothing() {
        let name = Name::new("app.internal".to_owned(), 80);
        assert!(name.found().is_empty());
        let [one, two] = ["192.0.2.1:80", "192.0.2.2:80"].map(|text| text.parse().expect("one"));
        let mut failing = false;
        name.note(Err(io::ErrorKind::NotFound.into()), &mut failing);
        assert!(failing && name.found().is_empty());
        name.note(Ok(vec![one, two]), &mut failing);
        assert!(!failing && *name.found() == [one, two]);
        for wrong in [Ok(Vec::new()), Err(io::ErrorKind::TimedOut.into())] {
            name.note(wrong, &mut failing);
            assert!(failing && *name.found() == [one, two]);
        }
        name.note(Ok(vec![two]), &mut failing);
        assert!(!failing && *name.found() == [two]);
    }
}
