//! Measures how backends answer: their times, their bytes, and streams that get no answer or
//! are cut.
//!
//! ```text
//!   Connected --client sends--> Asked --backend sends--> Answered
//!       |                         '--the stream ends--> counted as unanswered
//!       |--backend sends first--> Answered
//!       '--backend closes at once--> Closed, and counted as unanswered
//! ```
//!
//! Each stream has a [`StreamWatch`], which writes to its backend's [`BackendActivity`] at these
//! events only. The watch takes no lock, and reads only the core's cached clock. The status reads
//! the figures. They never affect the choice of a backend, because a client can make a backend look
//! silent. A node of a cluster chooses its clients' node by the [`RequestCounts`].

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use rustbalance_runtime::time;
use rustbalance_status::{AnswersStatus, BackendStatus};
use rustbalance_types::clock::{self, rfc3339};
use rustbalance_types::histogram::Histogram;
use rustbalance_types::sync::Mutex;

use crate::ending::{Cut, Side};
use crate::limits::{
    BACKEND_BYTES_UNREPORTED_MAX, BACKEND_CLOSES_AT_ONCE_MS, BACKEND_LATE_MS, BACKEND_SILENT_MS,
    CHECK_OVERDUE_MS_MAX,
};

/// Counts the answers of all backends of one service, and of the built-in page. The counts remain
/// when a reload removes a backend.
#[derive(Debug, Default)]
pub(crate) struct ServiceAnswers {
    answered_total: AtomicU64,
    checks_answered_total: AtomicU64,
    /// See [`RequestCounts::requests_total`].
    requests_total: AtomicU64,
    unanswered_total: AtomicU64,
    interrupted_total: AtomicU64,
    late_total: AtomicU64,
    /// The number of streams for each [`Cut`].
    cut_totals: [AtomicU64; 5],
    /// When a stream last got its first byte, in [`now_ms`]; 0 before the first.
    answered_at_ms: AtomicU64,
}

/// Two counts of a service's backends. They are silent while only the requests grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestCounts {
    /// The streams that have got a byte, and the health checks that have got the right answer.
    pub answers_total: u64,
    /// The streams that have waited for a first byte. A client that leaves early is taken off
    /// again: it may expect no answer.
    pub requests_total: u64,
}

/// The figures of one backend. Streams on all cores and health checks write them.
#[derive(Debug, Default)]
pub(crate) struct BackendActivity {
    service: Arc<ServiceAnswers>,
    pub(crate) connect_times: Histogram,
    first_byte_times: Histogram,
    bytes_in_total: AtomicU64,
    bytes_out_total: AtomicU64,
    unanswered_total: AtomicU64,
    /// When the first request since the backend's last answer was sent, in [`now_ms`]; 0 if none.
    asked_at_ms: AtomicU64,
    /// The number of streams that have sent a request since the backend's last answer.
    asked_in_a_row: AtomicU64,
    /// When a stream last got its first byte, in [`now_ms`]; 0 before the first.
    answered_at_ms: AtomicU64,
    /// Whether the last answer has come unasked, as the greeting of a mail server does.
    speaks_first: AtomicBool,
    /// When the backend last accepted a stream or passed a check, in [`now_ms`]; 0 before that.
    reached_at_ms: AtomicU64,
    /// Why a connection or a check last failed, and when, in [`now_ms`].
    last_error: Mutex<Option<(String, u64)>>,
}

/// How far a stream has come towards its first answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AnswerPhase {
    /// Neither side has sent a byte.
    Connected,
    /// The client has sent bytes, and the backend has not.
    Asked,
    /// The backend has closed without a byte, while the client was waiting for one.
    Closed,
    /// The client has got bytes.
    Answered,
}

