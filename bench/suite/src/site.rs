//! What all subjects share: a private Tor network, two clients, an nginx for downloads, and a sink
//! for uploads.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kit::{Client, Config, Lab, fresh_user};
use sha2::{Digest as _, Sha256};

use crate::bench::Level;
use crate::ours;
use crate::processes::wait;
use crate::threads::all_at_once;
use crate::web::{Body, WebServer};

/// The port of the web server on every subject's address.
pub(crate) const WEB: u16 = 80;
/// The port of the sink.
const SINK: u16 = 81;
/// Bytes of the small page.
pub(crate) const PAGE_BYTES: usize = 1000;

/// How long a client waits for an answer. A C tor client whose introduction is lost makes another
/// one after half a minute, in which all processes go on to take CPU: such a round is void.
const PATIENCE: Duration = Duration::from_secs(20);
/// The same in a smoke run, in which no time decides anything.
pub(crate) const SMOKE_PATIENCE: Duration = Duration::from_secs(120);

/// Everything around the subjects.
pub(crate) struct Site {
    pub lab: Lab,
    /// Two, because one C tor client is slower than the subjects.
    pub clients: Vec<Client>,
    pub web: WebServer,
    /// The address to which uploads go.
    sink: String,
    page: Body,
}

impl Site {
    /// Brings everything up in this lab, with further lines in the clients' torrc.
    pub(crate) fn start(lab: Lab, level: Level, torrc: &str) -> Result<Site> {
        let patience = level.pick(SMOKE_PATIENCE, PATIENCE, PATIENCE);
        let web = WebServer::start(&lab)?;
        let client =
            |name| lab.client_with(name, torrc).map(|client| client.with_timeout(patience));
        let clients = vec![client("one")?, client("two")?];
        Ok(Site { lab, clients, page: web.body(PAGE_BYTES)?, web, sink: start_sink() })
    }

    /// Returns the ports of a C tor.
    pub(crate) fn ports(&self) -> Vec<(u16, String)> {
        vec![(WEB, self.web.nginx.address.to_string()), (SINK, self.sink.clone())]
    }

    /// Returns RustBalance's defaults with the same ports.
    pub(crate) fn config(&self) -> Config {
        ours::service(self.web.nginx.address).add_port(SINK, &self.sink)
    }

    /// Returns the client of this number, in turn.
    pub(crate) fn client(&self, number: usize) -> &Client {
        &self.clients[number % self.clients.len()]
    }

    /// Fetches the small page on the circuit of `user`.
    pub(crate) fn fetch_page(&self, number: usize, onion: &str, user: &str) -> Result<()> {
        self.page.fetch(self.client(number), onion, user).map(drop)
    }

    /// Sends so many random bytes to the sink, which has to answer with their hash.
    pub(crate) fn upload(&self, at: usize, onion: &str, user: &str, bytes: usize) -> Result<()> {
        let mut stream = self.client(at).stream(onion, SINK, user)?;
        let mut chunk = vec![0_u8; 64 * 1024];
        rand::Rng::fill_bytes(&mut rand::rng(), &mut chunk);
        let mut hash = Sha256::new();
        stream.write_all(&u64::try_from(bytes)?.to_be_bytes())?;
        for sent in (0..bytes).step_by(chunk.len()) {
            let part = &chunk[..chunk.len().min(bytes - sent)];
            hash.update(part);
            stream.write_all(part)?;
        }
        let mut answer = [0_u8; 32];
        stream.read_exact(&mut answer).context("the sink did not answer")?;
        ensure!(answer[..] == hash.finalize()[..], "an upload arrived damaged");
        Ok(())
    }

    /// Builds circuits for so many users, and returns their names.
    pub(crate) fn warm_up(&self, onion: &str, users: usize) -> Result<Vec<String>> {
        let names = Vec::from_iter((0..users).map(|_| fresh_user()));
        all_at_once(users, 8, |at| self.fetch_page(at, onion, &names[at]))?;
        Ok(names)
    }

    /// Waits until a subject serves both clients.
    pub(crate) fn wait_until_served(&self, onion: &str) -> Result<()> {
        (0..self.clients.len()).try_for_each(|number| {
            let mut last = Ok(());
            let served = wait("a first page", || {
                last = self.fetch_page(number, onion, &fresh_user());
                last.is_ok()
            });
            served.or_else(|late| last.context(late))
        })
    }
}

/// Starts the sink, and returns its address.
fn start_sink() -> String {
    // A client that breaks off is measured as a failure where it is.
    kit::backend(|stream| drop(drain(stream)))
}

/// Reads a length of 8 bytes and as much content, and answers with its SHA-256.
fn drain(mut stream: TcpStream) -> std::io::Result<()> {
    let mut length = [0_u8; 8];
    stream.read_exact(&mut length)?;
    let mut content = (&stream).take(u64::from_be_bytes(length));
    let (mut hash, mut chunk) = (Sha256::new(), vec![0_u8; 256 * 1024]);
    while let read @ 1.. = content.read(&mut chunk)? {
        hash.update(&chunk[..read]);
    }
    stream.write_all(&hash.finalize())
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use sha2::{Digest as _, Sha256};

    #[test]
    fn the_sink_answers_with_the_hash_of_what_it_got() {
        let mut stream = super::TcpStream::connect(super::start_sink()).expect("the sink listens");
        let body = vec![7_u8; 1_000_000];
        stream.write_all(&1_000_000_u64.to_be_bytes()).expect("the sink reads");
        stream.write_all(&body).expect("the sink reads");
        let mut answer = [0_u8; 32];
        stream.read_exact(&mut answer).expect("the sink answers");
        assert_eq!(answer[..], Sha256::digest(&body)[..]);
    }
}
