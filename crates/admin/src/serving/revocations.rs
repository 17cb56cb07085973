//! Forwards revocations from the new process of an upgrade to the old process. The old process
//! still serves clients for a while, but the operator's commands reach only the new process, which
//! has taken over the admin socket. A *revocation* is one of three commands: removing authorized
//! clients, setting a circuit's verdict (normal, preferred or banned), or closing a circuit.
//! Commands about backends and about the admission take the same way, and so does each
//! [`DrainCommand`].
//!
//! ```text
//!   new process                                      old process
//!   {"command":"revocations"}                  ->
//!                                              <-    {"next_serial":42}
//!   {"clients":{"onion":"...","update":{...}}} ->    revokes the clients that were removed
//!   {"verdict":{"circuit":"1/7",...}}          ->    sets the verdict
//!   {"close":{"circuit":"1/7"}}                ->    closes the circuit
//!   {"backend":{"address":"...",...}}          ->    takes the backend out, or puts it back
//!   {"admission":{"limits":{...},...}}         ->    tightens or resets the admission
//!   {"drain":...}                              ->    keeps, changes or ends its streams
//!                                              <-    {"found":true}, after each of these
//!                                              <-    (the connection ends with the process)
//! ```
//!
//! These lines use their own connection to the old process's admin socket, separate from the
//! connection of [`super::upgrade`]. The new process opens that connection before it takes the
//! admin socket over.

mod drain;

use std::io::{self, BufRead as _, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv};
use rustbalance_types::circuit_number;
use rustbalance_types::sync::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWrite};

use super::client::connect;
use super::upgrade::{Succession, write_line};
use crate::{DrainCommand, Revocation, limits};

/// Why a revocation has not reached the old process, and so has taken effect only in the new one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreached {
    /// The line is too long, or the old process has answered it with an error.
    #[error("the old process of the upgrade was not reached: it has refused the command")]
    Refused,
    /// The connection has failed, and the old process may still run.
    #[error("the old process of the upgrade was not reached: {0}")]
    Connection(String),
}

/// The old process's first line.
#[derive(Serialize, Deserialize)]
struct Greeting {
    /// The serial number that the old process will give to its next circuit. The new process uses
    /// it to keep the numbers of its own circuits apart from those of the old process.
    next_serial: u32,
}

/// The old process's answer to a [`Revocation`].
#[derive(Serialize, Deserialize)]
struct RevocationAnswer {
    /// Whether the old process has the onion address or the circuit.
    found: bool,
}

// ---------- the old process ----------

/// Answer a new process that has sent `{"command":"revocations"}`, until the connection ends.
pub(super) async fn serve(
    mut read: impl AsyncBufRead + Unpin,
    mut write: impl AsyncWrite + Unpin,
    old: &dyn Succession,
) -> io::Result<()> {
    write_line(&mut write, &Greeting { next_serial: circuit_number::peek_next() }).await?;
    let mut successor = drain::SuccessorWatch::new(old);
    loop {
        let mut line = String::new();
        if (&mut read).take(limits::REVOCATION_BYTES_MAX).read_line(&mut line).await? == 0 {
            return Ok(());
        }
        // A later version may send lines that this one does not know. Keep the connection open
        // then: if it closed, the new process would conclude that this process has exited.
        let found = match serde_json::from_str(&line) {
            Ok(revocation) => {
                successor.note(&revocation);
                old.follow(revocation).await
            }
            Err(_) => None,
        };
        match found {
            Some(found) => write_line(&mut write, &RevocationAnswer { found }).await?,
            None => write_line(&mut write, &serde_json::json!({ "error": "unknown line" })).await?,
        }
    }
}

// ---------- the new process ----------

/// The new process's connection to the old one.
#[derive(Debug)]
pub struct OldProcess {
    /// `None` if the connection could not be opened.
    stream: Option<UnixStream>,
    /// The connection's first failure, if any. No line is sent after a failure, since answers could
    /// no longer be matched with their requests. The mutex is held from a request until its answer.
    failure: Mutex<Option<Unreached>>,
    /// See [`OldProcess::next_serial`].
    next_serial: u32,
}

