//! One backend, as the configuration and the operator name it: its addresses, the operator's
//! command, and its counters. A stream takes a [`BackendSlot`] at one [`Endpoint`], and connects
//! through it. A backend is up while one of its endpoints is.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, RwLockReadGuard};
use std::time::Duration;

use rustbalance_runtime::{self as runtime, net, time};
use rustbalance_status::{BackendState, BackendStatus};
use rustbalance_types::repeats::Repeats;
use rustbalance_types::stream::{Apart, CircuitId};
use rustbalance_types::sync::RwLock;

use crate::activity::{BackendActivity, ServiceAnswers, now_ms, timestamp};
use crate::check_record::{CheckRecord, CheckVerdict};
use crate::config::BackendAddress;
use crate::endpoint::{CheckRule, Endpoint};
use crate::limits::NAME_ADDRESSES_MAX;
use crate::queue::Queue;
use crate::reach::{BackendPath, Reach, SocketKind};
use crate::select::stable_hash;
use crate::status::BackendCommand;

/// Why connecting to a backend failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error("no answer in time")]
    Timeout,
    /// This process or machine has run out of file descriptors, local ports or memory.
    #[error("{}: {}", shortage_text(.0), .0)]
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
    /// The backend answers, and does not pass its checks in time. It is the last resort.
    Slow,
    /// The backend refuses, fails its checks, has no address, or is drained.
    Closed,
}

/// A backend's state, shared by all cores: streams, health checks and the admin handler write it.
#[derive(Debug)]
pub(crate) struct Backend {
    pub(crate) address: BackendAddress,
    /// A hash of `address`, which is the same after a reload.
    pub(crate) key: u64,
    /// Only the look-up of a host name changes this list. It is empty until the first one succeeds.
    endpoints: RwLock<Vec<Arc<Endpoint>>>,
    /// Counts the choices among several endpoints, so that they take turns.
    pub(crate) turns: AtomicU64,
    /// Connections that are open or being made, at all endpoints.
    open: AtomicU64,
    failed_total: AtomicU64,
    /// The operator's last [`BackendCommand`].
    command: AtomicU8,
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
    pub(crate) endpoint: Arc<Endpoint>,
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
            self.endpoint.end_back_off(until);
        }
        self.endpoint.open.fetch_sub(1, Ordering::Relaxed);
        self.backend.open.fetch_sub(1, Ordering::AcqRel);
        self.queue.note_free();
    }
}