/// Measures one stream. It is created when the stream connects, and dropped when the stream ends.
pub(crate) struct StreamWatch {
    backend: Arc<BackendActivity>,
    phase: AnswerPhase,
    /// Whether the stream is counted in [`RequestCounts::requests_total`].
    is_request: bool,
    /// When the wait for the first byte began: at the client's first byte, or at the connection.
    waits_since: Instant,
    /// When the client last sent bytes before its answer. A slow upload is not the backend's delay.
    asked_at: Instant,
    /// Bytes from the client that were not added to the backend's total yet.
    bytes_in: u64,
    /// Bytes to the client that were not added to the backend's total yet.
    bytes_out: u64,
    /// What is counted when the watch is dropped.
    cut: Option<Cut>,
}

/// Milliseconds since the first call; never 0.
pub(crate) fn now_ms() -> u64 {
    time::uptime().as_millis() as u64 + 1
}

/// Formats a past value of [`now_ms`] as a wall-clock time (RFC 3339, UTC).
pub(crate) fn timestamp(at_ms: u64) -> String {
    rfc3339(clock::wall() - Duration::from_millis(now_ms().saturating_sub(at_ms)))
}

impl ServiceAnswers {
    /// Records that a stream has got its first byte.
    pub(crate) fn note_answered(&self) {
        self.answered_total.fetch_add(1, Relaxed);
        self.answered_at_ms.store(now_ms(), Relaxed);
    }

    pub(crate) fn note_cut(&self, cut: Cut) {
        self.cut_totals[cut as usize].fetch_add(1, Relaxed);
    }

    pub(crate) fn request_counts(&self) -> RequestCounts {
        let checks = self.checks_answered_total.load(Relaxed);
        RequestCounts {
            answers_total: self.answered_total.load(Relaxed) + checks,
            requests_total: self.requests_total.load(Relaxed),
        }
    }

    pub(crate) fn status(&self) -> AnswersStatus {
        let total = |cut: Cut| self.cut_totals[cut as usize].load(Relaxed);
        let answered_at_ms = self.answered_at_ms.load(Relaxed);
        let mut status = AnswersStatus::default();
        status.answered_total = self.answered_total.load(Relaxed);
        status.unanswered_total = self.unanswered_total.load(Relaxed);
        status.late_total = self.late_total.load(Relaxed);
        status.interrupted_total = self.interrupted_total.load(Relaxed);
        status.cut.client_total = total(Cut::Client);
        status.cut.backend_total = total(Cut::Backend);
        status.cut.timeout_total = total(Cut::Timeout);
        status.cut.limit_total = total(Cut::Limit);
        status.cut.dropped_total = total(Cut::Dropped);
        status.last_at = (answered_at_ms != 0).then(|| timestamp(answered_at_ms));
        status
    }
}

impl BackendActivity {
    pub(crate) fn new(service: &Arc<ServiceAnswers>) -> BackendActivity {
        BackendActivity { service: Arc::clone(service), ..BackendActivity::default() }
    }

    /// Records why a connection or a health check has failed.
    pub(crate) fn note_error(&self, error: String) {
        *self.last_error.lock() = Some((error, now_ms()));
    }

    pub(crate) fn note_reached(&self) {
        self.reached_at_ms.store(now_ms(), Relaxed);
    }

    /// Records that a health check has passed for which the backend had to send bytes.
    pub(crate) fn note_check_answered(&self) {
        self.service.checks_answered_total.fetch_add(1, Relaxed);
    }

    /// Whether a stream has got its first byte within the time that an overdue check waits.
    pub(crate) fn has_recent_answer(&self) -> bool {
        let answered_at_ms = self.answered_at_ms.load(Relaxed);
        answered_at_ms != 0 && now_ms() < answered_at_ms + CHECK_OVERDUE_MS_MAX
    }

