//! The socket operations with which a link to a relay passes to another process.
//!
//! For a while both processes share the link. One of them has the TCP socket; the
//! other sends and receives its cells through the first, over a unix socket.
//! [`crate::handover`] describes the steps, and calls this module.

use std::io;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::OwnedFd;

use rustbalance_runtime::ring::{self, Socket};
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::{LinkSocket, LinkStream, new_socket};
use crate::group::current_group;

/// While a `DialHold` exists, this process opens no connection to a guard. It leaves that to
/// another process with which it shares the guards.
pub struct DialHold(#[expect(dead_code, reason = "kept for its Drop")] watch::Receiver<()>);

impl DialHold {
    /// Suspend new connections to guards until the result is dropped. `None` on a thread that is
    /// not a core.
    pub fn new() -> Option<DialHold> {
        current_group().map(|group| DialHold(group.dial_holds.subscribe()))
    }
}

/// Whether the calling core's process is opening a link that may lead to a guard.
pub(crate) fn is_dialling() -> bool {
    let Some(group) = current_group() else { return false };
    let is_connecting = !group.connecting.lock().is_empty();
    // A link whose relay is not identified yet is still in its handshake.
    is_connecting
        || group.links().iter().any(|link| !link.is_direct() && link.first_hop().relay.is_none())
}

impl LinkStream {
    /// Creates, on the calling data core, the stream of a link that the other process has opened to
    /// the relay at `peer`. `socket` is the unix socket to that process. `is_direct` marks a link
    /// for the one-hop circuits of single onion mode.
    pub(crate) fn inherit(
        socket: OwnedFd,
        peer: SocketAddr,
        is_direct: bool,
    ) -> io::Result<LinkStream> {
        Ok(LinkStream {
            socket: LinkSocket::Ring(Socket::adopt(socket)?),
            record: current_group().map(|group| group.record_link(peer, is_direct)),
        })
    }

    /// Creates a stream that is never connected. To give arti a link that is already open, the
    /// link's handshake is replayed to arti. During that replay, arti gets this stream in place of
    /// a new connection.
    pub(crate) fn placeholder(peer: SocketAddr) -> io::Result<LinkStream> {
        let socket = new_socket(peer, None)?;
        socket.set_nonblocking(true)?;
        let socket = match ring::current_remote_queue() {
            Some(_) => LinkSocket::Ring(Socket::adopt(socket.into())?),
            None => LinkSocket::Tokio(TcpStream::from_std(socket.into())?, Vec::new()),
        };
        Ok(LinkStream { socket, record: None })
    }

    /// Returns the socket, which the caller may replace. Fails for a link of the control core.
    pub(crate) fn ring_socket(&mut self) -> io::Result<&mut Socket> {
        match &mut self.socket {
            LinkSocket::Ring(socket) => Ok(socket),
            LinkSocket::Tokio(..) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// End the connection, even if another process still has a file descriptor for it.
    pub(crate) fn shut_down(&mut self) -> io::Result<()> {
        socket2::SockRef::from(&*self.ring_socket()?).shutdown(Shutdown::Both)
    }
}
