//! The server of the admin socket, the unix socket on which other processes send commands.
//!
//! [`serve`] binds the socket, and binds it again if the socket file gets lost. A connection
//! carries either HTTP or a request that begins with a line of JSON. This file passes each request
//! to the module that answers it. In an upgrade, the old process is the server, and the new process
//! is the client.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::unistd::{AccessFlags, access};
use rustbalance_runtime as runtime;
use rustbalance_runtime::net::next_connection;
use rustbalance_types::disk_space::is_lack_of_room;
use rustbalance_types::repeats::Repeats;
use rustbalance_types::socket_file::{self, SocketFile};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Semaphore, watch};

use super::http::local;
use super::lines;
use super::upgrade::Succession;
use crate::{Administered, limits};

/// What differs between the admin socket and the socket for OnionBalance's status.
#[derive(Clone, Copy, Debug)]
pub(super) struct SocketRole {
    /// Names the socket in the log and in errors.
    pub(super) name: &'static str,
    /// The key of `[admin]` that sets its path.
    pub(super) key: &'static str,
    /// The expected state of the path after an upgrade that has failed.
    pub(super) state_after_upgrade: PathState,
}

const ADMIN_SOCKET: SocketRole = SocketRole {
    name: "the admin socket",
    key: "socket",
    state_after_upgrade: PathState::Predecessor,
};

/// A socket that cannot be created.
#[derive(Debug)]
pub struct BindError {
    role: SocketRole,
    path: PathBuf,
    /// The reason.
    pub failure: BindFailure,
}

/// Why a socket cannot be created.
#[derive(Debug)]
pub enum BindFailure {
    /// Another process already listens on the socket.
    InUse,
    /// A file that is not a socket is at the path; it is not removed.
    NotASocket,
    /// The system call for this action failed.
    Io(&'static str, io::Error),
}

impl fmt::Display for BindError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SocketRole { name, key, .. } = self.role;
        let path = self.path.display();
        match &self.failure {
            BindFailure::InUse => write!(formatter, "{name} {path} is in use"),
            BindFailure::NotASocket => write!(formatter, "{path} exists and is not a socket"),
            BindFailure::Io(action, error) => {
                write!(formatter, "cannot {action} {name} {path}: {error}")
            }
        }?;
        write!(formatter, "; set [admin] {key} to another path")
    }
}

impl std::error::Error for BindError {}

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
pub fn check(path: &Path, in_state_dir: bool) -> Result<(), BindError> {
    let checked = check_path(path, in_state_dir);
    checked.map_err(|failure| BindError { role: ADMIN_SOCKET, path: path.to_owned(), failure })
}

