//! The server of the admin socket, the unix socket on which other processes send commands.
//!
//! [`serve`] binds the socket, and binds it again if the socket file gets lost. A connection
//! carries either HTTP or a request that begins with a line of JSON. This file passes each request
//! to the module that answers it. In an upgrade, the old process is the server, and the new process
//! is the client.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::unistd::{AccessFlags, access};
use rustbalance_runtime as runtime;
use rustbalance_runtime::net::next_connection;
use rustbalance_types::disk_space::is_lack_of_room;
use rustbalance_types::repeats::Repeats;
use rustbalance_types::secret::SecretBytes;
use rustbalance_types::socket_file::{self, SocketFile};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Semaphore, watch};
use zeroize::Zeroizing;

use super::http::local;
use super::requests::{VaultCommand, VaultRefused};
use super::{StatusSource, revocations, services, upgrade};
use crate::{SecretText, limits};

/// Why the admin socket cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// Another process already listens on the socket.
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
    #[error(
        "cannot {action} the admin socket {path}: {source}; set [admin] socket to another path"
    )]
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
    /// Return the whole status, for scripts without an HTTP client.
    Status,
    /// Unlock the keys that are stored encrypted. This request is not sent over HTTP, because an
    /// HTTP server's buffers would keep the passphrase.
    Unlock {
        /// The length of the passphrase, which follows the line.
        bytes: usize,
    },
    /// Read the configuration again.
    Reload,
    /// Seal the plain key files.
    Seal {
        /// The length of the passphrase, if one follows the line.
        bytes: Option<usize>,
    },
    /// Begin an upgrade: the hand-over to the new process that sends this request.
    Handover {
        /// The new process's settings for links (TLS connections to relays). They are present if
        /// the new process can take over this process's links.
        links: Option<String>,
    },
    /// Send this process's links to the new process of an upgrade.
    Links,
    /// Send the control port's connections to the new process, at the end of an upgrade.
    Controllers,
    /// Accept the commands that the new process forwards; see [`revocations`].
    Revocations,
    /// Visit an onion service as a client; see [`super::probe`].
    Probe {
        /// The service and the request.
        target: serde_json::Value,
        /// Whether the 32 bytes of a client's secret key follow the line.
        #[serde(default)]
        client_key: bool,
    },
}

/// Interval of the check that a socket's file still exists.
const POLL_INTERVAL: Duration =
    Duration::from_millis(if cfg!(test) { 20 } else { limits::SOCKET_RETRY_SECONDS * 1000 });

/// The `listen` backlog.
const BACKLOG: i32 = limits::ADMIN_CONNECTIONS_MAX as i32;

/// Check that a socket can be created at `path`, as far as possible without creating it or
/// connecting to an existing socket.
///
/// `in_state_dir` means that `path` is in the state directory. Two checks are then skipped: whether
/// the directory exists, since it is created later, and whether the socket is in use, since the
/// directory's lock detects another process.
///
/// # Errors
/// The error that [`serve`] would return.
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
        // A dead process has probably left this socket. If it is in use, `serve` reports that.
        Some(true) | None => {
            let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
            let directory = directory.unwrap_or(Path::new("."));
            match std::fs::metadata(directory) {
                Ok(found) if found.is_dir() => {
                    access(directory, AccessFlags::W_OK | AccessFlags::X_OK)
                        .map_err(|error| io_error("make", error.into()))
                }
                Ok(_) => Err(io_error("make", io::ErrorKind::NotADirectory.into())),
                Err(source) => Err(io_error("make", source)),
            }
        }
    }
}

/// The expected state of the path at which a socket is to be bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathState {
    /// The path does not exist, or holds the socket of a dead process.
    Free,
    /// The path holds the socket of the other process of an upgrade. That socket may be replaced
    /// even while it is in use. The other process is the old one, or the new one after a failure.
    Predecessor,
}

/// Answer requests until the future is dropped, which removes the socket.
///
/// `resumed` signals that an upgrade has failed and that this process continues to serve. If the
/// new process has replaced the socket by then, this process binds `path` again.
///
/// # Errors
/// [`AdminError`], if the first attempt to bind the socket fails.
pub async fn serve(
    path: &Path,
    path_state: PathState,
    source: Arc<dyn StatusSource>,
    resumed: watch::Receiver<()>,
) -> Result<(), AdminError> {
    let answer = |stream| {
        let source = Arc::clone(&source);
        async move {
            if let Err(error) = serve_connection(stream, source).await {
                tracing::debug!("admin socket: {error}");
            }
        }
    };
    serve_socket(path, path_state, resumed, PathState::Predecessor, "admin socket", answer).await
}

/// Serve one connection, which carries either an HTTP request or a JSON line.
async fn serve_connection(stream: UnixStream, source: Arc<dyn StatusSource>) -> io::Result<()> {
    if local::is_http(&stream).await? {
        local::answer(stream, source).await
    } else {
        answer_line(stream, &*source).await
    }
}

