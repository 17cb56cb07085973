//! One backend (a server behind a port of the service): how to connect to it, whether it can take
//! streams, and its counters. A stream takes a [`BackendSlot`], and connects through it.
//!
//! | event | effect |
//! |---|---|
//! | `fall` health checks in a row fail | the backend is marked down |
//! | `rise` health checks in a row pass | the backend is marked up again |
//! | a stream fails to connect | a back-off of 1 s begins |
//! | the back-off ends | one stream, the *trial*, may try the backend |
//! | the trial fails | the back-off doubles, up to 30 s |
//! | a stream connects, or a check passes | the back-off is cleared |
//! | no backend of the port is up | the back-off is cut to 1 s at most |
//! | the operator sets `Drain` | the backend gets no new streams |
//! | the operator sets `Maintenance` | the backend gets neither new streams nor checks |
//!
//! `fall` and `rise` are configured numbers. Streams skip a backend that is in back-off, except as
//! a *last resort*: when no backend that is up can take them.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use rand::RngExt as _;
use rustbalance_runtime::{self as runtime, net, time};
use rustbalance_types::repeats::Repeats;
use rustbalance_types::stream::{Apart, CircuitId};
use rustbalance_types::sync::Mutex;

use crate::activity::{BackendActivity, ServiceAnswers, now_ms, timestamp};
use crate::config::BackendAddress;
use crate::limits;
use crate::queue::Queue;
use crate::reach::{BackendPath, Reach, SocketKind};
use crate::status::{BackendCommand, BackendState, BackendStatus, BackendStatusExtension};

/// Why connecting to a backend failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error("no answer in time")]
    Timeout,
    /// This process or machine has run out of file descriptors, local ports or memory.
    #[error("no descriptor left: {0}")]
    Exhausted(#[source] io::Error),
    /// The backend or the kernel refused the connection.
    #[error("refused: {0}")]
    Refused(#[source] io::Error),
}

impl ConnectError {
    /// Whether overload alone can cause this error, even if the backend is healthy.
    fn may_be_load(&self) -> bool {
        match self {
            ConnectError::Refused(error) => error.kind() == io::ErrorKind::WouldBlock,
            ConnectError::Timeout | ConnectError::Exhausted(_) => true,
        }
    }
}

/// Whether a backend can serve a stream, from the best state to the worst. A port has the state of
/// its best backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackendAvailability {
    /// The backend accepts connections, or was not tried yet.
    Open,
    /// The backend has not accepted in time. Too many clients can cause that.
    Unanswered,
    /// The backend refuses, fails its checks, has no address, or is drained.
    Closed,
}

/// A backend's state, shared by all cores: streams, health checks and the admin handler write it.
#[derive(Debug)]
pub(crate) struct Backend {
    pub(crate) address: BackendAddress,
    /// How to connect to the address.
    pub(crate) path: BackendPath,
    /// Connections that are open or being made.
    open: AtomicU64,
    failed_total: AtomicU64,
    /// Consecutive failures to connect: the failure that began the back-off, plus the failed
    /// trials since.
    failed_in_a_row: AtomicU32,
    /// The end of the back-off, in [`now_ms`]: until then no stream tries the backend. 0 means no
    /// back-off. A time in the past means that the next stream is the trial. The trial moves this
    /// time forward, so that other streams keep skipping the backend.
    back_off_until_ms: AtomicU64,
    /// Whether the last failure to connect was one that too many clients can cause: a time-out, or
    /// the full backlog of a unix socket.
    was_too_busy: AtomicBool,
    /// Whether health checks have marked the backend down.
    checked_down: AtomicBool,
    /// When the backend last recovered, in [`now_ms`]; 0 if it was never down.
    up_since_ms: AtomicU64,
    /// The operator's last [`BackendCommand`].
    command: AtomicU8,
    /// The last health check's result, "ok" or the error; `None` without a check.
    last_check: Mutex<Option<String>>,
    /// The [`BackendState`] that [`Backend::note_state`] saw last.
    noted_state: AtomicU8,
    /// When that state began, in [`now_ms`].
    state_since_ms: AtomicU64,
    /// Times, bytes and the last error, for the status.
    pub(crate) activity: Arc<BackendActivity>,
    /// Limits the warnings about failed connections.
    warnings: Repeats,
}

