//! A *session*: a client's open rendezvous circuit, which yields the client's streams until it
//! closes.
//!
//! Either our native circuit engine or arti carries the circuit. In this crate only this module
//! knows which: `rendezvous_circuit` builds the circuit, and `carrier` gives both engines the same
//! interface. All other kinds of circuits are in the crate `tor`.

mod age_limit;
mod carrier;
mod rendezvous_circuit;

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::io::{AsyncRead, AsyncWrite};
use rustbalance_runtime as runtime;
use rustbalance_types::circuit_number;
use rustbalance_types::clock;
use rustbalance_types::counters::OpenGuard;
use rustbalance_types::overload;
use rustbalance_types::stream::{CircuitId, ClientStream, EndReason, IncomingStream};
use tokio::sync::Semaphore;

use self::age_limit::AgeLimit;
pub(crate) use self::carrier::StreamLimit;
use self::carrier::{AcceptedStream, BegunStream, BegunStreams, ClientCircuit, is_orderly_end};
pub(crate) use self::rendezvous_circuit::{ClientCircuitError, RendezvousCircuit};
use crate::config::DefenceSettings;
use crate::defence::{CircuitBudget, Defence, DefenceFinding};
use crate::instance_table::LocalInstance;
use crate::limits;
use crate::open_circuits::{CircuitRequest, Flow, OpenCircuit, now_ms};

/// Serves the streams of clients. The crate `node` implements it with the proxy to the backends.
pub trait ServeStream: Clone + Send + Sync + 'static {
    /// Serve one stream to its end, on the calling core.
    fn serve(
        &self,
        instance: usize,
        stream: SessionStream,
    ) -> impl Future<Output = ()> + Send + 'static;

    /// A client's circuit has closed: no stream of it will follow.
    fn closed(&self, circuit: CircuitId);

    /// Whether a stream beyond `streams_per_circuit_max` closes a circuit that opens now.
    fn closes_circuits(&self) -> bool;

    /// Counts a stream beyond `streams_per_circuit_max`, which is never served. Takes no lock.
    fn note_stream_limit(&self);
}

/// Reports, when dropped, that a circuit has closed.
struct CloseReporter<'a, S: ServeStream>(&'a S, CircuitId);

impl<S: ServeStream> Drop for CloseReporter<'_, S> {
    fn drop(&mut self) {
        self.0.closed(self.1);
    }
}

pub(crate) struct Session {
    /// The circuit; open streams hold it as well.
    tunnel: ClientCircuit,
    /// Yields the streams for which the client has sent BEGIN.
    new_streams: BegunStreams,
    /// Permits for the streams that may still be served. The circuit's own stream count is not
    /// enough: it falls when a client ends a stream, possibly long before the backend has finished.
    stream_permits: Arc<Semaphore>,
    limit: StreamLimit,
}

