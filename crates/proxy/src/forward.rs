//! Carries bytes between two kernel sockets: that of a client which another program brought to one
//! of our listeners, and that of a backend.
//!
//! ```text
//!   low volume:   recv(2)   -> buffer -> send(2)
//!   high volume:  splice(2) -> pipe   -> splice(2)    (no copy to user space)
//! ```
//!
//! Each direction of a stream reads from one socket (its *source*) and writes to the other (its
//! *sink*). A direction begins by copying, and switches to splice(2) when it fills several buffers
//! in a row ([`limits::SPLICE_AFTER_FULL_BUFFERS`]). It returns to copying when fewer bytes arrive.
//! A stream borrows buffers and pipes only while they contain bytes, so an idle stream holds
//! neither.
//!
//! **Closing.** Each direction ends independently (`shutdown(SHUT_WR)` is passed on). After one
//! direction has ended, the other may be idle for at most the half-close timeout. A socket error, a
//! timeout or an exceeded limit ends both directions, and undelivered bytes are lost. The sink of
//! each direction that was still open is then reset, so that a truncated answer or upload does not
//! look complete.
//!
//! **A client that closes** after its last byte, and then refuses the answer, has left. The backend
//! is no longer read, and its connection closes when it has the whole request.
//!
//! **Idle timeout.** A stream is idle while neither socket accepts or delivers bytes. A whole
//! answer may be in the kernel's send buffer while the client reads slowly, and a reset would
//! discard it. So when the timeout expires, that buffer is checked ([`KernelSocket::unsent`]). At
//! the first expiry, the timeout restarts if the buffer holds any bytes. At each further expiry, it
//! restarts only if the buffer has shrunk.

use std::io;
use std::os::fd::AsFd as _;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustbalance_runtime::kernel_socket::KernelSocket;
use socket2::SockRef;

use crate::buffers::Buffer;
use crate::circuit::Circuit;
use crate::delivery::wait_for_delivery;
use crate::gate::GateRefusal;
use crate::idle::{IdleTimeouts, IdleTimer};
use crate::limits;
use crate::meter::Meter;
use crate::pipes::LentPipe;
use crate::stream::StreamOutcome;

/// The socket of a direction on which an error occurred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Source,
    Sink,
    /// The sink, whose peer had ended its own direction in good order (`EPIPE`).
    ClosedSink,
}

impl Side {
    fn of_send_error(error: io::Error) -> Side {
        if error.kind() == io::ErrorKind::BrokenPipe { Side::ClosedSink } else { Side::Sink }
    }
}

/// One direction of a stream.
#[derive(Default)]
struct ForwardDirection {
    /// Whether the source has sent its last byte, or the sink (the backend) accepts no more bytes.
    is_closed: bool,
    /// Bytes that were received and not sent yet; never empty.
    held: Option<Buffer>,
    /// A pipe with bytes in it, or about to be filled.
    pipe: Option<LentPipe>,
    /// How many consecutive receives filled their buffer.
    full_in_a_row: u8,
    /// Set once splice(2) has failed with `EINVAL`.
    never_splice: bool,
    /// Whether bytes were sent to the sink since the idle timer was last updated.
    has_sent: bool,
}

