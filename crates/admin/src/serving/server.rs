//! The server's side of the admin socket.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustbalance_runtime as runtime;
use rustbalance_runtime::net::next_connection;
use rustbalance_types::repeats::Repeats;
use rustbalance_types::socket_file::{self, SocketFile};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Semaphore, watch};
use zeroize::Zeroizing;

use super::http::local;
use super::requests::VaultCommand;
use super::{StatusSource, deprecated_lines, revocations, services, upgrade};
use crate::{SecretText, limits};

/// Why there is no admin socket.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// Another process answers there already.
    #[error("the admin socket {path} is in use; set [admin] socket to another path")]
    InUse {
        /// The socket.
        path: PathBuf,
    },
    /// A file that is not a socket is at the path; it is not removed.
    #[error("{path} exists and is not a socket; set [admin] socket to another path")]
    NotASocket {
        /// The path.
        path: PathBuf,
    },
    /// A system call failed.
    #[error("cannot {action} the admin socket {path}: {source}")]
    Io {
        /// The action that failed.
        action: &'static str,
        /// The socket.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
}

/// A request that is a line of JSON, not HTTP.
#[derive(serde::Deserialize)]
#[serde(tag = "command", rename_all = "lowercase")]
enum RequestLine {
    /// The status of everything, for scripts without an HTTP client.
    Status,
    /// Open sealed keys. The buffers of an HTTP server would keep the passphrase.
    Unlock {
        /// The length of the passphrase, which follows the line.
        bytes: usize,
    },
    /// Make room for a new process.
    Handover {
        /// The settings of its links, if it can use those of this process.
        links: Option<String>,
    },
    /// Offer the links to that process.
    Links,
    /// Take the revocations of a new process.
    Revocations,
}

/// Interval of the check that a socket's file still exists.
const POLL: Duration =
    Duration::from_millis(if cfg!(test) { 20 } else { limits::SOCKET_RETRY_SECONDS * 1000 });

/// Connections that wait to be accepted.
const QUEUE: i32 = limits::ADMIN_CONNECTIONS_MAX as i32;

/// Whether a socket can be made at `path`, as far as that shows without making it. `in_state_dir`:
/// its directory is the state directory, which is made later, and whose lock reports another
/// process. Does not connect to a socket that is there.
///
/// # Errors
/// What [`serve`] would meet.
pub fn check(path: &Path, in_state_dir: bool) -> Result<(), AdminError> {
    let io_error = |action, source| AdminError::Io { action, path: path.to_owned(), source };
    // A path can be too long for a socket (unix(7): 107 bytes).
    std::os::unix::net::SocketAddr::from_pathname(path)
        .map_err(|source| io_error("name", source))?;
    match socket_file::is_socket(path).map_err(|source| io_error("inspect", source))? {
        Some(false) => Err(AdminError::NotASocket { path: path.to_owned() }),
        _ if in_state_dir => Ok(()),
        Some(true) if socket_file::is_listened_on(path) => {
            Err(AdminError::InUse { path: path.to_owned() })
        }
        // Most likely left by a dead process; `serve` reports anything else.
        Some(true) => Ok(()),
        None => {
            let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
            match std::fs::metadata(directory.unwrap_or(Path::new("."))) {
                Ok(found) if found.is_dir() => Ok(()),
                Ok(_) => Err(io_error("make", io::ErrorKind::NotADirectory.into())),
                Err(source) => Err(io_error("make", source)),
            }
        }
    }
}

/// What is at the path of a new socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathState {
    /// Nothing, or the socket of a dead process.
    Free,
    /// The socket of the process that has handed over to us.
    Predecessor,
}

/// Answer requests for as long as the future is polled; the socket goes away with it.
///
/// `went_on` changes when this process goes on after an upgrade that has failed: the
/// socket stays if it is still ours, and else takes the place of the other process's.
///
/// # Errors
/// [`AdminError`], at the start.
pub async fn serve(
    path: &Path,
    path_state: PathState,
    source: Arc<dyn StatusSource>,
    went_on: watch::Receiver<()>,
) -> Result<(), AdminError> {
    let answer = |stream| {
        let source = Arc::clone(&source);
        async move {
            if let Err(error) = converse(stream, source).await {
                tracing::debug!("admin socket: {error}");
            }
        }
    };
    serve_each(path, path_state, went_on, PathState::Predecessor, "admin socket", answer).await
}