    /// Returns the figures at the time `now_ms`. The other fields have their defaults.
    pub(crate) fn status(&self, now_ms: u64) -> BackendStatus {
        let asked_at_ms = self.asked_at_ms.load(Relaxed);
        let is_silent = asked_at_ms != 0 && now_ms.saturating_sub(asked_at_ms) >= BACKEND_SILENT_MS;
        let last_error = self.last_error.lock().clone();
        let (last_error, last_error_at_ms) = last_error.unzip();
        let mut status = BackendStatus::default();
        status.silent_since = is_silent.then(|| timestamp(asked_at_ms));
        status.reached_at =
            Some(self.reached_at_ms.load(Relaxed)).filter(|at| *at != 0).map(timestamp);
        status.last_error = last_error;
        status.last_error_at = last_error_at_ms.map(timestamp);
        status.bytes_in_total = self.bytes_in_total.load(Relaxed);
        status.bytes_out_total = self.bytes_out_total.load(Relaxed);
        status.unanswered_total = self.unanswered_total.load(Relaxed);
        status.connect_times = self.connect_times.read();
        status.first_byte_times = self.first_byte_times.read();
        status
    }
}

impl StreamWatch {
    /// Begins to follow a stream that has just connected to `backend`.
    pub(crate) fn new(backend: &Arc<BackendActivity>) -> StreamWatch {
        let mut watch = StreamWatch {
            backend: Arc::clone(backend),
            phase: AnswerPhase::Connected,
            is_request: false,
            waits_since: time::cached_now(),
            asked_at: time::cached_now(),
            bytes_in: 0,
            bytes_out: 0,
            cut: Some(Cut::Dropped),
        };
        if backend.speaks_first.load(Relaxed) {
            watch.count_request();
        }
        watch
    }

    /// Counts bytes from the client.
    #[inline]
    pub(crate) fn add_in(&mut self, bytes: usize) {
        if matches!(self.phase, AnswerPhase::Connected | AnswerPhase::Asked) {
            self.note_asked();
        }
        add_bytes(&mut self.bytes_in, bytes, &self.backend.bytes_in_total);
    }

    /// Counts bytes to the client.
    #[inline]
    pub(crate) fn add_out(&mut self, bytes: usize) {
        if self.phase != AnswerPhase::Answered {
            self.note_answered();
        }
        add_bytes(&mut self.bytes_out, bytes, &self.backend.bytes_out_total);
    }

    /// Records that the backend sends no more bytes. A server may close a connection that has been
    /// idle for a while, and any connection that its `client` has ended.
    pub(crate) fn note_backend_done(&mut self, client: &Side) {
        let at_once = Duration::from_millis(BACKEND_CLOSES_AT_ONCE_MS);
        match self.phase {
            _ if !client.is_open() => return,
            AnswerPhase::Connected if self.waited() < at_once => self.note_asked(),
            AnswerPhase::Asked => {}
            _ => return,
        }
        self.phase = AnswerPhase::Closed;
        self.backend
            .note_error("accepted a connection, and closed it without an answer".to_owned());
    }

    /// Records how the stream has ended. Without this call, it counts as [`Cut::Dropped`].
    pub(crate) fn note_end(&mut self, cut: Option<Cut>) {
        self.cut = cut;
    }

    fn note_asked(&mut self) {
        self.asked_at = time::cached_now();
        if self.phase == AnswerPhase::Asked {
            return;
        }
        self.phase = AnswerPhase::Asked;
        self.count_request();
        self.waits_since = time::cached_now();
        self.backend.asked_in_a_row.fetch_add(1, Relaxed);
        // If an earlier request is still unanswered, `asked_at_ms` keeps that request's time.
        let _ = self.backend.asked_at_ms.compare_exchange(0, now_ms(), Relaxed, Relaxed);
    }

    fn count_request(&mut self) {
        if !std::mem::replace(&mut self.is_request, true) {
            self.backend.service.requests_total.fetch_add(1, Relaxed);
        }
    }