impl ForwardDirection {
    /// Forward bytes, and add the number read from `source` to `received_bytes`. Ready when the
    /// source has ended and the sink was shut down. If the other direction has ended already, the
    /// shutdown is skipped, because the connection closes right after.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        source: &KernelSocket,
        sink: &KernelSocket,
        received_bytes: &mut usize,
        has_other_ended: bool,
    ) -> Poll<Result<(), Side>> {
        for _ in 0..limits::RELAY_TURNS_MAX {
            if self.is_closed {
                return Poll::Ready(Ok(()));
            }
            if let Some(held) = &mut self.held {
                let sent =
                    ready!(sink.poll_send(cx, held.unwritten())).map_err(Side::of_send_error)?;
                let has_more = held.advance(sent);
                if !has_more {
                    self.held = None;
                }
                self.has_sent = true;
                continue;
            }
            if let Some(lent) = &mut self.pipe
                && let Some(pipe) = lent.pipe()
                && lent.filled_bytes > 0
            {
                let spliced = ready!(sink.poll_splice_out(cx, pipe, lent.filled_bytes));
                let sent = spliced.map_err(Side::of_send_error)?;
                lent.filled_bytes = lent.filled_bytes.saturating_sub(sent);
                let is_low_volume = self.full_in_a_row < limits::SPLICE_AFTER_FULL_BUFFERS;
                if lent.filled_bytes == 0 && is_low_volume {
                    // The volume has dropped: release the pipe for other streams.
                    self.pipe = None;
                }
                self.has_sent = true;
                continue;
            }
            let is_high_volume = self.full_in_a_row >= limits::SPLICE_AFTER_FULL_BUFFERS;
            let received = if is_high_volume && !self.never_splice {
                ready!(self.poll_splice_in(cx, source))?
            } else {
                Some(ready!(self.poll_receive(cx, source))?)
            };
            match received {
                Some(0) => {
                    if !has_other_ended {
                        // An error is ignored here, and noticed when the sink is read.
                        let _ = sink.shutdown_write();
                    }
                    self.is_closed = true;
                }
                Some(length) => *received_bytes += length,
                None => {}
            }
        }
        // More bytes are ready: yield to the other streams of this core first.
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Receive bytes into a buffer, and keep it in `held`. Returns their number; 0 at end of file.
    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        source: &KernelSocket,
    ) -> Poll<Result<usize, Side>> {
        let mut buffer = Buffer::take();
        let capacity = buffer.room().len();
        let received = ready!(source.poll_receive(cx, buffer.room()));
        let length = received.map_err(|_| Side::Source)?;
        self.full_in_a_row =
            if length == capacity { self.full_in_a_row.saturating_add(1) } else { 0 };
        if length > 0 {
            self.held = Some(buffer.filled(length));
        }
        Poll::Ready(Ok(length))
    }

    /// Splice received bytes into a pipe, and return their number. Returns `None` if splicing is
    /// not possible: the caller then copies.
    fn poll_splice_in(
        &mut self,
        cx: &mut Context<'_>,
        source: &KernelSocket,
    ) -> Poll<Result<Option<usize>, Side>> {
        if self.pipe.is_none() {
            self.pipe = LentPipe::take();
        }
        let Some(pipe) = self.pipe.as_ref().and_then(LentPipe::pipe) else {
            // No pipe is free: try again after the next run of full buffers.
            self.full_in_a_row = 0;
            return Poll::Ready(Ok(None));
        };
        let spliced = source.poll_splice_in(cx, pipe);
        match (&spliced, &mut self.pipe) {
            (Poll::Ready(Ok(length)), Some(lent)) if *length > 0 => lent.filled_bytes = *length,
            // Release the pipe if it has received no bytes.
            _ => self.pipe = None,
        }
        match ready!(spliced) {
            Ok(length) => {
                if length < limits::RELAY_BUFFER_BYTES {
                    self.full_in_a_row = 0;
                }
                Poll::Ready(Ok(Some(length)))
            }
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
                self.never_splice = true;
                Poll::Ready(Ok(None))
            }
            Err(_) => Poll::Ready(Err(Side::Source)),
        }
    }
}

/// Both directions of one stream.
struct Forward {
    client: KernelSocket,
    backend: KernelSocket,
    /// From the client to the backend.
    inward: ForwardDirection,
    /// From the backend to the client.
    outward: ForwardDirection,
    meter: Meter,
    timeouts: IdleTimeouts,
    /// Whether one direction has ended.
    is_half_closed: bool,
    /// Whether the client has closed after its last byte, and accepts no more.
    has_client_left: bool,
    /// Runs the idle timeout, or the half-close timeout once one direction has ended. `None` while
    /// no timeout applies.
    idle: Option<IdleTimer>,
    /// Unsent bytes of the client's and the backend's socket when the timeout last expired; `None`
    /// if bytes were forwarded since.
    unsent: Option<[usize; 2]>,
    /// Whether to close the circuit, because it has exceeded a limit.
    closes_circuit: bool,
}

/// Carry bytes both ways until both sides are done. The backend gets `preface` (a PROXY header)
/// first.
pub(crate) async fn forward(
    client: KernelSocket,
    circuit: &Circuit,
    backend: KernelSocket,
    preface: Option<Buffer>,
    meter: Meter,
    timeouts: IdleTimeouts,
) -> StreamOutcome {
    let mut forward = Forward {
        client,
        backend,
        inward: ForwardDirection { held: preface, ..ForwardDirection::default() },
        outward: ForwardDirection::default(),
        meter,
        timeouts,
        is_half_closed: false,
        has_client_left: false,
        idle: timeouts.idle.map(IdleTimer::new),
        unsent: None,
        closes_circuit: false,
    };
    let outcome = std::future::poll_fn(|cx| forward.poll(cx)).await;
    // Reset the sockets, so that a truncated answer or upload does not look complete.
    if outcome != StreamOutcome::Done {
        if !forward.outward.is_closed {
            reset(&forward.client);
        }
        let is_cut = if forward.inward.is_closed && outcome == StreamOutcome::ClientGone {
            !wait_for_delivery(forward.backend.as_fd(), timeouts.half_close).await
        } else {
            !forward.inward.is_closed
        };
        if is_cut {
            reset(&forward.backend);
        }
    }
    if forward.closes_circuit {
        circuit.close();
    }
    outcome
}

