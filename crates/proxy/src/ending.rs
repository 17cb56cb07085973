//! Decides how a stream ends, for `stream` and `forward` alike.
//!
//! **A side sees an orderly end only if the other side has ended the stream, and every byte was
//! delivered** ([`Side::may_end`]). A connection is reset by default, so also when its task is
//! dropped or the process is killed. Only a shutdown behind the last byte lifts that. Every other
//! end is a [`Cut`], and is counted; a unix socket and an onion backend have no reset, so only the
//! count shows it there.
//!
//! **A client has left** once it accepts no more bytes. If it has ended the stream, that is no cut.
//! The backend still gets the whole upload. Meanwhile its answer is dropped, up to
//! [`limits::DISCARDED_BYTES_MAX`] more than the upload has, and is then no longer read.
//!
//! **Timeouts.** The idle timeout runs until a side has ended, and then the half-close timeout.
//! The kernel shows a peer's reading only in steps of 64 KiB or more, so a backend that has yet to
//! take the upload gets [`limits::DELIVERY_TIMEOUTS_MAX`] timeouts for each step.

use std::io;
use std::os::fd::BorrowedFd;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustbalance_runtime::unsent::unacknowledged_bytes;
use rustbalance_types::stream::EndReason;

use crate::delivery::{Undelivered, discard_unread, reset_on_close, wait_for_delivery};
use crate::idle::{IdleTimeouts, IdleTimer};
use crate::{idle_limit, limits};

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
    /// The stream's circuit exceeded its limit of bytes per second, or was banned.
    OverLimit,
}

/// Why a stream did not end in good order; the fields of `status::CutsStatus`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    Client,
    Backend,
    Timeout,
    Limit,
    Dropped,
}

/// How the bytes that a side sends have ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum SourceState {
    #[default]
    Open,
    Ended,
    Failed,
}

/// What is known of the client, or of the backend.
#[derive(Debug, Default)]
pub(crate) struct Side {
    state: SourceState,
    /// Whether the side accepts no more bytes.
    refuses: bool,
    /// Whether bytes that were on their way to it when it ended did not reach it.
    has_missed_bytes: bool,
}

/// The bytes that a stream has taken, and that have not reached their side yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamBacklog {
    pub(crate) upload_bytes: usize,
    pub(crate) answer_bytes: usize,
}

/// What decides the end of one stream.
pub(crate) struct StreamEnding {
    pub(crate) client: Side,
    pub(crate) backend: Side,
    uploaded_bytes: usize,
    /// The bytes of the backend that were dropped after the client had left.
    discarded_bytes: usize,
    timeouts: IdleTimeouts,
    /// `None` while no timeout applies.
    timer: Option<IdleTimer>,
    /// The backlog when the timer last expired, and how often in a row it had not shrunk. `None` if
    /// bytes were carried since.
    stall: Option<(usize, u32)>,
}

impl Side {
    /// Records a read that returned no bytes.
    pub(crate) fn note_end_of_file(&mut self) {
        if self.state == SourceState::Open {
            self.state = SourceState::Ended;
        }
    }

    pub(crate) fn note_read_error(&mut self) {
        self.state = SourceState::Failed;
    }

    /// Records a failed write. The kernel reports a reset only once, and a read that follows such a
    /// write finds the end of file. `EPIPE` means that the peer had ended in good order before.
    pub(crate) fn note_write_error(&mut self, error: &io::Error) {
        self.refuses = true;
        if self.state == SourceState::Open {
            self.has_missed_bytes = true;
            if error.raw_os_error().is_some_and(|errno| errno != libc::EPIPE) {
                self.state = SourceState::Failed;
            }
        }
    }

    /// Records that the stream ends with bytes for this side in our buffers.
    pub(crate) fn note_missed_bytes(&mut self) {
        self.has_missed_bytes = true;
    }

    pub(crate) fn is_open(&self) -> bool {
        self.state == SourceState::Open && !self.refuses
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.state == SourceState::Ended
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.state == SourceState::Failed
    }

    pub(crate) fn refuses(&self) -> bool {
        self.refuses
    }

    /// Whether this side may get an orderly end, behind the last byte of `source`.
    pub(crate) fn may_end(&self, source: &Side) -> bool {
        source.has_ended() && !self.refuses
    }
}

impl StreamEnding {
    /// Begins to follow a stream, and makes a reset the default end of its `backend`.
    pub(crate) fn new(backend: Option<BorrowedFd<'_>>, timeouts: IdleTimeouts) -> StreamEnding {
        backend.into_iter().for_each(reset_on_close);
        StreamEnding {
            client: Side::default(),
            backend: Side::default(),
            uploaded_bytes: 0,
            discarded_bytes: 0,
            timeouts,
            timer: None,
            stall: None,
        }
    }

    /// Records that bytes were carried, which restarts the timeout.
    pub(crate) fn note_progress(&mut self) {
        self.stall = None;
        if let Some(timer) = &mut self.timer {
            timer.restart();
        }
    }

    pub(crate) fn note_uploaded(&mut self, bytes: usize) {
        self.uploaded_bytes += bytes;
        self.note_progress();
    }