fn check_path(path: &Path, in_state_dir: bool) -> Result<(), BindFailure> {
    // A path can be too long for a socket (unix(7): 107 bytes).
    std::os::unix::net::SocketAddr::from_pathname(path)
        .map_err(|source| BindFailure::Io("name", source))?;
    match socket_file::is_socket(path).map_err(|source| BindFailure::Io("inspect", source))? {
        Some(false) => Err(BindFailure::NotASocket),
        _ if in_state_dir => Ok(()),
        Some(true) if socket_file::is_listened_on(path) => Err(BindFailure::InUse),
        // A dead process has probably left this socket. If it is in use, `serve` reports that.
        Some(true) | None => {
            let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
            let directory = directory.unwrap_or(Path::new("."));
            match std::fs::metadata(directory) {
                Ok(found) if found.is_dir() => {
                    access(directory, AccessFlags::W_OK | AccessFlags::X_OK)
                        .map_err(|error| BindFailure::Io("make", error.into()))
                }
                Ok(_) => Err(BindFailure::Io("make", io::ErrorKind::NotADirectory.into())),
                Err(source) => Err(BindFailure::Io("make", source)),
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

/// Answer requests until the future is dropped, which removes the socket. `old` answers the new
/// process of an upgrade.
///
/// `resumed` signals that an upgrade has failed and that this process continues to serve. If the
/// new process has replaced the socket by then, this process binds `path` again.
///
/// # Errors
/// [`BindError`], if the first attempt to bind the socket fails.
pub async fn serve(
    path: &Path,
    path_state: PathState,
    process: Arc<dyn Administered>,
    old: Arc<dyn Succession>,
    resumed: watch::Receiver<()>,
) -> Result<(), BindError> {
    let answer = |stream, is_full| {
        let served = serve_connection(stream, is_full, Arc::clone(&process), Arc::clone(&old));
        async move {
            if let Err(error) = served.await {
                tracing::debug!("admin socket: {error}");
            }
        }
    };
    serve_socket(ADMIN_SOCKET, path, path_state, resumed, answer).await
}

/// Serve one connection, which carries either an HTTP request or a JSON line. An idle connection
/// is closed while the socket `is_full`.
async fn serve_connection(
    stream: UnixStream,
    mut is_full: watch::Receiver<bool>,
    process: Arc<dyn Administered>,
    old: Arc<dyn Succession>,
) -> io::Result<()> {
    let must_make_room = async {
        tokio::time::sleep(Duration::from_millis(limits::ADMIN_IDLE_MS_MAX)).await;
        is_full.wait_for(|is_full| *is_full).await.is_ok()
    };
    let is_http = tokio::select! {
        biased;
        is_http = local::is_http(&stream) => is_http?,
        true = must_make_room => return Ok(()),
    };
    if is_http {
        local::answer(stream, process).await
    } else {
        lines::answer(stream, &*process, &*old).await
    }
}

/// Bind a socket, and call `answer` for each connection. The number of concurrent connections is
/// bounded, and `answer` can watch whether that bound is reached. Dropping the future removes the
/// socket.
///
/// `path_state` is the expected state of `path` at the first bind. `resumed` signals that an
/// upgrade has failed. If the socket file is no longer ours by then, the socket is bound again.
///
/// # Errors
/// [`BindError`], if the first attempt to bind the socket fails.
pub(super) async fn serve_socket<Answered: Future<Output = ()> + Send + 'static>(
    role: SocketRole,
    path: &Path,
    path_state: PathState,
    mut resumed: watch::Receiver<()>,
    answer: impl Fn(UnixStream, watch::Receiver<bool>) -> Answered,
) -> Result<(), BindError> {
    let SocketRole { name, state_after_upgrade, .. } = role;
    let bind_error = |failure| BindError { role, path: path.to_owned(), failure };
    let (mut listener, mut file) =
        listen_when_there_is_room(path, path_state).await.map_err(bind_error)?;
    let permits = Arc::new(Semaphore::new(limits::ADMIN_CONNECTIONS_MAX));
    let is_full = watch::Sender::new(false);
    // Keeps repeated errors of `accept` from flooding the log.
    let repeats = Repeats::new();
    loop {
        let next = async {
            is_full.send_replace(permits.available_permits() == 0);
            let permit = Arc::clone(&permits).acquire_owned().await;
            is_full.send_replace(false);
            (permit, next_connection(|| listener.accept(), name, &repeats).await)
        };
        let (permit, (stream, _)) = tokio::select! {
            accepted = next => accepted,
            path_state = needs_rebind(path, &file, &mut resumed, state_after_upgrade) => {
                match listen(path, path_state).map_err(bind_error) {
                    Ok(rebound) => {
                        (listener, file) = rebound;
                        tracing::warn!("{name}: the socket file was gone and has been recreated");
                    }
                    Err(error) => tracing::warn!("{name}: the socket file is gone: {error}"),
                }
                continue;
            }
        };
        let answered = answer(stream, is_full.subscribe());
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
) -> Result<(UnixListener, SocketFile), BindFailure> {
    let repeats = Repeats::new();
    loop {
        match listen(path, path_state) {
            Err(BindFailure::Io(_, source)) if is_lack_of_room(&source) => {
                if let Some(more) = repeats.allow() {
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
fn listen(path: &Path, path_state: PathState) -> Result<(UnixListener, SocketFile), BindFailure> {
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
fn listen_at(path: &Path) -> Result<(UnixListener, SocketFile), BindFailure> {
    let (socket, file) =
        SocketFile::bind(path).map_err(|source| BindFailure::Io("bind", source))?;
    let listener = socket.listen(BACKLOG).and_then(|()| socket.set_nonblocking(true));
    let listener = listener.and_then(|()| UnixListener::from_std(socket.into()));
    Ok((listener.map_err(|source| BindFailure::Io("listen on", source))?, file))
}

/// Remove the socket at `path` if no process listens on it, or if it belongs to the other process
/// of an upgrade. Any other file at `path` is kept, and causes an error.
fn remove_old_socket(path: &Path, path_state: PathState) -> Result<(), BindFailure> {
    let stat_error = |source| BindFailure::Io("inspect", source);
    match socket_file::is_socket(path).map_err(stat_error)? {
        None => return Ok(()),
        Some(false) => return Err(BindFailure::NotASocket),
        Some(true) => {}
    }
    if path_state == PathState::Free && socket_file::is_in_use(path).map_err(stat_error)? {
        return Err(BindFailure::InUse);
    }
    std::fs::remove_file(path).map_err(|source| BindFailure::Io("replace", source))
}
