//! Visitors that come while something happens: at a fixed rate, whatever the service does, or one
//! after another.
//!
//! A visit has a thread, so the rate and the clients' time-out bound the threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Result;
use rustbalance_lab::pattern::{self, PAGE_BYTES};
use rustbalance_types::sync::Mutex;

use crate::{Client, Request, Tally, clock, fresh_user};

/// The running load. No visit begins after it is dropped.
#[derive(Debug)]
pub struct Visitors {
    /// Dropped to end the load.
    running: SyncSender<()>,
    shared: Arc<Shared>,
    /// The thread that begins the visits.
    scheduler: JoinHandle<()>,
}

#[derive(Debug, Default)]
struct Shared {
    /// Visits that have begun; written by the scheduler.
    offered: AtomicUsize,
    /// Visits that have ended and were not taken yet; written by their threads.
    ended: Mutex<Vec<Request>>,
}

impl Visitors {
    /// Begins `rate` new clients a second, through the `clients` in turn. Each asks the
    /// [pattern backend](pattern) on port 80 for one page.
    pub fn pages(clients: &[Client], onion: &str, rate: u32) -> Visitors {
        let (clients, onion) = (clients.to_vec(), onion.to_owned());
        Visitors::every(Duration::from_secs(1) / rate, move |number, due| {
            page(due, &clients[number % clients.len()], &onion)
        })
    }

    /// Begins a visit in each `interval`. `visit` gets its number, and the time when it was due.
    pub fn every(
        interval: Duration,
        visit: impl Fn(usize, Instant) -> Request + Send + Sync + 'static,
    ) -> Visitors {
        Visitors::schedule(move |shared, stop| {
            let visit = &visit;
            std::thread::scope(|scope| {
                let mut due = clock::now();
                while lasts_until(stop, due) {
                    let number = shared.offered.fetch_add(1, Ordering::Relaxed);
                    scope.spawn(move || {
                        let request = visit(number, due);
                        shared.ended.lock().push(request);
                    });
                    due += interval;
                }
            });
        })
    }

    /// Fetches `/` of port 80 on new circuits, one request after another.
    pub fn fetching(client: &Client, onion: &str) -> Visitors {
        Visitors::with_backoff(client, onion, 0)
    }

    /// As [`Visitors::fetching`], but a failure takes at least `seconds`. A client that knows no
    /// way fails at once, and such failures then count no more than those that take their time.
    pub fn with_backoff(client: &Client, onion: &str, seconds: u64) -> Visitors {
        let (client, onion) = (client.clone(), onion.to_owned());
        Visitors::in_a_row(move || {
            let begun = clock::now();
            client.fetch_fresh(&onion, 80, "/").map(drop).inspect_err(|_| {
                pause(Duration::from_secs(seconds).saturating_sub(clock::since(begun)));
            })
        })
    }

    /// Makes one visit after another.
    pub fn in_a_row(visit: impl FnMut() -> Result<()> + Send + 'static) -> Visitors {
        Visitors::paced(Duration::ZERO, visit)
    }

    /// As [`Visitors::in_a_row`], but two visits begin at least `pace` apart.
    pub fn paced(
        pace: Duration,
        mut visit: impl FnMut() -> Result<()> + Send + 'static,
    ) -> Visitors {
        Visitors::schedule(move |shared, stop| {
            let mut due = clock::now();
            while lasts_until(stop, due) {
                shared.offered.fetch_add(1, Ordering::Relaxed);
                let request = Request::timed(clock::now(), &mut visit);
                due = request.begun + pace;
                shared.ended.lock().push(request);
            }
        })
    }

    /// Returns the number of visits that have begun.
    pub fn offered(&self) -> usize {
        self.shared.offered.load(Ordering::Relaxed)
    }

    /// Waits until so many further visits have ended.
    #[track_caller]
    pub fn wait_for_more(&self, count: usize, seconds: u64) {
        let ended = || self.shared.ended.lock().len();
        let enough = ended() + count;
        crate::eventually("visitors go on", seconds, || ended() >= enough);
    }

    /// Takes the visits that have ended since the last call.
    pub fn take_ended(&self) -> Tally {
        Tally(std::mem::take(&mut self.shared.ended.lock()))
    }

    /// Waits for the visits that are under way. Returns all that were not taken, in the order of
    /// their beginning.
    pub fn finish(self) -> Tally {
        drop(self.running);
        self.scheduler.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        let mut requests = std::mem::take(&mut *self.shared.ended.lock());
        requests.sort_by_key(|request| request.begun);
        Tally(requests)
    }

    fn schedule(run: impl FnOnce(&Shared, &Receiver<()>) + Send + 'static) -> Visitors {
        let (running, stop) = mpsc::sync_channel(0);
        let shared = Arc::<Shared>::default();
        let theirs = Arc::clone(&shared);
        Visitors { running, shared, scheduler: std::thread::spawn(move || run(&theirs, &stop)) }
    }
}

/// Fetches a page of the [pattern backend](pattern) as a new client.
pub fn fetch_page(client: &Client, onion: &str) -> Result<()> {
    page(clock::now(), client, onion).result.map_err(|error| anyhow::anyhow!("{error:#}"))
}

/// Lets a fault or a load last, paces a load, or makes a backend slow. Returns the time of the end.
pub fn pause(time: Duration) -> Instant {
    std::thread::sleep(time);
    clock::now()
}

fn page(due: Instant, client: &Client, onion: &str) -> Request {
    let mut round_trip = None;
    let request = Request::timed(due, || {
        let mut stream = client.stream(onion, 80, &fresh_user())?;
        let connected = clock::now();
        pattern::fetch(&mut stream, PAGE_BYTES)?;
        round_trip = Some(clock::since(connected));
        Ok(())
    });
    Request { round_trip, ..request }
}

/// Waits until `due`. Returns `false` as soon as the load is to end.
fn lasts_until(stop: &Receiver<()>, due: Instant) -> bool {
    stop.recv_timeout(due.saturating_duration_since(clock::now())) == Err(RecvTimeoutError::Timeout)
}
