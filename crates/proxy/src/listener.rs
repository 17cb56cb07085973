//! A listener is a socket on which another program brings clients to a service's backends. That
//! program is a C tor daemon (`HiddenServicePort 80 unix:/run/listener.sock`) or another balancer.
//!
//! ```text
//!   each core:  SO_REUSEPORT socket --accept--> choose a core --this core--> read PROXY header
//!                                                   |                          ^        |
//!                                                   '--> other core's queue ---'        v
//!                                                                                 ServiceProxy
//! ```
//!
//! For a TCP address each core has its own socket. The kernel spreads connections over these by a
//! hash, which balances them only in the long run. A unix socket, or a socket that another program
//! passed to this process ([`crate::passed`]), is shared: a connection goes to the core that
//! accepts first. In both cases [`handoff`] evens out the load by moving connections to other
//! cores.
//!
//! A refused connection is reset, so that C tor reports a broken stream to its client. An orderly
//! close would look like an empty answer.

mod client;
pub mod handoff;
mod place;

use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustbalance_runtime::kernel_socket::KernelSocket;
use rustbalance_runtime::limits::SPLICED_UNSENT_BYTES_MAX;
use rustbalance_runtime::net::next_connection;
use rustbalance_runtime::unsent::limit_unsent;
use rustbalance_runtime::{self as runtime, ring};
use rustbalance_status::ListenStatus;
use rustbalance_types::counters::InstanceCounters;
use rustbalance_types::repeats::Repeats;
use rustbalance_types::socket_file::{self, SocketFile};
use rustbalance_types::stream::{CircuitId, Party};
use rustbalance_types::sync::Mutex;
use socket2::Socket;
use tokio::sync::{oneshot, watch};

use self::client::{ListenerClient, ListenerStream, join};
use self::handoff::{AcceptedConnection, Handoff, StreamGuard};
pub use self::place::Occupied;
use self::place::{bind_tcp, check_creatable, check_tcp_free, check_unix_path, listen_unix};
pub use crate::circuit::CloseCircuit;
use crate::circuit::ListenerCircuit;
use crate::config::{BackendAddress, ListenConfig};
use crate::delivery::reset_on_close;
use crate::passed::PassedSockets;
use crate::proxy_protocol::read::{self, Extent, HeaderError, HeaderFields};
use crate::reach::SocketKind;
use crate::{ServiceProxy, limits};

/// Looks up the proxy of a service by name; a reload may replace the proxy. Returns `None` if new
/// clients have to be refused.
pub type FindProxy = dyn Fn(&str) -> Option<Arc<ServiceProxy>> + Send + Sync;

/// The listener of one `[[listen]]` section of the configuration. All cores share it.
pub struct ClientListener {
    config: ListenConfig,
    /// The listener's index in the configuration.
    number: u16,
    /// A circuit ID consists of an instance's number and a serial number. The circuits of this
    /// listener have this value in place of an instance's number.
    instance: u16,
    /// The socket that keeps the address bound. If this process has bound a TCP address, this
    /// socket does not listen: each core opens a listening socket of its own. Otherwise (a unix
    /// socket, or a passed socket) this socket listens, and all cores accept from it.
    reservation: Socket,
    /// Whether the socket was passed to this process; other processes then share it.
    is_passed: bool,
    /// Finds the service's proxy.
    find_proxy: Arc<FindProxy>,
    /// Closes a client's circuit; `None` if this process cannot close this listener's circuits.
    close: Option<Arc<CloseCircuit>>,
    counters: Arc<InstanceCounters>,
    accepted_total: Arc<AtomicU64>,
    /// PROXY headers that were invalid or late.
    headers_refused_total: Arc<AtomicU64>,
    /// Limits how often a failed accept is logged.
    accept_log_limit: Repeats,
    /// Limits how often a failure to open a core's socket is logged.
    open_log_limit: Repeats,
    /// The serial number for the circuit ID of the next connection that names no circuit in a PROXY
    /// header.
    next_serial: AtomicU32,
    /// Set when the listener must stop accepting.
    ended: watch::Sender<bool>,
    /// The file of a unix socket. It is removed when the listener ends, unless another process has
    /// replaced it. `end` takes it, so that a data core never drops it.
    file: Mutex<Option<SocketFile>>,
}

