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
//! **Closing.** Each direction ends independently (`shutdown(SHUT_WR)` is passed on). A failed
//! read, a timeout or an exceeded limit ends both directions. `ending` decides what each side sees
//! at the end, and has the timeouts.

use std::io;
use std::os::fd::AsFd as _;
use std::task::{Context, Poll, ready};

use rustbalance_runtime::kernel_socket::KernelSocket;

use crate::buffers::Buffer;
use crate::circuit::ListenerCircuit;
use crate::delivery::{end_on_close, wait_for_delivery};
use crate::ending::{Side, StreamBacklog, StreamEnding, StreamOutcome};
use crate::gate::GateRefusal;
use crate::idle::IdleTimeouts;
use crate::limits;
use crate::meter::Meter;
use crate::pipes::LentPipe;

/// A socket, and what is known of its peer.
type SocketSide<'a> = (&'a KernelSocket, &'a mut Side);

/// One direction of a stream.
#[derive(Default)]
struct ForwardDirection {
    /// Whether the source has ended or failed.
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
    /// source has ended or failed, and when the sink has just refused bytes.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        (source, source_side): SocketSide<'_>,
        (sink, sink_side): SocketSide<'_>,
        received_bytes: &mut usize,
    ) -> Poll<()> {
        for _ in 0..limits::RELAY_TURNS_MAX {
            if self.is_closed {
                return Poll::Ready(());
            }
            match ready!(self.poll_send(cx, sink)) {
                Ok(true) => continue,
                Ok(false) => {}
                Err(error) => {
                    sink_side.note_write_error(&error);
                    *self = ForwardDirection::default();
                    return Poll::Ready(());
                }
            }
            let is_high_volume = self.full_in_a_row >= limits::SPLICE_AFTER_FULL_BUFFERS;
            let received = if is_high_volume && !self.never_splice {
                ready!(self.poll_splice_in(cx, source))
            } else {
                ready!(self.poll_receive(cx, source)).map(Some)
            };
            self.is_closed = matches!(received, Ok(Some(0)) | Err(_));
            match received {
                Ok(Some(0)) => source_side.note_end_of_file(),
                Ok(length) => *received_bytes += length.unwrap_or(0),
                Err(_) => source_side.note_read_error(),
            }
            if self.is_closed && sink_side.may_end(source_side) {
                end_on_close(sink.as_fd());
                // If the sink has ended too, the close that follows does the same.
                if !sink_side.has_ended() {
                    // An error is ignored here, and noticed when the sink is read.
                    let _ = sink.shutdown_write();
                }
            }
        }
        // More bytes are ready: yield to the other streams of this core first.
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Send some of the bytes that wait, and return whether there were any.
    fn poll_send(&mut self, cx: &mut Context<'_>, sink: &KernelSocket) -> Poll<io::Result<bool>> {
        if let Some(held) = &mut self.held {
            let sent = ready!(sink.poll_send(cx, held.unwritten()))?;
            if !held.advance(sent) {
                self.held = None;
            }
        } else if let Some(lent) = &mut self.pipe
            && let Some(pipe) = lent.pipe()
            && lent.filled_bytes > 0
        {
            let sent = ready!(sink.poll_splice_out(cx, pipe, lent.filled_bytes))?;
            lent.filled_bytes = lent.filled_bytes.saturating_sub(sent);
            let is_low_volume = self.full_in_a_row < limits::SPLICE_AFTER_FULL_BUFFERS;
            if lent.filled_bytes == 0 && is_low_volume {
                // The volume has dropped: release the pipe for other streams.
                self.pipe = None;
            }
        } else {
            return Poll::Ready(Ok(false));
        }
        self.has_sent = true;
        Poll::Ready(Ok(true))
    }

    /// Receive bytes into a buffer, and keep it in `held`. Returns their number; 0 at end of file.
    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        source: &KernelSocket,
    ) -> Poll<io::Result<usize>> {
        let mut buffer = Buffer::take();
        let capacity = buffer.room().len();
        let length = ready!(source.poll_receive(cx, buffer.room()))?;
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
    ) -> Poll<io::Result<Option<usize>>> {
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
            Err(error) => Poll::Ready(Err(error)),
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
    ending: StreamEnding,
}