impl Session {
    /// Serves the client's streams until the circuit closes, has had no stream for a long time, or
    /// is asked to close.
    ///
    /// While `new_client_guard` exists, the instance's counters count the client as new. The guard
    /// is dropped when the first stream ends, or when no stream has come in time. `is_spared` says
    /// whether the circuit may be that of a removed client.
    pub(crate) async fn run(
        mut self,
        local: &LocalInstance,
        settings: &DefenceSettings,
        defence: &Arc<Defence>,
        new_client_guard: OpenGuard,
        is_spared: impl Fn() -> bool,
        serve: &impl ServeStream,
    ) {
        let instance = local.number();
        let budget = CircuitBudget::new(settings.circuit_bytes_max, defence);
        let mut age_limit = AgeLimit::new(settings, clock::now());
        let serial = circuit_number::allocate();
        let circuit = CircuitId { instance: u16::try_from(instance).unwrap_or(u16::MAX), serial };
        let idle_wait = Duration::from_secs(limits::RENDEZVOUS_IDLE_SECONDS);
        let first_stream_wait = Duration::from_secs(limits::RENDEZVOUS_FIRST_STREAM_SECONDS);
        // Declared before `registered` and so dropped after it: the close is reported only once the
        // circuit has left the instance's list of open circuits.
        let _close_reporter = CloseReporter(serve, circuit);
        let permits = Arc::clone(&self.stream_permits);
        let streams_max = self.limit.streams_max as usize;
        let registered = local.circuits.enter(serial, permits, streams_max, now_ms());
        let mut new_client_guard = Some(new_client_guard);
        let mut closed = std::pin::pin!(self.tunnel.closed());
        loop {
            let wait = if new_client_guard.is_some() { first_stream_wait } else { idle_wait };
            if let Some(limit) = &mut age_limit
                && limit.closes(clock::now(), registered.circuit.has_stream(), &is_spared)
            {
                defence.note(DefenceFinding::CircuitAge);
                return self.tunnel.close();
            }
            let age_wait = age_limit.as_ref().map_or(wait, |limit| limit.wait(clock::now()));
            let next = tokio::select! {
                () = &mut closed => return,
                request = registered.circuit.next_request() => match request {
                    // Closed to make room, or on request. The streams end with the circuit.
                    CircuitRequest::Close => return self.tunnel.close(),
                    CircuitRequest::Prefer(preference, until) => {
                        self.tunnel.set_preference(preference, until);
                        continue;
                    }
                },
                next = runtime::timeout(wait.min(age_wait), self.new_streams.next()) => next,
            };
            let unanswered = match next {
                Ok(Some(_)) if self.limit.has_to_close(&self.tunnel) => {
                    (self.limit.on_refusal)();
                    return self.tunnel.close();
                }
                Ok(Some(unanswered)) => unanswered,
                Ok(None) => return,
                Err(_) if age_wait < wait => continue,
                // No first stream has come in time. From now on, `idle_wait` applies.
                Err(_) if new_client_guard.take().is_some() => continue,
                // No stream has begun for `idle_wait`, and none is being served.
                Err(_) if self.stream_permits.available_permits() == streams_max => {
                    local.counters.note_rendezvous_idle_closed();
                    return;
                }
                Err(_) => continue,
            };
            let entry = Arc::clone(&registered.circuit);
            entry.note_used(now_ms());
            let tunnel = self.tunnel.clone();
            let stream =
                SessionStream { unanswered, tunnel, circuit, entry, budget: budget.clone() };
            let Ok(permit) = Arc::clone(&self.stream_permits).try_acquire_owned() else {
                (self.limit.on_refusal)();
                // Rejecting a stream fails only when the circuit has failed.
                drop(stream.reject(EndReason::ResourceLimit).await);
                continue;
            };
            // Boxed: the task would otherwise reserve room for the future twice, once as a capture
            // and once in its `select!`.
            let served = Box::pin(serve.serve(instance, stream));
            let guards = (permit, new_client_guard.take(), local.circuits.count_stream());
            self.spawn_stream(served, Arc::clone(&registered.circuit), guards);
        }
    }

    /// Serves a stream in its own task, and drops `guards` when the stream ends.
    fn spawn_stream(
        &self,
        served: impl Future<Output = ()> + Send + 'static,
        entry: Arc<OpenCircuit>,
        guards: impl Send + 'static,
    ) {
        let tunnel = self.tunnel.clone();
        runtime::spawn(async move {
            // Without `linger`, a backend that reads nothing would keep the stream for ever after
            // the client has left.
            tokio::select! {
                () = served => {}
                () = linger(&tunnel, &entry) => {}
            }
            entry.note_used(now_ms());
            drop(guards);
            // Keeps the circuit open until the client has acknowledged the stream's cells.
            entry.wait_for_delivery(|| tunnel.delivery()).await;
        });
    }
}

/// Waits until the circuit is closed, and its backends have taken nothing for
/// [`limits::RENDEZVOUS_LINGER_SECONDS`]. While memory is scarce the wait ends within a second, so
/// that closing a circuit frees its sockets.
async fn linger(tunnel: &ClientCircuit, entry: &OpenCircuit) {
    tunnel.closed().await;
    loop {
        let bytes_before = entry.bytes();
        for _ in 0..limits::RENDEZVOUS_LINGER_SECONDS {
            runtime::sleep(Duration::from_secs(1)).await;
            if overload::is_scarce() {
                return;
            }
        }
        if entry.bytes() == bytes_before {
            return;
        }
    }
}

