//! Relays a stream's bytes between a client and a backend. Each of the two directions reads from
//! its *source*, writes to its *sink*, and holds at most one buffer.
//!
//! ```text
//!            inward:  client.read -> buffer -> backend.write
//!   client                                                    backend
//!            outward: client.write <- buffer <- backend.read
//!
//!   phases of a direction:  Open --source ends--> Closing --sink is shut down--> Closed
//!                           Open --source fails--> Broken --bytes are flushed--> Closed
//! ```
//!
//! A direction reads only when it holds no buffer. So a slow sink costs one buffer and stops its
//! source, and an idle stream holds no buffer.
//!
//! On arti's circuits, the writer to the client collects bytes into cells. It is flushed when the
//! backend has no more bytes ready, not after each write.
//!
//! Bulk data can be relayed without a copy, by passing on the buffer in which it arrived. For that,
//! the backend's socket must be on the core's I/O ring (its io_uring or epoll driver). And the
//! client's circuit must run on RustBalance's own circuit code, not on arti's.
//!
//! **Half-close.** When the client ends the stream, the backend gets `shutdown(SHUT_WR)`, and the
//! backend's further bytes are delivered for as long as the client accepts them. Tor has no
//! half-close (an END ends both directions), so a Tor client accepts no more bytes.
//!
//! When the backend ends first, all bytes are flushed to the client and the stream ends, even if
//! the backend would still read. When a side fails, the bytes that it had sent are delivered first.
//!
//! `ending` decides what each side sees at the end, and has the timeouts.

use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustbalance_runtime::receive_buffer::ReceiveBuffer;
use rustbalance_runtime::unsent::undelivered_bytes;
use rustbalance_runtime::{net, ring};
use rustbalance_types::stream::{ClientStream, EndReason};
use tokio::io::{AsyncRead as TokioRead, AsyncWrite as TokioWrite, ReadBuf};

use crate::buffers::Buffer;
use crate::delivery::end_on_close;
use crate::ending::{Side, StreamBacklog, StreamEnding, StreamOutcome};
use crate::gate::GateRefusal;
use crate::idle::IdleTimeouts;
use crate::limits;
use crate::meter::Meter;

/// The reading half of a connection to a backend.
pub(crate) trait BackendRead: TokioRead + Unpin {
    /// Returns the socket if the core's I/O ring drives it. Bytes can then pass to and from the
    /// client without a copy.
    fn on_ring(&self) -> Option<&ring::Socket> {
        None
    }
}

impl BackendRead for net::ReadHalf {
    fn on_ring(&self) -> Option<&ring::Socket> {
        if let net::ReadHalf::Ring(socket) = self { Some(socket) } else { None }
    }
}

/// The writing half of a connection to a backend.
pub(crate) trait BackendWrite: TokioWrite + Unpin {
    /// Returns the kernel's socket, if the connection has one.
    fn socket(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

impl BackendWrite for net::WriteHalf {
    fn socket(&self) -> Option<BorrowedFd<'_>> {
        net::WriteHalf::socket(self)
    }
}

/// The state of one direction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Open,
    /// The source has ended; the sink is being shut down.
    Closing,
    /// The sink gets no orderly end; the bytes that the source had sent are being flushed.
    Broken,
    /// Nothing more to do.
    Closed,
}

/// One direction of a stream.
struct Direction {
    phase: Phase,
    /// Bytes that were read and not written yet; never empty.
    held: Option<Buffer>,
}

impl Direction {
    /// Record that `source` sends no more bytes for `sink`.
    fn note_source_done(&mut self, source: &Side, sink: &Side) {
        self.phase = if sink.may_end(source) { Phase::Closing } else { Phase::Broken };
    }

    /// Record that `length` of the held bytes were written.
    fn advance(&mut self, length: usize) {
        if self.held.as_mut().is_some_and(|held| !held.advance(length)) {
            self.held = None;
        }
    }
}

/// Both directions of one stream.
struct Relay<C, R, W> {
    client: C,
    backend_read: R,
    backend_write: W,
    meter: Meter,
    /// From the client to the backend.
    inward: Direction,
    /// From the backend to the client.
    outward: Direction,
    /// Whether the client's writer holds bytes that were not flushed.
    unflushed: bool,
    ending: StreamEnding,
    receive_buffer: ReceiveBuffer,
}

