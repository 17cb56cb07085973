//! The socket of a link to a relay.
//!
//! It counts its bytes for status, and leads only to allowed addresses ([`crate::reachable`]). It
//! lies on the ring of the data core that owns the link, or on tokio where there is no such core.
//! `rustbalance_link` reads and writes it as a stream for the handshakes, and then exchanges whole
//! vectors with it.

mod attempt;
mod handover;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::channel::oneshot;
use futures::io::{AsyncRead, AsyncWrite};
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::IpBindAddressNoPort;
use tokio::io::ReadBuf;
use tokio::net::{TcpSocket, TcpStream};
use tor_rtcompat::StreamOps;

use self::attempt::Attempt;
pub use self::handover::{DialHold, is_dialling};
use crate::core::{CoreHandle, LinkRecord, current_group};
use crate::link_owner::{LinkOwner, opens_direct};
use crate::reachable::requested_address;
use crate::{limits, ring};

/// The socket, on the driver of a data core or of the control core.
enum LinkSocket {
    /// On tokio, with the bytes of [`LinkStream::send_parts`] that the kernel has not taken.
    Tokio(TcpStream, Vec<u8>),
    Ring(ring::Socket),
}

/// A TCP connection to a relay, polled on one core at a time.
pub struct LinkStream {
    socket: LinkSocket,
    /// What status shows of this link. `None` on a thread that is no core (tests).
    record: Option<Arc<LinkRecord>>,
    /// Whether the peer is a proxy that has not been asked for a relay yet.
    awaits_proxy_request: bool,
}

/// Whether links can go out from an address.
///
/// # Errors
/// What `bind(2)` says: `EADDRNOTAVAIL` for an address that this machine does not have.
pub fn check_source(source: Ipv4Addr) -> io::Result<()> {
    std::net::UdpSocket::bind((source, 0)).map(drop)
}

/// A socket for a link to `peer`, which goes out from `source` if there is one.
fn unconnected(peer: SocketAddr, source: Option<Ipv4Addr>) -> io::Result<socket2::Socket> {
    let domain = socket2::Domain::for_address(peer);
    let socket = socket2::Socket::new(domain, socket2::Type::STREAM, None)?;
    if let Some(source) = source {
        if !peer.is_ipv4() {
            return Err(io::ErrorKind::AddrNotAvailable.into());
        }
        // The port is chosen when the peer is known (ip(7)): one port can then serve many peers.
        setsockopt(&socket, IpBindAddressNoPort, &true)?;
        socket.bind(&SocketAddr::from((source, 0)).into())?;
    }
    Ok(socket)
}

impl LinkStream {
    /// Connect to a relay's OR port, from the address of the calling core's stack where one is set.
    ///
    /// # Errors
    /// What `bind(2)` and `connect(2)` say; `EADDRNOTAVAIL` for a relay's IPv6 address where links
    /// go out from IPv4 addresses; `PermissionDenied` for one that `reachable_addrs` excludes.
    #[doc(hidden)]
    pub async fn connect(peer: SocketAddr) -> io::Result<LinkStream> {
        let group = current_group();
        let reachable = group.as_ref().and_then(|group| group.reachable.get());
        let is_proxy = reachable.is_some_and(|reachable| reachable.is_proxy(peer));
        // An address that is not dialled is no failed attempt.
        reachable.filter(|_| !is_proxy).map_or(Ok(()), |reachable| reachable.check(peer))?;
        if let Some(group) = group.as_ref().filter(|_| !opens_direct()) {
            group.dial_holds.closed().await;
        }
        let attempt = Attempt::begin(group, peer);
        let link = match LinkOwner::choose() {
            Some(owner) => LinkStream::open_on(&owner.core, peer).await,
            None => LinkStream::open(peer).await,
        };
        attempt.end(&link);
        Ok(LinkStream { awaits_proxy_request: is_proxy, ..link? })
    }