/// A stream that a client has begun and that is not accepted yet.
pub struct SessionStream {
    unanswered: BegunStream,
    /// Keeps the circuit open.
    tunnel: ClientCircuit,
    circuit: CircuitId,
    /// The circuit's entry in the list of open circuits.
    entry: Arc<OpenCircuit>,
    /// The bytes that the circuit may still transfer, if there is a limit.
    budget: Option<Arc<CircuitBudget>>,
}

#[async_trait::async_trait]
impl IncomingStream for SessionStream {
    type Stream = OpenStream;

    fn virtual_port(&self) -> u16 {
        self.unanswered.port()
    }

    fn circuit_id(&self) -> CircuitId {
        self.circuit
    }

    async fn accept(self) -> io::Result<OpenStream> {
        let data = self.unanswered.accept().await?;
        Ok(OpenStream {
            data,
            tunnel: self.tunnel,
            flow: self.entry.open_flow(),
            budget: self.budget,
            has_client_ended: false,
        })
    }

    async fn reject(self, reason: EndReason) -> io::Result<()> {
        self.unanswered.reject(reason).await
    }

    fn close_circuit(self) {
        self.tunnel.close();
    }
}

/// An open stream to a client.
pub struct OpenStream {
    data: AcceptedStream,
    /// Keeps the circuit open.
    tunnel: ClientCircuit,
    /// Records the stream's activity, from which the least useful circuits are chosen when some
    /// must be closed.
    flow: Arc<Flow>,
    budget: Option<Arc<CircuitBudget>>,
    /// Whether the client's END was read. A write then fails at once, on either engine.
    has_client_ended: bool,
}

impl OpenStream {
    fn note_read(&self, bytes: Option<usize>) {
        self.flow.note_inward(bytes);
        self.spend_budget(bytes);
    }

    fn note_written(&self, bytes: Option<usize>) {
        self.flow.note_outward(bytes);
        self.spend_budget(bytes);
    }

    /// Charges `bytes` to the circuit's limit of transferred bytes, and closes the circuit if the
    /// limit is used up.
    fn spend_budget(&self, bytes: Option<usize>) {
        if self.budget.as_ref().zip(bytes).is_some_and(|(budget, bytes)| budget.spend(bytes)) {
            self.tunnel.close();
        }
    }
}

/// Returns the bytes that a read or a write has moved, or `None` if it is pending. A failure gives
/// 0, so that a failed stream does not count as blocked.
fn bytes_moved(result: &Poll<io::Result<usize>>) -> Option<usize> {
    match result {
        Poll::Pending => None,
        Poll::Ready(Ok(bytes)) => Some(*bytes),
        Poll::Ready(Err(_)) => Some(0),
    }
}

impl ClientStream for OpenStream {
    fn abort(self, reason: EndReason) {
        self.data.abort(reason);
    }

    fn close_circuit(self) {
        self.tunnel.close();
    }

    fn poll_write_shared(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &Bytes,
    ) -> Poll<io::Result<usize>> {
        let written = match &self.data {
            AcceptedStream::Native(stream) => stream.poll_write_shared(cx, bytes),
            AcceptedStream::Arti(_) => self.data.bytes().poll_write(cx, bytes),
        };
        self.note_written(bytes_moved(&written));
        written
    }

    fn take_unread(&mut self) -> Option<Vec<u8>> {
        let AcceptedStream::Native(stream) = &self.data else { return None };
        stream.take_unread().inspect(|unread| self.note_read(Some(unread.len())))
    }

    fn note_discarded(&mut self, bytes: usize) {
        self.spend_budget(Some(bytes));
    }
}

impl AsyncRead for OpenStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let read = match this.data.bytes().poll_read(cx, buffer) {
            Poll::Ready(Err(error)) if is_orderly_end(&error) => Poll::Ready(Ok(0)),
            read => read,
        };
        this.has_client_ended |= matches!(read, Poll::Ready(Ok(0))) && !buffer.is_empty();
        this.note_read(bytes_moved(&read));
        read
    }
}

impl AsyncWrite for OpenStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.has_client_ended {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let written = this.data.bytes().poll_write(cx, bytes);
        this.note_written(bytes_moved(&written));
        written
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let flushed = this.data.bytes().poll_flush(cx);
        this.flow.note_outward(flushed.is_ready().then_some(0));
        flushed
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().data.bytes().poll_close(cx)
    }
}
