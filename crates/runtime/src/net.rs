//! Connections to backends, look-ups of host names, and a retry loop for listeners.
//!
//! A connection uses the I/O driver of the calling core. On a data core that is its *ring* (an
//! io_uring, or an emulation on epoll); on the control core and in tests it is tokio.

use std::ffi::OsStr;
use std::fmt::Display;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustbalance_types::repeats::Repeats;
use rustbalance_types::stream::{OnionRead, OnionStream, OnionWrite};
use socket2::SockAddr;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{tcp, unix};

use crate::duplex::Duplex;
use crate::kernel_socket::{KernelSocket, may_self_connect};
use crate::limits::{BACKEND_UNSENT_BYTES_MAX, LISTEN_RETRY_MS};
use crate::look_up::{LOOK_UPS, LookUpCounts};
use crate::unsent::limit_unsent;
use crate::{receive_buffer, ring};

/// A connection to a backend. It is polled on the core that opened it.
#[derive(Debug)]
pub enum Stream {
    /// On a ring, over TCP or a unix socket.
    Ring(ring::Socket),
    /// On the control core, over TCP.
    Tcp(tokio::net::TcpStream),
    /// On the control core, to a unix socket.
    Unix(tokio::net::UnixStream),
    /// An in-memory pipe to a *handler*: a backend inside this process.
    Pipe(Duplex),
    /// A plain kernel socket on a data core. It is used if the client's connection is a TCP or unix
    /// socket too, so that `splice(2)` can move the bytes between the two.
    Kernel(KernelSocket),
    /// Through Tor, to another onion service.
    Onion(OnionStream),
}

/// Connect over TCP. The socket's receive buffer grows only as far as a
/// [`ReceiveBuffer`](receive_buffer::ReceiveBuffer) lets it.
///
/// # Errors
/// The errors of `connect(2)`, and `ECONNREFUSED` if the socket has connected to itself
/// ([`may_self_connect`]).
pub async fn connect_tcp(peer: SocketAddr) -> io::Result<Stream> {
    let check_and_configure = |socket: socket2::SockRef<'_>| {
        if may_self_connect(&peer.into()) && socket.local_addr()?.as_socket() == Some(peer) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        limit_unsent(&socket, BACKEND_UNSENT_BYTES_MAX);
        receive_buffer::lock(&socket);
        // The callers batch their writes, so Nagle's algorithm would only add delay.
        socket.set_tcp_nodelay(true)
    };
    match ring::current_remote_queue() {
        Some(remote_queue) => {
            let socket = ring::connect(remote_queue, SockAddr::from(peer)).await?;
            check_and_configure((&socket).into())?;
            Ok(Stream::Ring(socket))
        }
        None => {
            let socket = tokio::net::TcpStream::connect(peer).await?;
            check_and_configure((&socket).into())?;
            Ok(Stream::Tcp(socket))
        }
    }
}

/// Connect to a unix socket; a path that begins with a zero byte is an abstract name.
///
/// # Errors
/// The errors of `connect(2)`: `EAGAIN` when the listener's queue is full.
pub(crate) async fn connect_unix(path: &Path) -> io::Result<Stream> {
    match ring::current_remote_queue() {
        Some(remote_queue) => {
            Ok(Stream::Ring(ring::connect(remote_queue, SockAddr::unix(path)?).await?))
        }
        None => Ok(Stream::Unix(tokio::net::UnixStream::connect(path).await?)),
    }
}

/// Connect over TCP or to a unix socket, depending on the address.
///
/// # Errors
/// See [`connect_tcp`] and [`connect_unix`].
pub async fn connect(peer: &SockAddr) -> io::Result<Stream> {
    match (peer.as_socket(), peer.as_pathname(), peer.as_abstract_namespace()) {
        (Some(peer), ..) => connect_tcp(peer).await,
        (None, Some(path), _) => connect_unix(path).await,
        (None, None, Some(name)) => {
            let path = [b"\0", name].concat();
            connect_unix(Path::new(OsStr::from_bytes(&path))).await
        }
        (None, None, None) => Err(io::ErrorKind::InvalidInput.into()),
    }
}

