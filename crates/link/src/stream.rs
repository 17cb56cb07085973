//! The TCP socket of a link to a relay.
//!
//! The socket counts its bytes for the status report, and connects only to allowed addresses
//! (the module `reachable`). It runs on the ring (io_uring or epoll driver) of the data core that
//! owns the link, or on tokio if no data core does.
//!
//! During the handshakes, the socket is used as a byte stream. Afterwards the link's task passes
//! whole `Vec`s in and out (`poll_take`, `send_parts`), to save copies.

mod attempt;
mod handover;
mod same_port;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::channel::oneshot;
use futures::io::{AllowStdIo, AsyncRead, AsyncWrite};
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::IpBindAddressNoPort;
use rustbalance_runtime::tcp_info::{TcpInfo, tcp_info};
use rustbalance_runtime::unsent::{set_pacing_rate, undelivered_bytes, unsent_bytes};
use rustbalance_runtime::{CoreHandle, open_files, ring};
use tokio::io::ReadBuf;
use tokio::net::{TcpSocket, TcpStream};
use tor_rtcompat::StreamOps;

use self::attempt::Attempt;
pub use self::handover::DialHold;
pub(crate) use self::handover::is_dialling;
use crate::group::current_group;
use crate::limits;
use crate::outbound_proxy::{OutboundProxy, ProxyFault};
use crate::owner::{LinkOwner, opens_direct};
use crate::registry::{LinkRecord, is_proxy};
use crate::samples::LinkSamples;

/// The socket, on the driver of a data core or of the control core.
enum LinkSocket {
    /// On tokio. The vector holds the bytes that were passed to [`LinkStream::send_parts`] and are
    /// not written to the socket yet.
    Tokio(TcpStream, Vec<u8>),
    Ring(ring::Socket),
}

/// A TCP connection to a relay, polled on one core at a time.
pub struct LinkStream {
    socket: LinkSocket,
    /// The link's counters and state. `None` on a thread that is not a core (tests).
    record: Option<Arc<LinkRecord>>,
}

/// Check that `source` can be the source address of links.
///
/// # Errors
/// The error of `bind(2)`: `EADDRNOTAVAIL` for an address that this machine does not have.
pub fn check_source(source: Ipv4Addr) -> io::Result<()> {
    std::net::UdpSocket::bind((source, 0)).map(drop)
}

/// Asks `proxy` for a connection to `relay` as a link from `source` would, and closes it. Blocks.
///
/// # Errors
/// The reason why the proxy has given none.
pub fn check_proxy(
    proxy: &OutboundProxy,
    relay: SocketAddr,
    source: Option<Ipv4Addr>,
) -> Result<(), ProxyFault> {
    let wait_max = Duration::from_secs(limits::PROXY_TRIAL_SECONDS_MAX);
    let connected = new_socket(proxy.address, source).and_then(|socket| {
        socket.connect_timeout(&proxy.address.into(), wait_max)?;
        socket.set_read_timeout(Some(wait_max)).map(|()| socket)
    });
    let socket = connected.map_err(|error| ProxyFault::Unreachable(error.kind()))?;
    futures::executor::block_on(proxy.request(&mut AllowStdIo::new(socket), relay))
}

/// Creates a socket for a link to `peer`, bound to `source` if one is given.
fn new_socket(peer: SocketAddr, source: Option<Ipv4Addr>) -> io::Result<socket2::Socket> {
    let domain = socket2::Domain::for_address(peer);
    let socket = socket2::Socket::new(domain, socket2::Type::STREAM, None);
    // Clients choose the relays of direct links, and so their number.
    let socket = if opens_direct() { open_files::for_client(socket) } else { socket }?;
    // Lets a later link have this port while the kernel still keeps the connection in TIME_WAIT.
    socket.set_reuse_address(true)?;
    if let Some(source) = source {
        if !peer.is_ipv4() {
            return Err(io::ErrorKind::AddrNotAvailable.into());
        }
        // Choose the port only at `connect(2)` (see ip(7)), so that one port can serve many peers.
        setsockopt(&socket, IpBindAddressNoPort, &true)?;
        socket.bind(&SocketAddr::from((source, 0)).into())?;
    }
    Ok(socket)
}

impl LinkSocket {
    /// Connects `socket`, on the calling core's driver.
    async fn connect(socket: socket2::Socket, peer: SocketAddr) -> io::Result<LinkSocket> {
        if let Some(remote_queue) = ring::current_remote_queue() {
            let connected = ring::connect_socket(remote_queue, socket, peer.into()).await?;
            return Ok(LinkSocket::Ring(connected));
        }
        socket.set_nonblocking(true)?;
        let socket = TcpSocket::from_std_stream(socket.into());
        Ok(LinkSocket::Tokio(socket.connect(peer).await?, Vec::new()))
    }

