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
//! **Idle timeout.** A stream is idle while neither socket accepts or delivers bytes. A whole
//! answer may be in the kernel's send buffer while the client reads slowly, and a reset would
//! discard it. So when the timeout expires, that buffer is checked ([`KernelSocket::unsent`]). At
//! the first expiry, the timeout restarts if the buffer holds any bytes. At each further expiry, it
//! restarts only if the buffer has shrunk.

use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustbalance_runtime::kernel_socket::KernelSocket;
use socket2::SockRef;

use crate::buffers::Buffer;
use crate::circuit::Circuit;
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
}

/// The state of one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ForwardPhase {
    Open,
    /// The source has sent its last byte, or the sink (the backend) accepts no more bytes.
    Closed,
}

/// One direction of a stream.
struct ForwardDirection {
    phase: ForwardPhase,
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
    /// Creates a direction that sends the bytes in `held` first.
    fn new(held: Option<Buffer>) -> ForwardDirection {
        ForwardDirection {
            phase: ForwardPhase::Open,
            held,
            pipe: None,
            full_in_a_row: 0,
            never_splice: false,
            has_sent: false,
        }
    }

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
            if self.phase == ForwardPhase::Closed {
                return Poll::Ready(Ok(()));
            }
            if let Some(held) = &mut self.held {
                match ready!(sink.poll_send(cx, held.unwritten())) {
                    // `advance` returns whether bytes remain.
                    Ok(sent) if held.advance(sent) => {}
                    Ok(_) => self.held = None,
                    Err(_) => return Poll::Ready(Err(Side::Sink)),
                }
                self.has_sent = true;
                continue;
            }
            if let Some(lent) = &mut self.pipe
                && let Some(pipe) = lent.pipe()
                && lent.filled_bytes > 0
            {
                match ready!(sink.poll_splice_out(cx, pipe, lent.filled_bytes)) {
                    Ok(sent) => {
                        lent.filled_bytes = lent.filled_bytes.saturating_sub(sent);
                        let is_low_volume = self.full_in_a_row < limits::SPLICE_AFTER_FULL_BUFFERS;
                        if lent.filled_bytes == 0 && is_low_volume {
                            // The volume has dropped: release the pipe for other streams.
                            self.pipe = None;
                        }
                    }
                    Err(_) => return Poll::Ready(Err(Side::Sink)),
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
                    self.phase = ForwardPhase::Closed;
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
        let Some(spliced) =
            self.pipe.as_ref().and_then(LentPipe::pipe).map(|pipe| source.poll_splice_in(cx, pipe))
        else {
            // No pipe is free: try again after the next run of full buffers.
            self.full_in_a_row = 0;
            return Poll::Ready(Ok(None));
        };
        match &spliced {
            Poll::Ready(Ok(length)) => {
                self.pipe.iter_mut().for_each(|lent| lent.filled_bytes = *length);
                if *length < limits::RELAY_BUFFER_BYTES {
                    self.full_in_a_row = 0;
                }
            }
            Poll::Ready(Err(error)) if error.raw_os_error() == Some(libc::EINVAL) => {
                self.pipe = None;
                self.never_splice = true;
                return Poll::Ready(Ok(None));
            }
            _ => {}
        }
        // Release the pipe if it has received no bytes.
        if !matches!(&spliced, Poll::Ready(Ok(1..))) {
            self.pipe = None;
        }
        spliced.map(|result| result.map(Some).map_err(|_| Side::Source))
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
        inward: ForwardDirection::new(preface),
        outward: ForwardDirection::new(None),
        meter,
        timeouts,
        is_half_closed: false,
        idle: timeouts.idle.map(IdleTimer::new),
        unsent: None,
        closes_circuit: false,
    };
    let outcome = std::future::poll_fn(|cx| forward.poll(cx)).await;
    // Reset the sockets, so that a truncated answer or upload does not look complete.
    if outcome != StreamOutcome::Done {
        for (direction, sink) in
            [(&forward.outward, &forward.client), (&forward.inward, &forward.backend)]
        {
            if direction.phase == ForwardPhase::Open {
                // A unix socket has no reset.
                let _ = SockRef::from(sink).set_linger(Some(Duration::ZERO));
            }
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
        let has_ended = self.outward.phase == ForwardPhase::Closed;
        let inward = self.inward.poll(cx, &self.client, &self.backend, &mut from_client, has_ended);
        // Even if the backend has closed its socket, its answer is read to the end.
        let has_ended = self.inward.phase == ForwardPhase::Closed;
        let outward = self.outward.poll(cx, &self.backend, &self.client, &mut to_client, has_ended);
        let metered = match (from_client, to_client) {
            (0, 0) => Ok(()),
            (from_client, 0) => self.meter.add_in(from_client),
            (0, to_client) => self.meter.add_out(to_client),
            (from_client, to_client) => {
                self.meter.add_in(from_client).and(self.meter.add_out(to_client))
            }
        };
        if let Err(GateRefusal { closes_circuit }) = metered {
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
            (Poll::Ready(Err(Side::Sink)), Poll::Pending) => {
                self.inward =
                    ForwardDirection { phase: ForwardPhase::Closed, ..ForwardDirection::new(None) };
            }
            _ => {}
        }
        // Clear both flags; a short-circuiting `||` would leave one set.
        let has_sent = [&mut self.inward, &mut self.outward]
            .map(|direction| std::mem::take(&mut direction.has_sent));
        self.poll_timer(cx, from_client + to_client > 0 || has_sent.contains(&true))
    }

    /// Ready when the stream has been idle for too long.
    fn poll_timer(&mut self, cx: &mut Context<'_>, has_transferred: bool) -> Poll<StreamOutcome> {
        let is_half_closed =
            (self.inward.phase, self.outward.phase) != (ForwardPhase::Open, ForwardPhase::Open);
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

/// Whether either socket has fewer unsent bytes than at the last check. At the first check
/// (`before` is `None`), whether either has any unsent bytes.
fn may_have_shrunk(before: Option<[usize; 2]>, now: [usize; 2]) -> bool {
    match before {
        Some(before) => before.iter().zip(now).any(|(before, now)| now < *before),
        None => now.iter().any(|bytes| *bytes > 0),
    }
}
