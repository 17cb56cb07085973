//! Carries bytes between two kernel sockets: a client that came through a listener, and a backend.
//!
//! ```text
//!   little:  recv(2) -> buffer of the core -> send(2)      nothing is held between two rounds
//!   much:    splice(2) -> pipe of the core -> splice(2)    no copy to user space
//! ```
//!
//! A direction begins with copies and switches to splice(2) when it fills several buffers in a row
//! ([`limits::SPLICE_AFTER_FULL_BUFFERS`]); when fewer bytes come it goes back. The core lends
//! buffers and pipes, and a stream holds them only while bytes are in them: an idle pair holds
//! neither.
//!
//! **Ends.** Each direction ends by itself (`shutdown(SHUT_WR)` is passed on). Once one has, the
//! other one may be without bytes for `half_close` at most. A side that breaks off ends both
//! directions, and so do a timeout and a limit. Bytes that were not delivered by then are lost, and
//! a side whose peer has not ended is reset, so that half an answer, or half an upload, does not
//! look like a whole one.
//!
//! **Idle** is a stream of which neither socket takes or gives bytes. A whole answer may be in the
//! kernel's send buffer while the client reads slowly: when the time is over, that buffer is
//! checked ([`KernelSocket::unsent`]). If it holds bytes, the stream gets one more time of the same
//! length, and another one after each in which the bytes became fewer: a reset would discard them.

use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustbalance_runtime::kernel_socket::KernelSocket;
use socket2::SockRef;

use crate::buffers::Buffer;
use crate::circuit::Circuit;
use crate::gate::GateRefusal;
use crate::idle::{Idle, Patience};
use crate::limits;
use crate::meter::Meter;
use crate::pipes::LentPipe;
use crate::stream::StreamOutcome;

/// Which side failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Source,
    Sink,
}

/// Where a direction stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ForwardPhase {
    Open,
    /// The source is done.
    Closed,
}

/// One direction.
struct ForwardDirection {
    phase: ForwardPhase,
    /// What was received and is not sent yet; never empty.
    held: Option<Buffer>,
    /// A pipe with bytes in it, or about to be filled.
    pipe: Option<LentPipe>,
    /// Buffers that were full, in a row.
    full: u8,
    never_splice: bool,
    /// Whether the sink has taken bytes since the timer was last updated.
    wrote: bool,
}

impl ForwardDirection {
    /// A direction that begins with these bytes.
    fn new(held: Option<Buffer>) -> ForwardDirection {
        let phase = ForwardPhase::Open;
        ForwardDirection { phase, held, pipe: None, full: 0, never_splice: false, wrote: false }
    }

    /// Make what progress can be made; ready when the source is done and the sink was told. The
    /// `last` of the two directions does not tell the sink: the connection closes right after.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        source: &KernelSocket,
        sink: &KernelSocket,
        moved: &mut usize,
        last: bool,
    ) -> Poll<Result<(), Side>> {
        for _ in 0..limits::RELAY_TURNS_MAX {
            if self.phase == ForwardPhase::Closed {
                return Poll::Ready(Ok(()));
            }
            if let Some(held) = &mut self.held {
                match ready!(sink.poll_send(cx, held.waiting())) {
                    Ok(sent) if held.wrote(sent) => {}
                    Ok(_) => self.held = None,
                    Err(_) => return Poll::Ready(Err(Side::Sink)),
                }
                self.wrote = true;
                continue;
            }
            if let Some(lent) = &mut self.pipe
                && let Some(pipe) = lent.pipe()
                && lent.holds > 0
            {
                match ready!(sink.poll_splice_out(cx, pipe, lent.holds)) {
                    Ok(sent) => {
                        lent.holds = lent.holds.saturating_sub(sent);
                        if lent.holds == 0 && self.full < limits::SPLICE_AFTER_FULL_BUFFERS {
                            // Few bytes come now: another stream may use the pipe.
                            self.pipe = None;
                        }
                    }
                    Err(_) => return Poll::Ready(Err(Side::Sink)),
                }
                self.wrote = true;
                continue;
            }
            let taken = match self.full >= limits::SPLICE_AFTER_FULL_BUFFERS && !self.never_splice {
                true => ready!(self.poll_splice_in(cx, source))?,
                false => Some(ready!(self.poll_receive(cx, source))?),
            };
            match taken {
                Some(0) => {
                    if !last {
                        // The failure of a sink that is gone is noticed when the sink is read.
                        let _ = sink.shutdown_write();
                    }
                    self.phase = ForwardPhase::Closed;
                }
                Some(length) => *moved += length,
                None => {}
            }
        }
        // There is more: let other streams of this core have their turn first.
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        source: &KernelSocket,
    ) -> Poll<Result<usize, Side>> {
        let mut buffer = Buffer::take();
        let room = buffer.room().len();
        let received = ready!(source.poll_receive(cx, buffer.room()));
        let length = received.map_err(|_| Side::Source)?;
        self.full = if length == room { self.full.saturating_add(1) } else { 0 };
        if length > 0 {
            self.held = Some(buffer.filled(length));
        }
        Poll::Ready(Ok(length))
    }

    /// Move received bytes into a pipe. `None` when that cannot be done: the caller receives then.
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
            // All pipes are lent: the next try is after as many more full buffers.
            self.full = 0;
            return Poll::Ready(Ok(None));
        };
        match &spliced {
            Poll::Ready(Ok(length)) => {
                self.pipe.iter_mut().for_each(|lent| lent.holds = *length);
                if *length < limits::RELAY_BUFFER_BYTES {
                    self.full = 0;
                }
            }
            Poll::Ready(Err(error)) if error.raw_os_error() == Some(libc::EINVAL) => {
                (self.pipe, self.never_splice) = (None, true);
                return Poll::Ready(Ok(None));
            }
            _ => {}
        }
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
    /// From the client.
    inward: ForwardDirection,
    /// To the client.
    outward: ForwardDirection,
    meter: Meter,
    /// How long it may be without bytes.
    patience: Patience,
    /// Whether one side has ended.
    half: bool,
    /// Set where there is a limit to the time without bytes.
    idle: Option<Idle>,
    /// Unsent bytes of the client's and the backend's socket when the time was last over; `None`
    /// once bytes were moved after that.
    unsent: Option<[usize; 2]>,
    /// Whether the circuit is to be closed: it has gone over a limit.
    closes: bool,
}