impl std::fmt::Debug for ClientListener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ClientListener({})", self.config.address)
    }
}

/// Why a listener cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}: {source}")]
pub struct ListenerError {
    address: String,
    source: io::Error,
}

/// A listener that is bound to its address, but that clients cannot reach yet. Dropping it leaves
/// any earlier socket at that address untouched.
#[derive(Debug)]
pub struct Prepared(ClientListener);

impl Prepared {
    /// Sets the function that closes the circuits of this listener's clients.
    #[must_use]
    pub fn closing_by(self, close: Option<Arc<CloseCircuit>>) -> Prepared {
        Prepared(ClientListener { close, ..self.0 })
    }

    /// Makes this listener go on with the counters of `old`, whose address it takes.
    #[must_use]
    pub fn continuing(self, old: Option<&ClientListener>) -> Prepared {
        let Some(old) = old else { return self };
        Prepared(ClientListener {
            counters: Arc::clone(&old.counters),
            accepted_total: Arc::clone(&old.accepted_total),
            headers_refused_total: Arc::clone(&old.headers_refused_total),
            ..self.0
        })
    }

    /// Lets clients connect: renames a unix socket from its temporary path to the configured path.
    /// That replaces any other process's socket there.
    ///
    /// # Errors
    /// The error of `rename(2)` on the socket's file.
    pub fn take_place(self) -> Result<Arc<ClientListener>, ListenerError> {
        let Prepared(listener) = self;
        let temporary = listener.file.lock().take();
        if let (Some(temporary), BackendAddress::Unix(path)) = (temporary, &listener.config.address)
        {
            let address = listener.config.address.to_string();
            let moved = temporary.move_to(path);
            *listener.file.lock() =
                Some(moved.map_err(|source| ListenerError { address, source })?);
        }
        Ok(Arc::new(listener))
    }
}

impl ClientListener {
    /// Bind the address, or use the socket that was passed for it. `number` is the listener's index
    /// in the configuration. `occupied` says what to do if a process already listens there.
    ///
    /// # Errors
    /// When this user may not bind the address, or another program uses it.
    pub fn prepare(
        config: ListenConfig,
        number: u16,
        (occupied, passed): (Occupied, &PassedSockets),
        find_proxy: Arc<FindProxy>,
    ) -> Result<Prepared, ListenerError> {
        let failed = |source| ListenerError { address: config.address.to_string(), source };
        let passed = passed.at(&config.address).map_err(failed)?;
        let is_passed = passed.is_some();
        let reservation = match (passed, &config.address) {
            (Some(socket), _) => Ok((socket, None)),
            (None, BackendAddress::Unix(path)) => listen_unix(path, config.backlog, occupied)
                .map(|(socket, file)| (socket, Some(file))),
            (None, BackendAddress::Tcp(address)) => {
                let free = match occupied {
                    Occupied::Refuse => check_tcp_free(*address),
                    Occupied::Replace => Ok(()),
                };
                free.and_then(|()| bind_tcp(*address)).map(|socket| (socket, None))
            }
            (None, _) => Err(io::ErrorKind::Unsupported.into()),
        };
        let (reservation, file) = reservation.map_err(failed)?;
        Ok(Prepared(ClientListener {
            config,
            number,
            instance: limits::LISTEN_INSTANCE_FIRST.saturating_add(number),
            reservation,
            is_passed,
            find_proxy,
            close: None,
            counters: Arc::default(),
            accepted_total: Arc::default(),
            headers_refused_total: Arc::default(),
            accept_log_limit: Repeats::new(),
            open_log_limit: Repeats::new(),
            next_serial: AtomicU32::new(rand::random()),
            ended: watch::channel(false).0,
            file: Mutex::new(file),
        }))
    }

