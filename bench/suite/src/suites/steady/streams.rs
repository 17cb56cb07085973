//! The long downloads and idle streams of `steady`. Each is followed by another one when it ends.

use std::io::{ErrorKind, Read as _};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use kit::{Client, Request, Visitors, fresh_user};
use rustbalance_lab::client::Stream;
use rustbalance_lab::pattern::{self, BYTES_PER_SECOND, PAGE_BYTES, WrongByte};

use crate::site::WEB;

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
pub(crate) struct Streams(Vec<(Usage, Visitors)>);

/// Marks a stream that did not open.
const NOT_OPENED: &str = "no stream";

impl Streams {
    /// Keeps a stream open for each of the `usages`, through the `clients` in turn.
    pub(crate) fn start(usages: &[Usage], clients: &[Client], onion: &str) -> Streams {
        let streams = usages.iter().zip(clients.iter().cycle());
        Streams(streams.map(|(usage, client)| (*usage, keep_open(*usage, client, onion))).collect())
    }

    /// Returns the streams that have ended. The new clients measure whether streams open.
    pub(crate) fn finish(self) -> Vec<(Usage, Request)> {
        let mut ended = Vec::new();
        for (usage, streams) in self.0 {
            ended.extend(streams.take_ended().0.into_iter().map(|stream| (usage, stream)));
        }
        ended.retain(|(_, one)| {
            !one.result.as_ref().is_err_and(|why| why.to_string() == NOT_OPENED)
        });
        ended
    }
}

fn keep_open(usage: Usage, client: &Client, onion: &str) -> Visitors {
    let (client, onion, mut pause) = (client.clone(), onion.to_owned(), Duration::ZERO);
    Visitors::in_a_row(move || {
        kit::pause(std::mem::replace(&mut pause, PAUSE));
        let mut stream = client.stream(&onion, WEB, &fresh_user()).context(NOT_OPENED)?;
        match usage {
            Usage::Download => pattern::fetch(&mut stream, DOWNLOAD_BYTES),
            Usage::Idle => stay_idle(&mut stream),
        }
    })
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
