//! Relays a stream's bytes between a client and a backend. Each of the two directions reads from
//! its *source*, writes to its *sink*, and holds at most one buffer.
//!
//! ```text
//!            inward:  client.read -> buffer -> backend.write
//!   client                                                    backend
//!            outward: client.write <- buffer <- backend.read
//!
//!   phases of a direction:  Open --source ends--> Closing --sink is shut down--> Closed
//!   outward only:           Open --backend fails--> Broken --bytes are flushed--> Closed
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
//! **A client has left** once a read from it or a write to it fails. Its earlier bytes may still be
//! unread then, and are delivered. The relay drops a little more of the backend's answer
//! ([`limits::DISCARDED_BYTES_MAX`]), which counts against the circuit's limits, and then stops
//! reading. The connection closes when the backend has the whole request. After the END, a backend
//! that neither takes bytes nor closes within `half_close_timeout` is disconnected.
//!
//! When the backend ends first, all bytes are flushed to the client and the stream ends, even if
//! the backend would still read.
//!
//! **A backend that resets** (`ECONNRESET`): the bytes that it had sent are delivered, and the
//! stream is aborted.
//!
//! **A stream that is idle for too long**, or exceeds a limit, is aborted, and its backend gets a
//! reset. So a truncated answer or upload does not look complete to a peer that reads until the
//! connection ends. (On arti's circuits every END has the same reason, so there a client can detect
//! a truncated download only by its length.)

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustbalance_runtime::{self as runtime, Sleep, net, ring};
use rustbalance_types::clock;
use rustbalance_types::stream::{ClientStream, EndReason};
use tokio::io::{AsyncRead as TokioRead, AsyncWrite as TokioWrite, ReadBuf};

use crate::buffers::Buffer;
use crate::delivery::wait_for_delivery;
use crate::gate::GateRefusal;
use crate::idle::{IdleTimeouts, IdleTimer};
use crate::limits;
use crate::meter::Meter;

/// How a stream ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamOutcome {
    /// The stream was refused before it opened.
    Refused(EndReason),
    /// Both sides are done.
    Done,
    /// The client reset the stream or left during a long answer, or its circuit closed.
    ClientGone,
    /// The backend broke the connection.
    BackendDied,
    /// The stream was idle for too long.
    Idle,
    /// The client ended the stream, and the backend then neither sent nor closed in time.
    Left,
    /// The stream's circuit exceeded its limit of bytes per second.
    OverLimit,
    /// The stream is open, and continues in a task of its own. No function returns this variant; it
    /// remains because it was released.
    Forwarded,
}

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

/// Which side failed.
enum FailedSide {
    Backend,
    /// Neither side: the circuit has exceeded a limit.
    Limit(GateRefusal),
}

/// The state of one direction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Open,
    /// The source has ended; the sink is being shut down.
    Closing,
    /// The source failed; the bytes that it had sent are being flushed.
    Broken,
    /// Nothing more to do.
    Closed,
}

/// One direction of a stream.
struct Direction {
    phase: Phase,
    /// Bytes that were read and not written yet; never empty.
    held: Option<Buffer>,
    /// Whether the sink accepts no more bytes. The source's further bytes are dropped.
    discards: bool,
}

impl Direction {
    /// A direction that has carried nothing yet.
    fn new() -> Direction {
        Direction { phase: Phase::Open, held: None, discards: false }
    }

