//! The visitors of a trial, and their backend. A request has the lengths of an upload and of its
//! answer, and then the upload.

use std::io::{self, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustbalance_lab::Client;
use rustbalance_lab::client::fresh_user;
use rustbalance_lab::rough::PATIENCE;
use rustbalance_types::clock;
use support::rough::{RoughService, pause};

const PORT: u16 = 81;
/// A trial has no more visitors, even if it hangs.
const VISITORS_MAX: usize = 1000;

/// Answers after a delay.
pub(super) struct Backend {
    dir: tempfile::TempDir,
    pub(super) delay_ms: Arc<AtomicU64>,
}

/// New visitors, each of whom fetches one page, until they are finished.
pub(super) struct Visitors {
    page_bytes: u32,
    per_second: u32,
    is_over: Arc<AtomicBool>,
    /// Returns when each visit began, and whether it got its page.
    thread: JoinHandle<Vec<(Instant, bool)>>,
}

impl Backend {
    pub(super) fn start() -> Backend {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let listener = UnixListener::bind(dir.path().join("socket")).expect("the path is new");
        let delay_ms = Arc::<AtomicU64>::default();
        let shared = Arc::clone(&delay_ms);
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let delay = Duration::from_millis(shared.load(Relaxed));
                std::thread::spawn(move || answer(&stream, delay));
            }
        });
        Backend { dir, delay_ms }
    }

    pub(super) fn port_table(&self) -> String {
        let path = self.dir.path().display();
        format!("[[service.port]]\nvirtual = {PORT}\nbackends = [\"unix:{path}/socket\"]\n")
    }
}

fn answer(mut stream: &UnixStream, delay: Duration) -> io::Result<u64> {
    let mut lengths = [[0; 8]; 2];
    stream.read_exact(lengths.as_flattened_mut())?;
    let [upload, page] = lengths.map(u64::from_be_bytes);
    io::copy(&mut stream.take(upload), &mut io::sink())?;
    pause(delay);
    io::copy(&mut io::repeat(7).take(page), &mut stream)
}

impl Visitors {
    pub(super) fn start(site: &RoughService, per_second: u32) -> Visitors {
        let page_bytes = rand::random_range(250_000..400_000);
        let is_over = Arc::<AtomicBool>::default();
        let (clients, onion) = (site.clients.clone(), site.service.onion.clone());
        let ends = Arc::clone(&is_over);
        let thread = std::thread::spawn(move || {
            let begin = |client: &Client| {
                pause(Duration::from_secs(1) / per_second);
                let (client, onion) = (client.clone(), onion.clone());
                std::thread::spawn(move || (clock::now(), visit(&client, &onion, page_bytes)))
            };
            let clients = clients.iter().cycle().take(VISITORS_MAX);
            let visits = Vec::from_iter(clients.take_while(|_| !ends.load(Relaxed)).map(begin));
            visits.into_iter().map(|visit| visit.join().expect("no panic")).collect()
        });
        Visitors { page_bytes, per_second, is_over, thread }
    }

    pub(super) fn bytes_per_second(&self) -> u32 {
        self.page_bytes * self.per_second
    }

    /// Waits for the last visitors, and says how many of those who came after `since` were lost.
    pub(super) fn finish(self, since: Instant) -> String {
        self.is_over.store(true, Relaxed);
        let mut visits = self.thread.join().expect("no panic");
        visits.retain(|(begun, _)| *begun >= since);
        let lost = visits.iter().filter(|(_, is_served)| !is_served).count();
        format!("pages of {} kB: {lost} of {} lost", self.page_bytes / 1000, visits.len())
    }
}

/// Returns whether a new visitor gets a whole page before it leaves.
fn visit(client: &Client, onion: &str, page_bytes: u32) -> bool {
    let leaves_at = clock::now() + PATIENCE;
    let fetch = || -> anyhow::Result<bool> {
        let mut stream = client.stream(onion, PORT, &fresh_user())?;
        stream.write_all([0, u64::from(page_bytes)].map(u64::to_be_bytes).as_flattened())?;
        let mut missing = page_bytes as usize;
        while missing > 0 {
            stream.set_timeout(leaves_at.saturating_duration_since(clock::now()))?;
            match stream.read(&mut [0; 16_384])? {
                0 => return Ok(false),
                count => missing -= count,
            }
        }
        Ok(true)
    };
    fetch().unwrap_or(false)
}

/// Uploads on a new circuit until `is_over`, but no more than 100 MB.
pub(super) fn upload(client: &Client, onion: &str, is_over: &AtomicBool) -> anyhow::Result<()> {
    const CHUNK: [u8; 10_000] = [7; _];
    const CHUNKS: usize = 10_000;
    let mut stream = client.stream(onion, PORT, &fresh_user())?;
    stream.write_all([(CHUNKS * CHUNK.len()) as u64, 1].map(u64::to_be_bytes).as_flattened())?;
    for _ in (0..CHUNKS).take_while(|_| !is_over.load(Relaxed)) {
        stream.write_all(&CHUNK)?;
    }
    Ok(())
}