impl OldProcess {
    /// Connect to the old process's admin socket at `path`. If that fails, each later revocation
    /// returns the error. Blocks.
    pub fn connect(path: &Path) -> Arc<OldProcess> {
        let greet = || {
            let stream = connect(path, Duration::from_secs(limits::REVOCATION_SECONDS_MAX))?;
            let greeting = exchange(&stream, &serde_json::json!({ "command": "revocations" }))?;
            Ok::<(_, Greeting), io::Error>((stream, greeting.ok_or(io::ErrorKind::InvalidData)?))
        };
        let (stream, failure, next_serial) = match greet() {
            Ok((stream, greeting)) => (Some(stream), None, greeting.next_serial),
            Err(error) => (None, Some(unreached(&error)), 0),
        };
        Arc::new(OldProcess { stream, failure: Mutex::new(failure), next_serial })
    }

    /// Returns the serial number that the old process was going to give to its next circuit when
    /// this connection was opened; 0 if the number is not known.
    pub fn next_serial(&self) -> u32 {
        self.next_serial
    }

    /// Whether the old process still has the connection open; `false` if it was never opened.
    pub fn is_connected(&self) -> bool {
        let Some(stream) = &self.stream else { return false };
        // After a failure, answers may remain unread, and a peek would see them instead of the end
        // of the stream. So in that case consume the bytes.
        let has_failed = self.failure.try_lock().is_some_and(|failure| failure.is_some());
        let peek = if has_failed { MsgFlags::empty() } else { MsgFlags::MSG_PEEK };
        let read = recv(stream.as_raw_fd(), &mut [0; 256], MsgFlags::MSG_DONTWAIT | peek);
        matches!(read, Ok(1..) | Err(Errno::EAGAIN | Errno::EINTR))
    }

    /// Whether the connection was opened and has closed since, which means that the old process has
    /// ended.
    pub fn has_ended(&self) -> bool {
        self.stream.is_some() && !self.is_connected()
    }

    /// Send a revocation. Returns whether the old process has the onion address or the circuit that
    /// the revocation names; `false` if the old process has exited.
    ///
    /// # Errors
    /// [`Unreached`].
    pub async fn send(self: Arc<Self>, revocation: Revocation) -> Result<bool, Unreached> {
        let sent = tokio::task::spawn_blocking(move || self.send_blocking(&revocation)).await;
        sent.unwrap_or_else(|error| Err(Unreached::Connection(error.to_string())))
    }

    /// As [`OldProcess::send`], on the caller's thread.
    pub fn send_blocking(&self, revocation: &Revocation) -> Result<bool, Unreached> {
        let mut failure = self.failure.lock();
        let (Some(stream), None) = (&self.stream, &*failure) else {
            return Err(failure.clone().unwrap_or(Unreached::Refused));
        };
        match exchange(stream, revocation) {
            Ok(Some(RevocationAnswer { found })) => Ok(found),
            Ok(None) => Err(Unreached::Refused),
            Err(error) if is_closed_by_peer(&error) => Ok(false),
            Err(error) => {
                // The old process gets no further revocation, so it must not keep its streams.
                self.send_unanswered(DrainCommand::Finish);
                Err(failure.insert(unreached(&error)).clone())
            }
        }
    }
}

/// Send a line and read the answer; `None` if the answer is not a `T`, such as an error message, or
/// if the line is too long for the old process.
fn exchange<T: DeserializeOwned>(
    mut stream: &UnixStream,
    request: &impl Serialize,
) -> io::Result<Option<T>> {
    let mut line = serde_json::to_string(request)?;
    line.push('\n');
    if line.len() as u64 > limits::REVOCATION_BYTES_MAX {
        return Ok(None);
    }
    stream.write_all(line.as_bytes())?;
    line.clear();
    // The old process sends one line and waits for the next: no byte is read ahead.
    let mut answer = io::BufReader::new(stream.take(limits::ADMIN_REQUEST_BYTES_MAX as u64));
    match answer.read_line(&mut line)? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(serde_json::from_str(&line).ok()),
    }
}

fn is_closed_by_peer(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof)
}

/// Converts an I/O error of the connection to the old process.
fn unreached(error: &io::Error) -> Unreached {
    Unreached::Connection(match error.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
            format!("no answer within {} s", limits::REVOCATION_SECONDS_MAX)
        }
        _ => error.to_string(),
    })
}

#[cfg(test)]
mod tests;