    /// Connect on another core, whose ring keeps the socket.
    async fn open_on(core: &CoreHandle, peer: SocketAddr) -> io::Result<LinkStream> {
        let (mut answer, answered) = oneshot::channel();
        core.spawn(async move {
            tokio::select! {
                link = LinkStream::open(peer) => drop(answer.send(link)),
                () = answer.cancellation() => {}
            }
        });
        answered.await.unwrap_or_else(|_| Err(io::ErrorKind::ConnectionAborted.into()))
    }

    async fn open(peer: SocketAddr) -> io::Result<LinkStream> {
        let group = current_group();
        let socket = unconnected(peer, group.as_ref().and_then(|group| group.source()))?;
        let socket = match ring::current_remote_queue() {
            Some(remote_queue) => {
                LinkSocket::Ring(ring::connect_socket(remote_queue, socket, peer.into()).await?)
            }
            None => {
                socket.set_nonblocking(true)?;
                let socket = TcpSocket::from_std_stream(socket.into());
                LinkSocket::Tokio(socket.connect(peer).await?, Vec::new())
            }
        };
        let options = match &socket {
            LinkSocket::Tokio(socket, _) => socket2::SockRef::from(socket),
            LinkSocket::Ring(socket) => socket2::SockRef::from(socket),
        };
        // Cells are batched above this layer; flushed bytes shall leave at once.
        options.set_tcp_nodelay(true)?;
        options.set_tcp_notsent_lowat(limits::LINK_UNSENT_BYTES_MAX)?;
        // A link to a guard that has lost its network fails when arti gives the guard up. The
        // kernel would keep it for a quarter of an hour, and arti would try it again and again.
        options.set_tcp_user_timeout(Some(Duration::from_millis(limits::GUARD_ANSWER_MS_MAX)))?;
        Ok(LinkStream {
            socket,
            record: group.map(|group| group.record_link(peer, opens_direct())),
            awaits_proxy_request: false,
        })
    }

    /// Returns what status shows of the link.
    #[doc(hidden)]
    pub fn record(&self) -> Option<Arc<LinkRecord>> {
        self.record.clone()
    }

    /// Take the next bytes that have come; none when the relay is done.
    #[doc(hidden)]
    pub fn poll_take(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Vec<u8>>> {
        if let LinkSocket::Ring(socket) = &self.socket {
            return socket
                .poll_take(cx)
                .map(|piece| piece.inspect(|piece| self.received(piece.len())));
        }
        let mut piece = vec![0; limits::LINK_READ_AHEAD_BYTES];
        let length = ready!(Pin::new(self).poll_read(cx, &mut piece))?;
        piece.truncate(length);
        Poll::Ready(Ok(piece))
    }

    /// Send these parts of a vector. Unless the link [has room](Self::has_room) afterwards, the
    /// caller [waits for it](Self::poll_room).
    #[doc(hidden)]
    pub fn send_parts(&mut self, vector: Vec<u8>, parts: &[Range<usize>]) {
        self.sent(parts.iter().map(Range::len).sum());
        match &mut self.socket {
            LinkSocket::Ring(socket) => socket.send_parts(vector, parts),
            LinkSocket::Tokio(_, unsent) => {
                parts.iter().for_each(|part| unsent.extend_from_slice(&vector[part.clone()]));
            }
        }
    }

    /// Whether more may be sent now.
    #[doc(hidden)]
    pub fn has_room(&self) -> bool {
        match &self.socket {
            LinkSocket::Ring(socket) => socket.has_room(),
            LinkSocket::Tokio(_, unsent) => unsent.is_empty(),
        }
    }

    /// Wait until more may be sent.
    #[doc(hidden)]
    pub fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.socket {
            LinkSocket::Ring(socket) => socket.poll_room(cx),
            LinkSocket::Tokio(socket, unsent) => {
                while !unsent.is_empty() {
                    let sent = tokio::io::AsyncWrite::poll_write(Pin::new(socket), cx, unsent);
                    unsent.drain(..ready!(sent)?);
                }
                Poll::Ready(Ok(()))
            }
        }
    }

    /// Refuse a message that asks the proxy for an address which is not allowed.
    fn check_proxy_request(&mut self, message: &[u8]) -> io::Result<()> {
        let Some(relay) = requested_address(message) else { return Ok(()) };
        let group = current_group();
        let reachable = group.as_ref().and_then(|group| group.reachable.get());
        reachable.map_or(Ok(()), |reachable| reachable.check(relay))?;
        self.awaits_proxy_request = false;
        Ok(())
    }

