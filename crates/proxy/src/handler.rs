//! Backends inside this process: an embedding program takes streams without a socket.
//!
//! ```text
//!   client <-> relay (on a data core) <-> in-memory pipe <-> the program's task (on any thread)
//! ```
//!
//! A *handler* is such a backend. It has a name, and receives its streams from a bounded queue, its
//! [`Inbox`].

#[cfg(feature = "axum")]
mod axum;

use std::collections::HashMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::{Stream, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;

#[cfg(feature = "axum")]
pub use self::axum::{OnionListener, OnionOrigin, OnionPeer};
use rustbalance_runtime::duplex::Duplex;
use rustbalance_types::stream::CircuitId;
use rustbalance_types::sync::RwLock;

use crate::limits;

/// A client's stream, as an [`Inbox`] delivers it.
///
/// It implements tokio's [`AsyncRead`] and [`AsyncWrite`] and works on any thread and runtime.
/// Dropping it ends the stream. Tor has no half-close: a shutdown ends both directions.
///
/// A read returns the end of file only if the client has ended the stream, and all its bytes were
/// read. After any other end it fails with `ConnectionReset`.
#[derive(Debug)]
pub struct HandlerStream {
    /// The handler's end of the pipe.
    pipe: Duplex,
    circuit: CircuitId,
    /// The port that the client asked for.
    virtual_port: u16,
    service: Arc<str>,
    /// Whether dropping the stream is an orderly end. It is not while the stream waits in an inbox.
    ends_on_drop: bool,
}

/// The name of the service whose streams a handler gets. A reload may change it.
type ServiceName = Arc<RwLock<Arc<str>>>;

impl HandlerStream {
    /// The client's circuit: streams with the same circuit come from the same client.
    pub fn circuit_id(&self) -> CircuitId {
        self.circuit
    }

    /// The port that the client asked for.
    pub fn virtual_port(&self) -> u16 {
        self.virtual_port
    }

    /// The name of the service that the client has connected to.
    pub fn service(&self) -> &str {
        &self.service
    }

    /// End the stream as a failed one, so that the client does not take a part of the answer for
    /// the whole. A panic that drops the stream does the same.
    pub fn abort(mut self) {
        self.ends_on_drop = false;
    }
}

impl Drop for HandlerStream {
    fn drop(&mut self) {
        if self.ends_on_drop && !std::thread::panicking() {
            self.pipe.end_on_drop();
        }
    }
}

impl AsyncRead for HandlerStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().pipe).poll_read(cx, buffer)
    }
}

impl AsyncWrite for HandlerStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().pipe).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().pipe).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().pipe).poll_shutdown(cx)
    }
}

/// The streams that wait for one handler; [`Handlers::add`] returns it. It is a [`Stream`].
///
/// While the inbox is full, and after it is dropped, the handler counts as a backend that refuses:
/// the port's next backend gets the stream, or the client is refused.
#[derive(Debug)]
pub struct Inbox(mpsc::Receiver<HandlerStream>);

impl Inbox {
    /// Wait for the next stream; `None` once the service has ended. Cancel safe.
    pub async fn next(&mut self) -> Option<HandlerStream> {
        StreamExt::next(self).await
    }
}

impl Stream for Inbox {
    type Item = HandlerStream;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<HandlerStream>> {
        let mut stream = ready!(self.0.poll_recv(cx));
        stream.iter_mut().for_each(|stream| stream.ends_on_drop = true);
        Poll::Ready(stream)
    }
}

/// The sending side of a handler's inbox.
#[derive(Clone, Debug)]
pub(crate) struct Handler {
    inbox: mpsc::Sender<HandlerStream>,
    service: ServiceName,
}

impl Handler {
    /// Creates an in-memory pipe, queues one end in the handler's inbox, and returns the other.
    ///
    /// # Errors
    /// `WouldBlock` when the inbox is full, `ConnectionRefused` when it was dropped.
    pub(crate) fn connect(&self, circuit: CircuitId, port: u16) -> io::Result<Duplex> {
        let (proxy_end, handler_end) = Duplex::pair(limits::HANDLER_PIPE_BYTES);
        let service = Arc::clone(&self.service.read());
        let stream = HandlerStream {
            pipe: handler_end,
            circuit,
            virtual_port: port,
            service,
            ends_on_drop: false,
        };
        match self.inbox.try_send(stream) {
            Ok(()) => Ok(proxy_end),
            Err(mpsc::error::TrySendError::Full(_)) => Err(io::ErrorKind::WouldBlock.into()),
            Err(mpsc::error::TrySendError::Closed(_)) => {
                Err(io::ErrorKind::ConnectionRefused.into())
            }
        }
    }
}

/// The backends inside an embedding program, by name. Pass this to `Launch::handlers`.
///
/// A port refers to a handler with `PortBuilder::handler`, or as `handler:NAME` in a file.
///
/// ```no_run
/// # async fn serve() {
/// let mut handlers = rustbalance_proxy::handler::Handlers::default();
/// let mut inbox = handlers.add("app", 256);
/// // Start the service with `handlers`, then:
/// while let Some(stream) = inbox.next().await {
///     println!("circuit {} asks for port {}", stream.circuit_id(), stream.virtual_port());
/// }
/// # }
/// ```
#[derive(Clone, Debug, Default)]
pub struct Handlers {
    inboxes: HashMap<String, mpsc::Sender<HandlerStream>>,
    service: ServiceName,
}

impl Handlers {
    /// Add a handler, replacing any handler of this name. Its inbox holds up to `waiting_max`
    /// streams; 0 counts as 1.
    pub fn add(&mut self, name: &str, waiting_max: usize) -> Inbox {
        let (sender, receiver) = mpsc::channel(waiting_max.max(1));
        self.inboxes.insert(name.to_owned(), sender);
        Inbox(receiver)
    }

    /// Whether a handler of this name was added.
    pub fn has(&self, name: &str) -> bool {
        self.inboxes.contains_key(name)
    }

    /// Returns a copy with the same inboxes, whose streams report `service` as their service's
    /// name.
    pub(crate) fn for_service(&self, service: &str) -> Handlers {
        Handlers { inboxes: self.inboxes.clone(), service: Arc::new(RwLock::new(service.into())) }
    }

    pub(crate) fn rename_service(&self, service: &str) {
        *self.service.write() = service.into();
    }

    pub(crate) fn get(&self, name: &str) -> Option<Handler> {
        let inbox = self.inboxes.get(name)?.clone();
        Some(Handler { inbox, service: Arc::clone(&self.service) })
    }
}
