//! An upgrade: a new process (the *successor*) takes over from the old one (the *predecessor*).
//! This file has both sides of their dialogue, which runs on the old process's admin socket.
//!
//! ```text
//!   new process                                old process
//!   {"command":"handover","links":"..."}  ->   keeps serving and publishing
//!                                         <-   {"handover":"offered", ...}, with HandoverTerms
//!   {"command":"links"}                   ->   sends its links (on a second connection)
//!   {"command":"controllers"}             ->   keeps this third connection
//!   (loads the Tor directory, establishes introduction points)
//!   {"handover":"take"}                   ->   stops publishing, unlocks the state directory
//!                                         <-   {"handover":"yours"}
//!   (publishes its descriptors, and takes over the links)
//!   {"handover":"published"}              ->   serves the clients that still come, then exits
//!                                         <-   {"handover":"leaving","links":true}
//!                                         <-   (the control port's connections, on the third)
//!                                         <-   {"handover":"draining"}, once its points close
//!                                         <-   (the connection ends when the process exits)
//! ```
//!
//! In the first line, `links` holds the new process's link settings. In the answers `offered` and
//! `leaving`, `"links":true` means that both processes use the same links to guards (see
//! `rustbalance_link::handover`).
//!
//! If the links are not shared, both processes build circuits slowly until the old process exits.
//! A guard then sees two links from one address, and refuses circuits that are created quickly.
//!
//! If the connection ends before `published`, or the dialogue takes too long, the upgrade has
//! failed, and the old process resumes normal operation.

use std::io::{self, BufRead as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::BoxFuture;
use rustbalance_types::state_dir::StateDirError;
use serde::{Deserialize, Serialize};
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _,
};

use super::client::{AskError, connect, explain};
use crate::{AdminError, InheritedService, Revocation, limits};

/// Why the old process refuses a request of the new process, its successor. The message is sent to
/// the successor.
#[derive(Debug, thiserror::Error)]
pub enum SuccessionError {
    /// The process is shutting down.
    #[error("the running process is already shutting down")]
    Ending,
    /// A service is being added, changed or removed.
    #[error("a service is changing; try again in a minute")]
    Changing,
    /// The old process of the previous upgrade still runs, and could not be ended. A link is shared
    /// by two processes at most.
    #[error("the previous upgrade has not finished; try again once its old process has ended")]
    BesidePredecessor,
    /// The operator has locked the services' keys after the successor started. Locking wipes the
    /// decrypted keys from this process's memory, but the successor may still have its own copy.
    #[error("keys were locked after the new process was started; start it again")]
    KeysLocked,
    /// The successor would unlock keys that the operator has locked.
    #[error(
        "the keys of the running process are locked; unlock them first: rustbalance vault unlock"
    )]
    Locked,
    /// This process already has a successor: another new process is taking over.
    #[error("another process is taking over already")]
    Succeeded,
    /// The state directory cannot be released, or cannot be locked again.
    #[error(transparent)]
    StateDir(#[from] StateDirError),
}

/// The steps that the old process takes in an upgrade. The admin socket's server calls `offer`,
/// `release_state_dir`, `leave` and `drains` in this order, and `resume` if the upgrade fails.
pub trait Succession: Send + Sync + 'static {
    /// Offer the hand-over to a successor; returns the terms. The links are offered too, if
    /// `link_settings`, which are the successor's, allow that.
    ///
    /// # Errors
    /// The reason why no handover is possible now.
    fn offer(&self, link_settings: Option<&str>) -> Result<HandoverTerms, SuccessionError>;

    /// Stop publishing, and release the state directory.
    ///
    /// # Errors
    /// The reason for the refusal; the process continues as before.
    fn release_state_dir(&self) -> Result<(), SuccessionError>;

    /// Called once the successor has published: serve the clients that still arrive, then exit.
    fn leave(&self);

    /// Called after [`Succession::leave`]. The future completes once the process has stopped
    /// accepting new clients.
    fn drains(&self) -> BoxFuture<'static, ()>;

    /// Resume normal operation after the successor has ended without publishing.
    ///
    /// # Errors
    /// When the successor still holds the state directory.
    fn resume(&self) -> Result<(), SuccessionError>;

    /// Whether both processes use the same links to guards. Called after the offer, and again after
    /// [`Succession::leave`].
    fn shares_links(&self) -> bool;

    /// Send the links over this connection.
    fn send_links(&self, stream: UnixStream) -> BoxFuture<'static, io::Result<()>>;

    /// Returns added services with their keys. With `is_bound`, these are the services that end
    /// with a controller's connection; otherwise they are all the others.
    ///
    /// # Errors
    /// Unless an upgrade has begun.
    fn export_services(&self, is_bound: bool) -> Result<Vec<InheritedService>, AdminError>;

    /// Keep the stream on which the successor takes the control port's connections after
    /// [`Succession::leave`]. Dropping the stream tells the successor that there are none.
    fn keep_controllers_stream(&self, stream: UnixStream);

    /// Keep the stream on which the successor takes the dashboard's logins and counts.
    fn keep_dashboard_stream(&self, stream: UnixStream);

    /// Try to end the old process of the previous upgrade, for which an offer was refused.
    fn end_predecessor(&self) -> BoxFuture<'static, ()>;

    /// Carry out a command that the successor has forwarded. Returns whether its address, backend
    /// or circuit was found; `None` if the command is malformed or comes too early.
    fn follow(&self, revocation: Revocation) -> BoxFuture<'_, Option<bool>>;

    /// The connection that has brought `DrainCommand::KeepStreams` has closed.
    fn successor_ended(&self);

    /// Returns this process's counts of the last minutes' visits, for the successor's status.
    fn recent_visits(&self) -> serde_json::Value;
}