    fn received(&self, length: usize) {
        if let Some(record) = &self.record {
            record.bytes_in.fetch_add(length as u64, Ordering::Relaxed);
        }
    }

    fn sent(&self, length: usize) {
        if let Some(record) = &self.record {
            record.bytes_out.fetch_add(length as u64, Ordering::Relaxed);
        }
    }
}

impl AsyncRead for LinkStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        wanted: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let length = match &mut this.socket {
            LinkSocket::Ring(socket) => ready!(socket.poll_receive(cx, wanted))?,
            LinkSocket::Tokio(socket, _) => {
                let mut buffer = ReadBuf::new(wanted);
                ready!(tokio::io::AsyncRead::poll_read(Pin::new(socket), cx, &mut buffer))?;
                buffer.filled().len()
            }
        };
        this.received(length);
        Poll::Ready(Ok(length))
    }
}

impl AsyncWrite for LinkStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.awaits_proxy_request {
            slices.iter().try_for_each(|message| this.check_proxy_request(message))?;
        }
        let polled = match &mut this.socket {
            LinkSocket::Ring(socket) => socket.poll_send(cx, slices),
            LinkSocket::Tokio(socket, _) => {
                tokio::io::AsyncWrite::poll_write_vectored(Pin::new(socket), cx, slices)
            }
        };
        polled.map(|sent| sent.inspect(|length| this.sent(*length)))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().socket {
            // Written bytes are sent at the end of the batch: there is nothing to wait for.
            LinkSocket::Ring(_) => Poll::Ready(Ok(())),
            LinkSocket::Tokio(socket, _) => tokio::io::AsyncWrite::poll_flush(Pin::new(socket), cx),
        }
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().socket {
            LinkSocket::Ring(socket) => socket.poll_shutdown(cx),
            LinkSocket::Tokio(socket, _) => {
                tokio::io::AsyncWrite::poll_shutdown(Pin::new(socket), cx)
            }
        }
    }
}

// `LinkStream::open` sets TCP_NOTSENT_LOWAT, whatever the consensus tells arti about KIST.
impl StreamOps for LinkStream {}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::net::TcpListener;
    use std::time::Duration;

    use futures::io::AsyncWriteExt as _;

    use super::LinkStream;
    use crate::limits::{LINK_UNSENT_BYTES_MAX, SOCKET_OUTGOING_BYTES_MAX};
    use crate::testing::on_ring;
    use crate::{sleep, timeout};

    /// Proves that a link whose relay reads nothing takes few bytes, and goes on when it reads.
    #[test]
    fn a_link_bounds_its_unsent_bytes() {
        on_ring(|| async {
            let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
            socket2::SockRef::from(&listener).set_recv_buffer_size(16 * 1024).expect("an option");
            let address = listener.local_addr().expect("the listener is bound");
            let mut link = LinkStream::connect(address).await.expect("the listener takes it");
            let (mut relay, _) = listener.accept().expect("the link has connected");
            let (chunk, mut taken) = ([7; 16 * 1024], 0);
            while let Ok(written) = timeout(Duration::from_millis(300), link.write(&chunk)).await {
                taken += written.expect("the link is open");
            }
            // The ring's two vectors, one segment above the bound, and the relay's buffer.
            let beside = 2 * SOCKET_OUTGOING_BYTES_MAX + 128 * 1024;
            println!("{taken} bytes taken");
            assert!(taken <= LINK_UNSENT_BYTES_MAX as usize + beside, "{taken}");
            let reader = std::thread::spawn(move || relay.read_to_end(&mut Vec::new()));
            link.write_all(&vec![7; 4 << 20]).await.expect("the relay reads");
            link.close().await.expect("the link is open");
            while !reader.is_finished() {
                sleep(Duration::from_millis(10)).await;
            }
            let read = reader.join().expect("the reader does not panic");
            assert_eq!(read.ok(), Some(taken + (4 << 20)));
        });
    }
}