/// Answer one connection: the API, or what begins with a line.
async fn converse(stream: UnixStream, source: Arc<dyn StatusSource>) -> io::Result<()> {
    match local::is_spoken(&stream).await? {
        true => local::answer(stream, source).await,
        false => talk(stream, &*source).await,
    }
}

/// Answer each connection to a new socket, a bounded number at a time, for as long as the future is
/// polled; the socket goes away with it. The log calls the socket `name`. At each change of
/// `went_on` a socket whose file is not ours any more is made again, and `state_after_upgrade` says
/// what is there.
///
/// # Errors
/// [`AdminError`], at the start.
pub(super) async fn serve_each<Talk: Future<Output = ()> + Send + 'static>(
    path: &Path,
    path_state: PathState,
    mut went_on: watch::Receiver<()>,
    state_after_upgrade: PathState,
    name: &str,
    answer: impl Fn(UnixStream) -> Talk,
) -> Result<(), AdminError> {
    let (mut listener, mut file) = listen(path, path_state)?;
    let slots = Arc::new(Semaphore::new(limits::ADMIN_CONNECTIONS_MAX));
    let repeats = Repeats::new();
    loop {
        let next = async {
            let slot = Arc::clone(&slots).acquire_owned().await;
            (slot, next_connection(|| listener.accept(), name, &repeats).await)
        };
        let (slot, (stream, _)) = tokio::select! {
            accepted = next => accepted,
            path_state = needs_rebind(path, &file, &mut went_on, state_after_upgrade) => {
                match listen(path, path_state) {
                    Ok(again) => {
                        (listener, file) = again;
                        tracing::warn!("{name}: the socket file was gone and has been recreated");
                    }
                    Err(error) => tracing::warn!("{name}: the socket file is gone: {error}"),
                }
                continue;
            }
        };
        let answered = answer(stream);
        runtime::spawn(async move {
            answered.await;
            drop(slot);
        });
    }
}

/// Ready when the socket has to be made again, with what is at its path.
async fn needs_rebind(
    path: &Path,
    file: &SocketFile,
    went_on: &mut watch::Receiver<()>,
    state_after_upgrade: PathState,
) -> PathState {
    let is_replaced = async {
        while went_on.changed().await.is_ok() {
            if !file.is_there() {
                return;
            }
        }
        std::future::pending().await
    };
    tokio::select! {
        () = is_lost(path, file) => PathState::Free,
        () = is_replaced => state_after_upgrade,
    }
}

/// Ready once no process can be reached at a socket's path. It takes two polls, since a new process
/// may replace the file in two steps.
async fn is_lost(path: &Path, file: &SocketFile) {
    let mut misses = 0;
    while misses < 2 {
        tokio::time::sleep(POLL).await;
        let is_there = file.is_there() || socket_file::is_in_use(path).unwrap_or(false);
        misses = if is_there { 0 } else { misses + 1 };
    }
}

/// Bind the socket, for our own user alone; a socket that a dead process left is replaced.
fn listen(path: &Path, path_state: PathState) -> Result<(UnixListener, SocketFile), AdminError> {
    // Replace the socket atomically, so that a command always finds one. That takes a second name,
    // which may be too long for a socket.
    if path_state == PathState::Predecessor
        && matches!(socket_file::is_socket(path), Ok(Some(true)))
    {
        let mut beside = path.as_os_str().to_owned();
        beside.push(format!(".{}", std::process::id()));
        if let Ok((listener, file)) = listen_at(Path::new(&beside))
            && let Ok(file) = file.move_to(path)
        {
            return Ok((listener, file));
        }
    }
    make_room(path, path_state)?;
    listen_at(path)
}

/// Bind a socket where nothing is.
fn listen_at(path: &Path) -> Result<(UnixListener, SocketFile), AdminError> {
    let io_error = |action, source| AdminError::Io { action, path: path.to_owned(), source };
    let (socket, file) = SocketFile::bind(path).map_err(|source| io_error("bind", source))?;
    let listener = socket.listen(QUEUE).and_then(|()| socket.set_nonblocking(true));
    let listener = listener.and_then(|()| UnixListener::from_std(socket.into()));
    Ok((listener.map_err(|source| io_error("listen on", source))?, file))
}