/// The terms that the old process offers to the new process in an upgrade.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandoverTerms {
    /// The state directory, which the old process has locked.
    pub state_dir: PathBuf,
    /// How many circuits the new process may create through each guard in one burst. A guard that
    /// sees two links from one address refuses circuits on both if they are created too quickly.
    pub creates: u64,
    /// How long the new process waits before it opens its first link. Above 0 if the old process
    /// has nearly used up the guards' allowance of new circuits for this address.
    pub rest_ms: u64,
    /// The names of the services that the old process serves.
    pub services: Vec<String>,
    /// Whether the new process may finish the upgrade while it still *stands by*: it is ready to
    /// serve, but waits for its cluster before it publishes.
    ///
    /// The old process allows this if it has no configured service. It also allows this if one of
    /// its own services stands by, or has never been reachable.
    pub stands_by: bool,
}

/// A request of the new process, after `{"command":"handover"}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "handover", rename_all = "lowercase")]
enum SuccessorRequest {
    /// Asks the old process to stop publishing, and to unlock the state directory. The new process
    /// is about to lock that directory.
    Take,
    /// The new process's descriptors are on their HSDirs.
    Published,
}

/// An answer of the old process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "handover", rename_all = "lowercase")]
enum Reply {
    /// A handover is possible, on these terms.
    Offered {
        #[serde(flatten)]
        terms: HandoverTerms,
        /// Whether the new process gets the old process's links.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        links: bool,
    },
    /// The old process has stopped publishing, and the state directory is free.
    Yours,
    /// The old process will exit.
    Leaving {
        /// Whether the old process shares all of its links to guards with the new process.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        links: bool,
    },
    /// The old process's introduction points are closing: new clients reach only the successor.
    Draining,
}

/// After a failed upgrade, the old process checks at this interval whether the successor has
/// released the state directory.
const RESUME_POLL: Duration = Duration::from_millis(if cfg!(test) { 1 } else { 200 });
/// The maximum number of these checks. If the successor still holds the state directory after the
/// last check, the old process assumes that the successor is serving, and exits.
const RESUME_POLLS_MAX: usize = 300;

// ---------- the old process ----------

/// Answer a successor that has sent `{"command":"handover"}`, until the connection ends.
pub(super) async fn serve_handover(
    mut read: impl AsyncBufRead + Unpin,
    mut write: impl AsyncWrite + Unpin,
    old: &dyn Succession,
    link_settings: Option<String>,
) -> io::Result<()> {
    let mut offer = old.offer(link_settings.as_deref());
    if let Err(SuccessionError::BesidePredecessor) = offer {
        old.end_predecessor().await;
        offer = old.offer(link_settings.as_deref());
    }
    let offer = match offer {
        Ok(offer) => offer,
        Err(error) => return refuse(&mut write, &error).await,
    };
    let deadline = Duration::from_secs(limits::HANDOVER_SECONDS_MAX);
    let dialogue = dialogue(&mut read, &mut write, old, offer);
    let published = matches!(tokio::time::timeout(deadline, dialogue).await, Ok(Ok(())));
    if published {
        old.leave();
        write_line(&mut write, &Reply::Leaving { links: old.shares_links() }).await?;
        tokio::select! {
            ended = wait_for_close(&mut read) => return ended,
            () = old.drains() => write_line(&mut write, &Reply::Draining).await?,
        }
        // The connection stays open until this process exits, which is how the successor detects
        // the exit.
        return wait_for_close(&mut read).await;
    }
    // The upgrade has failed, and the successor is exiting. The successor may publish until it has
    // exited, so resume only once it has released the state directory.
    for _ in 0..RESUME_POLLS_MAX {
        match old.resume() {
            Ok(()) => return Ok(()),
            Err(error) => tracing::debug!("the new process is silent: {error}"),
        }
        tokio::time::sleep(RESUME_POLL).await;
    }
    old.leave();
    Ok(())
}