    /// Check that the listener's address is usable and free. The check does not listen, so no
    /// client can connect meanwhile. It does not connect either, because a connection to a systemd
    /// socket unit would start that unit's service.
    ///
    /// # Errors
    /// The errors of [`ClientListener::prepare`] that can be detected without listening.
    pub fn check(config: &ListenConfig, passed: &PassedSockets) -> Result<(), ListenerError> {
        let failed = |source| ListenerError { address: config.address.to_string(), source };
        if passed.at(&config.address).map_err(failed)?.is_some() {
            return Ok(());
        }
        let free = match &config.address {
            BackendAddress::Tcp(address) => check_tcp_free(*address),
            BackendAddress::Unix(path) => {
                let is_in_use = |path: &Path| Ok(socket_file::is_listened_on(path));
                check_unix_path(path, is_in_use).and_then(|()| check_creatable(path))
            }
            _ => Err(io::ErrorKind::Unsupported.into()),
        };
        free.map_err(failed)
    }

    /// Returns the listener's index in the configuration.
    pub fn number(&self) -> u16 {
        self.number
    }

    /// Close a client's circuit; `None` if the circuit belongs to another listener, or cannot be
    /// closed.
    pub fn close_circuit(&self, circuit: CircuitId) -> Option<oneshot::Receiver<bool>> {
        let close = self.close.as_ref().filter(|_| circuit.instance == self.instance)?;
        Some(close(circuit.serial))
    }

    /// Whether clients can reach the listener; `false` if the file of its unix socket is gone.
    pub fn is_in_place(&self) -> bool {
        self.file.lock().as_ref().is_none_or(SocketFile::is_there)
    }

    /// Returns the listener's configuration.
    pub fn config(&self) -> &ListenConfig {
        &self.config
    }

    /// Stop accepting. Connections that are already accepted or open are still served.
    pub fn end(&self) {
        self.ended.send_replace(true);
        if let Some(file) = self.file.lock().take() {
            drop(file);
            // Refuse clients that still connect, instead of leaving them in the backlog.
            let _ = self.reservation.shutdown(std::net::Shutdown::Both);
        }
    }

    /// Accept connections on the calling data core, until [`ClientListener::end`].
    pub async fn run(self: Arc<ClientListener>, handoff: Arc<Handoff>, core: usize) {
        let mut ended = self.ended.subscribe();
        let accepting = async {
            loop {
                match self.open_socket() {
                    Ok(socket) => self.accept_loop(&socket, &handoff, core).await,
                    Err(error) => {
                        let address = &self.config.address;
                        let repeats = &self.open_log_limit;
                        // `more` says how often the message was suppressed since it was last
                        // logged.
                        if let Some(more) = repeats.allow() {
                            tracing::error!(
                                core,
                                "cannot listen on {address}: {error}; trying again{more}"
                            );
                        }
                        let wait = Duration::from_millis(limits::LISTEN_OPEN_RETRY_MS);
                        runtime::sleep(wait).await;
                    }
                }
                if *self.ended.borrow() {
                    return;
                }
            }
        };
        tokio::select! {
            () = accepting => {}
            // Ends the retries above while the socket cannot be opened. `accept_loop` watches
            // `ended` itself.
            _ = ended.wait_for(|ended| *ended) => {}
        }
    }

