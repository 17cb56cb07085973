//! A C tor client, and requests through it.

use std::collections::HashMap;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result, bail};
use sha2::{Digest as _, Sha256};

use crate::control::{Control, ControlAddress};
use crate::node;
use crate::socks;
pub use crate::socks::{SocksAddress, Stream};
use crate::wait::wait_until;
use crate::{Lab, Relay, free_port};

/// How long one request may take, unless said otherwise.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The line of a torrc for a client with the public network's patience. There a client learns a
/// circuit build timeout of about 1 s, and leaves its rendezvous point 4 s after its introduction.
pub const IMPATIENT: &str = "CircuitBuildTimeout 1\n";

/// Between two rounds of [`Client::stirring`].
const STIRRING_PAUSE: Duration = Duration::from_secs(3);

/// A running C tor client.
#[derive(Clone, Debug)]
pub struct Client {
    /// Its SOCKS port.
    socks: SocksAddress,
    /// Its control port.
    control: ControlAddress,
    /// Its process.
    pid: u32,
    /// How long it waits for each answer.
    timeout: Duration,
}

/// The answer to a request.
#[derive(Clone, Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// Header fields, names in lower case.
    pub headers: HashMap<String, String>,
    /// The body.
    pub body: Vec<u8>,
    /// From the first byte sent to tor to the first byte of the answer.
    pub first_byte: Duration,
    /// From the first byte sent to tor to the last of the answer.
    pub elapsed: Duration,
}

impl Response {
    /// The body's hash in hexadecimal.
    pub fn sha256(&self) -> String {
        sha256(&self.body)
    }
}

/// A hash in hexadecimal.
pub fn sha256(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// User names that were not used before, so that each gets fresh circuits.
pub fn fresh_user() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let turn = NEXT.fetch_add(1, Ordering::Relaxed);
    format!("{}-{turn}", std::process::id())
}

impl Lab {
    /// Start a C tor client, and wait until it can be used.
    ///
    /// # Errors
    /// When it does not start.
    pub fn client(&self, name: &str) -> Result<Client> {
        self.client_with(name, "")
    }

    /// Start a C tor client with further lines in its torrc.
    ///
    /// # Errors
    /// When it does not start.
    pub fn client_with(&self, name: &str, extra: &str) -> Result<Client> {
        let dir = self.new_directory(&format!("client-{name}"))?;
        let (socks, control, mut torrc) = if self.has_dos_defence() || self.far.is_some() {
            // A port in another namespace cannot be reached.
            let (socks, control) = (dir.join("socks"), dir.join("control"));
            let torrc = format!(
                "SocksPort unix:{} IsolateSOCKSAuth\nControlPort unix:{}\n",
                socks.display(),
                control.display()
            );
            (SocksAddress::Unix(socks), ControlAddress::Unix(control), torrc)
        } else {
            let (socks, control) = (free_port()?, free_port()?);
            let torrc = format!(
                "SocksPort 127.0.0.1:{socks} IsolateSOCKSAuth\n\
                     ControlPort 127.0.0.1:{control}\n"
            );
            let local = |port: u16| ([127, 0, 0, 1], port).into();
            (SocksAddress::Tcp(local(socks)), ControlAddress::Tcp(local(control)), torrc)
        };
        if let (Some(namespaces), None) = (&self.record().namespaces, &self.far) {
            let address = namespaces.add_service_address()?;
            torrc.push_str(&format!("OutboundBindAddress {address}\n"));
        }
        torrc.push_str(extra);
        torrc.push('\n');
        torrc.push_str(&self.record().dir_authorities);
        node::write_torrc(&dir, &torrc)?;
        let mut progress = self.progress(&format!("client {name}"), 5);
        progress.tell("starting");
        let mut child = node::start(self.exit_handler(), self.command("tor"), &dir)?;
        node::wait_for_log(&dir, &mut child, "Bootstrapped 100%", 90)?;
        let client = Client { socks, control, pid: child.id(), timeout: REQUEST_TIMEOUT };
        // With part of the directory it could build circuits, but not find every HSDir: it would
        // then wait for the next consensus with a fetch.
        progress.tell("reading the directory");
        let mut tor = client.control()?;
        wait_until("the whole directory", 90, || tor.knows_every_relay().transpose())??;
        progress.done("bootstrapped");
        Ok(client)
    }
}