/// Ask the system's resolver for the addresses of a name, on a thread where it may block.
///
/// # Errors
/// The resolver's error. Also fails without an answer within
/// [`crate::limits::LOOK_UP_SECONDS_MAX`], or if earlier look-ups that hang prevent this one.
pub async fn look_up(host: String, port: u16) -> io::Result<Vec<SocketAddr>> {
    let name = host.clone();
    let resolve =
        move || (host.as_str(), port).to_socket_addrs().map(|found| found.collect::<Vec<_>>());
    LOOK_UPS.ask(&name, resolve).await?
}

/// Returns the counts of look-ups that hang, have timed out or were refused.
pub fn look_ups() -> LookUpCounts {
    LOOK_UPS.counts()
}

impl Stream {
    /// Split the connection into its two directions. It closes when both halves are dropped.
    pub fn into_split(self) -> (ReadHalf, WriteHalf) {
        match self {
            Stream::Ring(socket) => {
                let socket = Arc::new(socket);
                (ReadHalf::Ring(Arc::clone(&socket)), WriteHalf::Ring(socket))
            }
            Stream::Tcp(socket) => {
                let (read, write) = socket.into_split();
                (ReadHalf::Tcp(read), WriteHalf::Tcp(TcpWriteHalf(Some(write))))
            }
            Stream::Unix(socket) => {
                let (read, write) = socket.into_split();
                (ReadHalf::Unix(read), WriteHalf::Unix(write))
            }
            Stream::Pipe(pipe) => {
                let (read, write) = tokio::io::split(pipe);
                (ReadHalf::Pipe(read), WriteHalf::Pipe(write))
            }
            Stream::Kernel(socket) => {
                let socket = Arc::new(socket);
                (ReadHalf::Kernel(Arc::clone(&socket)), WriteHalf::Kernel(socket))
            }
            Stream::Onion(OnionStream { read, write }) => {
                (ReadHalf::Onion(read), WriteHalf::Onion(write))
            }
        }
    }
}

/// The receiving half of a [`Stream`].
#[derive(Debug)]
pub enum ReadHalf {
    /// On a ring.
    Ring(Arc<ring::Socket>),
    /// On the control core, over TCP.
    Tcp(tcp::OwnedReadHalf),
    /// On the control core, from a unix socket.
    Unix(unix::OwnedReadHalf),
    /// From a handler in this process.
    Pipe(tokio::io::ReadHalf<Duplex>),
    /// See [`Stream::Kernel`].
    Kernel(Arc<KernelSocket>),
    /// From another onion service.
    Onion(Box<dyn OnionRead>),
}

/// The sending half of a [`Stream`].
#[derive(Debug)]
pub enum WriteHalf {
    /// On a ring.
    Ring(Arc<ring::Socket>),
    /// On the control core, over TCP.
    Tcp(TcpWriteHalf),
    /// On the control core, to a unix socket.
    Unix(unix::OwnedWriteHalf),
    /// To a handler in this process.
    Pipe(tokio::io::WriteHalf<Duplex>),
    /// See [`Stream::Kernel`].
    Kernel(Arc<KernelSocket>),
    /// To another onion service.
    Onion(Box<dyn OnionWrite>),
}

/// Wraps tokio's half, which would send a FIN when it is dropped, and so make a reset look like an
/// orderly end.
#[derive(Debug)]
pub struct TcpWriteHalf(Option<tcp::OwnedWriteHalf>);

impl TcpWriteHalf {
    fn pinned(&mut self) -> Pin<&mut tcp::OwnedWriteHalf> {
        Pin::new(self.0.as_mut().expect("only the drop takes the half"))
    }
}

impl Drop for TcpWriteHalf {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(tcp::OwnedWriteHalf::forget);
    }
}

