//! The visitors of a trial, and their backend. A request has the lengths of an upload and of its
//! answer, and then the upload.

use std::io::{self, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use kit::{Client, Place, Request, Visitors, fresh_user, pause};
use rustbalance_lab::rough::PATIENCE;
use support::rough::RoughService;

use crate::rough::full_link::LeavingStream;

pub(super) const PORT: u16 = 81;

/// Answers after a delay.
pub(super) struct Backend {
    place: Place,
    pub(super) delay_ms: Arc<AtomicU64>,
}

impl Backend {
    pub(super) fn start() -> Backend {
        let place = Place::new();
        let listener = UnixListener::bind(place.path("socket")).expect("the path is new");
        let delay_ms = Arc::<AtomicU64>::default();
        let shared = Arc::clone(&delay_ms);
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let delay = Duration::from_millis(shared.load(Relaxed));
                std::thread::spawn(move || answer(&stream, delay));
            }
        });
        Backend { place, delay_ms }
    }

    pub(super) fn address(&self) -> String {
        format!("unix:{}", self.place.name("socket"))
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

/// Begins `rate` new visitors a second. Each fetches one page, and leaves when its patience ends.
pub(super) fn start(site: &RoughService, page_bytes: u32, rate: u32) -> Visitors {
    let (clients, onion) = (site.clients.clone(), site.service.onion.clone());
    Visitors::every(Duration::from_secs(1) / rate, move |number, due| {
        Request::timed(due, || {
            let mut stream = clients[number % clients.len()].stream(&onion, PORT, &fresh_user())?;
            stream.write_all([0, u64::from(page_bytes)].map(u64::to_be_bytes).as_flattened())?;
            let mut page = vec![0; page_bytes as usize];
            Ok(LeavingStream(stream, due + PATIENCE).read_exact(&mut page)?)
        })
    })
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
