//! Adapts a connection that a listener has accepted to the stream traits of the proxy, and joins
//! the connection with its backend.

use std::io;
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::task::{Context, Poll};

use async_trait::async_trait;
use futures::io::{AsyncRead, AsyncWrite};
use rustbalance_runtime as runtime;
use rustbalance_runtime::kernel_socket::KernelSocket;
use rustbalance_runtime::net;
use rustbalance_types::stream::{CircuitId, ClientStream, EndReason, IncomingStream, Party};

use super::handoff::StreamGuard;
use crate::circuit::ListenerCircuit;
use crate::delivery::end_on_close;
use crate::forward::forward;
use crate::{ConnectedStream, stream};

/// A connection that the proxy has not accepted or rejected yet.
pub(super) struct ListenerStream {
    pub(super) client: ListenerClient,
    pub(super) circuit: CircuitId,
    /// The group in which the stream waits when all backends are full: its circuit if that is
    /// known, otherwise its listener. The groups take turns.
    pub(super) party: Party,
    pub(super) virtual_port: u16,
}

#[async_trait]
impl IncomingStream for ListenerStream {
    type Stream = ListenerClient;

    fn virtual_port(&self) -> u16 {
        self.virtual_port
    }

    fn circuit_id(&self) -> CircuitId {
        self.circuit
    }

    fn party(&self) -> Party {
        self.party
    }

    async fn accept(self) -> io::Result<ListenerClient> {
        Ok(self.client)
    }

    async fn reject(self, _: EndReason) -> io::Result<()> {
        Ok(())
    }

    fn close_circuit(self) {
        self.client.close_circuit();
    }
}

/// The connection of a client that came through a listener. Dropping it resets the connection,
/// unless it was closed for writing.
pub(super) struct ListenerClient {
    pub(super) socket: KernelSocket,
    /// Counts the connection as a stream of its core.
    pub(super) guard: StreamGuard,
    pub(super) circuit: ListenerCircuit,
}

impl ClientStream for ListenerClient {
    fn close_circuit(self) {
        self.circuit.close();
    }
}

impl AsyncRead for ListenerClient {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().socket).poll_read(cx, buffer)
    }
}

impl AsyncWrite for ListenerClient {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().socket).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_flush(cx)
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        end_on_close(self.socket.as_fd());
        Pin::new(&mut self.get_mut().socket).poll_close(cx)
    }
}

/// Joins a client's kernel socket with its backend. If the backend is a kernel socket too, the
/// stream continues in a new task. The calling task then ends, which frees the memory that was only
/// needed to choose the backend.
pub(super) async fn join(connected: ConnectedStream<ListenerClient>) {
    let ConnectedStream { client, backend, preface, meter, timeouts, guards } = connected;
    // The counters record the outcome, so it is ignored here.
    let net::Stream::Kernel(backend) = backend else {
        stream::relay(client, backend, preface, meter, timeouts).await;
        return;
    };
    let ListenerClient { socket, guard, circuit } = client;
    runtime::spawn(async move {
        let _guards = (guards, guard);
        forward(socket, &circuit, backend, preface, meter, timeouts).await;
    });
}