/// Carry bytes both ways until both sides are done. The backend gets `preface` (a PROXY header)
/// first.
pub(crate) fn relay(
    client: impl ClientStream,
    connection: net::Stream,
    preface: Option<Buffer>,
    meter: Meter,
    timeouts: IdleTimeouts,
) -> impl Future<Output = StreamOutcome> {
    run(client, connection.into_split(), preface, meter, timeouts)
}

/// [`relay`], for any halves of a connection.
pub(crate) async fn run(
    client: impl ClientStream,
    (backend_read, backend_write): (impl BackendRead, impl BackendWrite),
    preface: Option<Buffer>,
    meter: Meter,
    timeouts: IdleTimeouts,
) -> StreamOutcome {
    let mut relay = Relay {
        ending: StreamEnding::new(backend_write.socket(), timeouts),
        client,
        backend_read,
        backend_write,
        meter,
        inward: Direction { phase: Phase::Open, held: preface },
        outward: Direction { phase: Phase::Open, held: None },
        unflushed: false,
        receive_buffer: ReceiveBuffer::default(),
    };
    let ended = std::future::poll_fn(|cx| relay.poll(cx)).await;
    // A limit that these bytes exceed applies to the circuit's next bytes. Cutting this stream
    // would gain nothing, and could destroy its request.
    if ended.is_ok() {
        let _ = relay.count_read_ahead();
    }
    match ended {
        Ok(StreamOutcome::Idle | StreamOutcome::Left) => relay.client.abort(EndReason::Timeout),
        Ok(StreamOutcome::BackendDied) => relay.client.abort(EndReason::ConnReset),
        Ok(_) => drop(relay.client),
        Err(GateRefusal { closes_circuit: true }) => relay.client.close_circuit(),
        Err(_) => relay.client.abort(EndReason::ResourceLimit),
    }
    let outcome = ended.unwrap_or(StreamOutcome::OverLimit);
    let backend = relay.backend_write.socket();
    let cut = relay.ending.finish(outcome, backend).await;
    relay.meter.watch.note_end(cut);
    outcome
}