    fn options(&self) -> socket2::SockRef<'_> {
        match self {
            LinkSocket::Tokio(socket, _) => socket2::SockRef::from(socket),
            LinkSocket::Ring(socket) => socket2::SockRef::from(socket),
        }
    }
}

impl LinkStream {
    /// Connect to a relay's OR port, through the outbound proxy if there is one. Binds to the
    /// source address that is configured for the calling core, if there is one.
    ///
    /// # Errors
    /// The errors of `bind(2)` and `connect(2)`; `EADDRNOTAVAIL` for a relay's IPv6 address if
    /// links have an IPv4 source address; `PermissionDenied` for an address that `reachable_addrs`
    /// excludes; a [`ProxyFault`].
    pub async fn connect(peer: SocketAddr) -> io::Result<LinkStream> {
        let group = current_group();
        let reachable = group.as_ref().and_then(|group| group.reachable.get());
        // Check first: an excluded address does not count as a failed attempt.
        if let Some(reachable) = reachable {
            reachable.check(peer)?;
        }
        if let Some(group) = group.as_ref().filter(|_| !opens_direct()) {
            // Wait until this process may connect to guards: see `DialHold`.
            group.dial_holds.closed().await;
        }
        let attempt = Attempt::begin(group, peer);
        let link = match LinkOwner::choose() {
            Some(owner) => LinkStream::open_on(&owner.core, peer).await,
            None => LinkStream::open(peer).await,
        };
        attempt.end(&link);
        link
    }

    /// Connect in a task on `core`, so that the socket belongs to that core's ring.
    async fn open_on(core: &CoreHandle, peer: SocketAddr) -> io::Result<LinkStream> {
        let (mut sender, receiver) = oneshot::channel();
        core.spawn(async move {
            tokio::select! {
                link = LinkStream::open(peer) => drop(sender.send(link)),
                () = sender.cancellation() => {}
            }
        });
        receiver.await.unwrap_or_else(|_| Err(io::ErrorKind::ConnectionAborted.into()))
    }

    /// Connect on the calling core.
    async fn open(relay: SocketAddr) -> io::Result<LinkStream> {
        let group = current_group();
        let proxy = group.as_ref().and_then(|group| group.proxy());
        let peer = proxy.map_or(relay, |proxy| proxy.address);
        let source = group.as_ref().and_then(|group| group.source());
        // Only a link that may lead to a guard reuses the port of a half-open link.
        let group_if_guard = group.as_deref().filter(|_| !opens_direct());
        let socket = match same_port::connect(group_if_guard, peer, source).await? {
            Some(socket) => socket,
            None => LinkSocket::connect(new_socket(peer, source)?, peer).await?,
        };
        let options = socket.options();
        // The callers batch cells, so Nagle's algorithm would only add delay.
        options.set_tcp_nodelay(true)?;
        options.set_tcp_notsent_lowat(limits::LINK_UNSENT_BYTES_MAX)?;
        // If the network goes down, let the link fail after the time for which arti waits for a
        // guard. By default the kernel would keep the connection for a quarter of an hour, and arti
        // would keep trying to use it.
        options.set_tcp_user_timeout(Some(Duration::from_millis(limits::GUARD_ANSWER_MS_MAX)))?;
        let mut link = LinkStream { socket, record: None };
        if let Some(proxy) = proxy {
            proxy.request(&mut link, relay).await.map_err(io::Error::other)?;
        }
        link.record = group.map(|group| group.record_link(peer, opens_direct()));
        link.note_connected();
        Ok(link)
    }

    /// Returns the record with the link's counters and state.
    pub(crate) fn record(&self) -> Option<Arc<LinkRecord>> {
        self.record.clone()
    }