    /// Opens this core's listening socket.
    fn open_socket(&self) -> io::Result<ring::Listener> {
        let socket = match &self.config.address {
            BackendAddress::Tcp(address) if !self.is_passed => {
                let socket = bind_tcp(*address)?;
                // Accepted connections inherit `TCP_NODELAY`. The proxy batches its writes itself.
                socket.set_tcp_nodelay(true)?;
                socket.listen(i32::try_from(self.config.backlog).unwrap_or(i32::MAX))?;
                socket
            }
            _ => self.reservation.try_clone()?,
        };
        // Accepted connections inherit this bound, for clients that read slowly.
        limit_unsent(&socket2::SockRef::from(&socket), SPLICED_UNSENT_BYTES_MAX);
        ring::Listener::of_watched(OwnedFd::from(socket))
    }

    /// Accept connections on this core's socket, until the socket fails or the listener ends.
    async fn accept_loop(
        self: &Arc<ClientListener>,
        socket: &ring::Listener,
        handoff: &Arc<Handoff>,
        core: usize,
    ) {
        let mut ended = self.ended.subscribe();
        let address = &self.config.address;
        let accept = || async {
            match std::future::poll_fn(|cx| socket.poll_descriptor(cx)).await {
                // The core's I/O driver has shut down.
                Err(error) if error.kind() == io::ErrorKind::NotConnected => Ok(None),
                accepted => accepted.map(Some),
            }
        };
        let mut in_a_row = 0_u32;
        loop {
            // In a burst, serve the accepted connections before accepting more: that bounds the
            // memory of connections that are being set up.
            in_a_row = in_a_row.wrapping_add(1);
            if in_a_row.is_multiple_of(limits::LISTEN_IN_A_ROW_MAX) {
                tokio::task::yield_now().await;
            }
            let accepted = tokio::select! {
                biased;
                accepted = next_connection(accept, address, &self.accept_log_limit) => accepted,
                _ = ended.wait_for(|ended| *ended) => return,
            };
            let Some(fd) = accepted else { return };
            self.accepted_total.fetch_add(1, Ordering::Relaxed);
            self.dispatch(fd, handoff, core);
        }
    }

    /// Serve a connection on this core, or hand it to a less loaded core.
    fn dispatch(self: &Arc<ClientListener>, fd: OwnedFd, handoff: &Arc<Handoff>, core: usize) {
        let connection = AcceptedConnection { fd, listener: Arc::clone(self) };
        let connection = match handoff.choose_other_core(core) {
            None => connection,
            Some(target) => match handoff.hand_over(target, connection) {
                Ok(()) => return self.counters.note_handed_off(),
                Err(connection) => {
                    self.counters.note_queue_full();
                    connection
                }
            },
        };
        let guard = handoff.count(core);
        runtime::spawn(connection.serve(guard));
    }

    /// Serve a connection to its end, on the calling core.
    pub(crate) async fn serve(self: Arc<ClientListener>, fd: OwnedFd, guard: StreamGuard) {
        reset_on_close(fd.as_fd());
        let Ok(fd) = runtime::open_files::for_client(Ok(fd)) else {
            return self.counters.note_stream_refused();
        };
        let Ok(socket) = KernelSocket::adopt(fd) else { return };
        let header = match self.read_proxy_header(&socket).await {
            Ok(header) => header,
            Err(error) => {
                self.headers_refused_total.fetch_add(1, Ordering::Relaxed);
                let address = &self.config.address;
                tracing::debug!(listen = %address, "no PROXY header: {error}");
                return;
            }
        };
        let Some(proxy) = (self.find_proxy)(&self.config.service) else {
            self.counters.note_stream_refused();
            return;
        };
        let serial = header.circuit.map(|circuit| circuit.serial);
        let serial = serial.unwrap_or_else(|| self.next_serial.fetch_add(1, Ordering::Relaxed));
        // Use the listener's instance number, not the header's, so that the IDs of two listeners
        // never collide.
        let circuit = CircuitId { instance: self.instance, serial };
        let virtual_port = self.config.virtual_port.or(header.port).unwrap_or(0);
        let close = header.circuit.and(self.close.clone()).map(|close| (close, serial));
        let client = ListenerClient { socket, guard, circuit: ListenerCircuit(close) };
        // A port's queue is fair between circuits. All clients of this listener whose circuit is
        // unknown count as one circuit there.
        let party =
            header.circuit.map_or(Party::Listener(self.instance), |_| Party::Circuit(circuit));
        let incoming = ListenerStream { client, circuit, party, virtual_port };
        let opened = proxy.open(incoming, SocketKind::Kernel, &self.counters, self.instance).await;
        // The counters record a refusal.
        let Ok(connected) = opened else { return };
        join(connected).await;
    }

