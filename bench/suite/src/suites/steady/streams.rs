//! The long downloads and idle streams of `steady`. Each is followed by another one when it ends.

use std::io::{ErrorKind, Read as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use rustbalance_lab::Client;
use rustbalance_lab::client::{Stream, fresh_user};
use rustbalance_lab::open_loop::{PORT, Request};
use rustbalance_lab::pattern::{self, BYTES_PER_SECOND, PAGE_BYTES, WrongByte};

/// A download takes 25 s, so the default `drain_s` lets it finish.
const DOWNLOAD_BYTES: usize = 25 * BYTES_PER_SECOND;
/// Between a stream and the next one.
const PAUSE: Duration = Duration::from_secs(1);

/// How a stream is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    /// One long answer.
    Download,
    /// A page, then nothing until the stream is closed.
    Idle,
}

/// The running streams. None is opened after the drop; the open ones end with their clients.
#[derive(Default)]
pub(crate) struct Streams {
    /// Set by the drop, read by the threads.
    is_over: Arc<AtomicBool>,
    /// The streams that have ended; written by the threads.
    ended: Arc<Mutex<Vec<(Usage, Request)>>>,
}

impl Streams {
    /// Keeps one more stream open.
    pub(crate) fn add(&self, usage: Usage, client: &Client, onion: &str) {
        let is_over = Arc::clone(&self.is_over);
        let ended = Arc::clone(&self.ended);
        let client = client.clone();
        let onion = onion.to_owned();
        std::thread::spawn(move || {
            while !is_over.load(Ordering::Relaxed) {
                // The open loop measures whether new clients get a stream.
                if let Ok(mut stream) = client.stream(&onion, PORT, &fresh_user()) {
                    let request = Request::timed(Instant::now(), || match usage {
                        Usage::Download => pattern::fetch(&mut stream, DOWNLOAD_BYTES),
                        Usage::Idle => stay_idle(&mut stream),
                    });
                    ended.lock().unwrap_or_else(PoisonError::into_inner).push((usage, request));
                }
                std::thread::sleep(PAUSE);
            }
        });
    }

    /// Returns the streams that have ended.
    pub(crate) fn finish(self) -> Vec<(Usage, Request)> {
        std::mem::take(&mut self.ended.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Drop for Streams {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
    }
}

/// Fetches a page, and waits for the stream's end, which is an error.
fn stay_idle(stream: &mut Stream) -> Result<()> {
    pattern::fetch(stream, PAGE_BYTES)?;
    loop {
        match stream.read(&mut [0]) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Ok(1..) => bail!(WrongByte),
            Ok(0) | Err(_) => bail!("the stream was closed"),
        }
    }
}