/// Bind a socket, and call `answer` for each connection. The number of concurrent connections is
/// bounded. Dropping the future removes the socket. `name` identifies the socket in the log.
///
/// `path_state` is the expected state of `path` at the first bind. `resumed` signals that an
/// upgrade has failed. If the socket file is no longer ours by then, the socket is bound again.
/// `state_after_upgrade` is the expected state of `path` at that later bind.
///
/// # Errors
/// [`AdminError`], if the first attempt to bind the socket fails.
pub(super) async fn serve_socket<Answered: Future<Output = ()> + Send + 'static>(
    path: &Path,
    path_state: PathState,
    mut resumed: watch::Receiver<()>,
    state_after_upgrade: PathState,
    name: &str,
    answer: impl Fn(UnixStream) -> Answered,
) -> Result<(), AdminError> {
    let (mut listener, mut file) = listen_when_there_is_room(path, path_state).await?;
    let permits = Arc::new(Semaphore::new(limits::ADMIN_CONNECTIONS_MAX));
    // Keeps repeated errors of `accept` from flooding the log.
    let repeats = Repeats::new();
    loop {
        let next = async {
            let permit = Arc::clone(&permits).acquire_owned().await;
            (permit, next_connection(|| listener.accept(), name, &repeats).await)
        };
        let (permit, (stream, _)) = tokio::select! {
            accepted = next => accepted,
            path_state = needs_rebind(path, &file, &mut resumed, state_after_upgrade) => {
                match listen(path, path_state) {
                    Ok(rebound) => {
                        (listener, file) = rebound;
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
            drop(permit);
        });
    }
}

/// Completes when the socket has to be bound again, and returns the state of its path. That is
/// `Free` if no process listens at `path` any more. It is `state_after_upgrade` if an upgrade has
/// failed, and our `file` has been removed or replaced.
async fn needs_rebind(
    path: &Path,
    file: &SocketFile,
    resumed: &mut watch::Receiver<()>,
    state_after_upgrade: PathState,
) -> PathState {
    let replaced = async {
        while resumed.changed().await.is_ok() {
            if !file.is_there() {
                return;
            }
        }
        std::future::pending().await
    };
    tokio::select! {
        () = wait_until_lost(path, file) => PathState::Free,
        () = replaced => state_after_upgrade,
    }
}

/// Completes once no process listens at the socket's path. Two checks in a row must find no
/// listener, because the new process of an upgrade may remove the file before it binds its own.
async fn wait_until_lost(path: &Path, file: &SocketFile) {
    let mut misses = 0;
    while misses < 2 {
        tokio::time::sleep(POLL_INTERVAL).await;
        let is_reachable = file.is_there() || socket_file::is_in_use(path).unwrap_or(false);
        misses = if is_reachable { 0 } else { misses + 1 };
    }
}

/// As [`listen`], but waits while the disk has no room for the socket's file.
async fn listen_when_there_is_room(
    path: &Path,
    path_state: PathState,
) -> Result<(UnixListener, SocketFile), AdminError> {
    let repeats = Repeats::new();
    loop {
        match listen(path, path_state) {
            Err(AdminError::Io { source, .. }) if is_lack_of_room(&source) => {
                if let Some(more) = repeats.say() {
                    tracing::error!("cannot make {}: {source}; make room{more}", path.display());
                }
            }
            bound => return bound,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Bind the socket, so that only our own user can connect. A socket that a dead process has left is
/// replaced.
fn listen(path: &Path, path_state: PathState) -> Result<(UnixListener, SocketFile), AdminError> {
    // In an upgrade, bind a temporary path and rename it, so that a client always finds a socket.
    // If the temporary path is too long for a socket, fall back to removing the old socket first.
    if path_state == PathState::Predecessor
        && matches!(socket_file::is_socket(path), Ok(Some(true)))
    {
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(format!(".{}", std::process::id()));
        if let Ok((listener, file)) = listen_at(Path::new(&temporary))
            && let Ok(file) = file.move_to(path)
        {
            return Ok((listener, file));
        }
    }
    remove_old_socket(path, path_state)?;
    listen_at(path)
}

/// Bind a socket at a path that does not exist.
fn listen_at(path: &Path) -> Result<(UnixListener, SocketFile), AdminError> {
    let io_error = |action, source| AdminError::Io { action, path: path.to_owned(), source };
    let (socket, file) = SocketFile::bind(path).map_err(|source| io_error("bind", source))?;
    let listener = socket.listen(BACKLOG).and_then(|()| socket.set_nonblocking(true));
    let listener = listener.and_then(|()| UnixListener::from_std(socket.into()));
    Ok((listener.map_err(|source| io_error("listen on", source))?, file))
}

/// Remove the socket at `path` if no process listens on it, or if it belongs to the other process
/// of an upgrade. Any other file at `path` is kept, and causes an error.
fn remove_old_socket(path: &Path, path_state: PathState) -> Result<(), AdminError> {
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

/// Answer a request that begins with a JSON line. The requests of an upgrade keep the connection
/// open for further messages.
async fn answer_line(stream: UnixStream, source: &dyn StatusSource) -> io::Result<()> {
    let (mut read, write) = stream.into_split();
    let line = with_timeout(read_line(&mut read)).await?;
    // `services` answers the requests that add, remove and list services at run time. It returns
    // `None` for any other line.
    if let Some(commands) = source.added_services()
        && let Some(text) = services::answer(&line, commands).await
    {
        return with_timeout(write_answer(write, &text)).await;
    }
    let text = match serde_json::from_slice(&line) {
        Ok(RequestLine::Status) => serde_json::to_vec(&source.status())?,
        Ok(RequestLine::Reload) => match source.reload_configuration().await {
            Some(answer) => serde_json::to_vec(&answer)?,
            None => error_json("this process is ending, or its program reloads no file")?,
        },
        Ok(RequestLine::Unlock { bytes }) => {
            let unlock = |passphrase| source.order_vault(VaultCommand::Unlock { passphrase });
            with_passphrase(&mut read, Some(bytes), unlock).await?
        }
        Ok(RequestLine::Seal { bytes }) => {
            with_passphrase(&mut read, bytes, |passphrase| source.seal_keys(passphrase)).await?
        }
        // `succession` returns the component that acts as the old process of an upgrade.
        Ok(RequestLine::Handover { links }) => match source.succession() {
            Some(old) => {
                return upgrade::serve_handover(BufReader::new(read), write, old, links).await;
            }
            None => error_json("this process does not support upgrades")?,
        },
        Ok(RequestLine::Links) => match source.succession().and_then(|old| old.links()) {
            Some(links) => {
                let stream = read.reunite(write).map_err(io::Error::other)?;
                return links.send_links(stream.into_std()?).await;
            }
            None => error_json("this process does not pass its links on")?,
        },
        Ok(RequestLine::Controllers) => match source.succession() {
            Some(old) => {
                let stream = read.reunite(write).map_err(io::Error::other)?;
                old.keep_controllers_stream(stream.into_std()?);
                return Ok(());
            }
            None => error_json("this process does not support upgrades")?,
        },
        Ok(RequestLine::Revocations) => {
            return revocations::serve(BufReader::new(read), write, source).await;
        }
        Ok(RequestLine::Probe { target, client_key }) => {
            let mut key = client_key.then(SecretBytes::<32>::zeroed);
            if let Some(key) = &mut key {
                with_timeout(read.read_exact(key.expose_mut())).await?;
            }
            match source.probe_service(target, key).await {
                Ok(report) => serde_json::to_vec(&report)?,
                Err(refused) => error_json(&refused.to_string())?,
            }
        }
        Err(error) => error_json(&error.to_string())?,
    };
    with_timeout(write_answer(write, &text)).await
}

/// Read the first line, byte by byte: the bytes after it may be secret, and must not be buffered.
async fn read_line(read: &mut OwnedReadHalf) -> io::Result<Zeroizing<Vec<u8>>> {
    // The line may contain a master key. Allocate once: a reallocation would leave a copy behind.
    let mut line = Zeroizing::new(Vec::with_capacity(limits::ADMIN_REQUEST_BYTES_MAX));
    while line.len() < limits::ADMIN_REQUEST_BYTES_MAX {
        match read.read_u8().await {
            Ok(b'\n') => break,
            Ok(byte) => line.push(byte),
            // The line may end without a line feed.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof && !line.is_empty() => break,
            Err(error) => return Err(error),
        }
    }
    Ok(line)
}

/// Read a passphrase, if its length is given, and run `command`; returns the answer as JSON.
async fn with_passphrase<T: serde::Serialize, F: Future<Output = Result<T, VaultRefused>>>(
    read: &mut OwnedReadHalf,
    length: Option<usize>,
    command: impl FnOnce(Option<SecretText>) -> F,
) -> io::Result<Vec<u8>> {
    if length > Some(limits::ADMIN_REQUEST_BYTES_MAX) {
        return Ok(error_json("the passphrase is too long")?);
    }
    let mut bytes = Zeroizing::new(vec![0; length.unwrap_or(0)]);
    with_timeout(read.read_exact(&mut bytes)).await?;
    let Ok(text) = str::from_utf8(&bytes) else {
        return Ok(error_json("the passphrase is not valid UTF-8")?);
    };
    Ok(match command(length.map(|_| SecretText::new(text.to_owned()))).await {
        Ok(answer) => serde_json::to_vec(&answer)?,
        Err(refused) => error_json(&refused.to_string())?,
    })
}

/// Write an answer and end the connection.
async fn write_answer(mut write: OwnedWriteHalf, text: &[u8]) -> io::Result<()> {
    write.write_all(&Zeroizing::new([text, b"\n"].concat())).await?;
    write.shutdown().await
}

/// Run `work` within the time limit of the admin socket.
async fn with_timeout<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(Duration::from_secs(limits::ADMIN_SECONDS_MAX), work).await?
}

fn error_json(error: &str) -> serde_json::Result<Vec<u8>> {
    serde_json::to_vec(&serde_json::json!({ "error": error }))
}
