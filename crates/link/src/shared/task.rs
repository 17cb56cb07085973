//! The task that drives a shared link. It polls the socket and the timers, and carries cells
//! between the socket and the link's *parties*:
//!
//! * arti, which reads and writes a pair of buffers (the *pipe*);
//! * the circuit engines, each attached through a *port*;
//! * in a hand-over, the *guest*: another process, which uses the link through this process.

use std::io;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};

use rustbalance_runtime::time::{self, Sleep};

use super::budget::RateSample;
use super::connection::LinkConnection;
use super::pacing::{LinkPacing, PacingSample};
use super::parties::LinkParties;
use super::{LostGuardLink, PortMessage, SharedLink};
use crate::limits;
use crate::samples::{LinkReading, LinkSamples};
use crate::stream::DialHold;

/// Carries cells between the socket and the parties, until the link closes.
pub(super) struct LinkTask {
    link: Arc<SharedLink>,
    /// Whether arti's pipe was full at the last check.
    is_pipe_full: bool,
    /// Whether arti was the last to send. If so, a waiting port sends before arti does again.
    arti_sent_last: bool,
    /// The guest sends again when the link has sent this many bytes, or when no port waits. So the
    /// ports get as many bytes as the guest, whose pieces are larger than their batches.
    guest_turn_at_bytes: u64,
    /// Expires when a NETINFO has waited long enough for further cells.
    netinfo_timer: Option<Sleep>,
    /// The timer for the next padding check.
    padding_timer: Option<Sleep>,
    /// The timer for the next keepalive check.
    keepalive_timer: Option<Sleep>,
    /// DESTROY cells reach arti after a delay. This timer expires when the next one is due.
    destroy_timer: Option<Sleep>,
    /// Expires when the engines have had time to use their turns, so that the next engines get
    /// theirs.
    turn_timer: Option<Sleep>,
    /// The timer for the next sample of the link's rate. It runs only while the socket is often
    /// full.
    rate_timer: Option<Sleep>,
    /// Whether the socket has lacked room since the last sample.
    was_socket_full: bool,
    /// The last sample of the link's rate.
    rate_sample: Option<RateSample>,
    /// The timer for the next sample of `pacing`. It runs beside `rate_timer`, and while the link
    /// is paced.
    pacing_timer: Option<Sleep>,
    pacing: LinkPacing,
    /// The timer for the next of the link's [samples](crate::samples). It runs while the link is
    /// active.
    sample_timer: Option<Sleep>,
    /// The link's state when that timer was last set, or has last expired.
    reading: LinkReading,
    /// How the link ended. It is reported to arti when the task is dropped.
    end: Result<(), io::ErrorKind>,
    /// For an inherited link to a guard. The task fills this cell if the link closes while the
    /// other process still has the link's socket. This process then stops dialling guards, and
    /// leaves that to the other process.
    lost_guard_link: Weak<LostGuardLink>,
}

impl LinkTask {
    pub(super) fn new(link: Arc<SharedLink>, lost_guard_link: Weak<LostGuardLink>) -> LinkTask {
        LinkTask {
            link,
            is_pipe_full: false,
            arti_sent_last: false,
            guest_turn_at_bytes: 0,
            netinfo_timer: None,
            padding_timer: None,
            keepalive_timer: None,
            destroy_timer: None,
            turn_timer: None,
            rate_timer: None,
            was_socket_full: false,
            rate_sample: None,
            pacing_timer: None,
            pacing: LinkPacing::default(),
            sample_timer: None,
            reading: LinkReading::default(),
            end: Err(io::ErrorKind::ConnectionAborted),
            lost_guard_link,
        }
    }

