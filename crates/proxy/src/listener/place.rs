//! The address of a listener, TCP or a unix socket's path, and whether a process has it already.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use nix::unistd::AccessFlags;
use rustbalance_types::socket_file::{self, SocketFile};
use socket2::{Domain, SockAddr, Socket, Type};

/// A TCP socket at an address that all cores share.
pub(super) fn bind_tcp(address: SocketAddr) -> io::Result<Socket> {
    bind_to(address, true)
}

/// Whether the address is free. Without `SO_REUSEPORT`: with it, two processes of one user would
/// share the connections, and neither would know. Earlier connections in TIME_WAIT do not count.
pub(super) fn is_free(address: SocketAddr) -> io::Result<()> {
    match bind_to(address, false) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => Err(io::Error::new(
            io::ErrorKind::AddrInUse,
            "a process listens there already (systemd itself, if a socket unit has the address); \
             stop that process, or write another address",
        )),
        bound => bound.map(drop),
    }
}

/// A TCP socket at this address; `shared`: other sockets may have the address too.
fn bind_to(address: SocketAddr, shared: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(shared)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&SockAddr::from(address))?;
    Ok(socket)
}

/// A listening unix socket that only this user may connect to, beside its final path. A file there
/// on which no process listens is replaced; one on which a process listens only with
/// [`Occupied::Replace`].
pub(super) fn listen_unix(
    path: &Path,
    backlog: u32,
    occupied: Occupied,
) -> io::Result<(Socket, SocketFile)> {
    unix_place(path, |path| Ok(occupied == Occupied::Refuse && socket_file::is_in_use(path)?))?;
    // Made beside it and renamed: a client that connects meanwhile finds the old or the new one.
    let mut beside = path.as_os_str().to_owned();
    beside.push(format!(".{}", std::process::id()));
    let beside = PathBuf::from(beside);
    let _ = std::fs::remove_file(&beside);
    let (socket, beside) = SocketFile::bind(&beside)?;
    socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
    Ok((socket, beside))
}

/// Whether a unix socket may have this path. `is_taken` says whether a process that is to keep the
/// path listens on the socket that is there.
pub(super) fn unix_place(
    path: &Path,
    is_taken: impl FnOnce(&Path) -> io::Result<bool>,
) -> io::Result<()> {
    match socket_file::is_socket(path)? {
        Some(false) => Err(io::Error::other("the path is a file that is not a socket")),
        Some(true) if is_taken(path)? => Err(io::ErrorKind::AddrInUse.into()),
        _ => Ok(()),
    }
}

/// Whether a file can be made there.
pub(super) fn can_be_made(path: &Path) -> io::Result<()> {
    let directory = path.parent().unwrap_or(Path::new("/"));
    let may = AccessFlags::W_OK | AccessFlags::X_OK;
    Ok(nix::unistd::access(directory, may)?)
}

/// What to do when a process already listens on the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occupied {
    /// Leave the address to that process, and fail.
    Refuse,
    /// Take its place; that process closes its socket. Both share a TCP address until then.
    Replace,
}