/// A connection slot at a backend; dropping it frees the slot.
pub(crate) struct BackendSlot {
    pub(crate) backend: Arc<Backend>,
    /// The streams that wait for a slot.
    queue: Arc<Queue>,
    /// Set only if this stream is the trial, the first stream after a back-off. Other streams skip
    /// the backend until this time, in [`now_ms`].
    trial_until_ms: Option<u64>,
}

impl Drop for BackendSlot {
    fn drop(&mut self) {
        if let Some(until) = self.trial_until_ms {
            // The trial ended before the backend had answered, so the next stream may try.
            self.backend.end_back_off(until);
        }
        self.backend.open.fetch_sub(1, Ordering::AcqRel);
        self.queue.note_free();
    }
}

impl BackendSlot {
    /// Connect to the backend within `timeout`, for a stream of `circuit` to the virtual `port`.
    /// `kind` is the kind of socket that the stream needs.
    pub(crate) async fn connect(
        &mut self,
        kind: SocketKind,
        timeout: Duration,
        circuit: CircuitId,
        port: u16,
    ) -> Result<net::Stream, ConnectError> {
        let begun = time::cached_now();
        let connecting = self.backend.path.connect(kind, circuit, port);
        let connected = match runtime::timeout(timeout, connecting).await {
            Ok(Ok(connection)) => Ok(connection),
            Ok(Err(error)) if is_exhaustion(&error) => Err(ConnectError::Exhausted(error)),
            Ok(Err(error)) => Err(ConnectError::Refused(error)),
            Err(_) => Err(ConnectError::Timeout),
        };
        match &connected {
            Ok(_) => {
                self.backend.note_healthy();
                self.trial_until_ms = None;
                let took = time::cached_now().saturating_duration_since(begun);
                self.backend.activity.connect_times.note(took);
            }
            Err(error) => self.note_failure(error),
        }
        connected
    }

    /// Reports a failed connection, and starts or lengthens the back-off if the backend is at
    /// fault.
    fn note_failure(&mut self, error: &ConnectError) {
        // A local lack of file descriptors is not the backend's fault. Neither is a host name that
        // is not resolved yet: the backend is up as soon as the name resolves.
        if !matches!(error, ConnectError::Exhausted(_)) && !self.backend.path.is_unresolved() {
            self.backend.was_too_busy.store(error.may_be_load(), Ordering::Relaxed);
            let was_trial = self.trial_until_ms.take().is_some();
            self.backend.note_refused(was_trial);
        }
        self.backend.report_failure(error);
    }
}

impl Backend {
    /// Creates a backend that counts as up. `reach` gives access to backends that are not sockets:
    /// in-process handlers and other onion services. `isolation` is the stream isolation token for
    /// circuits to another onion service. `answers` counts for all backends of the service.
    pub(crate) fn new(
        address: BackendAddress,
        reach: &Reach,
        isolation: Apart,
        answers: &Arc<ServiceAnswers>,
    ) -> Backend {
        let path = BackendPath::new(&address, reach, isolation);
        Backend {
            address,
            path,
            open: AtomicU64::new(0),
            failed_total: AtomicU64::new(0),
            failed_in_a_row: AtomicU32::new(0),
            back_off_until_ms: AtomicU64::new(0),
            was_too_busy: AtomicBool::new(false),
            checked_down: AtomicBool::new(false),
            up_since_ms: AtomicU64::new(0),
            command: AtomicU8::new(BackendCommand::Ready as u8),
            last_check: Mutex::new(None),
            noted_state: AtomicU8::new(BackendState::Up as u8),
            state_since_ms: AtomicU64::new(now_ms()),
            activity: Arc::new(BackendActivity::new(answers)),
            warnings: Repeats::new(),
        }
    }

    /// Connections that are open or being made.
    pub(crate) fn open_now(&self) -> u64 {
        self.open.load(Ordering::Relaxed)
    }

    pub(crate) fn command(&self) -> BackendCommand {
        match self.command.load(Ordering::Relaxed) {
            command if command == BackendCommand::Drain as u8 => BackendCommand::Drain,
            command if command == BackendCommand::Maintenance as u8 => BackendCommand::Maintenance,
            _ => BackendCommand::Ready,
        }
    }

    pub(crate) fn set_command(&self, command: BackendCommand) {
        self.command.store(command as u8, Ordering::Relaxed);
        self.note_state();
    }

    /// Whether the backend is believed to accept streams.
    pub(crate) fn is_up(&self) -> bool {
        !self.checked_down.load(Ordering::Relaxed)
            && !self.path.is_unresolved()
            && self.back_off_until_ms.load(Ordering::Relaxed) <= now_ms()
    }