impl BackendSlot {
    /// Whether the connection takes a round trip through Tor, and will most likely open. The client
    /// is then accepted first, so that its request comes during that round trip.
    pub(crate) fn accepts_client_first(&self) -> bool {
        self.endpoint.path.has_circuit() && self.endpoint.is_up()
    }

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
        let connecting = self.endpoint.path.connect(kind, circuit, port);
        let connected = match runtime::timeout(timeout, connecting).await {
            Ok(Ok(connection)) => Ok(connection),
            Ok(Err(error)) if is_exhaustion(&error) => Err(ConnectError::Exhausted(error)),
            Ok(Err(error)) => Err(ConnectError::Refused(error)),
            Err(_) => Err(ConnectError::Timeout),
        };
        match &connected {
            Ok(_) => {
                self.backend.note_healthy(&self.endpoint);
                self.trial_until_ms = None;
                let took = time::cached_now().saturating_duration_since(begun);
                self.backend.activity.connect_times.note(took);
            }
            Err(error) => self.note_failure(error),
        }
        connected
    }

    /// Starts or lengthens the back-off if the endpoint is at fault. Reports the failure.
    fn note_failure(&mut self, error: &ConnectError) {
        if !matches!(error, ConnectError::Exhausted(_)) {
            self.endpoint.was_too_busy.store(error.may_be_load(), Ordering::Relaxed);
            self.endpoint.note_refused(self.trial_until_ms.take().is_some());
            self.backend.note_state();
            if self.backend.is_unused_address(&self.endpoint) {
                return;
            }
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
        let text = address.to_string();
        let path = BackendPath::new(&address, reach, isolation);
        let endpoint = path.map(|path| Arc::new(Endpoint::new(path, &text)));
        Backend {
            address,
            key: stable_hash(text),
            endpoints: RwLock::new(Vec::from_iter(endpoint)),
            turns: AtomicU64::new(0),
            open: AtomicU64::new(0),
            failed_total: AtomicU64::new(0),
            command: AtomicU8::new(BackendCommand::Ready as u8),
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
        match self.command.load(Ordering::Acquire) {
            command if command == BackendCommand::Drain as u8 => BackendCommand::Drain,
            command if command == BackendCommand::Maintenance as u8 => BackendCommand::Maintenance,
            _ => BackendCommand::Ready,
        }
    }

    /// Applies the operator's command. A backend that leaves maintenance is down until its next
    /// check, and gets no stream before. Without checks it is down until it accepts a connection.
    /// Returns whether the backend leaves maintenance.
    pub(crate) fn set_command(&self, command: BackendCommand, rule: CheckRule) -> bool {
        let is_returning =
            self.command() == BackendCommand::Maintenance && command != BackendCommand::Maintenance;
        if is_returning && rule == CheckRule::None {
            self.endpoints().iter().for_each(|endpoint| endpoint.note_refused(false));
        } else if is_returning {
            self.update_checks(|checks| *checks = CheckRecord::returning());
        }
        // A stream that sees the command sees that verdict too.
        self.command.store(command as u8, Ordering::Release);
        self.note_state();
        is_returning
    }

    pub(crate) fn is_host_name(&self) -> bool {
        matches!(self.address, BackendAddress::Name { .. })
    }

    /// Returns the endpoints. Do not call another method of the backend while holding them.
    pub(crate) fn endpoints(&self) -> RwLockReadGuard<'_, Vec<Arc<Endpoint>>> {
        self.endpoints.read()
    }

    /// Sets the addresses of a host name. An address that stays keeps its state. One that is
    /// omitted stays while it [is held](Endpoint::is_held).
    pub(crate) fn set_addresses(&self, addresses: &[SocketAddr]) {
        let mut endpoints = self.endpoints.write();
        let endpoint = |address: &SocketAddr| {
            let new = Endpoint::new(BackendPath::Sockets(vec![(*address).into()]), address);
            let known = endpoints.iter().find(|known| known.key == new.key);
            known.map_or_else(|| Arc::new(new), Arc::clone)
        };
        let mut kept: Vec<_> = addresses.iter().map(endpoint).collect();
        kept.iter().for_each(|listed| listed.note_listed());
        for known in endpoints.iter() {
            if !known.is_among(&kept) {
                known.note_omitted();
                kept.extend(known.is_held().then(|| Arc::clone(known)));
            }
        }
        kept.truncate(NAME_ADDRESSES_MAX);
        *endpoints = kept;
        drop(endpoints);
        self.note_state();
    }

    pub(crate) fn is_up(&self) -> bool {
        self.endpoints().iter().any(|endpoint| endpoint.is_up())
    }

    /// Whether `endpoint` is an address of a name on which the server does not listen, as often one
    /// of IPv6. Its failures are not reported.
    pub(crate) fn is_unused_address(&self, endpoint: &Endpoint) -> bool {
        let is_other_up = |other: &Arc<Endpoint>| other.key != endpoint.key && other.is_up();
        !endpoint.was_reached() && self.endpoints().iter().any(is_other_up)
    }

    /// Returns the state of a port that has only this backend.
    pub(crate) fn port_state(&self, rule: CheckRule) -> BackendAvailability {
        let state = |endpoint: &Arc<Endpoint>| {
            let by_checks = match endpoint.verdict() {
                _ if endpoint.preference(rule).is_none() => BackendAvailability::Closed,
                CheckVerdict::Hung if !self.activity.has_recent_answer() => {
                    BackendAvailability::Closed
                }
                verdict if verdict.is_down() => BackendAvailability::Slow,
                _ => BackendAvailability::Open,
            };
            if !endpoint.has_refused() {
                by_checks
            } else if endpoint.was_too_busy.load(Ordering::Relaxed) {
                by_checks.max(BackendAvailability::Unanswered)
            } else {
                BackendAvailability::Closed
            }
        };
        let best = self.endpoints().iter().map(state).min();
        best.filter(|_| self.command() == BackendCommand::Ready)
            .unwrap_or(BackendAvailability::Closed)
    }

    /// Takes a connection slot at `endpoint`. `None` if the backend has `connections_max`
    /// connections, or the endpoint is in back-off, or another stream is its trial. `last_resort`
    /// ignores back-off and trial.
    pub(crate) fn take_slot(
        self: &Arc<Backend>,
        endpoint: &Arc<Endpoint>,
        connections_max: Option<u32>,
        queue: &Arc<Queue>,
        last_resort: bool,
    ) -> Option<BackendSlot> {
        let open_max = connections_max.map_or(u64::MAX, u64::from);
        let add_if_room = |open: u64| (open < open_max).then_some(open + 1);
        self.open.try_update(Ordering::AcqRel, Ordering::Relaxed, add_if_room).ok()?;
        endpoint.open.fetch_add(1, Ordering::Relaxed);
        let mut slot = BackendSlot {
            endpoint: Arc::clone(endpoint),
            backend: Arc::clone(self),
            queue: Arc::clone(queue),
            trial_until_ms: None,
        };
        let until = endpoint.back_off_until_ms.load(Ordering::Relaxed);
        if until != 0 && !last_resort {
            slot.trial_until_ms = Some(endpoint.claim_trial(until)?);
        }
        Some(slot)
    }

    /// Counts a stream's failed connection, keeps its error for the status, and warns of it at most
    /// once a minute.
    pub(crate) fn report_failure(&self, error: &ConnectError) {
        self.failed_total.fetch_add(1, Ordering::Relaxed);
        let text = error.to_string();
        if let Some(more) = self.warnings.allow_at(time::cached_now()) {
            let backend = self.address.in_log();
            tracing::warn!(backend, "cannot connect to the backend: {text}{more}");
        }
        self.activity.note_error(text);
    }

    /// Records that `endpoint` has accepted a connection or passed a check.
    pub(crate) fn note_healthy(&self, endpoint: &Endpoint) {
        self.activity.note_reached();
        if endpoint.note_healthy() {
            self.note_state();
        }
    }

    /// Changes the record of the checks of every endpoint.
    pub(crate) fn update_checks(&self, update: impl Fn(&mut CheckRecord)) {
        self.endpoints().iter().for_each(|endpoint| endpoint.update_checks(&update));
        self.note_state();
    }

    /// Returns the last check's result at the best endpoint.
    fn last_check(&self) -> Option<String> {
        let endpoints = self.endpoints();
        let results =
            endpoints.iter().filter_map(|endpoint| Some((endpoint, endpoint.last_check()?)));
        results.min_by_key(|(endpoint, _)| !endpoint.is_up()).map(|(_, result)| result)
    }

    /// Returns the backend's state, and records the time if the state is a new one.
    pub(crate) fn note_state(&self) -> BackendState {
        let state = match self.command() {
            BackendCommand::Drain => BackendState::Draining,
            BackendCommand::Maintenance => BackendState::Maintenance,
            BackendCommand::Ready if !self.is_up() => BackendState::Down,
            BackendCommand::Ready => BackendState::Up,
        };
        if self.noted_state.swap(state as u8, Ordering::Relaxed) != state as u8 {
            self.state_since_ms.store(now_ms(), Ordering::Relaxed);
        }
        state
    }

    /// Returns the status, without the fields that are the port's.
    pub(crate) fn status(&self, rule: CheckRule) -> BackendStatus {
        let mut status = self.activity.status(now_ms());
        status.address = self.address.to_string();
        status.state = self.note_state();
        status.state_since = Some(timestamp(self.state_since_ms.load(Ordering::Relaxed)));
        status.open = self.open_now();
        status.failed_total = self.failed_total.load(Ordering::Relaxed);
        status.check = self.last_check();
        status.untried =
            status.connect_times.count() == 0 && status.check.is_none() && status.failed_total == 0;
        status.unchecked =
            rule == CheckRule::None && !matches!(self.address, BackendAddress::Handler(_));
        status.last_resort = self.port_state(rule) == BackendAvailability::Slow;
        if self.is_host_name() {
            let endpoints = self.endpoints();
            status.addresses = Some(endpoints.len());
            status.addresses_up = Some(endpoints.iter().filter(|each| each.is_up()).count());
        }
        status
    }
}