impl Client {
    /// The same, which gives a request up after `timeout`.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Client {
        Client { timeout, ..self }
    }

    /// Its SOCKS port.
    pub fn socks(&self) -> &SocksAddress {
        &self.socks
    }

    /// Its process.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Where its control port is.
    pub fn control_address(&self) -> &ControlAddress {
        &self.control
    }

    /// A conversation with its control port.
    ///
    /// # Errors
    /// When it does not answer.
    pub fn control(&self) -> Result<Control> {
        Control::connect(&self.control)
    }

    /// Have each of these relays send something to each other one, until what is returned is
    /// dropped; relays of the public network do so all the time. A C tor relay that gets the ends
    /// of two circuits at once, for the same next relay, passes the second one on only with what it
    /// has to say there next: without this a point of a service that was killed may seem to be
    /// there for minutes. All who ask for this on one lab, in whichever process, take turns: the
    /// relays get one round in three seconds.
    ///
    /// # Errors
    /// When tor does not answer.
    pub fn stirring(&self, relays: &[Relay]) -> Result<Stirring> {
        let mut tor = self.control()?;
        // Ends that were held back at one relay may be held back at the next one.
        let first = stir(&mut tor, relays, Vec::new());
        let mut last = stir(&mut tor, relays, first);
        let relays = relays.to_vec();
        let (over, is_over) = mpsc::sync_channel::<()>(1);
        let thread = std::thread::spawn(move || {
            // In a relay's directory, which every handle of the lab knows.
            let Some(stamp) = relays.first().map(|relay| relay.dir.join("stirred")) else { return };
            while is_over.recv_timeout(STIRRING_PAUSE) == Err(RecvTimeoutError::Timeout) {
                // Without the file, a round too many does less harm than none.
                if takes_turn(&stamp, SystemTime::now()).unwrap_or(true) {
                    last = stir(&mut tor, &relays, last);
                }
            }
        });
        Ok(Stirring { over: Some(over), thread: Some(thread) })
    }

    /// Open a stream, on circuits that `user` alone has.
    ///
    /// # Errors
    /// When tor cannot.
    pub fn stream(&self, host: &str, port: u16, user: &str) -> Result<Stream> {
        socks::connect(&self.socks, host, port, user, self.timeout)
    }

    /// Fetch `path` on circuits that `user` alone has.
    ///
    /// # Errors
    /// When there is no whole answer.
    pub fn fetch(&self, host: &str, port: u16, path: &str, user: &str) -> Result<Response> {
        let started = Instant::now();
        let mut stream = self.stream(host, port, user)?;
        let request = format!("GET {path} HTTP/1.0\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes())?;
        let mut answer = vec![0; 64 * 1024];
        let first = stream.read(&mut answer).context("no answer")?;
        let first_byte = started.elapsed();
        answer.truncate(first);
        stream.read_to_end(&mut answer).context("the answer broke off")?;
        parse(&answer, first_byte, started.elapsed())
    }

    /// Fetch `path` on fresh circuits.
    ///
    /// # Errors
    /// When there is no whole answer.
    pub fn fetch_fresh(&self, host: &str, port: u16, path: &str) -> Result<Response> {
        self.fetch(host, port, path, &fresh_user())
    }
}

/// Relays that send something to each other: [`Client::stirring`].
#[derive(Debug)]
pub struct Stirring {
    /// Dropped to end it.
    over: Option<mpsc::SyncSender<()>>,
    /// What has them do so.
    thread: Option<JoinHandle<()>>,
}

impl Drop for Stirring {
    fn drop(&mut self) {
        drop(self.over.take());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Whether the caller makes the next round of stirring. The file `stamp` has the time of the last.
fn takes_turn(stamp: &Path, now: SystemTime) -> std::io::Result<bool> {
    let file = std::fs::File::options().create(true).append(true).open(stamp)?;
    file.lock()?;
    let found = file.metadata()?;
    let is_recent = now.duration_since(found.modified()?).is_ok_and(|age| age < STIRRING_PAUSE);
    if found.len() > 0 && is_recent {
        return Ok(false);
    }
    file.set_len(1)?;
    file.set_modified(now)?;
    Ok(true)
}

/// Build a circuit from each relay to each other one, and close those that were built `before`;
/// their numbers.
fn stir(tor: &mut Control, relays: &[Relay], before: Vec<String>) -> Vec<String> {
    let mut circuits = Vec::new();
    for from in relays {
        for to in relays.iter().filter(|to| to.fingerprint != from.fingerprint) {
            let path = format!("${},${}", from.fingerprint, to.fingerprint);
            // One that does not run is of no matter.
            let answer = tor.command(&format!("EXTENDCIRCUIT 0 {path}")).unwrap_or_default();
            let number = answer.first().and_then(|line| line.strip_prefix("EXTENDED "));
            circuits.extend(number.map(str::to_owned));
        }
    }
    for number in before {
        // It may have failed by itself.
        let _ = tor.command(&format!("CLOSECIRCUIT {number}"));
    }
    circuits
}

/// Take an HTTP answer apart.
fn parse(answer: &[u8], first_byte: Duration, elapsed: Duration) -> Result<Response> {
    let end = answer
        .windows(4)
        .position(|window| window == b"\r\n\r\n")
        .context("the answer has no head")?;
    let head = String::from_utf8_lossy(&answer[..end]);
    let mut lines = head.lines();
    let status = lines.next().and_then(|line| line.split(' ').nth(1));
    let status = status.and_then(|code| code.parse().ok()).context("no status in the answer")?;
    let headers: HashMap<String, String> = lines
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_lowercase(), value.trim().to_owned()))
        .collect();
    let body = answer[end + 4..].to_vec();
    if let Some(length) = headers.get("content-length")
        && length.parse() != Ok(body.len())
    {
        bail!("the body has {} of {length} bytes", body.len());
    }
    Ok(Response { status, headers, body, first_byte, elapsed })
}

/// Write `bytes` random bytes to a file below `root`; its hash in hexadecimal.
///
/// # Errors
/// When the file cannot be written.
pub fn random_file(root: &Path, name: &str, bytes: usize) -> Result<String> {
    let mut content = vec![0_u8; bytes];
    rand::Rng::fill_bytes(&mut rand::rng(), &mut content);
    let path: PathBuf = root.join(name);
    std::fs::write(&path, &content).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(sha256(&content))
}

#[cfg(test)]
mod tests {
    use super::{Duration, SystemTime, takes_turn};

    #[test]
    fn of_all_who_stir_a_lab_one_makes_each_round() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (stamp, start) = (dir.path().join("stirred"), SystemTime::now());
        let turn =
            |second| takes_turn(&stamp, start + Duration::from_secs(second)).expect("a file");
        let rounds: Vec<u64> = (0..10).filter(|second| turn(*second)).collect();
        assert_eq!(rounds, [0, 3, 6, 9]);
    }
}
