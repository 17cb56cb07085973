//! Binds a listener's TCP address or unix socket path, and checks whether it is already in use.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use nix::unistd::AccessFlags;
use rustbalance_runtime::listen;
use rustbalance_types::socket_file::{self, SocketFile};
use socket2::{Domain, SockRef, Socket, Type};

/// Binds a TCP socket with `SO_REUSEPORT`, so that all cores can share the address.
pub(super) fn bind_tcp(address: SocketAddr) -> io::Result<Socket> {
    bind_to(address, true)
}

/// Fails if the address is in use. The check binds without `SO_REUSEPORT`: that option would let
/// two processes of one user share the address unnoticed. Connections in TIME_WAIT do not count.
pub(super) fn check_tcp_free(address: SocketAddr) -> io::Result<()> {
    match bind_to(address, false) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => Err(io::Error::new(
            io::ErrorKind::AddrInUse,
            "a process listens there already (systemd itself, if a socket unit has the address); \
             stop that process, or write another address",
        )),
        bound => bound.map(drop),
    }
}

/// Binds a TCP socket. With `reuse_port`, other sockets may bind the address too.
fn bind_to(address: SocketAddr, reuse_port: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(reuse_port)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    listen::bind(&SockRef::from(&socket), address)?;
    Ok(socket)
}

/// Creates a listening unix socket that only this user may connect to, at a temporary path next to
/// `path`. Fails if a process listens at `path`, unless `occupied` is [`Occupied::Replace`].
pub(super) fn listen_unix(
    path: &Path,
    backlog: u32,
    occupied: Occupied,
) -> io::Result<(Socket, SocketFile)> {
    check_unix_path(
        path,
        |path| Ok(occupied == Occupied::Refuse && socket_file::is_in_use(path)?),
    )?;
    // The caller renames the socket to `path`, so a client finds either the old socket or the new.
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(format!(".{}", std::process::id()));
    let temporary = PathBuf::from(temporary);
    let _ = std::fs::remove_file(&temporary);
    let (socket, temporary) = SocketFile::bind(&temporary)?;
    socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
    Ok((socket, temporary))
}

/// Fails if `path` is a file that is not a socket, or a socket for which `is_taken` returns `true`.
pub(super) fn check_unix_path(
    path: &Path,
    is_taken: impl FnOnce(&Path) -> io::Result<bool>,
) -> io::Result<()> {
    match socket_file::is_socket(path)? {
        Some(false) => Err(io::Error::other(
            "the path is a file that is not a socket; remove it, or write another address",
        )),
        Some(true) if is_taken(path)? => Err(io::ErrorKind::AddrInUse.into()),
        _ => Ok(()),
    }
}

/// Fails if this user cannot create a file at `path`.
pub(super) fn check_creatable(path: &Path) -> io::Result<()> {
    let directory = path.parent().unwrap_or(Path::new("/"));
    let access = AccessFlags::W_OK | AccessFlags::X_OK;
    nix::unistd::access(directory, access).map_err(|errno| {
        let error = io::Error::from(errno);
        let advice = "give it a directory that this user may write to, or write another address";
        io::Error::new(error.kind(), format!("{error}; {advice}"))
    })
}

/// The action when a process already listens on the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occupied {
    /// Leave the address to that process, and fail.
    Refuse,
    /// Take the address over; that process is expected to close its socket afterwards. Until it
    /// does, both processes accept connections on a TCP address.
    Replace,
}