    /// Whether the stream ends soon after the client's last byte, and not by the backend's doing.
    fn is_withdrawn(&self) -> bool {
        let waited = time::cached_now().saturating_duration_since(self.asked_at);
        matches!(self.phase, AnswerPhase::Connected | AnswerPhase::Asked)
            && waited < Duration::from_millis(BACKEND_SILENT_MS)
    }

    fn note_answered(&mut self) {
        self.note_wait_over();
        self.backend.speaks_first.store(self.phase == AnswerPhase::Connected, Relaxed);
        self.phase = AnswerPhase::Answered;
        self.backend.first_byte_times.note(self.waited());
        self.backend.asked_in_a_row.store(0, Relaxed);
        self.backend.asked_at_ms.store(0, Relaxed);
        self.backend.answered_at_ms.store(now_ms(), Relaxed);
        self.backend.service.note_answered();
    }

    /// Counts the stream as late, if its request has waited long for the backend.
    fn note_wait_over(&self) {
        let waited = time::cached_now().saturating_duration_since(self.asked_at);
        if self.phase == AnswerPhase::Asked && waited > Duration::from_millis(BACKEND_LATE_MS) {
            self.backend.service.late_total.fetch_add(1, Relaxed);
        }
    }

    fn waited(&self) -> Duration {
        time::cached_now().saturating_duration_since(self.waits_since)
    }
}

impl Drop for StreamWatch {
    fn drop(&mut self) {
        let backend = &self.backend;
        backend.bytes_in_total.fetch_add(self.bytes_in, Relaxed);
        backend.bytes_out_total.fetch_add(self.bytes_out, Relaxed);
        if self.is_request && self.is_withdrawn() {
            backend.service.requests_total.fetch_sub(1, Relaxed);
        }
        if let Some(cut) = self.cut {
            backend.service.note_cut(cut);
        }
        if matches!(self.phase, AnswerPhase::Connected | AnswerPhase::Answered) {
            if matches!(self.cut, Some(Cut::Backend | Cut::Limit)) {
                backend.service.interrupted_total.fetch_add(1, Relaxed);
            }
            return;
        }
        self.note_wait_over();
        backend.unanswered_total.fetch_add(1, Relaxed);
        backend.service.unanswered_total.fetch_add(1, Relaxed);
        // A single client that leaves early does not show that the backend is silent.
        let has_left_early = self.waited() < Duration::from_millis(BACKEND_SILENT_MS);
        if has_left_early && backend.asked_in_a_row.load(Relaxed) == 1 {
            backend.asked_at_ms.store(0, Relaxed);
        }
    }
}

