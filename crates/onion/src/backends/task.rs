//! The task that builds and closes the circuits of one core to one backend, and the state that it
//! shares with streams and with the tasks of other cores.
//!
//! No task is woken and no circuit is dropped under a lock of this module: either may drop a
//! stream, which takes its pool's lock.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU16;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use rand::RngExt as _;
use rustbalance_runtime::{self as runtime, time};
use rustbalance_tor::attempts::BuildTimes;
use rustbalance_tor::circuits::OutgoingCircuit;
use rustbalance_tor::stack::CircuitPool;
use rustbalance_tor::turns::Purpose;
use rustbalance_types::clock;
use rustbalance_types::probe_report::ProbeStepKind;
use rustbalance_types::stream::BackendOnion;
use rustbalance_types::sync::Mutex;
use tokio::sync::Notify;
use tor_netdoc::doc::hsdesc::HsDesc;

use super::attempts::{AskingCore, AttemptRecord, BegunAttempt};
use super::descriptor::DescriptorCache;
use super::pool::{BackendPool, PoolCircuit, bounded_lateness};
use crate::client::rendezvous::{DescribedService, raised_effort};
use crate::client::steps::{StepError, StepFailure, StepLog, redacted_ascii};
use crate::limits;
use crate::puzzle::v1;

/// The state of one backend that all cores share.
pub(super) struct OnionBackend {
    target: BackendOnion,
    /// The circuits of each core that has a task.
    cores: Mutex<BTreeMap<u16, Arc<CoreCircuits>>>,
    /// The core that had the last visitor. Streams write it, and health checks read it.
    pub(super) last_core: AtomicU16,
    descriptor: DescriptorCache,
    pub(super) attempts: Mutex<AttemptRecord>,
    /// How long attempts take from the rendezvous point on.
    join_times: BuildTimes,
    /// How often the waiting streams were told to give up, and the last cause.
    pub(super) refusals: Mutex<(u64, String)>,
    /// Wakes the waiting streams.
    pub(super) changed: Notify,
}

/// One core's circuits to a backend. Its task and its streams write the pool.
pub(super) struct CoreCircuits {
    pub(super) pool: Mutex<BackendPool<Arc<OutgoingCircuit>>>,
    /// Wakes the task.
    pub(super) wanted: Notify,
}

/// The task of one pool. Dropping it ends the pool; circuits then close with their last streams.
pub(super) struct PoolTask {
    backend: Arc<OnionBackend>,
    core: u16,
    circuits: Arc<CoreCircuits>,
}

impl PoolCircuit for Arc<OutgoingCircuit> {
    fn is_open(&self) -> bool {
        OutgoingCircuit::is_open(self)
    }
}

impl OnionBackend {
    pub(super) fn new(target: BackendOnion) -> OnionBackend {
        OnionBackend {
            target,
            cores: Mutex::default(),
            last_core: AtomicU16::new(0),
            descriptor: DescriptorCache::default(),
            attempts: Mutex::new(AttemptRecord::new(time::cached_now())),
            join_times: BuildTimes::default(),
            refusals: Mutex::default(),
            changed: Notify::new(),
        }
    }

    /// Returns the circuits of a core, if it has a task.
    pub(super) fn running(&self, core: u16) -> Option<Arc<CoreCircuits>> {
        self.cores.lock().get(&core).cloned()
    }

    /// Returns the circuits of a core, and their task if that has yet to be run.
    pub(super) fn circuits_of(
        self: &Arc<Self>,
        core: u16,
    ) -> (Arc<CoreCircuits>, Option<PoolTask>) {
        let mut cores = self.cores.lock();
        if let Some(circuits) = cores.get(&core).filter(|of| !of.pool.lock().is_ended) {
            return (Arc::clone(circuits), None);
        }
        let pool = Mutex::new(BackendPool::new(time::cached_now()));
        let circuits = Arc::new(CoreCircuits { pool, wanted: Notify::new() });
        // An ended pool that is still listed has no circuits.
        cores.insert(core, Arc::clone(&circuits));
        (Arc::clone(&circuits), Some(PoolTask { backend: Arc::clone(self), core, circuits }))
    }
}

impl PoolTask {
    /// Keeps the pool's circuits until it is no longer used.
    pub(super) async fn run(self, tor: &CircuitPool) {
        let mut attempts = FuturesUnordered::new();
        while self.review() {
            while let Some(begun) = self.begin_attempt(attempts.len()) {
                attempts.push(self.attempt(tor, begun).boxed_local());
            }
            tokio::select! {
                Some(()) = attempts.next() => {}
                () = self.circuits.wanted.notified() => {}
                () = runtime::sleep(Duration::from_millis(limits::BACKEND_REVIEW_MS)) => {}
            }
        }
    }

    /// Closes the circuits whose time is over. Returns whether the pool is still used.
    fn review(&self) -> bool {
        let now = time::cached_now();
        let (least, most) = limits::BACKEND_CORE_CIRCUITS.into_inner();
        let circuits_max = limits::BACKEND_CIRCUITS / self.backend.cores.lock().len().max(1);
        let circuits = self.circuits.pool.lock().circuits();
        let cells =
            Vec::from_iter(circuits.iter().map(|(serial, of)| (*serial, of.received_cells())));
        let mut pool = self.circuits.pool.lock();
        pool.circuits_max = circuits_max.clamp(least, most);
        let had_circuit = pool.has_circuit(now);
        cells.into_iter().for_each(|(serial, cells)| pool.note_cells(serial, cells, now));
        let ended = pool.review(now);
        let is_back = !had_circuit && pool.has_circuit(now);
        let is_ended = pool.is_ended;
        drop(pool);
        ended.iter().for_each(|circuit| circuit.close());
        if is_back {
            self.backend.changed.notify_waiters();
        }
        !is_ended
    }

