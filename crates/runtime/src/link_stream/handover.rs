//! A link's socket in an upgrade, where the old and the new process share the link. The process
//! that does not own the TCP socket uses a unix socket to the other process instead.
//! `rustbalance_link::handover` describes the steps.

use std::io;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::PoisonError;

use tokio::net::TcpStream;
use tokio::sync::watch;

use super::{LinkSocket, LinkStream, unconnected};
use crate::core::current_group;
use crate::ring::{self, Socket};

/// While a hold exists, this process opens no connection to a guard; it leaves that to the other
/// process of the upgrade.
pub struct DialHold(#[expect(dead_code, reason = "kept for its Drop")] watch::Receiver<()>);

impl DialHold {
    /// Returns a hold on the calling core's process; `None` on a thread that is not a core.
    pub fn new() -> Option<DialHold> {
        current_group().map(|group| DialHold(group.dial_holds.subscribe()))
    }
}

/// Whether the calling core's process is opening a link that may lead to a guard.
pub fn is_dialling() -> bool {
    let Some(group) = current_group() else { return false };
    let connects = !group.connecting.lock().unwrap_or_else(PoisonError::into_inner).is_empty();
    connects || group.links().iter().any(|link| !link.is_direct && link.first_hop().relay.is_none())
}

#[doc(hidden)]
impl LinkStream {
    /// Creates a link of the calling data core to `peer`, whose cells pass through another process
    /// over `socket`.
    pub fn inherit(socket: OwnedFd, peer: SocketAddr, is_direct: bool) -> io::Result<LinkStream> {
        Ok(LinkStream {
            socket: LinkSocket::Ring(Socket::adopt(socket)?),
            record: current_group().map(|group| group.record_link(peer, is_direct)),
            awaits_proxy_request: false,
        })
    }

    /// Creates a stream that is never connected, for arti when it dials a link that is already
    /// open.
    pub fn placeholder(peer: SocketAddr) -> io::Result<LinkStream> {
        let socket = unconnected(peer, None)?;
        socket.set_nonblocking(true)?;
        let socket = match ring::current_remote_queue() {
            Some(_) => LinkSocket::Ring(Socket::adopt(socket.into())?),
            None => LinkSocket::Tokio(TcpStream::from_std(socket.into())?, Vec::new()),
        };
        Ok(LinkStream { socket, record: None, awaits_proxy_request: false })
    }

    /// Returns the socket, which the caller may replace. Fails for a link of the control core.
    pub fn ring_socket(&mut self) -> io::Result<&mut Socket> {
        match &mut self.socket {
            LinkSocket::Ring(socket) => Ok(socket),
            LinkSocket::Tokio(..) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// End the connection, also if another process has a descriptor of it.
    pub fn shut_down(&mut self) -> io::Result<()> {
        socket2::SockRef::from(&*self.ring_socket()?).shutdown(Shutdown::Both)
    }
}
