//! A client's rendezvous circuit for the rest of the program: it opens, yields streams, and closes.
//!
//! In `onion`, only this module knows which engine carries the circuit: [`meeting`] builds it, and
//! [`carrier`] makes both engines look alike. Circuits of introduction points and to HSDirs are in
//! `tor::circuits`, circuits to other onion services in `tor::visit`.

mod carrier;
mod meeting;

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;

use self::carrier::{AcceptedStream, BegunStream, BegunStreams, ClientCircuit};
#[cfg(test)]
pub(super) use self::meeting::tests::{handshake, introduce2, parsed};
pub(super) use self::meeting::{
    ANSWER_BYTES, ClientHandshake, HOP_KEY_BYTES, MeetingError, RendezvousCircuit,
};
use super::defence::{CircuitBudget, DefenceFinding};
use super::open::{Flow, OpenCircuit as Circuit, now_ms};
use super::service::{Seat, Service};
use crate::base::counters::OpenGuard;
use crate::base::stream::{CircuitId, ClientStream, EndReason, IncomingStream};
use crate::limits;
use crate::runtime;

/// Serves the streams of clients; `app` wires it to the plane.
pub trait ServeStream: Clone + Send + Sync + 'static {
    /// Serve one stream to its end, on the calling core.
    fn serve(
        &self,
        instance: usize,
        stream: SessionStream,
    ) -> impl Future<Output = ()> + Send + 'static;

    /// A client's circuit has closed: no stream of it will follow.
    fn closed(&self, circuit: CircuitId);
}

/// Reports, when dropped, that a circuit has closed.
struct Closing<'a, S: ServeStream>(&'a S, CircuitId);

impl<S: ServeStream> Drop for Closing<'_, S> {
    fn drop(&mut self) {
        self.0.closed(self.1);
    }
}

/// A client's circuit.
pub(super) struct Session {
    /// The circuit; open streams hold it as well.
    tunnel: ClientCircuit,
    /// Streams that the client begins.
    begun: BegunStreams,
    /// Streams that may still be served. The circuit's own count goes down when a client ends a
    /// stream, possibly long before the backend's part has ended.
    served: Arc<Semaphore>,
    /// Streams that may be served in all.
    streams_max: usize,
}

/// Serial numbers of circuits, which tell nothing about the client.
static NEXT_SERIAL: AtomicU32 = AtomicU32::new(1);

impl Session {
    /// Serve the client's streams until the circuit closes, has been without a stream for long, or
    /// is told to close. The client counts as `young` until its first stream has ended, or until
    /// the time for a first stream has passed.
    pub(super) async fn run(
        mut self,
        service: &Service,
        seat: &Seat,
        young: OpenGuard,
        serve: &impl ServeStream,
    ) {
        let (instance, checks) = (seat.number(), &service.settings.defence);
        let budget = CircuitBudget::new(checks.circuit_bytes_max, &service.defence);
        let age_max = Some(checks.circuit_age_max).filter(|age| !age.is_zero());
        let too_old_at = age_max.map(|age| Instant::now() + age);
        let serial = NEXT_SERIAL.fetch_add(1, Ordering::Relaxed);
        let circuit = CircuitId { instance: u16::try_from(instance).unwrap_or(u16::MAX), serial };
        let idle = Duration::from_secs(limits::RENDEZVOUS_IDLE_SECONDS);
        let first = Duration::from_secs(limits::RENDEZVOUS_FIRST_STREAM_SECONDS);
        // Declared before `place`, so dropped after it: reports the close when the circuit is no
        // longer in the list.
        let _closing = Closing(serve, circuit);
        let streams = (Arc::clone(&self.served), self.streams_max);
        let place = seat.circuits.enter(serial, streams, now_ms());
        let mut young = Some(young);
        let mut closed = std::pin::pin!(self.tunnel.closed());
        loop {
            let patience = if young.is_some() { first } else { idle };
            let left =
                too_old_at.map_or(patience, |at| at.saturating_duration_since(Instant::now()));
            let next = tokio::select! {
                () = &mut closed => return,
                // Told to close (memory is short, or on request): its streams end with it.
                () = place.circuit.close_wanted() => return self.tunnel.close(),
                next = runtime::timeout(patience.min(left), self.begun.next()) => next,
            };
            match next {
                Ok(Some(wire)) => {
                    let (tunnel, open) = (self.tunnel.clone(), Arc::clone(&place.circuit));
                    open.note_used(now_ms());
                    let stream =
                        SessionStream { wire, tunnel, circuit, open, budget: budget.clone() };
                    let Ok(permit) = Arc::clone(&self.served).try_acquire_owned() else {
                        // Rejecting a stream fails only when the circuit has failed.
                        drop(stream.reject(EndReason::ResourceLimit).await);
                        continue;
                    };
                    // In a box, for the task would have room for it twice: as what it captures and
                    // as what it selects from.
                    let served = Box::pin(serve.serve(instance, stream));
                    let held = (permit, young.take(), seat.circuits.count_stream());
                    self.spawn_stream(served, Arc::clone(&place.circuit), held);
                }
                Ok(None) => return,
                Err(_) if left < patience => {
                    service.defence.note(DefenceFinding::CircuitAge);
                    return self.tunnel.close();
                }
                Err(_) if young.take().is_some() => {}
                Err(_) if self.served.available_permits() == self.streams_max => {
                    seat.counters.note_rendezvous_idle_closed();
                    return;
                }
                Err(_) => {}
            }
        }
    }