/// Carry bytes both ways until both sides are done. The backend gets `preface` (a PROXY header)
/// first. Closing `client` must reset it by default.
pub(crate) async fn forward(
    client: KernelSocket,
    circuit: &ListenerCircuit,
    backend: KernelSocket,
    preface: Option<Buffer>,
    meter: Meter,
    timeouts: IdleTimeouts,
) {
    let mut forward = Forward {
        ending: StreamEnding::new(Some(backend.as_fd()), timeouts),
        client,
        backend,
        inward: ForwardDirection { held: preface, ..ForwardDirection::default() },
        outward: ForwardDirection::default(),
        meter,
    };
    let ended = std::future::poll_fn(|cx| forward.poll(cx)).await;
    if matches!(ended, Err(GateRefusal { closes_circuit: true })) {
        circuit.close();
    }
    let outcome = ended.unwrap_or(StreamOutcome::OverLimit);
    // A close that resets the connection would destroy the rest of an early or a broken answer.
    let is_done_early = outcome == StreamOutcome::Done && !forward.inward.is_closed;
    if is_done_early || outcome == StreamOutcome::BackendDied {
        let _ = wait_for_delivery(forward.client.as_fd(), timeouts.half_close).await;
    }
    drop(forward.client);
    let cut = forward.ending.finish(outcome, Some(forward.backend.as_fd())).await;
    forward.meter.watch.note_end(cut);
}

impl Forward {
    /// Forward bytes in both directions; ready when the stream has ended, or exceeds a limit.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<StreamOutcome, GateRefusal>> {
        self.meter.check_permit(cx)?;
        self.carry(cx)?;
        let StreamEnding { client, backend, .. } = &self.ending;
        if self.outward.is_closed {
            self.meter.watch.note_backend_done(client);
        }
        let is_inward_done = self.inward.is_closed || backend.refuses();
        let has_answer_stopped = self.ending.is_discarding_over() && !self.outward.is_closed;
        if client.has_failed() || (is_inward_done && has_answer_stopped) {
            return Poll::Ready(Ok(StreamOutcome::ClientGone));
        }
        if self.outward.is_closed && backend.has_failed() {
            return Poll::Ready(Ok(StreamOutcome::BackendDied));
        }
        if self.outward.is_closed && is_inward_done {
            return Poll::Ready(Ok(StreamOutcome::Done));
        }
        let is_half_closed = !client.is_open() || !backend.is_open();
        let has_client_left = client.refuses();
        let backlog = || StreamBacklog {
            upload_bytes: self.backend.unsent(),
            answer_bytes: if has_client_left { 0 } else { self.client.unsent() },
        };
        self.ending.poll_timeout(cx, is_half_closed, backlog).map(Ok)
    }

    /// Forward the bytes that are ready, and count them.
    fn carry(&mut self, cx: &mut Context<'_>) -> Result<(), GateRefusal> {
        let mut from_client = 0;
        let mut to_client = 0;
        let StreamEnding { client, backend, .. } = &mut self.ending;
        // The directions record in `ending` why they are ready.
        if !backend.refuses() {
            let source = (&self.client, &mut *client);
            let _ = self.inward.poll(cx, source, (&self.backend, backend), &mut from_client);
        }
        // Even if the backend accepts no more bytes, its answer is read to the end.
        if !client.refuses() {
            let source = (&self.backend, backend);
            let _ = self.outward.poll(cx, source, (&self.client, client), &mut to_client);
        }
        let has_sent_in = std::mem::take(&mut self.inward.has_sent);
        let has_sent_out = std::mem::take(&mut self.outward.has_sent);
        if from_client + to_client > 0 || has_sent_in || has_sent_out {
            self.ending.note_uploaded(from_client);
        }
        let metered_in = if from_client > 0 { self.meter.add_in(from_client) } else { Ok(()) };
        let metered_out = if to_client > 0 { self.meter.add_out(to_client) } else { Ok(()) };
        metered_in.and(metered_out)?;
        if self.ending.client.refuses() { self.discard_answer(cx) } else { Ok(()) }
    }

    /// Read and drop as much of the answer as `ending` allows, after the client has left.
    fn discard_answer(&mut self, cx: &mut Context<'_>) -> Result<(), GateRefusal> {
        let mut buffer = Buffer::take();
        for _ in 0..limits::RELAY_TURNS_MAX {
            if self.outward.is_closed || self.ending.is_discarding_over() {
                return Ok(());
            }
            let Poll::Ready(received) = self.backend.poll_receive(cx, buffer.room()) else {
                return Ok(());
            };
            self.outward.is_closed = !matches!(received, Ok(1..));
            match received {
                Ok(0) => self.ending.backend.note_end_of_file(),
                Ok(length) => {
                    self.ending.note_discarded(length);
                    self.meter.add_discarded(length)?;
                }
                Err(_) => self.ending.backend.note_read_error(),
            }
        }
        cx.waker().wake_by_ref();
        Ok(())
    }
}