    /// Record that the sink accepts no more bytes. Drops the held bytes, and returns their number.
    fn start_discarding(&mut self) -> usize {
        self.discards = true;
        self.held.take().map_or(0, |held| held.unwritten().len())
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
    /// Whether a read from the client has failed: it reset the stream, or its circuit is gone.
    has_client_failed: bool,
    /// How many more of the backend's bytes may be dropped after the client has left.
    discard_bytes_left: usize,
    timeouts: IdleTimeouts,
    /// The half-close timer. It is `None` until the client has ended the stream or accepts no more
    /// bytes. It restarts whenever the backend transfers bytes.
    half_close_timer: Option<Sleep>,
    /// The idle timer; `None` without an idle timeout.
    idle: Option<IdleTimer>,
}

/// Resets a backend's connection if its stream is cut, also by dropping the stream's task. An
/// orderly end would make a part of an upload look like the whole.
struct BackendEnd {
    write: net::WriteHalf,
    is_cut: bool,
}

impl Drop for BackendEnd {
    fn drop(&mut self) {
        if self.is_cut {
            self.write.reset_on_close();
        }
    }
}

/// Carry bytes both ways until both sides are done. The backend gets `preface` (a PROXY header)
/// first.
pub(crate) async fn relay(
    client: impl ClientStream,
    connection: net::Stream,
    preface: Option<Buffer>,
    meter: Meter,
    timeouts: IdleTimeouts,
) -> StreamOutcome {
    let (read, write) = connection.into_split();
    let mut end = BackendEnd { write, is_cut: true };
    let (outcome, (_read, _)) = run(client, (read, &mut end.write), preface, meter, timeouts).await;
    end.is_cut = match (outcome, end.write.socket()) {
        (StreamOutcome::ClientGone, Some(socket)) => {
            !wait_for_delivery(socket, timeouts.half_close).await
        }
        _ => matches!(outcome, StreamOutcome::Idle | StreamOutcome::OverLimit),
    };
    outcome
}

/// The body of [`relay`]. Returns the halves of the backend's connection; dropping them closes it.
pub(crate) async fn run<C, R, W>(
    client: C,
    (backend_read, backend_write): (R, W),
    preface: Option<Buffer>,
    meter: Meter,
    timeouts: IdleTimeouts,
) -> (StreamOutcome, (R, W))
where
    C: ClientStream,
    R: BackendRead,
    W: TokioWrite + Unpin,
{
    let mut relay = Relay {
        client,
        backend_read,
        backend_write,
        meter,
        inward: Direction { held: preface, ..Direction::new() },
        outward: Direction::new(),
        unflushed: false,
        has_client_failed: false,
        discard_bytes_left: limits::DISCARDED_BYTES_MAX,
        timeouts,
        half_close_timer: None,
        idle: timeouts.idle.map(IdleTimer::new),
    };
    let ended = std::future::poll_fn(|cx| relay.poll(cx)).await;
    // A limit that these bytes exceed applies to the circuit's next bytes. Cutting this stream
    // would gain nothing, and could destroy its request.
    if ended.is_ok() {
        let _ = relay.count_read_ahead();
    }
    let Relay { client, backend_read, backend_write, .. } = relay;
    let outcome = match ended {
        Ok(outcome @ (StreamOutcome::Idle | StreamOutcome::Left)) => {
            client.abort(EndReason::Timeout);
            outcome
        }
        Ok(outcome) => outcome,
        Err(FailedSide::Backend) => {
            client.abort(EndReason::ConnReset);
            StreamOutcome::BackendDied
        }
        Err(FailedSide::Limit(GateRefusal { closes_circuit })) => {
            if closes_circuit {
                client.close_circuit();
            } else {
                client.abort(EndReason::ResourceLimit);
            }
            StreamOutcome::OverLimit
        }
    };
    (outcome, (backend_read, backend_write))
}

impl<C, R, W> Relay<C, R, W>
where
    C: ClientStream,
    R: BackendRead,
    W: TokioWrite + Unpin,
{
    /// Relay bytes in both directions; ready when the stream has ended.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<StreamOutcome, FailedSide>> {
        let is_inward_done = self.poll_inward(cx)?.is_ready();
        let is_outward_done = self.poll_outward(cx)?.is_ready();
        let has_answer_stopped = self.is_discarding_over() && !is_outward_done;
        if is_inward_done && (self.has_client_failed || has_answer_stopped) {
            return Poll::Ready(Ok(StreamOutcome::ClientGone));
        }
        // When the backend has ended, we have sent END and the stream is done. The exception is a
        // client whose own END came first (`discards`): the backend must still get the bytes that
        // preceded that END.
        if is_outward_done && (is_inward_done || !self.outward.discards) {
            return Poll::Ready(Ok(StreamOutcome::Done));
        }
        if let Some(timer) = &mut self.half_close_timer {
            ready!(Pin::new(timer).poll(cx));
            return Poll::Ready(Ok(match self.inward.phase {
                // The backend has not accepted all of the client's bytes.
                Phase::Open | Phase::Closing => StreamOutcome::Idle,
                // The client accepts no more bytes, so it misses no part of the answer.
                _ if self.outward.discards => StreamOutcome::Done,
                _ => StreamOutcome::Left,
            }));
        }
        match &mut self.idle {
            Some(idle) => idle.poll(cx).map(|()| Ok(StreamOutcome::Idle)),
            None => Poll::Pending,
        }
    }