    /// Reads the connection's PROXY header, if the listener is configured to expect one.
    async fn read_proxy_header(
        &self,
        socket: &KernelSocket,
    ) -> Result<HeaderFields, HeaderReadError> {
        if !self.config.proxy_protocol {
            return Ok(HeaderFields::default());
        }
        let timeout = Duration::from_secs(limits::PROXY_HEADER_SECONDS);
        let header = runtime::timeout(timeout, read_header(socket)).await;
        header.unwrap_or(Err(HeaderReadError::Timeout))
    }

    /// Returns the listener's status.
    pub fn status(&self) -> ListenStatus {
        let counters = &self.counters;
        let mut status = ListenStatus::default();
        status.address = self.config.address.to_string();
        status.service = self.config.service.clone();
        status.passed = self.is_passed;
        status.accepted_total = self.accepted_total.load(Ordering::Relaxed);
        status.headers_refused_total = self.headers_refused_total.load(Ordering::Relaxed);
        status.handed_off_total = counters.handed_off_total();
        status.handoff_full_total = counters.queue_full_total();
        status.streams_open = counters.streams_open();
        status.streams_total = counters.streams_total();
        status.streams_refused_total = counters.streams_refused_total();
        status.bytes_in_total = counters.bytes_in_total();
        status.bytes_out_total = counters.bytes_out_total();
        status
    }
}

/// Why the PROXY header of a connection could not be read.
#[derive(Debug, thiserror::Error)]
enum HeaderReadError {
    #[error("it did not come in time")]
    Timeout,
    /// The connection ended within the header.
    #[error("it ends too early")]
    Partial,
    #[error(transparent)]
    Socket(#[from] io::Error),
    /// The bytes are not a valid PROXY header.
    #[error(transparent)]
    Header(#[from] HeaderError),
}

/// Read the PROXY header from a connection, and no further bytes. The buffers exist only during
/// each poll, because thousands of connections may be waiting for their headers.
async fn read_header(socket: &KernelSocket) -> Result<HeaderFields, HeaderReadError> {
    let peek = |cx: &mut Context<'_>| {
        let mut buffer = [0; limits::PROXY_HEADER_BYTES_MAX];
        let peeked = ready!(socket.poll_peek(cx, &mut buffer))?;
        Poll::Ready(Ok::<_, HeaderReadError>((peeked, read::extent(&buffer[..peeked])?)))
    };
    let take = |cx: &mut Context<'_>, length: usize| {
        let mut buffer = [0; limits::PROXY_HEADER_BYTES_MAX];
        let taken = ready!(socket.poll_take(cx, &mut buffer[..length]))?;
        Poll::Ready(Ok::<_, HeaderReadError>(read::parse(&buffer[..taken])?))
    };
    // A partial header is an error once the connection has ended and no further bytes have come.
    let mut peeked_before = 0;
    loop {
        match std::future::poll_fn(peek).await? {
            (_, Extent::Whole(length)) => {
                return std::future::poll_fn(|cx| take(cx, length)).await;
            }
            (peeked, Extent::Partial)
                if peeked == 0 || (peeked == peeked_before && socket.has_end()) =>
            {
                return Err(HeaderReadError::Partial);
            }
            (peeked, Extent::Partial) => {
                peeked_before = peeked;
                socket.wait_for_more();
            }
        }
    }
}