/// Names the resource whose lack `error` reports.
fn shortage_text(error: &io::Error) -> &'static str {
    match error.raw_os_error() {
        Some(libc::EADDRNOTAVAIL) => "no local port left (`rustbalance tune` makes room)",
        Some(libc::ENOMEM | libc::ENOBUFS) => "no memory left",
        _ => "no descriptor left",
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
    use crate::endpoint::{CheckRule, Endpoint, Preference};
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

    fn endpoint(backend: &Backend) -> Arc<Endpoint> {
        Arc::clone(&backend.endpoints()[0])
    }

    fn is_offered(backend: &Backend) -> bool {
        endpoint(backend).preference(CheckRule::None) == Some(Preference::Up)
    }

    /// Takes a connection slot.
    fn place(backend: &Arc<Backend>, last_resort: bool) -> Option<BackendSlot> {
        backend.take_slot(&endpoint(backend), None, &Arc::new(Queue::default()), last_resort)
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
        assert!(
            !is_offered(&backend)
                && backend.port_state(CheckRule::None) == super::BackendAvailability::Closed
        );
        assert_eq!(endpoint(&backend).back_off_ms(), BACKEND_BACK_OFF_MS_MIN);
        for _ in 0..16 {
            fail(&mut place(&backend, true).expect("a place out of turn")).await;
        }
        assert_eq!(endpoint(&backend).back_off_ms(), BACKEND_BACK_OFF_MS_MIN);
        assert_eq!(backend.status(super::CheckRule::None).failed_total, 32);
    }

    #[tokio::test]
    async fn the_time_in_a_state_begins_with_each_change_and_with_no_repeated_failure() {
        let backend = dead();
        let take_since = || backend.state_since_ms.swap(0, std::sync::atomic::Ordering::Relaxed);
        take_since();
        fail(&mut place(&backend, false).expect("a new backend is up")).await;
        assert_ne!(take_since(), 0);
        fail(&mut place(&backend, true).expect("a place out of turn")).await;
        backend.status(super::CheckRule::None);
        assert_eq!(take_since(), 0);
        assert!(backend.warnings.allow().is_none(), "the first failure was logged");
        backend.note_healthy(&endpoint(&backend));
        assert_ne!(take_since(), 0);
    }

    #[tokio::test]
    async fn a_trial_that_fails_doubles_the_wait_and_one_that_ends_early_is_handed_on() {
        let backend = dead();
        fail(&mut place(&backend, false).expect("a new backend is up")).await;
        let its_turn =
            || endpoint(&backend).back_off_until_ms.store(1, std::sync::atomic::Ordering::Relaxed);
        its_turn();
        fail(&mut place(&backend, false).expect("the trial")).await;
        assert_eq!(endpoint(&backend).back_off_ms(), 2 * BACKEND_BACK_OFF_MS_MIN);
        its_turn();
        let trial = place(&backend, false).expect("the trial");
        assert!(!is_offered(&backend) && place(&backend, false).is_none());
        // The trial's client leaves before the backend has answered.
        drop(trial);
        assert!(is_offered(&backend) && place(&backend, false).is_some());
        assert_eq!(backend.open_now(), 0);
    }
}