    /// Whether [`crate::CoreGroup::stop_sending`] was called.
    pub(crate) fn is_process_ending(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.registry.is_ending.load(Ordering::Relaxed))
    }

    /// Take the next received bytes; an empty vector means that the relay has closed the link.
    pub(crate) fn poll_take(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Vec<u8>>> {
        if let LinkSocket::Ring(socket) = &self.socket {
            let bytes = ready!(socket.poll_take(cx))?;
            self.count_received(bytes.len());
            return Poll::Ready(Ok(bytes));
        }
        let mut bytes = vec![0; limits::LINK_READ_AHEAD_BYTES];
        let length = ready!(Pin::new(self).poll_read(cx, &mut bytes))?;
        bytes.truncate(length);
        Poll::Ready(Ok(bytes))
    }

    /// Queue the byte ranges `parts` of `vector` for sending. If [`Self::has_room`] is `false`
    /// afterwards, the caller must wait with [`Self::poll_room`].
    pub(crate) fn send_parts(&mut self, vector: Vec<u8>, parts: &[Range<usize>]) {
        self.count_sent(parts.iter().map(Range::len).sum());
        match &mut self.socket {
            LinkSocket::Ring(socket) => socket.send_parts(vector, parts),
            LinkSocket::Tokio(_, unsent) => {
                parts.iter().for_each(|part| unsent.extend_from_slice(&vector[part.clone()]));
            }
        }
    }

    /// Whether more may be sent now.
    pub(crate) fn has_room(&self) -> bool {
        match &self.socket {
            LinkSocket::Ring(socket) => socket.has_room(),
            LinkSocket::Tokio(_, unsent) => unsent.is_empty(),
        }
    }

    /// Wait until more may be sent.
    pub(crate) fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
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

    /// Returns the bytes that the kernel has taken and not sent yet; for a guest's unix socket,
    /// those that the host has not read. Takes a system call.
    pub(crate) fn kernel_unsent_bytes(&self, is_guest: bool) -> usize {
        let read_count = if is_guest { undelivered_bytes } else { unsent_bytes };
        read_count(self.socket.options().as_fd())
    }

    /// Returns the bytes that the link has carried in both directions.
    pub(crate) fn bytes_total(&self) -> u64 {
        let counts = self.record.iter().flat_map(|record| [&record.bytes_in, &record.bytes_out]);
        counts.map(|count| count.load(Ordering::Relaxed)).sum()
    }

    /// Returns the state of the TCP connection, if the relay is its peer. Takes a system call.
    pub(crate) fn tcp_info(&self) -> Option<TcpInfo> {
        self.record.as_ref().filter(|record| !is_proxy(record.peer))?;
        tcp_info(self.socket.options().as_fd())
    }

    pub(crate) fn add_sample(&self, sample: LinkSamples) {
        self.record.iter().for_each(|record| *record.samples.lock() += sample);
    }

    /// Limits the unsent bytes of the ring, and those of the kernel, to about `bytes` each. The
    /// limits never exceed their defaults. Takes a system call.
    pub(crate) fn set_unsent_bytes_max(&self, bytes: usize, is_guest: bool) {
        if let LinkSocket::Ring(socket) = &self.socket {
            socket.set_outgoing_bytes_max(bytes);
        }
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(limits::LINK_UNSENT_BYTES_MAX);
        let options = self.socket.options();
        // Without the limit, the link only has longer round trips.
        let _ = if is_guest {
            options.set_send_buffer_size(bytes as usize)
        } else {
            options.set_tcp_notsent_lowat(bytes)
        };
    }

    /// Limits the bytes a second that the kernel sends, or lifts the limit. Takes a system call.
    pub(crate) fn set_pacing_rate(&self, bytes_per_second: Option<u64>) {
        // Without the limit, the link only has longer round trips.
        let _ = set_pacing_rate(self.socket.options().as_fd(), bytes_per_second);
    }

    fn count_received(&self, length: usize) {
        if let Some(record) = &self.record {
            record.bytes_in.fetch_add(length as u64, Ordering::Relaxed);
        }
    }

    fn count_sent(&self, length: usize) {
        if let Some(record) = &self.record {
            record.bytes_out.fetch_add(length as u64, Ordering::Relaxed);
        }
    }
}

impl AsyncRead for LinkStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        output: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let length = match &mut this.socket {
            LinkSocket::Ring(socket) => ready!(socket.poll_receive(cx, output))?,
            LinkSocket::Tokio(socket, _) => {
                let mut buffer = ReadBuf::new(output);
                ready!(tokio::io::AsyncRead::poll_read(Pin::new(socket), cx, &mut buffer))?;
                buffer.filled().len()
            }
        };
        this.count_received(length);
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
        let polled = match &mut this.socket {
            LinkSocket::Ring(socket) => socket.poll_send(cx, slices),
            LinkSocket::Tokio(socket, _) => {
                tokio::io::AsyncWrite::poll_write_vectored(Pin::new(socket), cx, slices)
            }
        };
        polled.map(|sent| sent.inspect(|length| this.count_sent(*length)))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().socket {
            // The ring sends written bytes by itself after the current batch of tasks.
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

// Through this trait arti would set TCP_NOTSENT_LOWAT from the consensus's KIST parameters. No
// method is implemented, because `LinkStream::open` sets that option to a value of our own.
impl StreamOps for LinkStream {}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::net::TcpListener;
    use std::time::Duration;

    use futures::io::AsyncWriteExt as _;
    use rustbalance_runtime::limits::SOCKET_OUTGOING_BYTES_MAX;
    use rustbalance_runtime::testing::on_ring;
    use rustbalance_runtime::{sleep, timeout};

    use super::LinkStream;
    use crate::limits::LINK_UNSENT_BYTES_MAX;

    /// Proves that a link whose relay reads nothing takes few bytes, and goes on when it reads.
    #[test]
    fn a_link_bounds_its_unsent_bytes() {
        on_ring(|| async {
            let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
            socket2::SockRef::from(&listener).set_recv_buffer_size(16 * 1024).expect("an option");
            let address = listener.local_addr().expect("the listener is bound");
            let mut link = LinkStream::connect(address).await.expect("the listener is open");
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
