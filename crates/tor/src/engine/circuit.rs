//! A circuit of the engine and its streams, for tasks on the engine's core.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake};

use bytes::Bytes;
use futures::io::{AsyncRead, AsyncWrite};
use rustbalance_circuit::handshake::Binding;
use rustbalance_circuit::message::reason;
use rustbalance_circuit::{
    BuildError, CircuitKey, CloseCause, Event, Hop, Rendezvous, StreamError, StreamKey,
};
use rustbalance_runtime::time;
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
}

#[derive(Default)]
struct CircuitEvents {
    /// Whether the last CREATE2, EXTEND2 or ESTABLISH_INTRO has its answer.
    is_answered: bool,
    /// The body of each INTRODUCE2 from the engine's last poll. The point's task takes them all.
    introductions: Vec<Vec<u8>>,
    /// Streams that no task has taken, with their ports.
    begun: VecDeque<(StreamKey, u16)>,
    closed: Option<CloseCause>,
}

/// A circuit. Dropping it closes it.
pub struct NativeCircuit {
    driver: Arc<EngineDriver>,
    key: CircuitKey,
    inbox: Arc<CircuitInbox>,
    /// Keeps its link open.
    pub(super) link: Arc<HeldLink>,
    /// Counts the circuit as open, once it has its last relay.
    pub(crate) counted: Option<CountedCircuit>,
    /// Whether the circuit has only one hop.
    pub(super) is_direct: bool,
}

/// A client's stream. Dropping it aborts it, unless it was closed.
pub struct NativeStream {
    /// The stream keeps its circuit open.
    circuit: Arc<NativeCircuit>,
    key: StreamKey,
    port: u16,
    /// Whether its END is queued.
    is_ended: bool,
}

impl CircuitInbox {
    fn events(&self) -> MutexGuard<'_, CircuitEvents> {
        self.events.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn note(&self, event: Event) {
        let mut events = self.events();
        match event {
            Event::Extended(_) | Event::Established(_) => events.is_answered = true,
            Event::Begin { stream, port, .. } => events.begun.push_back((stream, port)),
            Event::Closed(_, cause) => events.closed = Some(cause),
            Event::Refused(_) | Event::Readable(_) | Event::Writable(_) => {}
        }
    }

    pub(super) fn note_introduction(&self, data: Vec<u8>) {
        self.events().introductions.push(data);
    }

    /// Wait until `found` returns `Some` for the events.
    async fn until<T>(&self, found: impl Fn(&mut CircuitEvents) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = found(&mut self.events()) {
                return found;
            }
            changed.await;
        }
    }
}

impl Wake for CircuitInbox {
    fn wake(self: Arc<Self>) {
        self.changed.notify_waiters();
    }
}

impl NativeCircuit {
    /// Send a CREATE2 to the relay of a link.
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

    pub(super) fn extend(&self, hop: &Hop) -> Result<(), BuildError> {
        self.driver.with(|state| state.engine.extend(self.key, hop))
    }

    /// Wait for the answer to the last CREATE2, EXTEND2 or ESTABLISH_INTRO.
    pub(super) async fn answered(&self) -> Result<(), CloseCause> {
        let answer = |events: &mut CircuitEvents| match events.closed {
            Some(cause) => Some(Err(cause)),
            None => std::mem::take(&mut events.is_answered).then_some(Ok(())),
        };
        self.inbox.until(answer).await
    }

    pub(crate) fn is_open(&self) -> bool {
        self.inbox.events().closed.is_none()
    }