    /// Returns the state of a port that has only this backend.
    pub(crate) fn port_state(&self) -> BackendAvailability {
        if self.command() != BackendCommand::Ready
            || self.is_checked_down()
            || self.path.is_unresolved()
        {
            BackendAvailability::Closed
        } else if !self.has_refused() {
            BackendAvailability::Open
        } else if self.was_too_busy.load(Ordering::Relaxed) {
            BackendAvailability::Unanswered
        } else {
            BackendAvailability::Closed
        }
    }

    /// Slow start: decides at random whether a recovered backend takes this stream, with a
    /// probability that grows over `slow_start`.
    pub(crate) fn passes_slow_start(&self, slow_start: Duration) -> bool {
        let up_since = self.up_since_ms.load(Ordering::Relaxed);
        let slow_start_ms = slow_start.as_millis() as u64;
        if up_since == 0 || slow_start_ms == 0 {
            return true;
        }
        let percent = now_ms().saturating_sub(up_since).saturating_mul(100) / slow_start_ms;
        let percent = percent.max(limits::BACKEND_SLOW_START_PERCENT_MIN);
        percent >= 100 || rand::rng().random_range(0..100) < percent
    }

    /// Take a connection slot. `None` if the backend has `connections_max` connections, or is in
    /// back-off, or another stream is its trial. `last_resort` ignores back-off and trial.
    pub(crate) fn take_slot(
        self: &Arc<Backend>,
        connections_max: Option<u32>,
        queue: &Arc<Queue>,
        last_resort: bool,
    ) -> Option<BackendSlot> {
        let open_max = connections_max.map_or(u64::MAX, u64::from);
        let add_if_room = |open: u64| (open < open_max).then_some(open + 1);
        self.open.fetch_update(Ordering::AcqRel, Ordering::Relaxed, add_if_room).ok()?;
        let mut slot = BackendSlot {
            backend: Arc::clone(self),
            queue: Arc::clone(queue),
            trial_until_ms: None,
        };
        let until = self.back_off_until_ms.load(Ordering::Relaxed);
        if until != 0 && !last_resort {
            slot.trial_until_ms = Some(self.claim_trial(until)?);
        }
        Some(slot)
    }

    /// Makes the calling stream the trial, if the back-off that ends at `until` is over and no
    /// other stream has become the trial. Returns the time until which other streams skip the
    /// backend.
    fn claim_trial(&self, until: u64) -> Option<u64> {
        let now = now_ms();
        let new_until = now + self.back_off_ms();
        (until <= now && self.replace_back_off(until, new_until)).then_some(new_until)
    }