/// Remove a socket without a listener, or our predecessor's; leave everything else alone.
fn make_room(path: &Path, path_state: PathState) -> Result<(), AdminError> {
    let io_error = |action, source| AdminError::Io { action, path: path.to_owned(), source };
    let stat_error = |source| io_error("inspect", source);
    match socket_file::is_socket(path).map_err(stat_error)? {
        None => return Ok(()),
        Some(false) => return Err(AdminError::NotASocket { path: path.to_owned() }),
        Some(true) => {}
    }
    if path_state == PathState::Free && socket_file::is_in_use(path).map_err(stat_error)? {
        return Err(AdminError::InUse { path: path.to_owned() });
    }
    std::fs::remove_file(path).map_err(|source| io_error("replace", source))
}

/// Answer what begins with a line, or hand over to a new process.
async fn talk(stream: UnixStream, source: &dyn StatusSource) -> io::Result<()> {
    let (mut read, write) = stream.into_split();
    let line = in_time(line(&mut read)).await?;
    if let Some(commands) = source.added_services()
        && let Some(text) = services::answer(&line, commands).await
    {
        return in_time(answer(write, &text)).await;
    }
    if let Some(forwarded) = deprecated_lines::answer(&line, source).await {
        return in_time(answer(write, &serde_json::to_vec(&forwarded)?)).await;
    }
    let text = match serde_json::from_slice(&line) {
        Ok(RequestLine::Status) => serde_json::to_vec(&source.full_status())?,
        Ok(RequestLine::Unlock { bytes }) if bytes > limits::ADMIN_REQUEST_BYTES_MAX => {
            error_text("the passphrase is too long")?
        }
        Ok(RequestLine::Unlock { bytes }) => {
            let mut passphrase = Zeroizing::new(vec![0; bytes]);
            in_time(read.read_exact(&mut passphrase)).await?;
            unlock(source, &passphrase).await?
        }
        Ok(RequestLine::Handover { links }) => match source.succession() {
            Some(old) => {
                return upgrade::converse(BufReader::new(read), write, old, links).await;
            }
            None => error_text("this process does not support upgrades")?,
        },
        Ok(RequestLine::Links) => match source.succession().and_then(|old| old.links()) {
            Some(links) => {
                let stream = read.reunite(write).map_err(io::Error::other)?;
                return links.send_links(stream.into_std()?).await;
            }
            None => error_text("this process does not pass its links on")?,
        },
        Ok(RequestLine::Revocations) => {
            return revocations::converse(BufReader::new(read), write, source).await;
        }
        Err(error) => error_text(&error.to_string())?,
    };
    in_time(answer(write, &text)).await
}

/// The first line. It is read byte by byte: what follows may be secret, and belongs in no buffer.
async fn line(read: &mut OwnedReadHalf) -> io::Result<Zeroizing<Vec<u8>>> {
    // The line may have a key. A buffer that grows would leave copies.
    let mut line = Zeroizing::new(Vec::with_capacity(limits::ADMIN_REQUEST_BYTES_MAX));
    while line.len() < limits::ADMIN_REQUEST_BYTES_MAX {
        match read.read_u8().await {
            Ok(b'\n') => break,
            Ok(byte) => line.push(byte),
            // The last line of a text need not end.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof && !line.is_empty() => break,
            Err(error) => return Err(error),
        }
    }
    Ok(line)
}

/// Open sealed keys with this passphrase.
async fn unlock(source: &dyn StatusSource, passphrase: &[u8]) -> serde_json::Result<Vec<u8>> {
    let Ok(text) = str::from_utf8(passphrase) else {
        return error_text("the passphrase is not valid UTF-8");
    };
    let passphrase = Some(SecretText::new(text.to_owned()));
    match source.order_vault(VaultCommand::Unlock { passphrase }).await {
        Ok(answer) => serde_json::to_vec(&answer),
        Err(refused) => error_text(&refused.to_string()),
    }
}

/// Write an answer and end the connection.
async fn answer(mut write: OwnedWriteHalf, text: &[u8]) -> io::Result<()> {
    write.write_all(&Zeroizing::new([text, b"\n"].concat())).await?;
    write.shutdown().await
}

/// Run `work` within the time limit of the admin socket.
async fn in_time<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let longest = Duration::from_secs(limits::ADMIN_SECONDS_MAX);
    let too_long = |_| Err(io::ErrorKind::TimedOut.into());
    tokio::time::timeout(longest, work).await.unwrap_or_else(too_long)
}

fn error_text(error: &str) -> serde_json::Result<Vec<u8>> {
    serde_json::to_vec(&serde_json::json!({ "error": error }))
}