impl WriteHalf {
    /// Returns the kernel's socket; `None` for a pipe or a stream to an onion service.
    pub fn socket(&self) -> Option<BorrowedFd<'_>> {
        match self {
            WriteHalf::Ring(socket) => Some(socket.as_fd()),
            WriteHalf::Tcp(socket) => socket.0.as_ref().map(|half| half.as_ref().as_fd()),
            WriteHalf::Unix(socket) => Some(socket.as_ref().as_fd()),
            WriteHalf::Kernel(socket) => Some(socket.as_fd()),
            WriteHalf::Pipe(_) | WriteHalf::Onion(_) => None,
        }
    }
}

impl AsyncRead for ReadHalf {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            ReadHalf::Ring(socket) => {
                let received = ready!(socket.poll_receive(cx, buffer.initialize_unfilled()))?;
                buffer.advance(received);
                Poll::Ready(Ok(()))
            }
            ReadHalf::Tcp(socket) => Pin::new(socket).poll_read(cx, buffer),
            ReadHalf::Unix(socket) => Pin::new(socket).poll_read(cx, buffer),
            ReadHalf::Pipe(pipe) => Pin::new(pipe).poll_read(cx, buffer),
            ReadHalf::Kernel(socket) => {
                let received = ready!(socket.poll_receive(cx, buffer.initialize_unfilled()))?;
                buffer.advance(received);
                Poll::Ready(Ok(()))
            }
            ReadHalf::Onion(stream) => Pin::new(stream).poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for WriteHalf {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            WriteHalf::Ring(socket) => socket.poll_send(cx, &[io::IoSlice::new(bytes)]),
            WriteHalf::Tcp(socket) => socket.pinned().poll_write(cx, bytes),
            WriteHalf::Unix(socket) => Pin::new(socket).poll_write(cx, bytes),
            WriteHalf::Pipe(pipe) => Pin::new(pipe).poll_write(cx, bytes),
            WriteHalf::Kernel(socket) => socket.poll_send(cx, bytes),
            WriteHalf::Onion(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            WriteHalf::Ring(socket) => socket.poll_sent(cx),
            WriteHalf::Tcp(socket) => socket.pinned().poll_flush(cx),
            WriteHalf::Unix(socket) => Pin::new(socket).poll_flush(cx),
            WriteHalf::Pipe(pipe) => Pin::new(pipe).poll_flush(cx),
            WriteHalf::Kernel(_) => Poll::Ready(Ok(())),
            WriteHalf::Onion(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            WriteHalf::Ring(socket) => socket.poll_shutdown(cx),
            WriteHalf::Tcp(socket) => socket.pinned().poll_shutdown(cx),
            WriteHalf::Unix(socket) => Pin::new(socket).poll_shutdown(cx),
            WriteHalf::Pipe(pipe) => Pin::new(pipe).poll_shutdown(cx),
            WriteHalf::Kernel(socket) => Poll::Ready(socket.shutdown_write()),
            WriteHalf::Onion(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

/// Calls `accept` until it returns a connection. After an error, most likely because no file
/// descriptor is left, this waits for [`LISTEN_RETRY_MS`]; the kernel queues new connections
/// meanwhile.
///
/// Errors are logged with the listener's `name`, and `log_limiter` rate-limits these warnings.
pub async fn next_connection<T, F: Future<Output = io::Result<T>>>(
    accept: impl Fn() -> F,
    name: impl Display,
    log_limiter: &Repeats,
) -> T {
    loop {
        match accept().await {
            Ok(connection) => return connection,
            Err(error) => {
                match log_limiter.allow() {
                    Some(repeats) => tracing::warn!("cannot accept at {name}: {error}{repeats}"),
                    None => tracing::debug!("cannot accept at {name}: {error}"),
                }
                crate::sleep(Duration::from_millis(LISTEN_RETRY_MS)).await;
            }
        }
    }
}
