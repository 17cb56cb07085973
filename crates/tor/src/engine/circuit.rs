//! The handles through which tasks use a circuit of RustBalance's own (*native*) circuit engine,
//! and the streams on that circuit. The tasks run on the engine's core.
//!
//! A handle calls the engine through the core's [`EngineDriver`]. The driver puts the engine's
//! events for a circuit into that circuit's [`CircuitInbox`], where the tasks wait for them.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake};
use std::time::Instant;

use bytes::Bytes;
use futures::io::{AsyncRead, AsyncWrite};
use rustbalance_circuit::handshake::Binding;
use rustbalance_circuit::message::reason;
use rustbalance_circuit::{
    BuildError, CircuitKey, CircuitPreference, ClientArrival, CloseCause, EngineEvent, Hop,
    Rendezvous, StreamError, StreamKey,
};
use rustbalance_runtime::time;
use rustbalance_types::sync::Mutex;
use tokio::sync::Notify;
use tor_netdir::params::NetParameters;
use tor_proto::channel::Channel;

use super::driver::{DrivenEngine, EngineDriver, StreamSide};
use super::error::NativeError;
use super::held_link::HeldLink;
use super::relays;
use crate::load::CountedCircuit;

/// The events that the engine has reported for one circuit. Implements `Wake`: waking the inbox
/// wakes every task that waits for one of its events.
#[derive(Default)]
pub(super) struct CircuitInbox {
    /// Written by the driver.
    events: Mutex<CircuitEvents>,
    /// Notified after the driver has written.
    changed: Notify,
    /// Notified once the circuit has closed, for the tasks that wait for nothing else.
    closed: Notify,
}

#[derive(Default)]
struct CircuitEvents {
    /// Whether the relay has answered the last CREATE2, EXTEND2, ESTABLISH_INTRO or
    /// ESTABLISH_RENDEZVOUS. The task that waits for the answer resets this.
    is_answered: bool,
    /// The bodies of the INTRODUCE2, INTRODUCE_ACK or RENDEZVOUS2 that no task has taken yet.
    relay_messages: Vec<Vec<u8>>,
    /// The streams that the client has begun and no task has taken yet, each with its port.
    new_streams: VecDeque<(StreamKey, u16)>,
    /// Called for each stream that the engine refuses.
    on_refusal: Option<RefusalCounter>,
    /// Why the circuit has closed; `None` while it is open.
    closed: Option<CloseCause>,
}

/// Counts a stream that was refused because its circuit has too many. It must take no lock.
pub type RefusalCounter = Arc<dyn Fn() + Send + Sync>;

/// A handle to a circuit of the engine. Dropping the handle closes the circuit.
pub struct NativeCircuit {
    pub(super) driver: Arc<EngineDriver>,
    pub(super) key: CircuitKey,
    inbox: Arc<CircuitInbox>,
    /// The link to the circuit's first hop, which stays open while this reference exists.
    pub(super) link: Arc<HeldLink>,
    /// Makes the circuit count towards its link's load. Set once the last hop is built.
    pub(crate) counted: Option<CountedCircuit>,
    /// Whether the circuit has only one hop.
    pub(super) is_direct: bool,
}

/// A handle to a stream. Dropping it sends END with the reason MISC, unless the stream
/// was already ended.
pub struct NativeStream {
    /// The stream keeps its circuit open.
    pub(super) circuit: Arc<NativeCircuit>,
    pub(super) key: StreamKey,
    pub(super) port: u16,
    /// Whether our END for this stream is queued.
    pub(super) is_ended: bool,
}

impl CircuitInbox {
    /// Record an event. The driver wakes the inbox afterwards.
    pub(super) fn note(&self, event: EngineEvent) {
        let mut events = self.events.lock();
        match event {
            EngineEvent::Extended(_) | EngineEvent::Established(_) => events.is_answered = true,
            EngineEvent::Begin { stream, port, .. } => events.new_streams.push_back((stream, port)),
            EngineEvent::Closed(_, cause) => events.closed = Some(cause),
            EngineEvent::StreamRefused(_) => events.on_refusal.iter().for_each(|count| count()),
            EngineEvent::Abandoned | EngineEvent::Readable(_) | EngineEvent::Writable(_) => {}
        }
    }

    pub(super) fn note_relay_message(&self, data: Vec<u8>) {
        self.events.lock().relay_messages.push(data);
    }

    /// Wait until `check` returns `Some`, and return that value. `check` runs after each change.
    fn wait_for<T>(
        &self,
        check: impl Fn(&mut CircuitEvents) -> Option<T>,
    ) -> impl Future<Output = T> {
        self.wait_on(&self.changed, check)
    }

    /// The same, but `check` runs only after `changes` is notified.
    async fn wait_on<T>(
        &self,
        changes: &Notify,
        check: impl Fn(&mut CircuitEvents) -> Option<T>,
    ) -> T {
        loop {
            let changed = changes.notified();
            if let Some(value) = check(&mut self.events.lock()) {
                return value;
            }
            changed.await;
        }
    }
}

