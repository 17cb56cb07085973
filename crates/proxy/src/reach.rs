//! Opens connections to backends, for streams and for health checks. A backend is a socket, a host
//! name, an onion service, or a *handler*: a backend inside the program that embeds the library.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_runtime::kernel_socket::KernelSocket;
use rustbalance_runtime::{self as runtime, net};
use rustbalance_types::stream::{Apart, BackendOnion, CircuitId, OpenOnion};
use rustbalance_types::sync::RwLock;
use socket2::{SockAddr, Socket, Type};

use crate::config::BackendAddress;
use crate::handler::{Handler, Handlers};
use crate::limits;

/// Why a backend such as `[::1]` cannot be reached on a machine without IPv6.
pub const NO_SOURCE_ADDRESS: &str =
    "this machine has no address from which to connect, as when IPv6 is off";

/// Connects to the backend of a test that runs in virtual time.
#[cfg(feature = "simulation")]
pub type SimulatedConnect = fn() -> futures::future::BoxFuture<'static, io::Result<net::Stream>>;

#[cfg(feature = "simulation")]
thread_local! {
    static SIMULATED: std::cell::Cell<Option<SimulatedConnect>> =
        const { std::cell::Cell::new(None) };
}

/// Makes this thread call `connect` in place of connecting to a socket.
#[cfg(feature = "simulation")]
pub fn simulate(connect: SimulatedConnect) {
    SIMULATED.set(Some(connect));
}

/// Everything that the proxy needs to connect to backends that are not sockets.
#[derive(Clone, Debug, Default)]
pub struct Reach {
    /// Backends inside this process.
    pub(crate) handlers: Handlers,
    /// Opens streams to other onion services; with `None`, such backends cannot be reached.
    pub(crate) onions: Option<Arc<dyn OpenOnion>>,
}

impl Reach {
    /// Leads to `handlers`, whose streams report `service` as their service's name, and to
    /// `onions`.
    pub fn new(service: &str, handlers: &Handlers, onions: Arc<dyn OpenOnion>) -> Reach {
        Reach { handlers: handlers.for_service(service), onions: Some(onions) }
    }
}

#[cfg(test)]
impl From<Handlers> for Reach {
    fn from(handlers: Handlers) -> Reach {
        Reach { handlers, onions: None }
    }
}

/// The kind of backend socket that a stream needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SocketKind {
    /// A socket that the core's I/O ring reads and writes, for a client whose bytes are in user
    /// space.
    Ring,
    /// A plain kernel socket, for splice(2) to and from the client's socket. Only data cores use
    /// it.
    Kernel,
}

/// A backend's address in the form that is needed to connect to it.
#[derive(Debug)]
pub(crate) enum BackendPath {
    /// Socket addresses, which are tried in order. Empty if a unix socket's path is too long for a
    /// socket address.
    Sockets(Vec<SockAddr>),
    /// A handler; `None` if the embedding program has added no handler of that name.
    Handler(Option<Handler>),
    Onion(OnionPath),
}

/// The address of another onion service, and the means to connect to it.
#[derive(Debug)]
pub(crate) struct OnionPath {
    /// A reload may change its `client_key`.
    target: RwLock<Arc<BackendOnion>>,
    port: u16,
    /// Opens the streams; with `None`, every connection fails.
    opener: Option<Arc<dyn OpenOnion>>,
}

impl OnionPath {
    async fn open(&self) -> io::Result<net::Stream> {
        let Some(opener) = &self.opener else { return Err(io::ErrorKind::Unsupported.into()) };
        let target = Arc::clone(&self.target.read());
        Ok(net::Stream::Onion(opener.open_onion(&target, self.port).await?))
    }
}

