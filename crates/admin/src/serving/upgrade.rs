//! One process takes over from another: both sides of their dialogue on the admin socket.
//!
//! ```text
//!   new process                         old process
//!   {"command":"handover",       ->     serves and publishes
//!    "links":"..."}              <-     {"handover":"offered","state_dir":"...","links":true,
//!                                        "creates":25,"rest_ms":0,"services":["main"]}
//!   {"command":"links"}          ->     on a second connection: `rustbalance_link::handover`
//!   ... gets a directory and introduction points ...
//!   {"handover":"take"}          ->     publishes no more, unlocks the state directory
//!                                <-     {"handover":"yours"}
//!   ... publishes, takes the links ...
//!   {"handover":"published"}     ->     serves clients that still come to its points, then ends
//!                                <-     {"handover":"leaving","links":true}
//!                                <-     {"handover":"draining"}, once its points close
//!                                <-     (the connection ends with the process)
//! ```
//!
//! Unless `links` is true, both processes build circuits slowly until that end: a guard that sees
//! two links from one address refuses circuits that come fast. Earlier releases ignore the field.
//! If the connection ends before `published`, or the dialogue takes too long, the old process goes
//! on.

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

use super::client::AskError;
use crate::limits;

/// Why a process refuses what its successor asks; the successor is told.
#[derive(Debug, thiserror::Error)]
pub enum SuccessionError {
    /// The process is shutting down.
    #[error("the running process is already shutting down")]
    Ending,
    /// A service is being added, changed or removed.
    #[error("a service is changing; try again in a minute")]
    Changing,
    /// The process still has a predecessor, and a third process would have links to the same
    /// guards.
    #[error("the previous upgrade has not finished; try again once its old process has ended")]
    BesidePredecessor,
    /// The successor may have keys that are to be locked.
    #[error("keys were locked after the new process was started; start it again")]
    KeysLocked,
    /// The successor would open keys that the operator has locked.
    #[error(
        "the keys of the running process are locked; unlock them first: rustbalance vault unlock"
    )]
    Locked,
    /// The process already has a successor.
    #[error("another process is taking over already")]
    Succeeded,
    /// The state directory cannot be given up, or is not free again.
    #[error(transparent)]
    StateDir(#[from] StateDirError),
}

/// A running service as its successor sees it; the calls come in this order.
pub trait Succession: Send + Sync + 'static {
    /// A successor wants to take over: what the two processes will share.
    ///
    /// # Errors
    /// The reason why no handover is possible now.
    fn offer(&self) -> Result<HandoverTerms, SuccessionError>;

    /// Publish no more, and let go of the state directory.
    ///
    /// # Errors
    /// The reason for the refusal; the process goes on as before.
    fn yield_state(&self) -> Result<(), SuccessionError>;

    /// The successor has published: serve clients that still come, then end.
    fn leave(&self);

    /// Ready once the process takes no new client, after [`Succession::leave`].
    fn drains(&self) -> BoxFuture<'static, ()>;

    /// The successor is gone and has not published: go on as before.
    ///
    /// # Errors
    /// When the successor still holds the state directory.
    fn go_on(&self) -> Result<(), SuccessionError>;

    /// The process's links, if it can pass them on.
    #[doc(hidden)]
    fn links(&self) -> Option<&dyn LinkSuccession> {
        None
    }
}

/// A process that can pass its links to its successor.
pub trait LinkSuccession: Send + Sync {
    /// As [`Succession::offer`], to a successor whose links have these settings.
    fn offer_with_links(&self, settings: Option<&str>) -> Result<HandoverTerms, SuccessionError>;

    /// Whether both processes use the same links to guards. Asked after the offer, and again after
    /// [`Succession::leave`].
    fn shares_links(&self) -> bool;

    /// Send the links over this connection.
    fn send_links(&self, stream: UnixStream) -> BoxFuture<'static, io::Result<()>>;
}

/// What two processes share while one takes over from the other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandoverTerms {
    /// The state directory, which the old process holds.
    pub state_dir: PathBuf,
    /// Circuits that the new process may ask of each guard at once: a guard sees one address with
    /// two links, and refuses circuits of both if there are too many.
    #[serde(default)]
    pub creates: u64,
    /// The new process waits this long before its first link: guards have just made many circuits.
    #[serde(default)]
    pub rest_ms: u64,
    /// The names of the services that the old process serves.
    #[serde(default)]
    pub services: Vec<String>,
    /// Whether one of them waits for its cluster: then the new process need not publish before the
    /// old one goes. Earlier versions do not say.
    #[serde(default = "yes")]
    pub stands_by: bool,
}

fn yes() -> bool {
    true
}

fn is_false(flag: &bool) -> bool {
    !flag
}

/// What the new process asks, after `{"command":"handover"}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "handover", rename_all = "lowercase")]
enum Ask {
    /// Publish no more: the state directory is about to be ours.
    Take,
    /// Our descriptors are on their HSDirs.
    Published,
}