impl Wake for CircuitInbox {
    fn wake(self: Arc<Self>) {
        self.changed.notify_waiters();
        if self.events.lock().closed.is_some() {
            self.closed.notify_waiters();
        }
    }
}

impl NativeCircuit {
    /// Start a circuit: send a CREATE2 to `hop`, the relay at the other end of `link`.
    pub(super) fn create(
        driver: &Arc<EngineDriver>,
        link: Arc<HeldLink>,
        hop: &Hop,
    ) -> Result<NativeCircuit, BuildError> {
        let inbox = Arc::new(CircuitInbox::default());
        let key = driver.with(|state| {
            let key = state.engine.create(link.key, hop);
            key.inspect(|key| state.register_circuit(*key, Arc::clone(&inbox)))
        })?;
        Ok(NativeCircuit {
            driver: Arc::clone(driver),
            key,
            inbox,
            link,
            counted: None,
            is_direct: false,
        })
    }

    /// Send an EXTEND2 that adds `hop` to the circuit.
    pub(super) fn extend(&self, hop: &Hop) -> Result<(), BuildError> {
        self.driver.with(|state| state.engine.extend(self.key, hop))
    }

    /// Wait for the answer to the last CREATE2, EXTEND2 or ESTABLISH_INTRO.
    pub(super) async fn wait_for_answer(&self) -> Result<(), CloseCause> {
        let answer = |events: &mut CircuitEvents| match events.closed {
            Some(cause) => Some(Err(cause)),
            None => std::mem::take(&mut events.is_answered).then_some(Ok(())),
        };
        self.inbox.wait_for(answer).await
    }

    pub(crate) fn is_open(&self) -> bool {
        self.inbox.events.lock().closed.is_none()
    }

    /// Returns arti's handle to the circuit's link.
    pub(crate) fn channel(&self) -> &Arc<Channel> {
        &self.link.channel
    }

    /// Returns the value that binds an ESTABLISH_INTRO to this circuit (KH of the last hop), unless
    /// the circuit has closed.
    pub(crate) fn binding(&self) -> Option<Binding> {
        self.driver.with(|state| state.engine.binding(self.key))
    }

    /// Send the last relay an ESTABLISH_INTRO with this data, and wait for INTRO_ESTABLISHED.
    pub(crate) async fn establish(&self, data: &[u8]) -> Result<(), NativeError> {
        self.driver.with(|state| state.engine.establish(self.key, data))?;
        self.wait_for_answer().await.map_err(NativeError::Closed)
    }

    /// Wait for the bodies of the last relay's next messages; `None` once the circuit has closed.
    pub(crate) async fn next_relay_messages(&self) -> Option<Vec<Vec<u8>>> {
        let next = |events: &mut CircuitEvents| {
            if events.relay_messages.is_empty() {
                events.closed.map(|_| None)
            } else {
                Some(Some(std::mem::take(&mut events.relay_messages)))
            }
        };
        self.inbox.wait_for(next).await
    }

    /// Add the virtual hop with the `keys` of the client's handshake, and send RENDEZVOUS1 with the
    /// client's `cookie` and our handshake `answer`. `streams_max` limits the client's streams,
    /// and `on_refusal` counts those beyond it.
    ///
    /// # Errors
    /// If the circuit has closed.
    pub fn join_client(
        &self,
        (cookie, answer, keys): (&[u8; 20], &[u8; 64], &[u8; 128]),
        params: &NetParameters,
        congestion_control: bool,
        (streams_max, on_refusal): (u32, RefusalCounter),
        arrival: ClientArrival,
    ) -> Result<(), NativeError> {
        self.inbox.events.lock().on_refusal = Some(on_refusal);
        let parameters = relays::parameters(params, congestion_control, self.is_direct);
        let client = Rendezvous { cookie, answer, keys, parameters, streams_max, arrival };
        Ok(self
            .driver
            .with(|state| state.engine.join_client(self.key, &client, time::cached_now()))?)
    }

    /// Wait for the next stream that the client begins; `None` once the circuit has closed.
    pub async fn next_stream(self: &Arc<Self>) -> Option<NativeStream> {
        let next = |events: &mut CircuitEvents| match events.closed {
            Some(_) => Some(None),
            None => events.new_streams.pop_front().map(Some),
        };
        let (key, port) = self.inbox.wait_for(next).await?;
        Some(NativeStream { circuit: Arc::clone(self), key, port, is_ended: false })
    }

    /// Returns how many of our cells the client has acknowledged with SENDMEs, and how many are
    /// still unacknowledged.
    pub fn delivery(&self) -> super::Delivery {
        self.driver.with(|state| state.engine.delivery(self.key))
    }

