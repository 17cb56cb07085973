//! The two ends of a stream through the real proxy: a machine's web server, and a client.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt as _;
use futures::io::{AsyncRead, AsyncWrite};
use rustbalance_onion::simulation::VisitOutcome;
use rustbalance_proxy::reach::SimulatedConnect;
use rustbalance_runtime::duplex::Duplex;
use rustbalance_runtime::net;
use rustbalance_types::stream::{CircuitId, ClientStream, EndReason, IncomingStream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::world::{self, Fault};

pub(crate) const CONNECT: SimulatedConnect = || connect().boxed();

const REQUEST: &[u8] = b"GET / HTTP/1.0\r\n\r\n";
const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\n\r\n";
const PIPE_BYTES: usize = 1024;
/// A server that hangs keeps a connection for longer than any client or check waits.
const HANG: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClientKind {
    /// Sends a request, and waits for the answer.
    Visitor,
    /// Visits its own service, up to an open stream.
    Node,
}

/// A client that waits for its stream. It leaves by dropping the receiver of `outcome`.
pub(crate) struct Client {
    pub kind: ClientKind,
    pub outcome: oneshot::Sender<VisitOutcome>,
}

/// A client's stream, before the proxy has accepted it.
pub(crate) struct Begun {
    /// The number of the client's circuit.
    pub serial: u32,
    pub client: Client,
}

pub(crate) struct Accepted {
    /// The part of the request that the proxy has not read.
    unread: &'static [u8],
    /// `None` once the client has what it came for.
    outcome: Option<oneshot::Sender<VisitOutcome>>,
}

async fn connect() -> io::Result<net::Stream> {
    let machine = world::this_machine().expect("only nodes connect");
    let (near, far) = Duplex::pair(PIPE_BYTES);
    match world::with(|world| world.machines[machine].backend_fault()) {
        None => drop(tokio::spawn(answer(far))),
        Some(Fault::BackendHangs) => drop(tokio::spawn(sleep(HANG).map(move |()| drop(far)))),
        Some(Fault::BackendDrops) => std::future::pending().await,
        Some(_) => return Err(io::ErrorKind::ConnectionRefused.into()),
    }
    Ok(net::Stream::Pipe(near))
}

async fn answer(mut connection: Duplex) -> io::Result<()> {
    if connection.read(&mut [0; PIPE_BYTES]).await? > 0 {
        connection.write_all(RESPONSE).await?;
    }
    connection.shutdown().await
}

#[async_trait]
impl IncomingStream for Begun {
    type Stream = Accepted;

    fn virtual_port(&self) -> u16 {
        80
    }

    fn circuit_id(&self) -> CircuitId {
        CircuitId { instance: 0, serial: self.serial }
    }

    async fn accept(self) -> io::Result<Accepted> {
        let Client { kind, outcome } = self.client;
        if kind == ClientKind::Visitor {
            return Ok(Accepted { unread: REQUEST, outcome: Some(outcome) });
        }
        let _ = outcome.send(VisitOutcome::Served);
        Ok(Accepted { unread: &[], outcome: None })
    }

    async fn reject(self, reason: EndReason) -> io::Result<()> {
        let is_busy = reason == EndReason::ResourceLimit;
        let outcome = if is_busy { VisitOutcome::Busy } else { VisitOutcome::Refused };
        let _ = self.client.outcome.send(outcome);
        Ok(())
    }
}

impl ClientStream for Accepted {}

impl AsyncRead for Accepted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        if self.unread.is_empty()
            && let Some(outcome) = &mut self.outcome
        {
            ready!(outcome.poll_closed(context));
        }
        Poll::Ready(io::Read::read(&mut self.unread, buffer))
    }
}

impl AsyncWrite for Accepted {
    /// The proxy writes no bytes only after the client has ended the stream.
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let sent = self.outcome.take().and_then(|outcome| outcome.send(VisitOutcome::Served).ok());
        Poll::Ready(sent.map(|()| bytes.len()).ok_or_else(|| io::ErrorKind::BrokenPipe.into()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