    /// Moves the end of the back-off to `new_until`, if it is still `until`. Returns whether it was
    /// moved.
    fn replace_back_off(&self, until: u64, new_until: u64) -> bool {
        let until_ms = &self.back_off_until_ms;
        until_ms.compare_exchange(until, new_until, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }

    /// Ends the back-off now, so that the next stream becomes the trial. Does nothing if the
    /// back-off no longer ends at `until`, because another core has changed it.
    fn end_back_off(&self, until: u64) {
        self.replace_back_off(until, now_ms());
    }

    /// Shortens the back-off to its initial length. Called when no backend of the port is up.
    /// Without this, the first backend to recover would carry all streams while the others are
    /// still in a long back-off.
    pub(crate) fn shorten_back_off(&self) {
        self.failed_in_a_row.fetch_min(1, Ordering::Relaxed);
        let soon = now_ms() + limits::BACKEND_ALL_DOWN_MS_MAX;
        self.back_off_until_ms.fetch_min(soon, Ordering::Relaxed);
    }

    /// Returns the length of the back-off, which doubles with each consecutive refusal.
    fn back_off_ms(&self) -> u64 {
        let doublings = self.failed_in_a_row.load(Ordering::Relaxed).saturating_sub(1).min(16);
        (limits::BACKEND_BACK_OFF_MS_MIN << doublings).min(limits::BACKEND_BACK_OFF_MS_MAX)
    }

    /// Records that a stream failed to connect. The first failure starts a back-off, and only a
    /// failed trial lengthens it. Other failures add no information: such a stream began before the
    /// back-off, or used the backend as a last resort.
    fn note_refused(&self, in_trial: bool) {
        if in_trial {
            self.failed_in_a_row.fetch_add(1, Ordering::Relaxed);
            self.back_off_until_ms.store(now_ms() + self.back_off_ms(), Ordering::Relaxed);
        } else if self.replace_back_off(0, now_ms() + limits::BACKEND_BACK_OFF_MS_MIN) {
            self.failed_in_a_row.store(1, Ordering::Relaxed);
            self.note_state();
        }
    }

    /// Counts a stream's failed connection, keeps its error for the status, and warns of it at most
    /// once a minute.
    fn report_failure(&self, error: &ConnectError) {
        self.failed_total.fetch_add(1, Ordering::Relaxed);
        let text = match (&self.address, error) {
            // arti's text may name the service and relays.
            (BackendAddress::Onion { .. }, ConnectError::Refused(_)) => {
                "refused: no stream through Tor; the log has the cause at debug level".to_owned()
            }
            _ => error.to_string(),
        };
        if let Some(more) = self.warnings.say_at(time::cached_now()) {
            let backend = self.address.in_log();
            tracing::warn!(backend, "cannot connect to the backend: {text}{more}");
        }
        self.activity.note_error(text);
    }

    /// Whether the backend refused the last stream that tried it.
    pub(crate) fn has_refused(&self) -> bool {
        self.failed_in_a_row.load(Ordering::Relaxed) != 0
    }

    /// Record an accepted connection or a passed check: clears the refusals and the back-off.
    pub(crate) fn note_healthy(&self) {
        // Reset both the count and the back-off: another core may have set only one of them so far.
        let failed = self.failed_in_a_row.swap(0, Ordering::Relaxed);
        if self.back_off_until_ms.swap(0, Ordering::Relaxed) != 0 || failed != 0 {
            self.up_since_ms.store(now_ms(), Ordering::Relaxed);
            self.note_state();
        }
    }

    /// Note the result of a health check.
    pub(crate) fn note_check(&self, result: Result<(), impl std::fmt::Display>) {
        if result.is_ok() && !self.is_checked_down() {
            self.note_healthy();
        }
        if let Err(error) = &result {
            self.activity.note_error(format!("health check: {error}"));
        }
        *self.last_check.lock() = Some(match result {
            Ok(()) => "ok".to_owned(),
            Err(error) => error.to_string(),
        });
    }

    /// Clear the results of health checks, because checks are no longer configured.
    pub(crate) fn forget_checks(&self) {
        *self.last_check.lock() = None;
        self.checked_down.store(false, Ordering::Relaxed);
        self.note_state();
    }

    /// Whether health checks have marked the backend down.
    pub(crate) fn is_checked_down(&self) -> bool {
        self.checked_down.load(Ordering::Relaxed)
    }

    /// Record that health checks have marked the backend up or down.
    pub(crate) fn set_checked_up(&self, up: bool) {
        self.checked_down.store(!up, Ordering::Relaxed);
        if up {
            // Clear the refusals and the back-off.
            self.failed_in_a_row.store(0, Ordering::Relaxed);
            self.back_off_until_ms.store(0, Ordering::Relaxed);
            self.up_since_ms.store(now_ms(), Ordering::Relaxed);
        }
        self.note_state();
    }

    /// Returns the backend's state, and records the time if the state is a new one.
    fn note_state(&self) -> BackendState {
        let failing = self.has_refused() || self.path.is_unresolved();
        let state = match self.command() {
            BackendCommand::Drain => BackendState::Draining,
            BackendCommand::Maintenance => BackendState::Maintenance,
            BackendCommand::Ready if failing || self.is_checked_down() => BackendState::Down,
            BackendCommand::Ready => BackendState::Up,
        };
        if self.noted_state.swap(state as u8, Ordering::Relaxed) != state as u8 {
            self.state_since_ms.store(now_ms(), Ordering::Relaxed);
        }
        state
    }

    /// Returns the fields of the status that [`Backend::status`] lacks.
    pub(crate) fn status_extension(&self) -> BackendStatusExtension {
        let activity = self.activity.status(now_ms());
        let has_connected = activity.connect_times.as_ref().is_some_and(|times| times.count() > 0);
        let is_checked = self.last_check.lock().is_some();
        let has_failed = self.failed_total.load(Ordering::Relaxed) > 0;
        BackendStatusExtension {
            untried: !(has_connected || is_checked || has_failed),
            state_since: Some(timestamp(self.state_since_ms.load(Ordering::Relaxed))),
            ..activity
        }
    }

    pub(crate) fn status(&self, virtual_port: u16) -> BackendStatus {
        BackendStatus {
            virtual_port,
            address: self.address.to_string(),
            // The look-up of a host name can change the state without calling `note_state`, so that
            // call is made here.
            state: self.note_state(),
            open: self.open_now(),
            failed_total: self.failed_total.load(Ordering::Relaxed),
            check: self.last_check.lock().clone(),
            queued: 0,
            queue_refused_total: 0,
        }
    }
}

/// Whether the error means that this process or machine has run out of file descriptors, local
/// ports or memory.
pub(crate) fn is_exhaustion(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(libc::EMFILE | libc::ENFILE | libc::EADDRNOTAVAIL | libc::ENOMEM | libc::ENOBUFS)
    )
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::sync::Arc;
    use std::time::Duration;

