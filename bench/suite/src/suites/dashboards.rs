//! `dashboards`: what open dashboards and a scraper take from the clients' side of the process.
//!
//! Three equal processes: one is watched, two are not, and their difference is the noise.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustbalance_lab::client::fresh_user;

use crate::bench::Bench;
use crate::sample::Values;
use crate::site::{Site, all_at_once};
use crate::subject::{Kind, Subject};

/// The suite's name.
pub const NAME: &str = "dashboards";
/// Bytes to clients that are there.
pub const BYTES: &str = "down, 4 streams";
/// New clients.
pub const CLIENTS: &str = "new clients";
/// What the subjects are called: the watched one first.
pub const SUBJECTS: [&str; 3] =
    ["10 dashboards and a scraper", "nobody watches", "nobody watches (A/A)"];

/// Pages that are open at once.
const PAGES: usize = 10;
/// Between two requests of the scraper.
const SCRAPE_INTERVAL: Duration = Duration::from_secs(1);
/// The longest time between two pieces of a page's stream.
const PATIENCE: Duration = Duration::from_secs(10);

/// Steps that it takes.
pub fn steps(rounds: usize) -> usize {
    2 * rounds
}

/// Measure.
///
/// # Errors
/// When a subject does not start, a page is not served, or results cannot be written.
pub fn run(bench: &mut Bench, rounds: usize) -> Result<()> {
    let mut subjects = bench.start(&[Kind::Dashboard, Kind::Dashboard, Kind::Dashboard])?;
    for (subject, name) in subjects.iter_mut().zip(SUBJECTS) {
        subject.name = name.to_owned();
    }
    let watchers = Watchers::start(&bench.site, &subjects[0])?;
    let megabytes = bench.level.pick(1, 12, 16);
    bench.interleave(NAME, BYTES, rounds, &subjects, |site, subject| {
        let (streams, users) = (4, site.warm_up(&subject.onion, 4)?);
        let bytes = megabytes * 1_000_000 / streams;
        let body = site.body(bytes)?;
        let seconds = data_cores(subject, || {
            all_at_once(streams, streams, |at| site.download(at, &subject.onion, &users[at], &body))
        })?;
        let nanoseconds = seconds * 1e9 / (bytes * streams) as f64;
        Ok(Values::from([
            ("data_core_ns_per_byte", nanoseconds),
            ("memory_mb", subject.tree.memory_bytes() as f64 / 1e6),
        ]))
    })?;
    let clients = bench.level.pick(4, 40, 80);
    bench.interleave(NAME, CLIENTS, rounds, &subjects, |site, subject| {
        let seconds = data_cores(subject, || {
            all_at_once(clients, 4, |at| {
                site.fetch_page(at, &subject.onion, &fresh_user()).map(|_| ())
            })
        })?;
        Ok(Values::from([("data_core_ms_per_client", seconds * 1e3 / clients as f64)]))
    })?;
    watchers.end()
}

/// CPU seconds that the threads of data cores take while something happens.
fn data_cores(subject: &Subject, what: impl FnOnce() -> Result<()>) -> Result<f64> {
    let look = || subject.inside().context("only RustBalance has data cores");
    let before = look()?;
    what()?;
    Ok((look()?.data_cores().saturating_sub(before.data_cores())).as_secs_f64())
}

/// Those who look at a process.
struct Watchers {
    /// Set when they are to go.
    end: Arc<AtomicBool>,
    /// One thread each.
    threads: Vec<JoinHandle<Result<()>>>,
}

impl Watchers {
    /// Open the pages, and begin to scrape.
    ///
    /// # Errors
    /// When the process has no dashboard, or does not let them in.
    fn start(site: &Site, subject: &Subject) -> Result<Watchers> {
        let (address, token) = subject.dashboard(site)?;
        let end = Arc::new(AtomicBool::new(false));
        let ask = move |path: &str| -> Result<TcpStream> {
            let mut connection = TcpStream::connect(&address)?;
            connection.set_read_timeout(Some(PATIENCE))?;
            let request = format!(
                "GET {path} HTTP/1.1\r\nHost: {address}\r\nAuthorization: Bearer {token}\r\n\
                 Connection: close\r\n\r\n"
            );
            connection.write_all(request.as_bytes())?;
            let mut head = [0; 12];
            connection.read_exact(&mut head)?;
            ensure!(&head == b"HTTP/1.1 200", "{path}: {}", String::from_utf8_lossy(&head));
            Ok(connection)
        };
        let mut threads = Vec::new();
        for _ in 0..PAGES {
            let (mut page, end) = (ask("/events")?, Arc::clone(&end));
            threads.push(std::thread::spawn(move || {
                let mut buffer = vec![0; 64 * 1024];
                while !end.load(Ordering::Relaxed) {
                    let length = page.read(&mut buffer).context("a page gets no picture")?;
                    ensure!(length > 0, "a page was closed");
                }
                Ok(())
            }));
        }
        let ended = Arc::clone(&end);
        threads.push(std::thread::spawn(move || {
            while !ended.load(Ordering::Relaxed) {
                let mut text = String::new();
                ask("/metrics")?.read_to_string(&mut text)?;
                ensure!(text.contains("rustbalance_"), "these are no metrics: {text}");
                std::thread::sleep(SCRAPE_INTERVAL);
            }
            Ok(())
        }));
        Ok(Watchers { end, threads })
    }

    /// Have them go.
    ///
    /// # Errors
    /// When one of them could not look all the time.
    fn end(self) -> Result<()> {
        self.end.store(true, Ordering::Relaxed);
        self.threads.into_iter().try_for_each(|thread| match thread.join() {
            Ok(result) => result,
            Err(_) => anyhow::bail!("a watcher panicked"),
        })
    }
}