    /// Counts an attempt as timely, if one is wanted and allowed.
    fn begin_attempt(&self, attempts: usize) -> Option<BegunAttempt> {
        let now = time::cached_now();
        let mut pool = self.circuits.pool.lock();
        let core = AskingCore {
            has_timely_attempt: pool.timely_attempts > 0,
            has_waiting_stream: pool.waiting > 0,
        };
        if !pool.wants_attempt(attempts, now) {
            return None;
        }
        self.backend.attempts.lock().begin(core, now).inspect(|_| pool.timely_attempts += 1)
    }

    /// Makes one attempt at a circuit, and records its outcome.
    async fn attempt(&self, tor: &CircuitPool, begun: BegunAttempt) {
        let mut is_late = false;
        let joined = self.join(tor, begun, &mut is_late).await;
        let now = time::cached_now();
        match joined {
            Ok(circuit) => {
                self.backend.attempts.lock().note_success();
                let age = rand::rng().random_range(limits::BACKEND_CIRCUIT_AGE_SECONDS);
                let mut pool = self.circuits.pool.lock();
                pool.timely_attempts -= usize::from(!is_late);
                pool.add(Arc::new(circuit), now + Duration::from_secs(age), now);
                tracing::debug!("a circuit to an onion backend is built");
            }
            Err(failure) => {
                if !is_late {
                    self.note_setback(begun);
                }
                self.note_failure(begun, &failure);
            }
        }
        self.backend.changed.notify_waiters();
    }

    /// Performs the steps of an attempt. A late attempt goes on beside the next.
    async fn join(
        &self,
        tor: &CircuitPool,
        begun: BegunAttempt,
        is_late: &mut bool,
    ) -> Result<OutgoingCircuit, StepFailure> {
        let OnionBackend { target, descriptor, join_times, .. } = &*self.backend;
        let is_doubted = begun.setbacks >= limits::BACKEND_SETBACKS_FOR_FETCH;
        let descriptor = descriptor.get(tor, target, is_doubted).await;
        let descriptor =
            descriptor.map_err(|error| StepFailure { step: ProbeStepKind::Hsdir, error })?;
        let service = DescribedService {
            pool: tor,
            purpose: Purpose::Rendezvous,
            descriptor: Some(&descriptor.content),
            keys: &descriptor.keys,
            // This process holds keys, so it compiles no puzzle from the network to machine code.
            may_compile: false,
        };
        let effort = effort(&descriptor.content, begun.setbacks);
        let log =
            StepLog::new(clock::now(), Duration::from_secs(limits::BACKEND_ATTEMPT_SECONDS_MAX));
        let proof = service.proof(&log, effort).await?;
        let index = descriptor.choose_point();
        let point = (index + 1, &descriptor.content.intro_points()[index]);
        let began = time::cached_now();
        let mut join = pin!(service.join_with(&log, point, proof));
        let in_time = runtime::timeout(bounded_lateness(join_times.late_after()), &mut join).await;
        *is_late = in_time.is_err();
        let circuit = match in_time {
            Ok(joined) => joined?,
            Err(_) => {
                self.note_setback(begun);
                self.circuits.wanted.notify_one();
                self.backend.changed.notify_waiters();
                join.await?
            }
        };
        join_times.note(time::cached_now().saturating_duration_since(began));
        descriptor.note_success(index);
        Ok(circuit)
    }

    fn note_setback(&self, begun: BegunAttempt) {
        self.circuits.pool.lock().timely_attempts -= 1;
        self.backend.attempts.lock().note_setback(begun);
    }

    /// Tells the waiting streams to give up, unless another attempt may still help them.
    fn note_failure(&self, begun: BegunAttempt, StepFailure { step, error }: &StepFailure) {
        let cause = match error {
            StepError::NeedsKey => "the service is private; set `client_key`".to_owned(),
            error => redacted_ascii(&format!("{step}: {error}")),
        };
        tracing::debug!("no circuit to an onion backend: {cause}");
        // A rendezvous point is ours, and says nothing about the backend. Without a descriptor, all
        // HSDirs were asked.
        if *step != ProbeStepKind::RendezvousPoint
            && self.backend.attempts.lock().note_failure(begun, *step == ProbeStepKind::Hsdir)
        {
            let mut refusals = self.backend.refusals.lock();
            *refusals = (refusals.0 + 1, cause);
        }
    }
}

/// Returns the effort for an attempt after so many `setbacks`; 0 without a puzzle.
fn effort(descriptor: &HsDesc, setbacks: u32) -> u32 {
    let Some(suggested) = v1::suggested_effort(descriptor, clock::wall()) else { return 0 };
    let mut effort = suggested.min(limits::CLIENT_PROBE_EFFORT_MAX);
    for _ in 0..setbacks.min(limits::BACKEND_EFFORT_RAISES_MAX) {
        effort = raised_effort(effort);
    }
    effort
}

impl Drop for PoolTask {
    fn drop(&mut self) {
        let mut cores = self.backend.cores.lock();
        if cores.get(&self.core).is_some_and(|listed| Arc::ptr_eq(listed, &self.circuits)) {
            cores.remove(&self.core);
        }
        drop(cores);
        let _circuits = self.circuits.pool.lock().end();
        self.backend.changed.notify_waiters();
    }
}
