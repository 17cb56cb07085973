//! Checks whether this process would have opened a TCP socket in the same way as the process that
//! has passed the socket. `rustbalance_link` asks before it inherits a link.
//!
//! A passed socket keeps its network namespace, its owner and its source address. These decide the
//! route of its packets, and which rules of a packet filter apply. The check sends no packet.

#![expect(unsafe_code, reason = "neither nix nor socket2 reads SO_NETNS_COOKIE")]

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd};

use nix::sys::stat::fstat;
use socket2::{Domain, SockRef, Socket, Type};

/// How a passed socket differs from one that this process would open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OriginDifference {
    /// The socket is in another network namespace. Linux reports the namespace since version 5.14.
    /// On an older kernel, only another source address shows the difference.
    Namespace,
    /// Another user or group has opened the socket.
    Owner,
    /// The route to the peer now has another source address, or is gone.
    Route,
}

/// Compares the connected `socket` with a new socket to `peer`. `sources` are the source addresses
/// to which this process binds its sockets.
///
/// # Errors
/// The error of `socket(2)` or `fstat(2)`.
pub fn difference(
    socket: BorrowedFd<'_>,
    peer: SocketAddr,
    sources: &[Ipv4Addr],
) -> io::Result<Option<OriginDifference>> {
    let own = Socket::new(Domain::for_address(peer), Type::DGRAM, None)?;
    if namespace_cookie(socket) != namespace_cookie(own.as_fd()) {
        return Ok(Some(OriginDifference::Namespace));
    }
    let owner = |socket| fstat(socket).map(|inode| (inode.st_uid, inode.st_gid));
    if owner(socket)? != owner(own.as_fd())? {
        return Ok(Some(OriginDifference::Owner));
    }
    let source = source_of(&SockRef::from(&socket));
    if sources.iter().any(|bound| source == Some(IpAddr::V4(*bound))) {
        return Ok(None);
    }
    // Connecting a datagram socket only looks the route up.
    let has_same_route = own.connect(&peer.into()).is_ok() && source_of(&own) == source;
    Ok((!has_same_route).then_some(OriginDifference::Route))
}

fn source_of(socket: &Socket) -> Option<IpAddr> {
    Some(socket.local_addr().ok()?.as_socket()?.ip())
}

/// Returns the number that identifies a socket's network namespace (`SO_NETNS_COOKIE`).
fn namespace_cookie(socket: BorrowedFd<'_>) -> Option<u64> {
    let mut cookie = 0_u64;
    let mut length = size_of::<u64>() as libc::socklen_t;
    let fd = socket.as_raw_fd();
    let value = (&raw mut cookie).cast();
    // SAFETY: `value` points to `length` writable bytes, and both variables outlive the call.
    let result = unsafe {
        libc::getsockopt(fd, libc::SOL_SOCKET, libc::SO_NETNS_COOKIE, value, &raw mut length)
    };
    (result == 0).then_some(cookie)
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr, TcpListener};
    use std::os::fd::AsFd as _;

    use nix::sched::{CloneFlags, unshare};
    use nix::unistd::{Gid, fchown, geteuid};
    use socket2::{Domain, Socket, Type};

    use super::{OriginDifference, difference};

    #[test]
    fn another_source_owner_or_namespace_is_found() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
        let peer = listener.local_addr().expect("the listener is bound");
        let connect_from = |source: Ipv4Addr| {
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
            socket.bind(&SocketAddr::from((source, 0)).into()).expect("an address of loopback");
            socket.connect(&peer.into()).expect("the listener is open");
            socket
        };
        let check = |socket: &Socket, sources: &[Ipv4Addr]| {
            difference(socket.as_fd(), peer, sources).expect("descriptors are left")
        };
        let other = Ipv4Addr::new(127, 0, 0, 2);
        let plain = connect_from(Ipv4Addr::UNSPECIFIED);
        assert_eq!(check(&plain, &[]), None);
        assert_eq!(check(&connect_from(other), &[other]), None);
        assert_eq!(check(&connect_from(other), &[]), Some(OriginDifference::Route));
        if !geteuid().is_root() {
            return rustbalance_types::testing::skipped_in_part("a namespace needs root");
        }
        let in_new_namespace = || {
            unshare(CloneFlags::CLONE_NEWNET).expect("root can make a namespace");
            check(&plain, &[])
        };
        let found = std::thread::scope(|scope| scope.spawn(in_new_namespace).join());
        assert_eq!(found.expect("no panic"), Some(OriginDifference::Namespace));
        fchown(&plain, None, Some(Gid::from_raw(4711))).expect("root can change an owner");
        assert_eq!(check(&plain, &[]), Some(OriginDifference::Owner));
    }
}