    /// Whether the client has left, and no more of the backend's bytes may be dropped.
    fn is_discarding_over(&self) -> bool {
        self.outward.discards && self.discard_bytes_left == 0
    }

    /// Count bytes of the backend that are dropped because the client has left.
    fn count_discarded(&mut self, bytes: usize) -> Result<(), FailedSide> {
        if bytes == 0 {
            return Ok(());
        }
        self.discard_bytes_left = self.discard_bytes_left.saturating_sub(bytes);
        self.client.note_discarded(bytes);
        self.meter.add_discarded(bytes).map_err(FailedSide::Limit)
    }

    /// At the stream's end, count the bytes that the ring has received for a client that has left.
    fn count_read_ahead(&mut self) -> Result<(), FailedSide> {
        let socket = self.backend_read.on_ring().filter(|_| self.outward.discards);
        self.count_discarded(socket.map_or(0, ring::Socket::unread_bytes))
    }

    /// Record that the backend has taken `bytes` of the client's.
    fn note_backend_took(&mut self, bytes: usize) {
        if self.outward.discards {
            self.discard_bytes_left += bytes;
        }
        self.restart_half_close_timer();
    }

    fn reset_idle_timer(&mut self) {
        if let Some(idle) = &mut self.idle {
            idle.restart();
        }
    }

    /// Restart the half-close timer, because the backend has transferred bytes.
    fn restart_half_close_timer(&mut self) {
        if let Some(timer) = &mut self.half_close_timer {
            timer.reset(clock::now() + self.timeouts.half_close);
        }
    }

