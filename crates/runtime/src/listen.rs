//! Binds the TCP addresses at which the process listens. An address that the machine does not have
//! yet, such as that of a VPN, is bound too, and works from the moment when it is assigned.

use std::io;
use std::net::{SocketAddr, UdpSocket};

use socket2::{Domain, SockRef, Socket, Type};

/// Binds `socket`, with `IP_FREEBIND` (ip(7)) if the machine lacks the address.
///
/// # Errors
/// The other errors of `bind(2)`.
pub fn bind(socket: &SockRef<'_>, address: SocketAddr) -> io::Result<()> {
    if is_unassigned(address) {
        // This option holds for an IPv6 socket too.
        socket.set_freebind_v4(true)?;
    }
    socket.bind(&address.into())
}

/// Returns a non-blocking socket that [is bound](bind) to `address`, and does not listen yet.
///
/// # Errors
/// The errors of `socket(2)` and [`bind`].
pub fn bound_socket(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM.nonblocking(), None)?;
    socket.set_reuse_address(true)?;
    bind(&SockRef::from(&socket), address)?;
    Ok(socket)
}

/// Whether no interface of this machine has the IP address of `address` now.
pub fn is_unassigned(mut address: SocketAddr) -> bool {
    address.set_port(0);
    UdpSocket::bind(address).is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}

/// Returns what an operator can do about an error of listening. "or change KEY" may follow it.
pub fn advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => "free the address",
        io::ErrorKind::AddrNotAvailable => "give this machine the address",
        io::ErrorKind::PermissionDenied => "let this user listen there",
        _ => "remove that cause",
    }
}
