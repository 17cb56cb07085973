//! Waits for each hop of one circuit build, and reports the build's outcome to the stack's
//! [health](crate::health), exactly once. The builders of stems and of circuits to HSDirs use it.
//!
//! Only the guard, the vanguards and the one hop after them are judged. A rendezvous point always
//! lies further out, so a client cannot cause a verdict by its choice of that relay. Nor does a
//! crowd cause one: if the link to the guard is congested, a refusal counts, and a delay that
//! the link explains does not.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustbalance_link::group::note_circuit_started;
use rustbalance_runtime::{self as runtime, time};

use super::StackPaths;
use super::error::NativeError;
use super::point_paths::PointPath;
use crate::health::FirstWaits;
use crate::limits;

/// How long a relay may take to answer before the build is given up.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(limits::GUARD_ANSWER_MS_MAX);
/// How long a relay may take to answer before the hop counts as failed.
const HOP_TIME_MAX: Duration = Duration::from_millis(limits::health::HOP_MS_MAX);

/// Observes one build.
pub(super) struct BuildObserver {
    paths: Arc<StackPaths>,
    /// The identities of the stem's relays, the guard first.
    pub(super) relays: PointPath,
    is_trial: bool,
    pub(super) started_at: Instant,
    /// The round trip of the CREATE2, and the part of it that the guard has queued the handshake.
    create_wait: Duration,
    handshake_wait: Duration,
    /// Whether the build was among the slowest through its guard.
    pub(super) is_slow: bool,
    /// The index of the hop whose answer is awaited next.
    hop: usize,
    /// The index of the last hop that is judged; `None` once the outcome is reported.
    last_judged_hop: Option<usize>,
}

impl BuildObserver {
    /// Call just before the CREATE2 is sent. Fails if the guard's rate limit allows no circuit now.
    pub(super) fn begin(
        paths: &Arc<StackPaths>,
        relays: PointPath,
        is_trial: bool,
    ) -> Result<BuildObserver, NativeError> {
        let health = &paths.guards.health;
        let last_judged_hop = Some(health.begin_build(&relays[0]).ok_or(NativeError::Guard)?);
        note_circuit_started();
        Ok(BuildObserver {
            paths: Arc::clone(paths),
            relays,
            is_trial,
            started_at: time::cached_now(),
            create_wait: Duration::ZERO,
            handshake_wait: Duration::ZERO,
            is_slow: false,
            hop: 0,
            last_judged_hop,
        })
    }

    /// Whether the link to the guard was congested at any time during the build.
    pub(super) fn was_congested(&self) -> bool {
        self.paths.guards.health.was_congested(&self.relays[0], self.started_at)
    }

    /// Waits for the `answer` to the next CREATE2 or EXTEND2. Returns `None` if no answer comes
    /// within [`ANSWER_TIME_MAX`].
    ///
    /// A hop that is judged is reported as overdue once it is late, and as timed out after
    /// [`HOP_TIME_MAX`]; the wait continues in both cases. An error is reported as a failure unless
    /// `is_link_error` accepts it. A refused CREATE and a closed link are such errors: the guard is
    /// judged for them by the state of its link.
    pub(super) async fn next_hop<T, E>(
        &mut self,
        answer: impl Future<Output = Result<T, E>>,
        is_link_error: impl Fn(&E) -> bool,
    ) -> Option<Result<T, E>> {
        let mut answer = pin!(answer);
        let paths = Arc::clone(&self.paths);
        let health = &paths.guards.health;
        let hop = self.hop;
        self.hop += 1;
        // `last_judged_hop` is put back below only if this hop succeeds and is not the last one.
        let Some(last_judged_hop) = self.last_judged_hop.take() else {
            return runtime::timeout(ANSWER_TIME_MAX, answer).await.ok();
        };
        let asked_at = time::cached_now();
        let late_after = if hop == 0 { health.late_after() } else { health.extension_late_after() };
        let late_after = late_after.min(HOP_TIME_MAX);
        let mut answered = runtime::timeout(late_after, &mut answer).await;
        if answered.is_err() {
            if !self.is_excused(asked_at) {
                health.note_overdue(&self.relays, hop);
            }
            answered = runtime::timeout(HOP_TIME_MAX - late_after, &mut answer).await;
        }
        match (hop, &answered) {
            (0, Ok(_)) => self.note_created(),
            (1, Ok(Ok(_))) => self.note_second_hop(asked_at),
            _ => {}
        }
        match &answered {
            Ok(Ok(_)) if hop < last_judged_hop => self.last_judged_hop = Some(last_judged_hop),
            Ok(Ok(_)) if self.was_congested() => {
                health.note_extended(&self.relays);
                self.paths.load.note_built();
            }
            Ok(Ok(_)) => {
                let time = time::cached_now().saturating_duration_since(self.started_at);
                let time = time.saturating_sub(self.handshake_wait);
                self.is_slow = health.note_built(&self.relays, time, self.is_trial);
                self.paths.load.note_built();
            }
            Ok(Err(error)) if is_link_error(error) => {}
            Ok(Err(_)) => health.note_failed(&self.relays, hop),
            Err(_) => {}
        }
        if let Ok(answered) = answered {
            return Some(answered);
        }
        let is_settled = !self.is_excused(asked_at) && health.note_timed_out(&self.relays, hop);
        let answered = runtime::timeout(ANSWER_TIME_MAX - HOP_TIME_MAX, answer).await.ok();
        match &answered {
            Some(Ok(_)) => health.note_late_answer(&self.relays, hop),
            Some(Err(error)) if is_link_error(error) => {}
            _ if is_settled || self.is_excused(asked_at) => {}
            _ => health.note_failed(&self.relays, hop),
        }
        answered
    }

    /// Whether the link to the guard explains that the request of `asked_at` has no answer yet.
    fn is_excused(&self, asked_at: Instant) -> bool {
        self.paths.guards.health.explains_wait(&self.relays[0], self.started_at, asked_at)
    }

    fn note_created(&mut self) {
        self.create_wait = time::cached_now().saturating_duration_since(self.started_at);
        self.paths.guards.health.note_created(&self.relays[0], self.started_at);
    }

    fn note_second_hop(&mut self, asked_at: Instant) {
        let extend = time::cached_now().saturating_duration_since(asked_at);
        let waits = FirstWaits { create: self.create_wait, extend };
        self.handshake_wait = waits.handshake_wait();
        self.paths.guards.health.note_first_waits(&self.relays[0], waits);
    }
}