/// Adds `bytes` to a stream's own count, and moves that count to the shared `total` when it is
/// large. So the cores seldom write to the same cache line.
#[inline]
fn add_bytes(unreported: &mut u64, bytes: usize, total: &AtomicU64) {
    *unreported += bytes as u64;
    if *unreported >= BACKEND_BYTES_UNREPORTED_MAX {
        total.fetch_add(std::mem::take(unreported), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{BackendActivity, Duration, Side, StreamWatch, now_ms};
    use crate::limits::{
        BACKEND_BYTES_UNREPORTED_MAX, BACKEND_CLOSES_AT_ONCE_MS, BACKEND_LATE_MS, BACKEND_SILENT_MS,
    };

    /// Whether the backend counts as silent if nothing more happens.
    fn falls_silent(backend: &BackendActivity) -> bool {
        backend.status(now_ms() + BACKEND_SILENT_MS).silent_since.is_some()
    }

    /// A stream whose client has sent a request.
    fn asking(backend: &Arc<BackendActivity>) -> StreamWatch {
        let mut stream = StreamWatch::new(backend);
        stream.add_in(10);
        stream
    }

    #[test]
    fn an_answer_is_late_by_the_clients_latest_byte_and_a_closed_stream_asks_only_once() {
        let backend = Arc::new(BackendActivity::default());
        for (goes_on_sending, late_total) in [(true, 0), (false, 1)] {
            let mut stream = asking(&backend);
            stream.asked_at -= Duration::from_millis(2 * BACKEND_LATE_MS);
            if goes_on_sending {
                stream.add_in(10);
            }
            stream.add_out(1);
            assert_eq!(backend.service.status().late_total, late_total);
        }
        let mut closed = asking(&backend);
        closed.note_backend_done(&Side::default());
        closed.add_in(10);
        assert_eq!(backend.asked_in_a_row.load(super::Relaxed), 1);
    }

    #[test]
    fn a_backend_is_silent_from_an_unanswered_request_until_any_answer() {
        let backend = Arc::new(BackendActivity::default());
        let _idle = StreamWatch::new(&backend);
        assert!(!falls_silent(&backend), "a browser connects ahead of its requests");
        let before_ms = now_ms();
        let _waiting = asking(&backend);
        assert_eq!(backend.status(before_ms).silent_since, None);
        assert!(falls_silent(&backend));
        asking(&backend).add_out(1);
        assert!(!falls_silent(&backend));
    }

    #[test]
    fn one_client_that_leaves_early_is_no_silence_and_two_are() {
        let backend = Arc::new(BackendActivity::default());
        drop(asking(&backend));
        assert!(!falls_silent(&backend));
        drop(asking(&backend));
        assert!(falls_silent(&backend));
        assert_eq!(backend.service.status().unanswered_total, 2);
    }

    fn requests(backend: &BackendActivity) -> u64 {
        backend.service.request_counts().requests_total
    }

    #[test]
    fn a_request_counts_unless_its_client_leaves_right_after_its_last_byte() {
        let backend = Arc::new(BackendActivity::default());
        for (goes_on_sending, total) in [(true, 0), (false, 1)] {
            let mut stream = asking(&backend);
            assert_eq!(requests(&backend), 1);
            stream.asked_at -= Duration::from_millis(BACKEND_SILENT_MS);
            if goes_on_sending {
                stream.add_in(10);
            }
            drop(stream);
            assert_eq!(requests(&backend), total);
        }
        asking(&backend).note_backend_done(&Side::default());
        assert_eq!(requests(&backend), 2, "a tunnel to a dead server closes at once");
    }

    #[test]
    fn a_silent_client_is_a_request_only_to_a_backend_that_speaks_first() {
        let backend = Arc::new(BackendActivity::default());
        StreamWatch::new(&backend).add_out(1);
        assert_eq!(requests(&backend), 0);
        let mut greeted = StreamWatch::new(&backend);
        assert_eq!(requests(&backend), 1);
        greeted.add_in(10);
        greeted.add_out(1);
        let _idle = StreamWatch::new(&backend);
        assert_eq!(requests(&backend), 1, "the last answer has followed a request");
    }

    #[test]
    fn a_close_is_no_failure_after_an_idle_time_or_after_the_clients_end() {
        let backend = Arc::new(BackendActivity::default());
        let mut idle = StreamWatch::new(&backend);
        idle.waits_since -= Duration::from_millis(BACKEND_CLOSES_AT_ONCE_MS);
        idle.note_backend_done(&Side::default());
        drop(idle);
        let mut ended = Side::default();
        ended.note_end_of_file();
        StreamWatch::new(&backend).note_backend_done(&ended);
        let status = backend.status(0);
        assert_eq!((status.unanswered_total, status.last_error), (0, None));
    }

    #[test]
    fn the_bytes_of_a_long_stream_are_counted_before_it_ends() {
        let backend = Arc::new(BackendActivity::default());
        let mut stream = StreamWatch::new(&backend);
        stream.add_out(BACKEND_BYTES_UNREPORTED_MAX as usize);
        stream.add_out(7);
        assert_eq!(backend.status(0).bytes_out_total, BACKEND_BYTES_UNREPORTED_MAX);
        drop(stream);
        assert_eq!(backend.status(0).bytes_out_total, BACKEND_BYTES_UNREPORTED_MAX + 7);
    }
}
