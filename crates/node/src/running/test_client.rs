//! Opens streams for a program's test, in a process without Tor. The streams are pipes in memory.
//! The control core passes them through the service's real proxy.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::run_command::RunCommand;
use crate::services::registry::ServiceRegistry;
use crate::services::test_circuits::TestCircuits;
use async_trait::async_trait;
use futures::io::{AsyncRead, AsyncWrite};
use rustbalance_proxy::handoff::Handoff;
use rustbalance_runtime as runtime;
use rustbalance_types::stream::{CircuitId, ClientStream, EndReason, IncomingStream};
use tokio::io::DuplexStream;
use tokio::sync::oneshot;
use tokio_util::compat::{Compat, TokioAsyncReadCompatExt as _};

use crate::control_core::calls::CallSender;
use crate::limits;
use crate::wiring::Components;

/// Stands in for the Tor clients of a process from
/// [`Launch::spawn_without_tor`](crate::Launch::spawn_without_tor).
///
/// Its streams meet the ports, backends, verdicts and rate limits that real ones meet. They skip
/// what Tor's protocol decides: client authorization, proof of work and `streams_per_circuit_max`.
#[derive(Clone)]
pub struct TestClient {
    registry: Arc<ServiceRegistry>,
    /// Counts the open streams, for which a drain waits.
    handoff: Arc<Handoff>,
    calls: CallSender,
}

/// A stream that waits for the proxy's answer.
struct IncomingTestStream {
    port: u16,
    stream: TestStream,
    answer: oneshot::Sender<Result<(), EndReason>>,
}

/// The service's end of a stream.
struct TestStream {
    pipe: Compat<DuplexStream>,
    circuit: CircuitId,
    circuits: Arc<TestCircuits>,
}

impl TestClient {
    pub(crate) fn new(components: &Components, calls: &CallSender) -> TestClient {
        TestClient {
            registry: Arc::clone(&components.registry),
            handoff: Arc::clone(&components.listeners.handoff),
            calls: calls.clone(),
        }
    }

    /// Open a stream to a virtual `port` of the service with this name or onion address.
    ///
    /// Choose any `circuit`. Its first stream opens it, and it stays open until the service or the
    /// program closes it. The stream works on any runtime.
    ///
    /// # Errors
    /// `NotFound` if there is no such service, `ConnectionRefused` if the service refuses the
    /// stream, and `ConnectionAborted` if the circuit is closed.
    pub async fn connect(
        &self,
        service: &str,
        port: u16,
        circuit: CircuitId,
    ) -> io::Result<DuplexStream> {
        let shared = self.registry.all().into_iter().rfind(|shared| {
            shared.command() == RunCommand::Serve
                && [shared.name(), &shared.onion].contains(&service)
        });
        let shared = shared.ok_or_else(|| {
            io::Error::new(io::ErrorKind::NotFound, format!("there is no service {service:?}"))
        })?;
        let (client_end, service_end) = tokio::io::duplex(limits::TEST_STREAM_BYTES);
        let (answer, answered) = oneshot::channel();
        let circuits = Arc::clone(&shared.test_circuits);
        let closed = circuits.enter(circuit);
        let stream = TestStream { pipe: service_end.compat(), circuit, circuits };
        let incoming = IncomingTestStream { port, stream, answer };
        let proxy = Arc::clone(&shared.proxy);
        let count_guard = self.handoff.count(0);
        let serve = async move {
            let _count_guard = count_guard;
            let counters = Arc::default();
            tokio::select! {
                biased;
                () = closed => {}
                _ = proxy.serve(incoming, &counters, circuit.instance) => {}
            }
        };
        // If the services have ended, `answer` is dropped with the call.
        let _ = self.calls.call(|_| async { runtime::spawn(serve) }).await;
        match answered.await {
            Ok(Ok(())) => Ok(client_end),
            Ok(Err(reason)) => {
                let text = format!("the service has refused the stream: {reason:?}");
                Err(io::Error::new(io::ErrorKind::ConnectionRefused, text))
            }
            Err(_) => {
                Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the circuit is closed"))
            }
        }
    }
}

impl std::fmt::Debug for TestClient {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("TestClient").finish_non_exhaustive()
    }
}

#[async_trait]
impl IncomingStream for IncomingTestStream {
    type Stream = TestStream;

    fn virtual_port(&self) -> u16 {
        self.port
    }

    fn circuit_id(&self) -> CircuitId {
        self.stream.circuit
    }

    async fn accept(self) -> io::Result<TestStream> {
        self.answer.send(Ok(())).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(self.stream)
    }

    async fn reject(self, reason: EndReason) -> io::Result<()> {
        self.answer.send(Err(reason)).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn close_circuit(self) {
        self.stream.close_circuit();
    }
}

impl ClientStream for TestStream {
    fn close_circuit(self) {
        self.circuits.close(self.circuit);
    }
}

impl AsyncRead for TestStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.pipe).poll_read(cx, buffer)
    }
}

impl AsyncWrite for TestStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.pipe).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_close(cx)
    }
}
