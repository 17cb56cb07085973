//! A control for suites that play many visitors through few C tor processes. One process that is
//! stuck, or that its guard has shut out, loses a large share of the visitors through no fault of
//! the service.
//!
//! So each process also keeps opening a stream to a relay's DirPort, on a new circuit that no onion
//! service has a part in. A process is *stuck* during two such requests that fail in a row.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::client::fresh_user;
use crate::far::lock;
use crate::network::{AUTHORITIES, DIR_PORT};
use crate::{Client, Lab, wait_until};

/// The pause between two requests of one process.
const PAUSE: Duration = Duration::from_secs(5);
/// A request fails after this time.
const PATIENCE: Duration = Duration::from_secs(10);

/// The times in which one process was stuck; written by its thread.
type StuckSpans = Mutex<Vec<Range<Instant>>>;

/// The running control. Its threads end after it is dropped.
pub struct ClientCheck(Vec<Arc<StuckSpans>>);

impl ClientCheck {
    /// Begins to check the `clients` of a lab, once a request of each has succeeded.
    ///
    /// # Errors
    /// When a client is stuck from the start.
    pub fn start(lab: &Lab, clients: &[Client]) -> Result<ClientCheck> {
        let start = |client: &Client| {
            // An exit refuses streams to the DirPort of an authority.
            let relay = lab.relays()[AUTHORITIES].address.clone();
            let client = client.clone().with_timeout(PATIENCE);
            let works = move || client.stream(&relay, DIR_PORT, &fresh_user()).is_ok();
            wait_until("a client reaches a relay", 120, || works().then_some(()))?;
            let spans = Arc::default();
            let shared = Arc::clone(&spans);
            std::thread::spawn(move || keep_checking(works, &shared));
            Ok(spans)
        };
        clients.iter().map(start).collect::<Result<_>>().map(ClientCheck)
    }

    /// Returns the number of processes that were stuck at some time of `span`. That is known 30 s
    /// after they got stuck.
    pub fn stuck_during(&self, span: &Range<Instant>) -> usize {
        let overlaps = |stuck: &Range<Instant>| stuck.start < span.end && span.start < stuck.end;
        self.0.iter().filter(|spans| lock(spans).iter().any(overlaps)).count()
    }
}

fn keep_checking(works: impl Fn() -> bool, spans: &Arc<StuckSpans>) {
    // When the previous request began, if it has failed.
    let mut previous_failure = None;
    while Arc::strong_count(spans) > 1 {
        std::thread::sleep(PAUSE);
        let begun = Instant::now();
        if works() {
            previous_failure = None;
        } else if let Some(since) = previous_failure.replace(begun) {
            lock(spans).push(since..Instant::now());
        }
    }
}