impl BackendPath {
    /// Prepares connections to `address`. Streams to an onion service share circuits only with
    /// streams that have the same `isolation` token. Returns `None` for a host name, which has
    /// to be looked up first.
    pub(crate) fn new(
        address: &BackendAddress,
        reach: &Reach,
        isolation: Apart,
    ) -> Option<BackendPath> {
        Some(match address {
            BackendAddress::Tcp(address) => BackendPath::Sockets(vec![SockAddr::from(*address)]),
            // Not balanced: any local user could take streams by binding the unused address.
            BackendAddress::Localhost { port } => {
                let loopbacks =
                    [IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)];
                let socket = |ip| SockAddr::from(SocketAddr::new(ip, *port));
                BackendPath::Sockets(loopbacks.map(socket).to_vec())
            }
            BackendAddress::Unix(path) => {
                BackendPath::Sockets(SockAddr::unix(path).into_iter().collect())
            }
            BackendAddress::UnixAbstract(name) => {
                let address = SockAddr::unix(format!("\0{name}"));
                BackendPath::Sockets(address.into_iter().collect())
            }
            BackendAddress::Handler(name) => BackendPath::Handler(reach.handlers.get(name)),
            BackendAddress::Onion { host, port } => BackendPath::Onion(OnionPath {
                target: RwLock::new(Arc::new(BackendOnion {
                    host: host.clone(),
                    client_key: None,
                    isolation,
                })),
                port: *port,
                opener: reach.onions.clone(),
            }),
            BackendAddress::Name { .. } => return None,
        })
    }

    /// Sets the file with the key for a private onion service. Other backends have none.
    pub(crate) fn set_client_key(&self, file: Option<&Path>) {
        if let BackendPath::Onion(onion) = self {
            Arc::make_mut(&mut onion.target.write()).client_key = file.map(Path::to_owned);
        }
    }

    /// Whether this is an onion service to which the calling core has a circuit that answers.
    pub(crate) fn has_circuit(&self) -> bool {
        let BackendPath::Onion(OnionPath { opener: Some(opener), target, .. }) = self else {
            return false;
        };
        opener.has_circuit(&target.read())
    }

    /// Connect for a stream of this circuit to this port; there is no time limit.
    pub(crate) async fn connect(
        &self,
        kind: SocketKind,
        circuit: CircuitId,
        port: u16,
    ) -> io::Result<net::Stream> {
        match self {
            BackendPath::Sockets(addresses) => connect_first(addresses, kind).await,
            BackendPath::Handler(Some(handler)) => {
                handler.connect(circuit, port).map(net::Stream::Pipe)
            }
            BackendPath::Handler(None) => Err(io::ErrorKind::NotFound.into()),
            BackendPath::Onion(onion) => onion.open().await,
        }
    }

    /// Waits until a health check can succeed: for an onion service, until the Tor stack is ready.
    /// Returns at once for other backends.
    pub(crate) async fn ready(&self) {
        if let BackendPath::Onion(OnionPath { opener: Some(opener), .. }) = self {
            opener.ready().await;
        }
    }

    /// Connect for a health check; `None` for handlers, which are always healthy.
    pub(crate) async fn connect_to_check(&self) -> io::Result<Option<net::Stream>> {
        match self {
            BackendPath::Handler(_) => Ok(None),
            _ => {
                let no_circuit = CircuitId { instance: 0, serial: 0 };
                self.connect(SocketKind::Ring, no_circuit, 0).await.map(Some)
            }
        }
    }
}

/// Connects to the first of `addresses` that accepts. If all fail, returns the first error. For
/// `localhost`, the second error may only say that the machine has no IPv6.
async fn connect_first(addresses: &[SockAddr], kind: SocketKind) -> io::Result<net::Stream> {
    let mut first_error = None;
    for address in addresses {
        match connect_socket(address, kind).await {
            Ok(connection) => return Ok(connection),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(first_error.unwrap_or_else(|| io::ErrorKind::InvalidInput.into()))
}

/// Connect to a socket; there is no time limit.
async fn connect_socket(address: &SockAddr, kind: SocketKind) -> io::Result<net::Stream> {
    #[cfg(feature = "simulation")]
    if let Some(connect) = SIMULATED.get() {
        return connect().await;
    }
    loop {
        let connected = match kind {
            SocketKind::Ring => net::connect(address).await,
            SocketKind::Kernel => {
                KernelSocket::connect(address.clone()).await.map(net::Stream::Kernel)
            }
        };
        match connected {
            // The unix socket's backlog is full (EAGAIN, see connect(2)). A TCP connect would wait
            // by itself, so wait here too.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock && address.is_unix() => {
                runtime::sleep(Duration::from_millis(limits::BACKEND_QUEUE_FULL_WAIT_MS)).await;
            }
            Err(error) if lacks_source_address(address, &error) => {
                return Err(io::Error::new(io::ErrorKind::NetworkUnreachable, NO_SOURCE_ADDRESS));
            }
            connected => return connected,
        }
    }
}

/// Whether a connection to `address` has failed because the machine has no address for its own end.
/// `connect(2)` reports a lack of local ports with the same error. A UDP socket tells the two
/// apart: it has other ports, and connecting it sends nothing.
fn lacks_source_address(address: &SockAddr, error: &io::Error) -> bool {
    let is_unavailable = |error: &io::Error| error.kind() == io::ErrorKind::AddrNotAvailable;
    let connect = || Socket::new(address.domain(), Type::DGRAM, None)?.connect(address);
    is_unavailable(error) && connect().as_ref().is_err_and(is_unavailable)
}