impl Forward {
    /// Forward bytes in both directions; ready when the stream has ended.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<StreamOutcome> {
        let mut from_client = 0;
        let mut to_client = 0;
        let has_ended = self.outward.is_closed;
        let inward = self.inward.poll(cx, &self.client, &self.backend, &mut from_client, has_ended);
        // Even if the backend has closed its socket, its answer is read to the end.
        let has_ended = self.inward.is_closed;
        let outward = if self.has_client_left {
            Poll::Pending
        } else {
            self.outward.poll(cx, &self.backend, &self.client, &mut to_client, has_ended)
        };
        let metered_in = if from_client > 0 { self.meter.add_in(from_client) } else { Ok(()) };
        let metered_out = if to_client > 0 { self.meter.add_out(to_client) } else { Ok(()) };
        if let Err(GateRefusal { closes_circuit }) = metered_in.and(metered_out) {
            self.closes_circuit = closes_circuit;
            return Poll::Ready(StreamOutcome::OverLimit);
        }
        match (inward, outward) {
            (Poll::Ready(Err(Side::Source)), _) | (_, Poll::Ready(Err(Side::Sink))) => {
                return Poll::Ready(StreamOutcome::ClientGone);
            }
            (_, Poll::Ready(Err(Side::Source))) => {
                return Poll::Ready(StreamOutcome::BackendDied);
            }
            (Poll::Ready(_), Poll::Ready(Ok(()))) => return Poll::Ready(StreamOutcome::Done),
            // The backend accepts no more bytes, but may still answer.
            (Poll::Ready(Err(Side::Sink | Side::ClosedSink)), _) => {
                self.inward = ForwardDirection { is_closed: true, ..ForwardDirection::default() };
            }
            _ => {}
        }
        if outward == Poll::Ready(Err(Side::ClosedSink)) {
            self.has_client_left = true;
            self.outward = ForwardDirection::default();
        }
        if self.has_client_left && self.inward.is_closed {
            return Poll::Ready(StreamOutcome::ClientGone);
        }
        let has_sent_in = std::mem::take(&mut self.inward.has_sent);
        let has_sent_out = std::mem::take(&mut self.outward.has_sent);
        self.poll_timer(cx, from_client + to_client > 0 || has_sent_in || has_sent_out)
    }

    /// Ready when the stream has been idle for too long.
    fn poll_timer(&mut self, cx: &mut Context<'_>, has_transferred: bool) -> Poll<StreamOutcome> {
        let is_half_closed =
            self.inward.is_closed || self.outward.is_closed || self.has_client_left;
        if is_half_closed && !self.is_half_closed {
            // The half-close timeout starts here.
            self.is_half_closed = true;
            self.idle = Some(IdleTimer::new(self.timeouts.half_close));
            self.unsent = None;
        }
        let Some(idle) = &mut self.idle else { return Poll::Pending };
        if has_transferred {
            idle.restart();
            self.unsent = None;
        }
        loop {
            ready!(idle.poll(cx));
            let now = [&self.client, &self.backend].map(KernelSocket::unsent);
            if !may_have_shrunk(self.unsent, now) {
                return Poll::Ready(StreamOutcome::Idle);
            }
            self.unsent = Some(now);
            idle.restart();
        }
    }
}

/// Makes the connection end with a reset when it is dropped.
pub(crate) fn reset(socket: &KernelSocket) {
    // A unix socket has no reset: its peer sees end of file.
    let _ = SockRef::from(socket).set_linger(Some(Duration::ZERO));
}

/// Whether either socket has fewer unsent bytes than at the last check. At the first check
/// (`before` is `None`), whether either has any unsent bytes.
fn may_have_shrunk(before: Option<[usize; 2]>, now: [usize; 2]) -> bool {
    match before {
        Some(before) => before.iter().zip(now).any(|(before, now)| now < *before),
        None => now.iter().any(|bytes| *bytes > 0),
    }
}
