//! Dials a guard from the port of a [half-open](crate::half_open) link, so that the guard drops
//! that link. `LinkStream::open` tries this before it dials from any port.
//!
//! This module also records each link's addresses and the way in which it ends. They decide whether
//! the link counts as half-open afterwards.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use rustbalance_runtime::time;

use super::{LinkSocket, LinkStream, new_socket};
use crate::group::CoreGroup;
use crate::half_open::LinkEnds;
use crate::registry::{LinkEnd, is_proxy};

/// Connects to `peer` from the port of a half-open link. Returns `None` if there is no such link
/// from the current source address, or if the port is taken.
pub(super) async fn connect(
    group: Option<&CoreGroup>,
    peer: SocketAddr,
    source: Option<Ipv4Addr>,
) -> io::Result<Option<LinkSocket>> {
    let Some(socket) = group.and_then(|group| bind(group, peer, source)) else { return Ok(None) };
    match LinkSocket::connect(socket, peer).await {
        // Our kernel is still closing the old connection.
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => Ok(None),
        connected => connected.map(Some),
    }
}

/// Returns a socket that is bound to the port of a half-open link to `peer`.
fn bind(group: &CoreGroup, peer: SocketAddr, source: Option<Ipv4Addr>) -> Option<socket2::Socket> {
    let mut half_open = group.registry.history.half_open.to_reset(time::cached_now());
    half_open.retain(|ends| ends.peer == peer);
    if half_open.is_empty() {
        return None;
    }
    // Use the source address that a new link would get now, and not the old one: the route may have
    // changed, and no link may bypass it.
    let mut local = match source {
        Some(source) => SocketAddr::from((source, 0)),
        None => routed_source(peer)?,
    };
    let source_hash = LinkEnds::new(local, peer).source_hash;
    local.set_port(half_open.iter().find(|ends| ends.source_hash == source_hash)?.port);
    let socket = new_socket(peer, None).ok()?;
    socket.bind(&local.into()).ok()?;
    Some(socket)
}

/// Returns the source address that the kernel chooses for `peer`. No packet is sent.
fn routed_source(peer: SocketAddr) -> Option<SocketAddr> {
    let domain = socket2::Domain::for_address(peer);
    let socket = socket2::Socket::new(domain, socket2::Type::DGRAM, None).ok()?;
    socket.connect(&peer.into()).ok()?;
    socket.local_addr().ok()?.as_socket()
}

impl LinkStream {
    /// Records the addresses of the connection. Call when the stream has got its TCP socket.
    pub(crate) fn note_connected(&self) {
        let Some(record) = self.record.as_ref().filter(|record| !record.is_direct()) else {
            return;
        };
        let local = self.socket.options().local_addr().ok().and_then(|local| local.as_socket());
        if let Some(ends) = local.map(|local| LinkEnds::new(local, record.peer)) {
            record.registry.history.half_open.note_connected(ends, time::cached_now());
            let _ = record.ends.set(ends);
        }
    }

    /// Records the error with which the link has ended.
    pub(crate) fn note_error(&self, error: io::ErrorKind) {
        use io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut, UnexpectedEof};
        let Some(record) = &self.record else { return };
        let end = match error {
            // At a timeout the kernel reports the last ICMP error, if there was one.
            TimedOut | HostUnreachable | NetworkUnreachable => LinkEnd::TimedOut,
            // A reset proves nothing: a NAT that has lost the connection sends one too.
            UnexpectedEof if !is_proxy(record.peer) => LinkEnd::ClosedByRelay,
            _ => return,
        };
        let _ = record.end.set(end);
    }
}