    /// Serve a stream in a task of its own, and drop what it has `held` at its end.
    fn spawn_stream(
        &self,
        served: impl Future<Output = ()> + Send + 'static,
        open: Arc<Circuit>,
        held: impl Send + 'static,
    ) {
        let tunnel = self.tunnel.clone();
        runtime::spawn(async move {
            // A backend that reads nothing would keep a stream whose client is gone for ever.
            tokio::select! {
                () = served => {}
                () = linger(&tunnel) => {}
            }
            open.note_used(now_ms());
            drop(held);
        });
    }
}

/// Wait until a circuit has been closed for a while.
async fn linger(tunnel: &ClientCircuit) {
    tunnel.closed().await;
    runtime::sleep(Duration::from_secs(limits::RENDEZVOUS_LINGER_SECONDS)).await;
}

/// A stream that a client has begun and that is not accepted yet.
pub struct SessionStream {
    /// The engine's end of the stream.
    wire: BegunStream,
    /// Keeps the circuit open.
    tunnel: ClientCircuit,
    /// The circuit's id.
    circuit: CircuitId,
    /// The circuit's entry in the list of open circuits.
    open: Arc<Circuit>,
    /// What the circuit may still carry.
    budget: Option<Arc<CircuitBudget>>,
}

#[async_trait::async_trait]
impl IncomingStream for SessionStream {
    type Stream = OpenStream;

    fn virtual_port(&self) -> u16 {
        self.wire.port()
    }

    fn circuit_id(&self) -> CircuitId {
        self.circuit
    }

    async fn accept(self) -> io::Result<OpenStream> {
        let data = self.wire.accept().await?;
        Ok(OpenStream {
            data,
            tunnel: self.tunnel,
            flow: self.open.open_flow(),
            budget: self.budget,
        })
    }

    async fn reject(self, reason: EndReason) -> io::Result<()> {
        self.wire.reject(reason).await
    }

    fn close_circuit(self) {
        self.tunnel.close();
    }
}

/// An open stream to a client.
pub struct OpenStream {
    /// The engine's end of the stream.
    data: AcceptedStream,
    /// Keeps the circuit open.
    tunnel: ClientCircuit,
    /// Records the stream's bytes for `open`.
    flow: Arc<Flow>,
    /// What the circuit may still carry.
    budget: Option<Arc<CircuitBudget>>,
}

impl OpenStream {
    /// Close the circuit if these bytes have used up its budget.
    fn spend(&self, bytes: Option<usize>) {
        if self.budget.as_ref().zip(bytes).is_some_and(|(budget, bytes)| budget.spend(bytes)) {
            self.tunnel.close();
        }
    }
}

/// How many bytes a read or a write has moved: `None` while it has to wait, 0 after a failure,
/// since a failed stream waits for nothing.
fn moved(result: &Poll<io::Result<usize>>) -> Option<usize> {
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
}

impl AsyncRead for OpenStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let read = this.data.bytes().poll_read(cx, buffer);
        this.flow.note_inward(moved(&read));
        this.spend(moved(&read));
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
        let written = this.data.bytes().poll_write(cx, bytes);
        this.flow.note_outward(moved(&written));
        this.spend(moved(&written));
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