    use rustbalance_types::stream::{Apart, CircuitId};

    use super::{Backend, BackendSlot};
    use crate::config::BackendAddress;
    use crate::limits::BACKEND_BACK_OFF_MS_MIN;
    use crate::queue::Queue;
    use crate::reach::{Reach, SocketKind};

    /// A backend where nothing listens.
    fn dead() -> Arc<Backend> {
        let address = BackendAddress::Unix(PathBuf::from("/nonexistent/rustbalance.sock"));
        Arc::new(Backend::new(
            address,
            &Reach::default(),
            Apart::from_all_others(),
            &Arc::default(),
        ))
    }

    /// Takes a connection slot.
    fn place(backend: &Arc<Backend>, last_resort: bool) -> Option<BackendSlot> {
        backend.take_slot(None, &Arc::new(Queue::default()), last_resort)
    }

    /// Tries to connect, and expects a failure.
    async fn fail(place: &mut BackendSlot) {
        let circuit = CircuitId { instance: 0, serial: 1 };
        place
            .connect(SocketKind::Ring, Duration::from_secs(60), circuit, 80)
            .await
            .expect_err("nothing");
    }

    #[tokio::test]
    async fn refusals_of_one_moment_count_once_and_those_out_of_turn_not_at_all() {
        let backend = dead();
        let mut under_way: Vec<BackendSlot> =
            (0..16).filter_map(|_| place(&backend, false)).collect();
        assert_eq!(under_way.len(), 16);
        for place in &mut under_way {
            fail(place).await;
        }
        assert!(!backend.is_up() && backend.port_state() == super::BackendAvailability::Closed);
        assert_eq!(backend.back_off_ms(), BACKEND_BACK_OFF_MS_MIN);
        for _ in 0..16 {
            fail(&mut place(&backend, true).expect("a place out of turn")).await;
        }
        assert_eq!(backend.back_off_ms(), BACKEND_BACK_OFF_MS_MIN);
        assert_eq!(backend.status(80).failed_total, 32);
    }

    #[tokio::test]
    async fn the_time_in_a_state_begins_with_each_change_and_with_no_repeated_failure() {
        let backend = dead();
        let take_since = || backend.state_since_ms.swap(0, std::sync::atomic::Ordering::Relaxed);
        take_since();
        fail(&mut place(&backend, false).expect("a new backend is up")).await;
        assert_ne!(take_since(), 0);
        fail(&mut place(&backend, true).expect("a place out of turn")).await;
        backend.status(80);
        assert_eq!(take_since(), 0);
        assert!(backend.warnings.say().is_none(), "the first failure was logged");
        backend.note_healthy();
        assert_ne!(take_since(), 0);
    }

    #[tokio::test]
    async fn a_trial_that_fails_doubles_the_wait_and_one_that_ends_early_is_handed_on() {
        let backend = dead();
        fail(&mut place(&backend, false).expect("a new backend is up")).await;
        let its_turn = || backend.back_off_until_ms.store(1, std::sync::atomic::Ordering::Relaxed);
        its_turn();
        fail(&mut place(&backend, false).expect("the trial")).await;
        assert_eq!(backend.back_off_ms(), 2 * BACKEND_BACK_OFF_MS_MIN);
        its_turn();
        let trial = place(&backend, false).expect("the trial");
        assert!(!backend.is_up() && place(&backend, false).is_none());
        // The trial's client leaves before the backend has answered.
        drop(trial);
        assert!(backend.is_up() && place(&backend, false).is_some());
        assert_eq!(backend.open_now(), 0);
    }
}