/// Run the dialogue until the successor has published.
async fn dialogue(
    read: &mut (impl AsyncBufRead + Unpin),
    write: &mut (impl AsyncWrite + Unpin),
    old: &dyn Succession,
    offer: HandoverTerms,
) -> io::Result<()> {
    write_line(write, &Reply::Offered { terms: offer, links: old.shares_links() }).await?;
    expect_request(read, SuccessorRequest::Take).await?;
    if let Err(error) = old.release_state_dir() {
        refuse(write, &error).await?;
        return Err(io::Error::other(error));
    }
    write_line(write, &Reply::Yours).await?;
    expect_request(read, SuccessorRequest::Published).await
}

/// Read the next request; fails unless it is `expected`.
async fn expect_request(
    read: &mut (impl AsyncBufRead + Unpin),
    expected: SuccessorRequest,
) -> io::Result<()> {
    let mut line = String::new();
    read.take(limits::ADMIN_REQUEST_BYTES_MAX as u64).read_line(&mut line).await?;
    match serde_json::from_str::<SuccessorRequest>(&line) {
        Ok(request) if request == expected => Ok(()),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

/// Wait until the peer closes the connection.
async fn wait_for_close(read: &mut (impl AsyncBufRead + Unpin)) -> io::Result<()> {
    loop {
        let length = read.fill_buf().await?.len();
        if length == 0 {
            return Ok(());
        }
        read.consume(length);
    }
}

pub(super) async fn write_line(
    write: &mut (impl AsyncWrite + Unpin),
    message: &impl Serialize,
) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    write.write_all(&line).await
}

async fn refuse(write: &mut (impl AsyncWrite + Unpin), why: &SuccessionError) -> io::Result<()> {
    write_line(write, &serde_json::json!({ "error": why.to_string() })).await
}

// ---------- the new process ----------

/// The new process's connection to the old process, once that has offered its terms.
/// [`Predecessor::wake`] turns it into a [`Successor`], which continues the dialogue on tokio.
#[derive(Debug)]
pub struct Predecessor {
    /// The old process's admin socket.
    path: PathBuf,
    stream: UnixStream,
    shares_links: bool,
    /// The old process's terms.
    pub offer: HandoverTerms,
}

impl Predecessor {
    /// Ask the process whose admin socket is at `path` whether it can be taken over. Returns `None`
    /// if no process listens there. The old process shares its links if `settings`, this process's
    /// link settings, match its own. Blocks.
    ///
    /// # Errors
    /// [`AskError`], with the reason if the old process refuses.
    pub fn find(path: &Path, settings: Option<&str>) -> Result<Option<Predecessor>, AskError> {
        // If the settings do not fit into a request, upgrade without the links.
        let settings = settings.filter(|text| text.len() < limits::ADMIN_REQUEST_BYTES_MAX / 2);
        let request = serde_json::json!({ "command": "handover", "links": settings });
        let timeout = Duration::from_secs(limits::ADMIN_SECONDS_MAX);
        let failed = |source| explain(path, timeout, source);
        let mut stream = match connect(path, timeout).map_err(failed) {
            Ok(stream) => stream,
            Err(AskError::NotListening { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        let mut line = String::new();
        let mut exchange = || {
            stream.write_all(format!("{request}\n").as_bytes())?;
            // The old process sends one line and waits for ours: no byte is read ahead.
            io::BufReader::new(&stream).read_line(&mut line)?;
            stream.set_nonblocking(true)
        };
        exchange().map_err(failed)?;
        match parse_reply(path, &line)? {
            Reply::Offered { terms: offer, links: shares_links } => {
                Ok(Some(Predecessor { path: path.to_owned(), stream, shares_links, offer }))
            }
            reply => Err(unexpected_reply(path, &reply)),
        }
    }

    /// Open a second connection, on which the old process sends its links. Returns `None` if the
    /// old process does not share its links.
    pub fn ask_for_links(&self) -> io::Result<Option<UnixStream>> {
        if !self.shares_links {
            return Ok(None);
        }
        let mut stream = UnixStream::connect(&self.path)?;
        stream.write_all(b"{\"command\":\"links\"}\n")?;
        Ok(Some(stream))
    }

    /// Open a connection on which the old process sends its control port's connections, once the
    /// upgrade has succeeded.
    pub fn ask_for_controllers(&self) -> io::Result<UnixStream> {
        let mut stream = UnixStream::connect(&self.path)?;
        stream.write_all(b"{\"command\":\"controllers\"}\n")?;
        Ok(stream)
    }

    /// Register the connection with the current tokio runtime, to continue the dialogue there.
    ///
    /// # Errors
    /// When the runtime cannot register the connection.
    pub fn wake(self) -> io::Result<Successor> {
        let stream = tokio::net::UnixStream::from_std(self.stream)?;
        let stream = tokio::io::BufReader::new(stream);
        Ok(Successor {
            path: self.path,
            stream,
            shares_links: self.shares_links,
            offer: self.offer,
        })
    }
}

/// The new process's side of a running dialogue with the old process.
#[derive(Debug)]
pub struct Successor {
    /// The old process's admin socket.
    path: PathBuf,
    stream: tokio::io::BufReader<tokio::net::UnixStream>,
    shares_links: bool,
    /// The old process's terms.
    pub offer: HandoverTerms,
}

impl Successor {
    /// Make the old process stop publishing and release the state directory.
    pub async fn take(&mut self) -> Result<(), AskError> {
        match self.ask(SuccessorRequest::Take).await? {
            Reply::Yours => Ok(()),
            reply => Err(unexpected_reply(&self.path, &reply)),
        }
    }

    /// Notify the old process that the descriptors are published, so that it can exit.
    pub async fn published(&mut self) -> Result<(), AskError> {
        match self.ask(SuccessorRequest::Published).await? {
            Reply::Leaving { links } => self.shares_links = links,
            reply => return Err(unexpected_reply(&self.path, &reply)),
        }
        Ok(())
    }

    /// Whether both processes use the same links to guards, according to the old process's last
    /// answer.
    pub fn shares_links(&self) -> bool {
        self.shares_links
    }

    /// Wait until the old process accepts no new client, or has exited.
    pub async fn drains(&mut self) {
        let mut line = String::new();
        let _ = self.stream.read_line(&mut line).await;
    }

    /// Wait until the old process has exited.
    pub async fn ended(&mut self) {
        // A failed connection counts as an exit too.
        let _ = wait_for_close(&mut self.stream).await;
    }

    /// Send a request to the old process, and wait for its reply.
    async fn ask(&mut self, request: SuccessorRequest) -> Result<Reply, AskError> {
        let timeout = Duration::from_secs(limits::ADMIN_SECONDS_MAX);
        let mut line = String::new();
        let exchange = async {
            write_line(&mut self.stream, &request).await?;
            let length = self.stream.read_line(&mut line).await?;
            if length == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
        };
        let timed_out = |_| Err(io::ErrorKind::TimedOut.into());
        let exchanged = tokio::time::timeout(timeout, exchange).await.unwrap_or_else(timed_out);
        exchanged.map_err(|source| explain(&self.path, timeout, source))?;
        parse_reply(&self.path, &line)
    }
}

/// Parse a reply line of the old process.
fn parse_reply(path: &Path, line: &str) -> Result<Reply, AskError> {
    let path = path.to_owned();
    let json = serde_json::from_str::<serde_json::Value>(line).ok();
    let refusal = json.as_ref().and_then(|answer| answer.get("error")?.as_str());
    match refusal {
        Some(text) => Err(AskError::Refused { path, text: text.to_owned() }),
        None => serde_json::from_str(line).map_err(|source| AskError::Answer { path, source }),
    }
}

/// The error for an unexpected reply.
fn unexpected_reply(path: &Path, answer: &Reply) -> AskError {
    AskError::Refused { path: path.to_owned(), text: format!("{answer:?}") }
}

#[cfg(test)]
pub(super) mod tests;