    /// Sends, receives and runs the timers. Returns `Ready` when the link has ended.
    fn poll_link(
        &mut self,
        connection: &mut LinkConnection,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        self.link.task_waker.register(cx.waker());
        if self.poll_send(connection, cx)?.is_ready() {
            return Poll::Ready(Ok(()));
        }
        connection.stop_when_flushed(cx)?;
        let was_handing_over = connection.is_handing_over();
        if self.poll_receive(connection, cx)?.is_ready() {
            return Poll::Ready(Ok(()));
        }
        connection.check_state_timer(cx)?;
        let handover_ended = was_handing_over && !connection.is_handing_over();
        if handover_ended && connection.is_guest() {
            connection.stream.set_unsent_bytes_max(self.link.budget.half_bytes(), true);
        }
        self.poll_budget(connection, cx);
        self.poll_pacing(connection, cx);
        self.poll_samples(connection, cx);
        poll_timer(&mut self.netinfo_timer, cx, || connection.release_netinfo());
        poll_timer(&mut self.padding_timer, cx, || connection.pad());
        poll_timer(&mut self.keepalive_timer, cx, || Some(connection.keep_alive()));
        let LinkParties { late_destroys, for_arti, .. } = &mut connection.parties;
        poll_timer(&mut self.destroy_timer, cx, || {
            late_destroys.release(for_arti, time::cached_now());
            late_destroys.due()
        });
        // Poll again, to deliver the released DESTROYs or to send what the hand-over has held up.
        if !for_arti.is_empty() || handover_ended {
            cx.waker().wake_by_ref();
        }
        // Without io_uring, a PADDING that was just queued is written only by this `poll_room`.
        ready!(connection.stream.poll_room(cx))?;
        Poll::Pending
    }

