//! New clients at a fixed rate, whatever the service does. Each builds circuits of its own and asks
//! the [pattern backend](crate::pattern) for one page, once.
//!
//! A request has a thread, so the rate and the clients' time-out bound the threads.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::Client;
use crate::client::fresh_user;
use crate::far::lock;
use crate::pattern::{self, PAGE_BYTES};

/// The service's port that leads to the pattern backend.
pub const PORT: u16 = 80;

/// A request that has ended.
#[derive(Debug)]
pub struct Request {
    /// When the request was scheduled to begin.
    pub begun: Instant,
    /// When its last byte arrived, or it failed.
    pub ended: Instant,
    /// From the request on the open stream to the end of its page: a round trip of the circuit.
    pub round_trip: Option<Duration>,
    /// Why it failed, if it did.
    pub result: Result<()>,
}

impl Request {
    /// Makes a request that was scheduled for `begun`.
    pub fn timed(begun: Instant, request: impl FnOnce() -> Result<()>) -> Request {
        let result = request();
        Request { begun, ended: Instant::now(), round_trip: None, result }
    }

    /// Fetches a page as a new client that was scheduled for `begun`.
    fn page(begun: Instant, client: &Client, onion: &str) -> Request {
        let mut round_trip = None;
        let request = Request::timed(begun, || {
            let mut stream = client.stream(onion, PORT, &fresh_user())?;
            let connected = Instant::now();
            pattern::fetch(&mut stream, PAGE_BYTES)?;
            round_trip = Some(connected.elapsed());
            Ok(())
        });
        Request { round_trip, ..request }
    }
}

/// The running load. No request begins after it is dropped.
#[derive(Debug)]
pub struct OpenLoop {
    /// Dropped to end the load.
    running: mpsc::SyncSender<()>,
    /// Requests that have begun; written by the scheduler.
    offered: Arc<AtomicUsize>,
    /// Requests that have ended and were not taken yet; written by their threads.
    ended: Arc<Mutex<Vec<Request>>>,
    /// The thread that begins the requests.
    scheduler: JoinHandle<()>,
}

impl OpenLoop {
    /// Begins `rate` requests a second, through the `clients` in turn.
    pub fn start(clients: &[Client], onion: &str, rate: u32) -> OpenLoop {
        let (running, stop) = mpsc::sync_channel(0);
        let offered = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&offered);
        let ended: Arc<Mutex<Vec<Request>>> = Arc::default();
        let results = Arc::clone(&ended);
        let clients = clients.to_vec();
        let onion = onion.to_owned();
        let scheduler = std::thread::spawn(move || {
            let mut due = Instant::now();
            let mut under_way = Vec::new();
            for client in clients.into_iter().cycle() {
                let pause = due.saturating_duration_since(Instant::now());
                if stop.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
                let onion = onion.clone();
                let results = Arc::clone(&results);
                under_way.push(std::thread::spawn(move || {
                    let request = Request::page(due, &client, &onion);
                    lock(&results).push(request);
                }));
                counter.fetch_add(1, Ordering::Relaxed);
                under_way.extract_if(.., |thread| thread.is_finished()).for_each(join);
                due += Duration::from_secs(1) / rate;
            }
            under_way.into_iter().for_each(join);
        });
        OpenLoop { running, offered, ended, scheduler }
    }

    /// Returns the number of requests that have begun.
    pub fn offered(&self) -> usize {
        self.offered.load(Ordering::Relaxed)
    }

    /// Takes the requests that have ended since the last call.
    pub fn take_ended(&self) -> Vec<Request> {
        std::mem::take(&mut lock(&self.ended))
    }

    /// Waits for the requests that are under way, and returns all that were not taken, in the order
    /// of their beginning.
    pub fn finish(self) -> Vec<Request> {
        drop(self.running);
        join(self.scheduler);
        let mut requests = std::mem::take(&mut *lock(&self.ended));
        requests.sort_by_key(|request| request.begun);
        requests
    }
}

/// Fetches a page as a new client.
///
/// # Errors
/// When the page does not arrive intact.
pub fn fetch_page(client: &Client, onion: &str) -> Result<()> {
    Request::page(Instant::now(), client, onion).result
}

/// Returns a thread's result, or passes its panic on.
fn join<T>(thread: JoinHandle<T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