/// What the old process answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "handover", rename_all = "lowercase")]
enum Reply {
    /// A handover is possible, on these terms.
    Offered {
        #[serde(flatten)]
        terms: HandoverTerms,
        /// Whether the new process gets the old one's links.
        #[serde(default, skip_serializing_if = "is_false")]
        links: bool,
    },
    /// The old process publishes no more, and the state directory is free.
    Yours,
    /// The old process will end.
    Leaving {
        /// Whether it has no link to a guard but those.
        #[serde(default, skip_serializing_if = "is_false")]
        links: bool,
    },
    /// Its points close: new clients come to the successor alone.
    Draining,
}

/// How long the old process waits before it checks again whether the state directory is free.
const GO_ON_POLL: Duration = Duration::from_millis(if cfg!(test) { 1 } else { 200 });
/// Number of those polls: a process that holds the directory for so long is alive, and serves.
const GO_ON_POLLS_MAX: usize = 300;

// ---------- the old process ----------

/// Answer a successor that has sent `{"command":"handover"}`, until the connection ends.
pub(super) async fn converse(
    mut read: impl AsyncBufRead + Unpin,
    mut write: impl AsyncWrite + Unpin,
    old: &dyn Succession,
    link_settings: Option<String>,
) -> io::Result<()> {
    let offer = match old.links() {
        Some(links) => links.offer_with_links(link_settings.as_deref()),
        None => old.offer(),
    };
    let offer = match offer {
        Ok(offer) => offer,
        Err(error) => return refuse(&mut write, &error).await,
    };
    let deadline = Duration::from_secs(limits::HANDOVER_SECONDS_MAX);
    let dialogue = dialogue(&mut read, &mut write, old, offer);
    let published = matches!(tokio::time::timeout(deadline, dialogue).await, Ok(Ok(())));
    if published {
        old.leave();
        say(&mut write, &Reply::Leaving { links: shares_links(old) }).await?;
        tokio::select! {
            ended = until_end(&mut read) => return ended,
            () = old.drains() => say(&mut write, &Reply::Draining).await?,
        }
        // The connection lasts as long as this process: its end tells the successor of ours.
        return until_end(&mut read).await;
    }
    // The other process is ending; until it has, it may still publish.
    for _ in 0..GO_ON_POLLS_MAX {
        match old.go_on() {
            Ok(()) => return Ok(()),
            Err(error) => tracing::debug!("the new process is silent: {error}"),
        }
        tokio::time::sleep(GO_ON_POLL).await;
    }
    old.leave();
    Ok(())
}

/// The part until the successor has published.
async fn dialogue(
    read: &mut (impl AsyncBufRead + Unpin),
    write: &mut (impl AsyncWrite + Unpin),
    old: &dyn Succession,
    offer: HandoverTerms,
) -> io::Result<()> {
    say(write, &Reply::Offered { terms: offer, links: shares_links(old) }).await?;
    expect(read, Ask::Take).await?;
    if let Err(error) = old.yield_state() {
        refuse(write, &error).await?;
        return Err(io::Error::other(error));
    }
    say(write, &Reply::Yours).await?;
    expect(read, Ask::Published).await
}

fn shares_links(old: &dyn Succession) -> bool {
    old.links().is_some_and(|links| links.shares_links())
}