    /// Sends the cells of the guest, arti and the ports, in turns. Returns `Ready` when arti has
    /// dropped its end.
    fn poll_send(
        &mut self,
        connection: &mut LinkConnection,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        for _ in 0..limits::IO_CALLS_PER_POLL_MAX {
            let has_room = connection.stream.poll_room(cx)?.is_ready();
            self.was_socket_full |= !has_room;
            let has_guest_sent = has_room && self.send_for_guest(connection, cx)?;
            // arti and the ports must wait while the TLS state is being handed over.
            let may_send = has_room && !connection.is_handing_over();
            if self.link.pipe_changed.load(Ordering::SeqCst) {
                let is_artis_turn = !self.arti_sent_last || self.link.messages.is_empty();
                if may_send && is_artis_turn && self.send_for_arti(connection) {
                    continue;
                }
                if self.link.pipe.lock().is_dropped && !connection.stays_for_guest() {
                    return Poll::Ready(Ok(()));
                }
            }
            let next = if may_send { self.link.messages.pop() } else { None };
            let (port, message) = match next {
                Some(next) => next,
                None if has_guest_sent => continue,
                None => return Poll::Pending,
            };
            match message {
                PortMessage::Cells(batch, counted_bytes) => {
                    self.link.budget.note_dequeued(counted_bytes);
                    connection.send_for_engine(port, batch);
                }
                PortMessage::SentDirectly => {}
                PortMessage::Detach => connection.detach(port),
            }
            connection.parties.engines.return_credit(port);
            self.arti_sent_last = false;
            // Let the engine use its credit before the guest sends again.
            if connection.sent_bytes < self.guest_turn_at_bytes && self.link.messages.is_empty() {
                break;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Adjusts the link's [budget](super::budget) from samples of its rate, and lets the ports that
    /// wait for a share of the budget send. A timer triggers the samples: at the moments when the
    /// socket gets room, the kernel's queue is shorter than usual.
    fn poll_budget(&mut self, connection: &LinkConnection, cx: &mut Context<'_>) {
        let budget = &self.link.budget;
        let is_guest = connection.is_guest();
        poll_timer(&mut self.rate_timer, cx, || {
            std::mem::take(&mut self.was_socket_full).then(|| {
                let is_kernel_full =
                    connection.stream.kernel_unsent_bytes(is_guest) >= budget.kernel_full_bytes();
                let sample = RateSample {
                    at: time::cached_now(),
                    sent_bytes: connection.sent_bytes,
                    is_kernel_full,
                };
                budget.adjust(self.rate_sample.replace(sample), sample);
                connection.stream.set_unsent_bytes_max(budget.half_bytes(), is_guest);
                sample.at + Duration::from_millis(limits::RATE_SAMPLE_MS.start)
            })
        });
        poll_timer(&mut self.turn_timer, cx, || {
            let turns = budget.take_turns().map(|port| connection.parties.engines.give_turn(port));
            (turns.count() > 0).then(|| time::cached_now() + Duration::from_millis(limits::TURN_MS))
        });
    }

    /// Samples the link for its [pacing](super::pacing), and gives a new rate to the kernel.
    fn poll_pacing(&mut self, connection: &mut LinkConnection, cx: &mut Context<'_>) {
        poll_timer(&mut self.pacing_timer, cx, || {
            let old_rate = self.pacing.rate();
            let is_sampled = old_rate.is_some() || self.rate_timer.is_some();
            // A guest sees only its own part of the link's bytes, and does not have the socket.
            (is_sampled && !connection.is_guest()).then(|| {
                let at = time::cached_now();
                let sample = PacingSample {
                    at,
                    condition: self.link.pressure.condition(at),
                    sent_bytes: connection.sent_bytes,
                    // The ring of a slow link holds about the smallest budget.
                    unsent_bytes: connection.stream.kernel_unsent_bytes(false)
                        + limits::BUDGET_BYTES_MIN,
                    create_delay: connection.parties.observer.take_create_delay(),
                };
                self.pacing.adjust(sample);
                if old_rate.is_some() || self.pacing.rate().is_some() {
                    connection.stream.set_pacing_rate(self.pacing.rate());
                }
                at + Duration::from_millis(limits::PACING_INTERVAL_MS.start)
            })
        });
    }

    /// Samples the link while it carries bytes, or has bytes that wait.
    fn poll_samples(&mut self, connection: &LinkConnection, cx: &mut Context<'_>) {
        let mut is_running = self.sample_timer.is_some();
        poll_timer(&mut self.sample_timer, cx, || {
            let stream = &connection.stream;
            let bytes = stream.bytes_total();
            let has_carried = bytes >= self.reading.bytes + limits::SAMPLE_BYTES_MIN;
            if !has_carried && !is_running {
                return None;
            }
            let now = time::cached_now();
            let reading = LinkReading {
                bytes,
                is_congested: self.link.pressure.condition(now).is_congested,
                is_paced: self.pacing.rate().is_some(),
                tcp: stream.tcp_info(),
            };
            if std::mem::replace(&mut is_running, true) {
                stream.add_sample(LinkSamples::between(&self.reading, &reading));
            }
            self.reading = reading;
            let is_active = has_carried || reading.has_waiting_bytes();
            is_active.then(|| now + Duration::from_millis(limits::SAMPLE_MS))
        });
    }

    /// Sends the guest's next cells, if it is the guest's turn. Returns whether there were any.
    fn send_for_guest(
        &mut self,
        connection: &mut LinkConnection,
        cx: &mut Context<'_>,
    ) -> io::Result<bool> {
        let sent_before = connection.sent_bytes;
        let is_ports_turn = sent_before < self.guest_turn_at_bytes
            && !self.link.messages.is_empty()
            && !connection.is_handing_over();
        if is_ports_turn || connection.poll_guest(cx)?.is_pending() {
            return Ok(false);
        }
        self.guest_turn_at_bytes = connection.sent_bytes + (connection.sent_bytes - sent_before);
        Ok(true)
    }

    /// Sends the bytes that arti has written. Returns whether there were any.
    fn send_for_arti(&mut self, connection: &mut LinkConnection) -> bool {
        let mut pipe = self.link.pipe.lock();
        // If arti has dropped its end, the flag stays set, so that `poll_send` notices the drop.
        self.link.pipe_changed.store(pipe.is_dropped, Ordering::SeqCst);
        let bytes = std::mem::take(&mut pipe.outward);
        let writer = pipe.writer.take();
        drop(pipe);
        writer.into_iter().for_each(Waker::wake);
        connection.send_for_arti(&bytes);
        self.arti_sent_last = true;
        !bytes.is_empty()
    }

    /// Reads while the parties have room. Returns `Ready` when the relay has closed the link.
    fn poll_receive(
        &mut self,
        connection: &mut LinkConnection,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        for _ in 0..limits::IO_CALLS_PER_POLL_MAX {
            let has_guest_room = connection.poll_guest_room(cx).is_ready();
            if !self.deliver(&mut connection.parties) || !has_guest_room {
                return Poll::Pending;
            }
            let received = ready!(connection.stream.poll_take(cx))?;
            if received.is_empty() {
                // End of file, unless receiving was stopped for a hand-over.
                if connection.send_state().is_none() {
                    connection.answer_end_of_file();
                    return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
                }
            } else if !connection.receive(received)? {
                // The relay has ended TLS in good order.
                connection.stream.note_error(io::ErrorKind::UnexpectedEof);
                return Poll::Ready(Ok(()));
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Moves arti's cells into the pipe, and wakes the parties that have cells. Returns whether
    /// they have room for more. If a party has none, it wakes the task once it has read its cells.
    fn deliver(&mut self, parties: &mut LinkParties) -> bool {
        parties.late_destroys.release(&mut parties.for_arti, time::cached_now());
        if !parties.for_arti.is_empty() || self.is_pipe_full {
            let mut pipe = self.link.pipe.lock();
            pipe.inward.extend(std::mem::take(&mut parties.for_arti));
            if pipe.is_dropped {
                pipe.inward.clear();
            }
            self.is_pipe_full = pipe.inward.len() >= limits::UNDELIVERED_BYTES_MAX;
            pipe.is_task_waiting = self.is_pipe_full;
            let reader = pipe.reader.take();
            drop(pipe);
            reader.into_iter().for_each(Waker::wake);
        }
        parties.engines.wake() && !self.is_pipe_full
    }
}

/// Calls `run` if the timer is unset or has expired, and sets the timer to the deadline that `run`
/// returns. The deadlines here never move earlier, so a running timer needs no update.
fn poll_timer(
    timer: &mut Option<Sleep>,
    cx: &mut Context<'_>,
    mut run: impl FnMut() -> Option<Instant>,
) {
    while timer.as_mut().is_none_or(|timer| Pin::new(timer).poll(cx).is_ready()) {
        *timer = run().map(time::sleep_until);
        if timer.is_none() {
            return;
        }
    }
}

impl Future for LinkTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let link = Arc::clone(&self.link);
        if let Some(connection) = &mut *link.connection.lock() {
            let end = ready!(self.poll_link(connection, cx));
            self.end = end
                .inspect_err(|error| tracing::debug!("a link has ended: {error}"))
                .map_err(|error| error.kind());
        }
        Poll::Ready(())
    }
}

/// Closes the link and wakes all parties. This also runs if the task's core dies.
impl Drop for LinkTask {
    fn drop(&mut self) {
        let Some(mut connection) = self.link.connection.lock().take() else { return };
        if let Some(lost) = self.lost_guard_link.upgrade().filter(|_| connection.is_guest()) {
            lost.get_or_init(DialHold::new);
        }
        if let Err(error) = self.end {
            connection.stream.note_error(error);
        }
        self.deliver(&mut connection.parties);
        self.link.is_closed.store(true, Ordering::SeqCst);
        connection.parties.engines.ports.values().for_each(|port| port.engine_waker.wake_by_ref());
        let mut pipe = self.link.pipe.lock();
        pipe.end = Some(self.end);
        let waiting = [pipe.reader.take(), pipe.writer.take()];
        drop(pipe);
        waiting.into_iter().flatten().for_each(Waker::wake);
    }
}