    /// Returns arti's end of the circuit's link.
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
        self.answered().await.map_err(NativeError::Closed)
    }

    /// Wait for the bodies of the next INTRODUCE2 messages; `None` once the circuit has closed.
    pub(crate) async fn next_introductions(&self) -> Option<Vec<Vec<u8>>> {
        let next = |events: &mut CircuitEvents| match events.introductions.is_empty() {
            true => events.closed.map(|_| None),
            false => Some(Some(std::mem::take(&mut events.introductions))),
        };
        self.inbox.until(next).await
    }

    /// Add the virtual hop with the `keys` of the client's handshake, and send RENDEZVOUS1 with the
    /// client's `cookie` and our handshake `answer`.
    ///
    /// # Errors
    /// If the circuit has closed.
    pub fn meet(
        &self,
        (cookie, answer, keys): (&[u8; 20], &[u8; 64], &[u8; 128]),
        params: &NetParameters,
        congestion_control: bool,
        streams_max: u32,
    ) -> Result<(), NativeError> {
        let parameters = relays::parameters(params, congestion_control, self.is_direct);
        let client = Rendezvous { cookie, answer, keys, parameters, streams_max };
        Ok(self.driver.with(|state| state.engine.join_client(self.key, &client, time::now()))?)
    }

    /// Wait for the next stream that the client begins; `None` once the circuit has closed.
    pub async fn next_stream(self: &Arc<Self>) -> Option<NativeStream> {
        let next = |events: &mut CircuitEvents| match events.closed {
            Some(_) => Some(None),
            None => events.begun.pop_front().map(Some),
        };
        let (key, port) = self.inbox.until(next).await?;
        Some(NativeStream { circuit: Arc::clone(self), key, port, is_ended: false })
    }

    /// Returns the counts of acknowledged and waiting cells for the client.
    pub fn delivery(&self) -> super::Delivery {
        self.driver.with(|state| state.engine.delivery(self.key))
    }

    /// Wait until the circuit has closed. The future does not keep it open.
    pub fn closed(&self) -> impl Future<Output = CloseCause> + Send + use<> {
        let inbox = Arc::clone(&self.inbox);
        async move { inbox.until(|events| events.closed).await }
    }

    /// Close the circuit, with its streams.
    pub fn close(&self) {
        self.driver.with(|state| state.engine.close(self.key));
    }
}

impl Drop for NativeCircuit {
    fn drop(&mut self) {
        let begun = std::mem::take(&mut self.inbox.events().begun);
        self.driver.with(|state| {
            state.engine.close(self.key);
            for (stream, _) in begun {
                state.engine.end(stream, reason::MISC, time::now());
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
        self.circuit.driver.with(|state| state.engine.accept(self.key, time::now())).map_err(error)
    }

    /// Queue an END with this `reason` behind the bytes already written.
    pub fn end(&mut self, reason: u8) {
        if !std::mem::replace(&mut self.is_ended, true) {
            let _waiters = self.circuit.driver.with(|state| {
                state.engine.end(self.key, reason, time::now());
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
        self.poll(StreamSide::Writer, cx, |state| {
            state.engine.write_shared(self.key, bytes, time::now())
        })
    }

    /// Take all unread bytes without a copy; `None` if the caller has to use `poll_read` instead.
    pub fn take_unread(&self) -> Option<Vec<u8>> {
        self.circuit.driver.with(|state| state.engine.take_unread(self.key, time::now()))
    }

    /// Read or write; if the stream has to wait, the task is woken when it can go on.
    fn poll(
        &self,
        side: StreamSide,
        cx: &mut Context<'_>,
        call: impl FnOnce(&mut DrivenEngine) -> Result<usize, StreamError>,
    ) -> Poll<io::Result<usize>> {
        self.circuit.driver.with(|state| match call(state) {
            Err(StreamError::Blocked) => {
                let waiter = state.waiter(self.key, side);
                if !waiter.as_ref().is_some_and(|waiter| waiter.will_wake(cx.waker())) {
                    *waiter = Some(cx.waker().clone());
                }
                Poll::Pending
            }
            done => Poll::Ready(done.map_err(error)),
        })
    }
}

/// Convert the error of an ended stream to an `io::Error` that wraps it.
fn error(end: StreamError) -> io::Error {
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
        room: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        self.poll(StreamSide::Reader, cx, |state| state.engine.read(self.key, room, time::now()))
    }
}

impl AsyncWrite for NativeStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll(StreamSide::Writer, cx, |state| state.engine.write(self.key, bytes, time::now()))
    }

    /// Does nothing: written bytes are sent with the next batch.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Fails if the client has ended the stream first; the client's last bytes can then still be
    /// read.
    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.is_ended {
            std::task::ready!(self.as_mut().poll_write(cx, &[]))?;
            self.end(reason::DONE);
        }
        Poll::Ready(Ok(()))
    }
}