    /// Records bytes of the backend that were dropped because the client has left.
    pub(crate) fn note_discarded(&mut self, bytes: usize) {
        self.discarded_bytes += bytes;
        // A backend that answers while it reads shows by this that it still reads.
        if !self.is_upload_short() && self.discarded_bytes <= self.uploaded_bytes {
            self.note_progress();
        }
    }

    /// Whether the client has left, and no more of the backend's bytes may be dropped.
    pub(crate) fn is_discarding_over(&self) -> bool {
        self.client.refuses
            && self.discarded_bytes >= self.uploaded_bytes + limits::DISCARDED_BYTES_MAX
    }

    /// Ready when the stream has carried nothing for too long. A backlog that shrinks counts as
    /// carried, and so does any backlog at the first expiry.
    pub(crate) fn poll_timeout(
        &mut self,
        cx: &mut Context<'_>,
        is_half_closed: bool,
        mut backlog: impl FnMut() -> StreamBacklog,
    ) -> Poll<StreamOutcome> {
        let timeout = if is_half_closed { Some(self.half_close()) } else { self.timeouts.idle };
        let timeout = idle_limit::bound(timeout);
        if self.timer.as_ref().map(IdleTimer::timeout) != timeout {
            self.timer = timeout.map(IdleTimer::new);
            self.stall = None;
        }
        let upload_stalls_max = if is_half_closed { self.delivery_timeouts() } else { 1 };
        let Some(timer) = &mut self.timer else { return Poll::Pending };
        loop {
            ready!(timer.poll(cx));
            let StreamBacklog { upload_bytes, answer_bytes } = backlog();
            let bytes = upload_bytes + answer_bytes;
            let stalls = match self.stall {
                Some((before, stalls)) if bytes >= before => stalls + 1,
                _ => 0,
            };
            if bytes == 0 && self.client.has_ended() {
                // A client that has left misses no part of the answer.
                let has_left = self.client.refuses;
                return Poll::Ready(if has_left {
                    StreamOutcome::Done
                } else {
                    StreamOutcome::Left
                });
            }
            if bytes == 0 || stalls >= if upload_bytes > 0 { upload_stalls_max } else { 1 } {
                return Poll::Ready(StreamOutcome::Idle);
            }
            self.stall = Some((bytes, stalls));
            timer.restart();
        }
    }

    /// Waits until the `backend` socket may be closed, and returns the stream's cut.
    pub(crate) async fn finish(
        &self,
        outcome: StreamOutcome,
        backend: Option<BorrowedFd<'_>>,
    ) -> Option<Cut> {
        let cut = self.cut(outcome);
        if cut == Some(Cut::Timeout) {
            idle_limit::note_timeout();
        }
        let Some(backend) = backend.filter(|_| self.client.state != SourceState::Open) else {
            return cut;
        };
        let delivered = if matches!(outcome, StreamOutcome::Idle | StreamOutcome::OverLimit) {
            if unacknowledged_bytes(backend) > 0 { Err(Undelivered::Stalled) } else { Ok(()) }
        } else {
            wait_for_delivery(backend, self.timeouts.half_close * self.delivery_timeouts()).await
        };
        match delivered {
            Ok(()) if self.backend.may_end(&self.client) && !self.backend.has_ended() => {
                discard_unread(backend);
                cut
            }
            Ok(()) => cut,
            // A backend that has ended first wants no more, such as the last record of TLS.
            Err(Undelivered::Reset) if self.backend.has_ended() => cut,
            Err(Undelivered::Reset) => cut.or(Some(Cut::Backend)),
            Err(Undelivered::Stalled) => {
                reset_on_close(backend);
                cut.or(Some(Cut::Timeout))
            }
        }
    }

    fn cut(&self, outcome: StreamOutcome) -> Option<Cut> {
        let has_cut_answer = self.backend.has_failed() && !self.client.refuses;
        if outcome == StreamOutcome::OverLimit {
            Some(Cut::Limit)
        } else if self.client.has_failed() {
            Some(Cut::Client)
        } else if self.backend.has_missed_bytes || has_cut_answer {
            Some(Cut::Backend)
        } else {
            matches!(outcome, StreamOutcome::Idle | StreamOutcome::Left).then_some(Cut::Timeout)
        }
    }

    fn is_upload_short(&self) -> bool {
        self.uploaded_bytes <= limits::SHORT_UPLOAD_BYTES_MAX
    }

    /// Returns the timeout of a stream that one side has ended.
    fn half_close(&self) -> Duration {
        let timeout = self.timeouts.half_close;
        if self.client.refuses && self.client.has_ended() && self.is_upload_short() {
            timeout.min(Duration::from_millis(limits::SHORT_UPLOAD_WAIT_MS))
        } else {
            timeout
        }
    }

    /// Returns for how many timeouts in a row the backend may take nothing of the upload. A backend
    /// whose answer is no longer read may be waiting for us, and a cut upload is not worth a wait.
    fn delivery_timeouts(&self) -> u32 {
        if self.is_discarding_over() || self.client.has_failed() {
            1
        } else {
            limits::DELIVERY_TIMEOUTS_MAX
        }
    }
}