impl<C: ClientStream, R: BackendRead, W: BackendWrite> Relay<C, R, W> {
    /// Relay bytes in both directions; ready when the stream has ended, or exceeds a limit.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<StreamOutcome, GateRefusal>> {
        self.meter.check_permit(cx)?;
        let is_inward_done = self.poll_inward(cx)?.is_ready();
        let is_outward_done = self.poll_outward(cx)?.is_ready();
        let StreamEnding { client, backend, .. } = &self.ending;
        let has_answer_stopped = self.ending.is_discarding_over() && !is_outward_done;
        if is_inward_done && (client.has_failed() || has_answer_stopped) {
            return Poll::Ready(Ok(StreamOutcome::ClientGone));
        }
        if is_outward_done && backend.has_failed() && !client.refuses() {
            return Poll::Ready(Ok(StreamOutcome::BackendDied));
        }
        // When the backend has ended, we have sent END and the stream is done. The exception is a
        // client whose own END came first: the backend must still get the bytes before that END.
        let is_half_closed = !client.is_open();
        if is_outward_done && (is_inward_done || !is_half_closed) {
            if !is_inward_done && has_unsent(&self.inward, &mut self.backend_write, cx) {
                self.ending.backend.note_missed_bytes();
            }
            return Poll::Ready(Ok(StreamOutcome::Done));
        }
        let has_waiting_bytes = self.inward.held.is_some() || (is_half_closed && !is_inward_done);
        let backlog = || {
            let in_kernel = self.backend_write.socket().map_or(0, undelivered_bytes);
            StreamBacklog {
                upload_bytes: in_kernel + usize::from(has_waiting_bytes),
                answer_bytes: 0,
            }
        };
        self.ending.poll_timeout(cx, is_half_closed, backlog).map(Ok)
    }

    /// Count bytes of the backend that are dropped because the client has left.
    fn count_discarded(&mut self, bytes: usize) -> Result<(), GateRefusal> {
        if bytes == 0 {
            return Ok(());
        }
        self.ending.note_discarded(bytes);
        self.client.note_discarded(bytes);
        self.meter.add_discarded(bytes)
    }

    /// At the stream's end, count the bytes that the ring has received for a client that has left.
    fn count_read_ahead(&mut self) -> Result<(), GateRefusal> {
        let socket = self.backend_read.on_ring().filter(|_| self.ending.client.refuses());
        self.count_discarded(socket.map_or(0, ring::Socket::unread_bytes))
    }

    /// Carry bytes from the client to the backend.
    fn poll_inward(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), GateRefusal>> {
        for _ in 0..limits::RELAY_TURNS_MAX {
            let backend = Pin::new(&mut self.backend_write);
            match (self.inward.phase, &self.inward.held) {
                (Phase::Closed, _) => return Poll::Ready(Ok(())),
                (Phase::Closing | Phase::Broken, _) => {
                    // A failed shutdown of a connection whose bytes were all sent loses nothing.
                    if let Err(error) = ready!(backend.poll_flush(cx)) {
                        self.note_backend_refuses(&error);
                    } else if self.inward.phase == Phase::Closing {
                        let _ = ready!(Pin::new(&mut self.backend_write).poll_shutdown(cx));
                        self.backend_write.socket().into_iter().for_each(end_on_close);
                    }
                    self.inward.phase = Phase::Closed;
                }
                (Phase::Open, Some(held)) => {
                    match nonzero(ready!(backend.poll_write(cx, held.unwritten()))) {
                        Ok(written) => {
                            self.inward.advance(written);
                            self.ending.note_uploaded(written);
                        }
                        Err(error) => self.note_backend_refuses(&error),
                    }
                }
                (Phase::Open, None) => ready!(self.poll_read_client(cx))?,
            }
        }
        // More bytes are ready: yield to the other streams of this core first.
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Handle a failed write to the backend. Its answer is still relayed.
    fn note_backend_refuses(&mut self, error: &io::Error) {
        self.ending.backend.note_write_error(error);
        self.inward.held = None;
    }

    /// Pass the buffer with the client's unread bytes to the backend's socket without a copy, if
    /// both sides support that. Returns whether a buffer was passed.
    fn hand_over_unread(&mut self) -> Result<bool, GateRefusal> {
        let socket = self.backend_read.on_ring().filter(|socket| socket.has_room());
        let Some(socket) = socket else { return Ok(false) };
        let Some(unread) = self.client.take_unread() else { return Ok(false) };
        let whole = 0..unread.len();
        self.meter.add_in(whole.len())?;
        socket.send_parts(unread, std::slice::from_ref(&whole));
        self.ending.note_uploaded(whole.len());
        Ok(true)
    }

    fn poll_read_client(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), GateRefusal>> {
        if self.hand_over_unread()? {
            return Poll::Ready(Ok(()));
        }
        let mut buffer = Buffer::take();
        match ready!(Pin::new(&mut self.client).poll_read(cx, buffer.room())) {
            Ok(0) => {
                self.ending.client.note_end_of_file();
                // An empty write tells a client that has left from one that waits for the answer.
                if let Poll::Ready(Err(error)) = Pin::new(&mut self.client).poll_write(cx, &[]) {
                    self.note_client_left(&error)?;
                }
            }
            Ok(length) => {
                self.meter.add_in(length)?;
                self.ending.note_progress();
                if !self.ending.backend.refuses() {
                    self.inward.held = Some(buffer.filled(length));
                }
                return Poll::Ready(Ok(()));
            }
            Err(error) => {
                self.ending.client.note_read_error();
                self.note_client_left(&error)?;
            }
        }
        self.inward.note_source_done(&self.ending.client, &self.ending.backend);
        Poll::Ready(Ok(()))
    }

    /// Carry bytes from the backend to the client.
    fn poll_outward(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), GateRefusal>> {
        for _ in 0..limits::RELAY_TURNS_MAX {
            match self.outward.phase {
                Phase::Closed => return Poll::Ready(Ok(())),
                Phase::Closing if !self.ending.client.refuses() => {
                    let closed = ready!(Pin::new(&mut self.client).poll_close(cx));
                    self.outward.phase = Phase::Closed;
                    closed.or_else(|error| self.note_client_left(&error))?;
                }
                Phase::Closing | Phase::Broken => {
                    ready!(self.poll_flush_client(cx))?;
                    self.outward.phase = Phase::Closed;
                }
                // The inward direction or the timeout wakes the task.
                Phase::Open if self.ending.is_discarding_over() => return Poll::Pending,
                Phase::Open => {
                    if let Some(written) = self.write_client(cx) {
                        self.handle_client_write(ready!(written))?;
                    } else if self.poll_read_backend(cx)?.is_pending() {
                        ready!(self.poll_flush_client(cx))?;
                        return Poll::Pending;
                    }
                }
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    fn poll_read_backend(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), GateRefusal>> {
        let mut buffer = Buffer::take();
        let mut room = ReadBuf::new(buffer.room());
        let read = ready!(Pin::new(&mut self.backend_read).poll_read(cx, &mut room));
        match read.map(|()| room.filled().len()) {
            Ok(0) => {
                // The ring reports a failed send only to the next call, and it may have been a
                // reset that has failed it.
                if let Some(socket) = self.backend_read.on_ring()
                    && let Poll::Ready(Err(error)) = socket.poll_sent(cx)
                {
                    self.note_backend_refuses(&error);
                    cx.waker().wake_by_ref();
                }
                self.ending.backend.note_end_of_file();
            }
            Ok(length) if self.ending.client.refuses() => {
                return Poll::Ready(self.count_discarded(length));
            }
            Ok(length) => {
                self.outward.held = Some(buffer.filled(length));
                return Poll::Ready(Ok(()));
            }
            Err(_) => self.ending.backend.note_read_error(),
        }
        self.meter.watch.note_backend_done(&self.ending.client);
        self.outward.note_source_done(&self.ending.backend, &self.ending.client);
        Poll::Ready(Ok(()))
    }

    /// Write some of the bytes that wait for the client; `None` if no bytes wait.
    fn write_client(&mut self, cx: &mut Context<'_>) -> Option<Poll<io::Result<usize>>> {
        let client = &mut self.client;
        if let Some(held) = &self.outward.held {
            return Some(Pin::new(client).poll_write(cx, held.unwritten()));
        }
        let socket = self.backend_read.on_ring().filter(|_| !self.ending.client.refuses())?;
        // Take the bytes straight from the socket's receive buffer: by reference if possible,
        // otherwise as a copy.
        let shared = socket.share_received(|bytes| client.poll_write_shared(cx, bytes));
        shared.or_else(|| socket.write_received(|bytes| Pin::new(client).poll_write(cx, bytes)))
    }

    /// Handle the result of a write to the client.
    fn handle_client_write(&mut self, written: io::Result<usize>) -> Result<(), GateRefusal> {
        let written = match nonzero(written) {
            Ok(written) => written,
            Err(error) => return self.note_client_left(&error),
        };
        self.meter.add_out(written)?;
        self.ending.note_progress();
        self.outward.advance(written);
        self.unflushed = true;
        if let Some(socket) = self.backend_read.on_ring() {
            self.receive_buffer.note_taken(socket.as_fd(), written);
        }
        Ok(())
    }

    /// Flush the client's writer, so that a partly filled cell is sent.
    fn poll_flush_client(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), GateRefusal>> {
        if self.unflushed {
            let flushed = ready!(Pin::new(&mut self.client).poll_flush(cx));
            self.unflushed = false;
            flushed.or_else(|error| self.note_client_left(&error))?;
        }
        Poll::Ready(Ok(()))
    }

    /// Handle a failed read or write: the client has ended the stream, or its circuit is gone.
    fn note_client_left(&mut self, error: &io::Error) -> Result<(), GateRefusal> {
        self.unflushed = false;
        self.ending.client.note_write_error(error);
        let dropped = self.outward.held.take().map_or(0, |held| held.unwritten().len());
        self.count_discarded(dropped)
    }
}

/// Whether bytes of the `inward` direction have not reached the kernel yet.
fn has_unsent(inward: &Direction, backend: &mut impl BackendWrite, cx: &mut Context<'_>) -> bool {
    inward.held.is_some() || Pin::new(backend).poll_flush(cx).is_pending()
}

/// Turns a write that took no bytes into an error.
fn nonzero(written: io::Result<usize>) -> io::Result<usize> {
    match written {
        Ok(0) => Err(io::ErrorKind::WriteZero.into()),
        written => written,
    }
}