    /// Carry bytes from the client to the backend.
    fn poll_inward(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), FailedSide>> {
        for _ in 0..limits::RELAY_TURNS_MAX {
            match self.inward.phase {
                Phase::Closed | Phase::Broken => return Poll::Ready(Ok(())),
                Phase::Closing => {
                    // Start the timer first: the shutdown may take long if the backend does not
                    // read.
                    if self.half_close_timer.is_none() {
                        self.half_close_timer = Some(runtime::sleep(self.timeouts.half_close));
                    }
                    // An error is ignored here, and noticed when the backend is read.
                    let _ = ready!(Pin::new(&mut self.backend_write).poll_shutdown(cx));
                    self.inward.phase = Phase::Closed;
                }
                Phase::Open => match &self.inward.held {
                    Some(held) => {
                        let write = Pin::new(&mut self.backend_write);
                        match ready!(write.poll_write(cx, held.unwritten())) {
                            // The backend has stopped reading. Its answer is still relayed.
                            Ok(0) | Err(_) => _ = self.inward.start_discarding(),
                            Ok(written) => {
                                self.inward.advance(written);
                                self.note_backend_took(written);
                            }
                        }
                    }
                    None => ready!(self.poll_read_client(cx))?,
                },
            }
        }
        // More bytes are ready: yield to the other streams of this core first.
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Pass the buffer with the client's unread bytes to the backend's socket without a copy, if
    /// both sides support that. Returns whether a buffer was passed.
    fn hand_over_unread(&mut self) -> Result<bool, FailedSide> {
        let socket = self.backend_read.on_ring().filter(|socket| socket.has_room());
        let Some(socket) = socket.filter(|_| !self.inward.discards) else { return Ok(false) };
        let Some(unread) = self.client.take_unread() else { return Ok(false) };
        let whole = 0..unread.len();
        self.meter.add_in(whole.len()).map_err(FailedSide::Limit)?;
        socket.send_parts(unread, std::slice::from_ref(&whole));
        self.reset_idle_timer();
        self.note_backend_took(whole.len());
        Ok(true)
    }

    fn poll_read_client(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), FailedSide>> {
        if self.hand_over_unread()? {
            return Poll::Ready(Ok(()));
        }
        let mut buffer = Buffer::take();
        match ready!(Pin::new(&mut self.client).poll_read(cx, buffer.room())) {
            Ok(0) => self.inward.phase = Phase::Closing,
            Ok(length) => {
                self.meter.add_in(length).map_err(FailedSide::Limit)?;
                self.reset_idle_timer();
                if !self.inward.discards {
                    self.inward.held = Some(buffer.filled(length));
                }
            }
            // The circuit is gone, or the client reset the stream.
            Err(_) => {
                self.has_client_failed = true;
                self.inward.phase = Phase::Closing;
                self.note_client_left()?;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Carry bytes from the backend to the client.
    fn poll_outward(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), FailedSide>> {
        for _ in 0..limits::RELAY_TURNS_MAX {
            match self.outward.phase {
                Phase::Closed => return Poll::Ready(Ok(())),
                // An END from us could look like the end of a whole answer.
                Phase::Closing if self.has_client_failed => self.outward.phase = Phase::Closed,
                Phase::Closing => {
                    let closed = ready!(Pin::new(&mut self.client).poll_close(cx));
                    self.outward.phase = Phase::Closed;
                    if closed.is_err() {
                        self.note_client_left()?;
                    }
                }
                Phase::Broken => {
                    ready!(self.poll_flush_client(cx))?;
                    self.outward.phase = Phase::Closed;
                    // A client that has already ended the stream needs no abort.
                    if self.half_close_timer.is_none() {
                        return Poll::Ready(Err(FailedSide::Backend));
                    }
                }
                // The inward direction or the half-close timer wakes the task.
                Phase::Open if self.is_discarding_over() => return Poll::Pending,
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

    fn poll_read_backend(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), FailedSide>> {
        let mut buffer = Buffer::take();
        let mut room = ReadBuf::new(buffer.room());
        let read: io::Result<()> =
            ready!(Pin::new(&mut self.backend_read).poll_read(cx, &mut room));
        let length = room.filled().len();
        match read {
            Ok(()) if length == 0 => self.outward.phase = Phase::Closing,
            Ok(()) if self.outward.discards => self.count_discarded(length)?,
            Ok(()) => self.outward.held = Some(buffer.filled(length)),
            Err(_) => self.outward.phase = Phase::Broken,
        }
        Poll::Ready(Ok(()))
    }

    /// Write some of the bytes that wait for the client; `None` if no bytes wait.
    fn write_client(&mut self, cx: &mut Context<'_>) -> Option<Poll<io::Result<usize>>> {
        let client = &mut self.client;
        if let Some(held) = &self.outward.held {
            return Some(Pin::new(client).poll_write(cx, held.unwritten()));
        }
        let socket = self.backend_read.on_ring().filter(|_| !self.outward.discards)?;
        // Take the bytes straight from the socket's receive buffer: by reference if possible,
        // otherwise as a copy.
        let shared = socket.share_received(|bytes| client.poll_write_shared(cx, bytes));
        shared.or_else(|| socket.write_received(|bytes| Pin::new(client).poll_write(cx, bytes)))
    }

    /// Handle the result of a write to the client.
    fn handle_client_write(&mut self, written: io::Result<usize>) -> Result<(), FailedSide> {
        match written {
            Ok(0) | Err(_) => self.note_client_left()?,
            Ok(written) => {
                self.meter.add_out(written).map_err(FailedSide::Limit)?;
                self.reset_idle_timer();
                self.outward.advance(written);
                self.unflushed = true;
                self.restart_half_close_timer();
            }
        }
        Ok(())
    }

    /// Flush the client's writer, so that a partly filled cell is sent.
    fn poll_flush_client(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), FailedSide>> {
        if self.unflushed {
            let flushed = ready!(Pin::new(&mut self.client).poll_flush(cx));
            self.unflushed = false;
            if flushed.is_err() {
                self.note_client_left()?;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Handle a failed read or write: the client has ended the stream, or its circuit is gone.
    fn note_client_left(&mut self) -> Result<(), FailedSide> {
        self.unflushed = false;
        if self.half_close_timer.is_none() {
            self.half_close_timer = Some(runtime::sleep(self.timeouts.half_close));
        }
        let dropped = self.outward.start_discarding();
        self.count_discarded(dropped)
    }
}