    /// Tells an overloaded link, until the time `until`, whether to serve this circuit first or
    /// last.
    pub fn set_preference(&self, preference: CircuitPreference, until: Instant) {
        self.driver.with(|state| {
            state.engine.set_preference(self.key, preference, until, time::cached_now());
        });
    }

    /// Wait until the circuit has closed. The future does not keep it open.
    pub fn closed(&self) -> impl Future<Output = CloseCause> + Send + use<> {
        let inbox = Arc::clone(&self.inbox);
        async move { inbox.wait_on(&inbox.closed, |events| events.closed).await }
    }

    /// Close the circuit, with its streams.
    pub fn close(&self) {
        self.driver.with(|state| state.engine.close(self.key));
    }
}

impl Drop for NativeCircuit {
    fn drop(&mut self) {
        let new_streams = std::mem::take(&mut self.inbox.events.lock().new_streams);
        self.driver.with(|state| {
            state.engine.close(self.key);
            for (stream, _) in new_streams {
                state.engine.end(stream, reason::MISC, time::cached_now());
            }
        });
    }
}

impl NativeStream {
    /// The port that the client has asked for.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The stream's circuit.
    pub fn circuit(&self) -> &NativeCircuit {
        &self.circuit
    }

    /// Send CONNECTED to the client.
    ///
    /// # Errors
    /// If the circuit has closed.
    pub fn accept(&self) -> io::Result<()> {
        let accepted =
            self.circuit.driver.with(|state| state.engine.accept(self.key, time::cached_now()));
        accepted.map_err(to_io_error)
    }

    /// Queue an END with this `reason` behind the bytes already written.
    pub fn end(&mut self, reason: u8) {
        if !std::mem::replace(&mut self.is_ended, true) {
            let _waiters = self.circuit.driver.with(|state| {
                state.engine.end(self.key, reason, time::cached_now());
                [StreamSide::Reader, StreamSide::Writer]
                    .map(|side| state.waiter(self.key, side).take())
            });
        }
    }

    /// Write without a copy: the circuit may keep a reference to `bytes` until they are sent.
    pub fn poll_write_shared(
        &self,
        cx: &mut Context<'_>,
        bytes: &Bytes,
    ) -> Poll<io::Result<usize>> {
        self.poll_io(StreamSide::Writer, cx, |state| {
            state.engine.write_shared(self.key, bytes, time::cached_now())
        })
    }

    /// Take all unread bytes without a copy; `None` if the caller has to use `poll_read` instead.
    pub fn take_unread(&self) -> Option<Vec<u8>> {
        self.circuit.driver.with(|state| state.engine.take_unread(self.key, time::cached_now()))
    }

    fn poll_io(
        &self,
        side: StreamSide,
        cx: &mut Context<'_>,
        call: impl FnOnce(&mut DrivenEngine) -> Result<usize, StreamError>,
    ) -> Poll<io::Result<usize>> {
        self.poll_engine(side, cx, call).map_err(to_io_error)
    }

    /// Run `call`, which reads or writes the stream. If the stream is blocked, register the task as
    /// the waiter of this `side`, and return `Pending`.
    pub(super) fn poll_engine<T>(
        &self,
        side: StreamSide,
        cx: &mut Context<'_>,
        call: impl FnOnce(&mut DrivenEngine) -> Result<T, StreamError>,
    ) -> Poll<Result<T, StreamError>> {
        self.circuit.driver.with(|state| match call(state) {
            Err(StreamError::Blocked) => {
                let waiter = state.waiter(self.key, side);
                if !waiter.as_ref().is_some_and(|waiter| waiter.will_wake(cx.waker())) {
                    *waiter = Some(cx.waker().clone());
                }
                Poll::Pending
            }
            done => Poll::Ready(done),
        })
    }
}

/// Convert the error of an ended stream to an `io::Error` that wraps it.
fn to_io_error(end: StreamError) -> io::Error {
    let kind = match end {
        StreamError::Ended(_) => io::ErrorKind::ConnectionReset,
        StreamError::Closed(_) | StreamError::Blocked => io::ErrorKind::NotConnected,
    };
    io::Error::new(kind, end)
}

impl Drop for NativeStream {
    fn drop(&mut self) {
        self.end(reason::MISC);
    }
}

impl AsyncRead for NativeStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_io(StreamSide::Reader, cx, |state| {
            state.engine.read(self.key, buffer, time::cached_now())
        })
    }
}

impl AsyncWrite for NativeStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_io(StreamSide::Writer, cx, |state| {
            state.engine.write(self.key, bytes, time::cached_now())
        })
    }

    /// Does nothing: the engine sends written bytes with the link's next batch of cells.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Queues an END with the reason DONE. Fails instead if the client has ended the stream first;
    /// the client's last bytes can then still be read.
    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.is_ended {
            std::task::ready!(self.as_mut().poll_write(cx, &[]))?;
            self.end(reason::DONE);
        }
        Poll::Ready(Ok(()))
    }
}