/// Read the next request, which has to be `ask`.
async fn expect(read: &mut (impl AsyncBufRead + Unpin), ask: Ask) -> io::Result<()> {
    let mut line = String::new();
    read.take(limits::ADMIN_REQUEST_BYTES_MAX as u64).read_line(&mut line).await?;
    match serde_json::from_str::<Ask>(&line) {
        Ok(asked) if asked == ask => Ok(()),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

/// Wait until the other side has ended.
async fn until_end(read: &mut (impl AsyncBufRead + Unpin)) -> io::Result<()> {
    loop {
        let length = read.fill_buf().await?.len();
        if length == 0 {
            return Ok(());
        }
        read.consume(length);
    }
}

pub(super) async fn say(
    write: &mut (impl AsyncWrite + Unpin),
    what: &impl Serialize,
) -> io::Result<()> {
    let mut line = serde_json::to_vec(what)?;
    line.push(b'\n');
    write.write_all(&line).await
}

async fn refuse(write: &mut (impl AsyncWrite + Unpin), why: &SuccessionError) -> io::Result<()> {
    say(write, &serde_json::json!({ "error": why.to_string() })).await
}

// ---------- the new process ----------

/// The running service that this process takes over from.
#[derive(Debug)]
pub struct Predecessor {
    /// Its admin socket.
    path: PathBuf,
    stream: UnixStream,
    shares_links: bool,
    /// The old process's terms.
    pub offer: HandoverTerms,
}

impl Predecessor {
    /// Ask the service behind an admin socket whether it can be taken over. `None` when no process
    /// answers there. Blocks.
    ///
    /// # Errors
    /// [`AskError`]: it refuses, and gives a reason.
    pub fn find(path: &Path) -> Result<Option<Predecessor>, AskError> {
        Predecessor::find_with_links(path, None)
    }

    /// As [`Predecessor::find`]; asks for the links too, if they have these settings.
    #[doc(hidden)]
    pub fn find_with_links(
        path: &Path,
        settings: Option<&str>,
    ) -> Result<Option<Predecessor>, AskError> {
        // Settings that do not fit into a request cost the links, and not the upgrade.
        let settings = settings.filter(|text| text.len() < limits::ADMIN_REQUEST_BYTES_MAX / 2);
        let request = serde_json::json!({ "command": "handover", "links": settings });
        let wait = Duration::from_secs(limits::ADMIN_SECONDS_MAX);
        let failed = |source| super::client::explain(path, wait, source);
        let mut stream = match UnixStream::connect(path).map_err(failed) {
            Ok(stream) => stream,
            Err(AskError::NotListening { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        let mut line = String::new();
        let mut talk = || {
            stream.set_read_timeout(Some(wait))?;
            stream.set_write_timeout(Some(wait))?;
            stream.write_all(format!("{request}\n").as_bytes())?;
            // The old process sends one line and waits for ours: no byte is read ahead.
            io::BufReader::new(&stream).read_line(&mut line)?;
            stream.set_nonblocking(true)
        };
        talk().map_err(failed)?;
        match understand(path, &line)? {
            Reply::Offered { terms: offer, links: shares_links } => {
                Ok(Some(Predecessor { path: path.to_owned(), stream, shares_links, offer }))
            }
            other => Err(strange(path, &other)),
        }
    }

    /// Returns the connection on which the old process sends its links; `None` if it keeps them.
    #[doc(hidden)]
    pub fn ask_for_links(&self) -> io::Result<Option<UnixStream>> {
        if !self.shares_links {
            return Ok(None);
        }
        let mut stream = UnixStream::connect(&self.path)?;
        stream.write_all(b"{\"command\":\"links\"}\n")?;
        Ok(Some(stream))
    }

    /// Go on with the dialogue on the control core.
    ///
    /// # Errors
    /// When the runtime does not take the connection.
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

/// The new process in the middle of its conversation with the old one.
#[derive(Debug)]
pub struct Successor {
    /// The old one's admin socket.
    path: PathBuf,
    stream: tokio::io::BufReader<tokio::net::UnixStream>,
    shares_links: bool,
    /// The old process's terms.
    pub offer: HandoverTerms,
}

impl Successor {
    /// Have the old process stop publishing and let go of the state directory.
    pub async fn take(&mut self) -> Result<(), AskError> {
        match self.ask(Ask::Take).await? {
            Reply::Yours => Ok(()),
            other => Err(strange(&self.path, &other)),
        }
    }

    /// Tell the old process that it can end.
    pub async fn published(&mut self) -> Result<(), AskError> {
        match self.ask(Ask::Published).await? {
            Reply::Leaving { links } => self.shares_links = links,
            other => return Err(strange(&self.path, &other)),
        }
        Ok(())
    }

    /// Whether both processes use the same links to guards, by the old one's last answer.
    #[doc(hidden)]
    pub fn shares_links(&self) -> bool {
        self.shares_links
    }

    /// Wait until the old process takes no new client, or has ended.
    pub async fn drains(&mut self) {
        let mut line = String::new();
        let _ = self.stream.read_line(&mut line).await;
    }

    /// Wait for the end of the old process.
    pub async fn ended(&mut self) {
        // A connection that fails has ended as well.
        let _ = until_end(&mut self.stream).await;
    }

    async fn ask(&mut self, ask: Ask) -> Result<Reply, AskError> {
        let wait = Duration::from_secs(limits::ADMIN_SECONDS_MAX);
        let mut line = String::new();
        let talk = async {
            say(&mut self.stream, &ask).await?;
            self.stream.read_line(&mut line).await?;
            match line.is_empty() {
                true => Err(io::ErrorKind::UnexpectedEof.into()),
                false => Ok(()),
            }
        };
        let timed_out = |_| Err(io::ErrorKind::TimedOut.into());
        let talked = tokio::time::timeout(wait, talk).await.unwrap_or_else(timed_out);
        talked.map_err(|source| super::client::explain(&self.path, wait, source))?;
        understand(&self.path, &line)
    }
}

/// Parse a line of the old process.
fn understand(path: &Path, line: &str) -> Result<Reply, AskError> {
    let path = path.to_owned();
    let refused = serde_json::from_str::<serde_json::Value>(line).ok();
    let refused = refused.as_ref().and_then(|answer| answer.get("error")?.as_str());
    match refused {
        Some(text) => Err(AskError::Refused { path, text: text.to_owned() }),
        None => serde_json::from_str(line).map_err(|source| AskError::Answer { path, source }),
    }
}

/// The error for an unexpected reply.
fn strange(path: &Path, answer: &Reply) -> AskError {
    AskError::Refused { path: path.to_owned(), text: format!("{answer:?}") }
}

#[cfg(test)]
mod tests;