/// Carry bytes both ways until both sides are done. The backend gets `preface` first.
pub(crate) async fn forward(
    client: KernelSocket,
    circuit: &Circuit,
    backend: KernelSocket,
    preface: Option<Buffer>,
    meter: Meter,
    patience: Patience,
) -> StreamOutcome {
    let mut forward = Forward {
        client,
        backend,
        inward: ForwardDirection::new(preface),
        outward: ForwardDirection::new(None),
        meter,
        patience,
        half: false,
        idle: patience.idle.map(Idle::new),
        unsent: None,
        closes: false,
    };
    let outcome = std::future::poll_fn(|cx| forward.poll(cx)).await;
    // Half an answer shall not look like a whole one, nor half an upload.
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
    if forward.closes {
        circuit.close();
    }
    outcome
}

impl Forward {
    /// Make what progress can be made; ready when the stream is over.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<StreamOutcome> {
        let (mut from_client, mut to_client) = (0, 0);
        let last = self.outward.phase == ForwardPhase::Closed;
        let inward = self.inward.poll(cx, &self.client, &self.backend, &mut from_client, last);
        // The backend may have answered and gone: its answer is read to its end.
        let last = self.inward.phase == ForwardPhase::Closed;
        let outward = self.outward.poll(cx, &self.backend, &self.client, &mut to_client, last);
        let within = match (from_client, to_client) {
            (0, 0) => Ok(()),
            (from_client, 0) => self.meter.add_in(from_client),
            (0, to_client) => self.meter.add_out(to_client),
            (from_client, to_client) => {
                self.meter.add_in(from_client).and(self.meter.add_out(to_client))
            }
        };
        if let Err(GateRefusal { close }) = within {
            self.closes = close;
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
            // The backend takes nothing any more, and may still answer.
            (Poll::Ready(Err(Side::Sink)), Poll::Pending) => {
                self.inward =
                    ForwardDirection { phase: ForwardPhase::Closed, ..ForwardDirection::new(None) };
            }
            _ => {}
        }
        // Both flags are read: one direction's says nothing about the other.
        let wrote = [&mut self.inward, &mut self.outward].map(|one| std::mem::take(&mut one.wrote));
        self.poll_timer(cx, from_client + to_client > 0 || wrote.contains(&true))
    }

    /// Ready when there were no bytes for too long.
    fn poll_timer(&mut self, cx: &mut Context<'_>, moved: bool) -> Poll<StreamOutcome> {
        let half =
            (self.inward.phase, self.outward.phase) != (ForwardPhase::Open, ForwardPhase::Open);
        if half && !self.half {
            // The time of a half-closed stream begins here.
            (self.half, self.idle) = (true, Some(Idle::new(self.patience.half_close)));
            self.unsent = None;
        }
        let Some(idle) = &mut self.idle else { return Poll::Pending };
        if moved {
            idle.note();
            self.unsent = None;
        }
        loop {
            ready!(idle.poll(cx));
            let now = [&self.client, &self.backend].map(KernelSocket::unsent);
            if !may_have_shrunk(self.unsent, now) {
                return Poll::Ready(StreamOutcome::Idle);
            }
            self.unsent = Some(now);
            idle.note();
        }
    }
}

/// Whether a peer may have taken bytes since the last check; at the first, whether any are unsent.
fn may_have_shrunk(before: Option<[usize; 2]>, now: [usize; 2]) -> bool {
    match before {
        Some(before) => before.iter().zip(now).any(|(before, now)| now < *before),
        None => now.iter().any(|bytes| *bytes > 0),
    }
}
