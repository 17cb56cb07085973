//! The TCP sockets below the links. With the feature `simulation`, a test can replace them.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

/// The bytes of a connection.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> ByteStream for T {}

/// A connection with another machine.
pub type PeerSocket = Box<dyn ByteStream>;

/// A socket that accepts connections.
pub trait AcceptLinks: Send + Sync {
    /// Returns the next connection, and its peer's address.
    fn accept(&self) -> BoxFuture<'_, io::Result<(PeerSocket, SocketAddr)>>;
}

/// A machine's listening socket. Rediscovery and each member accept on it, one after the other.
pub type LinkListener = Arc<dyn AcceptLinks>;

/// The sockets of a test that runs in virtual time.
#[cfg(feature = "simulation")]
#[derive(Clone, Copy)]
pub struct SimulatedSockets {
    /// Replaces [`bind`].
    pub bind: fn(SocketAddr) -> BoxFuture<'static, io::Result<LinkListener>>,
    /// Connects to an address.
    pub connect: fn(SocketAddr) -> BoxFuture<'static, io::Result<PeerSocket>>,
}

#[cfg(feature = "simulation")]
thread_local! {
    static SIMULATED: std::cell::Cell<Option<SimulatedSockets>> =
        const { std::cell::Cell::new(None) };
}

/// Makes this thread use `sockets` in place of the kernel's.
#[cfg(feature = "simulation")]
pub fn simulate(sockets: SimulatedSockets) {
    SIMULATED.set(Some(sockets));
}

impl AcceptLinks for TcpListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<(PeerSocket, SocketAddr)>> {
        let accepted = TcpListener::accept(self);
        accepted.map(|result| result.map(|(stream, from)| (from_tcp(stream), from))).boxed()
    }
}

/// Listens at `address`.
///
/// # Errors
/// The I/O error of binding or registering the socket.
pub async fn bind(address: SocketAddr) -> io::Result<LinkListener> {
    #[cfg(feature = "simulation")]
    if let Some(sockets) = SIMULATED.get() {
        return (sockets.bind)(address).await;
    }
    let listener = std::net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    duplicate(&listener)
}

/// Returns a listener on the same socket as `listener`, which must not block.
pub(crate) fn duplicate(listener: &std::net::TcpListener) -> io::Result<LinkListener> {
    Ok(Arc::new(TcpListener::from_std(listener.try_clone()?)?))
}

pub(crate) async fn connect(address: SocketAddr) -> io::Result<PeerSocket> {
    #[cfg(feature = "simulation")]
    if let Some(sockets) = SIMULATED.get() {
        return (sockets.connect)(address).await;
    }
    TcpStream::connect(address).await.map(from_tcp)
}

pub(crate) fn from_tcp(stream: TcpStream) -> PeerSocket {
    // This fails only for a connection that has ended, which the handshake then reports.
    let _ = stream.set_nodelay(true);
    Box::new(stream)
}
