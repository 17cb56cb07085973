//! Builds the rendezvous and introduction circuits of one core, and keeps a pool of stems for them.
//! A *stem* is a circuit up to the hop before its rendezvous or introduction point. Stems are built
//! in advance, so that a client waits only for the last hop.
//!
//! The pool's target size is the recent peak rate of new clients, multiplied by the time of two
//! builds. A client that finds no stem in the pool starts a build, and takes the first stem that
//! becomes ready. If that stem comes from another build, the stem of the client's own build later
//! goes to another client.
//!
//! Stems are replaced in groups, which share wake-ups, writes and the vector code for their key
//! agreements. So the pool can exceed its target by the stems of a few seconds.
//!
//! Nothing is built in advance while circuits are rate-limited ([`crate::turns`]). Single onion
//! mode builds nothing in advance either, because there only the second attempt at a rendezvous
//! uses a stem.
//!
//! A build that takes too long is *late*. A late build no longer counts towards the target size, so
//! another build replaces it, and a silent relay delays only the stems that lead through it. After
//! a late or failed build, the pool starts only one build at a time until a stem is built: if all
//! builds are slow, more of them would not help.
//!
//! The slowest fifth of the stems through each guard is closed and replaced, and so are such
//! circuits to introduction points. That is done only if another build costs little: not while a
//! client waits, the pool is empty, the core is busy, or circuits are rate-limited.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::channel::oneshot;
use rand::RngExt as _;
use rustbalance_runtime::core::is_busy;
use rustbalance_runtime::{self as runtime, CoreId, current_core, time};
use rustbalance_types::sync::Mutex;
use tor_linkspec::{CircTarget, RelayIds};
use tor_netdir::{NetDir, Timeliness};

use super::build::{self, Stem, StemBuilder};
use super::driver::{DrivenEngine, EngineDriver};
use super::error::NativeError;
use super::paths::StemKind;
use super::planner::{PathPlanner, StemNeeds};
use super::point_paths::{PathSlot, PointPath};
use super::{NativeCircuit, StackPaths, relays, trials};
use crate::limits;

/// A handle that builds circuits on one core's circuit engine. Clones share the engine and its pool
/// of stems.
#[derive(Clone)]
pub struct CoreEngine(Arc<StemPool>);

struct StemPool {
    builder: Arc<StemBuilder>,
    state: Mutex<Stems>,
}

/// The mutable state of a [`StemPool`].
struct Stems {
    /// Unused stems, the oldest first.
    ready: Vec<ReadyStem>,
    /// The length of `ready`, for other cores to read. Written after each change.
    ready_count: Arc<AtomicUsize>,
    /// Clients without a stem, the oldest first.
    waiting: Vec<StemRequest>,
    builds: StemBuilds,
    /// The number given to the newest [`StemRequest`].
    last_request_number: u64,
    /// Estimates how many stems clients need.
    demand: StemDemand,
}

/// The builds that are under way.
#[derive(Default)]
struct StemBuilds {
    /// The number of running builds that are not late.
    in_time: usize,
    /// The number of running builds that are late.
    late: usize,
    /// Whether a build has failed or become late since the last stem was built.
    is_stalled: bool,
}

/// A stem that waits for a client.
struct ReadyStem {
    stem: Stem,
    built_at: Instant,
    /// The stem is closed when it reaches this age unused.
    age_max: Duration,
}

/// A client that waits for a stem.
struct StemRequest {
    /// Identifies the request. Each request starts a build, which uses this number to find the
    /// request again.
    number: u64,
    /// The client's rendezvous point.
    point: RelayIds,
    /// Receives a stem, or the error of the request's own build.
    answer: oneshot::Sender<Result<Stem, NativeError>>,
}

/// Estimates how many clients arrive while stems are being built.
struct StemDemand {
    /// The number of recent clients, as of `last_client_at`. It decays exponentially, so it covers
    /// about two build times.
    recent_clients: f64,
    /// The decaying maximum of `recent_clients`, as of `last_client_at`.
    peak_clients: f64,
    /// As `recent_clients`, but it covers [`limits::STEM_GROUP_SECONDS`].
    group_clients: f64,
    last_client_at: Instant,
    /// The moving average of a stem's build time.
    build_seconds: f64,
}

impl Stems {
    fn report_ready_count(&self) {
        self.ready_count.store(self.ready.len(), Ordering::Relaxed);
    }
}

impl StemBuilds {
    /// Returns how many more builds may start.
    fn free_capacity(&self) -> usize {
        limits::STEMS_BUILDING_MAX.saturating_sub(self.in_time + self.late)
    }

    fn note_late(&mut self) {
        self.in_time -= 1;
        self.late += 1;
        self.is_stalled = true;
    }

    fn note_ended(&mut self, was_late: bool, is_built: bool) {
        *(if was_late { &mut self.late } else { &mut self.in_time }) -= 1;
        self.is_stalled = !is_built;
    }

    /// Returns how many builds to start so that the pool reaches its `target` size. `ready` is the
    /// number of stems in the pool. `waiting` is the number of waiting clients, each of which will
    /// take the stem of a running build.
    fn builds_to_start(&self, target: usize, ready: usize, waiting: usize) -> usize {
        let missing = target.saturating_sub(ready + self.in_time.saturating_sub(waiting));
        let builds_max = if self.is_stalled {
            usize::from(self.in_time == 0)
        } else if missing < (target / 4).min(limits::STEM_REFILL_THRESHOLD_MAX) {
            // Wait until several stems are missing: builds that start together share writes.
            0
        } else {
            missing
        };
        missing.min(builds_max).min(self.free_capacity())
    }

    /// Returns how many builds to start if `missing` are due and a `group` would soon be used.
    fn fill_group(&self, missing: usize, group: usize) -> usize {
        if self.is_stalled { missing } else { missing.max(group).min(self.free_capacity()) }
    }
}

impl StemDemand {
    fn new(now: Instant) -> StemDemand {
        StemDemand {
            recent_clients: 0.0,
            peak_clients: 0.0,
            group_clients: 0.0,
            last_client_at: now,
            build_seconds: 1.0,
        }
    }

    /// Returns `value` after exponential decay from `last_client_at` to `now`, with the time
    /// constant `seconds`.
    fn decayed(&self, value: f64, seconds: f64, now: Instant) -> f64 {
        value * (-now.saturating_duration_since(self.last_client_at).as_secs_f64() / seconds).exp()
    }

    fn note_client(&mut self, now: Instant) {
        self.recent_clients =
            self.decayed(self.recent_clients, 2.0 * self.build_seconds, now) + 1.0;
        self.peak_clients = self
            .decayed(self.peak_clients, limits::STEM_PEAK_SECONDS, now)
            .max(self.recent_clients);
        self.group_clients =
            self.decayed(self.group_clients, limits::STEM_GROUP_SECONDS, now) + 1.0;
        self.last_client_at = now;
    }

    fn has_recent_client(&self, now: Instant) -> bool {
        let span = Duration::from_secs(limits::health::SLOW_TRIALS_SECONDS);
        self.peak_clients > 0.0 && now < self.last_client_at + span
    }

    fn note_built(&mut self, time: Duration) {
        self.build_seconds += (time.as_secs_f64() - self.build_seconds) / 8.0;
    }

    /// Returns how many stems to build together, even if fewer are missing.
    fn group_size(&self, now: Instant) -> usize {
        let clients = self.decayed(self.group_clients, limits::STEM_GROUP_SECONDS, now) as usize;
        clients.min(limits::STEM_GROUP_MAX)
    }

    /// Returns the pool's target size: how many stems should be ready or being built.
    fn target_size(&self, now: Instant) -> usize {
        let peak_clients = self.decayed(self.peak_clients, limits::STEM_PEAK_SECONDS, now) as usize;
        peak_clients.saturating_add(limits::STEMS_MIN).min(limits::STEMS_MAX)
    }
}

impl CoreEngine {
    pub(crate) fn start(planner: Arc<PathPlanner>) -> CoreEngine {
        let paths = &planner.paths;
        let driver = EngineDriver::start(Arc::clone(&paths.counts), paths.memory.open_account());
        let demand = StemDemand::new(time::cached_now());
        let state = Mutex::new(Stems {
            ready: Vec::new(),
            ready_count: Arc::default(),
            waiting: Vec::new(),
            builds: StemBuilds::default(),
            last_request_number: 0,
            demand,
        });
        let builder = Arc::new(StemBuilder::new(planner, driver));
        let pool = Arc::new(StemPool { builder, state });
        runtime::spawn(StemPool::maintain(Arc::downgrade(&pool)));
        runtime::spawn(StemPool::follow_health(Arc::downgrade(&pool)));
        CoreEngine(pool)
    }

    /// From now on, stores the number of ready stems in `count` whenever it changes.
    pub fn report_ready_stems(&self, count: &Arc<AtomicUsize>) {
        let mut state = self.0.state.lock();
        state.ready_count = Arc::clone(count);
        state.report_ready_count();
    }

    /// Build a circuit to a rendezvous point, in one attempt. The caller must first wait until the
    /// rate limit on circuits allows a build.
    ///
    /// # Errors
    /// [`NativeError`].
    pub async fn circuit_to(
        &self,
        netdir: &NetDir,
        point: &impl CircTarget,
    ) -> Result<NativeCircuit, NativeError> {
        let hop = relays::hop(point, netdir.params()).ok_or(NativeError::NoRelay("point"))?;
        let stem = self.0.request(netdir, RelayIds::from_relay_ids(point));
        self.0.refill();
        let circuit = stem.await.unwrap_or(Err(NativeError::TooManyBuilds))?.circuit;
        // The client has named this hop, so its outcome counts against no relay.
        circuit.extend(&hop)?;
        circuit.wait_for_answer().await.map_err(NativeError::Closed)?;
        Ok(self.count_open(circuit))
    }

    /// Build a circuit to the relay of an introduction point. Its stem is built for it, and not
    /// taken from the pool. The caller must first wait until the rate limit on circuits allows a
    /// build, and must apply a timeout.
    pub(crate) async fn introduction_circuit_to(
        &self,
        netdir: &NetDir,
        relay: &impl CircTarget,
        slot: PathSlot<'_>,
    ) -> Result<(NativeCircuit, PointPath), NativeError> {
        let hop = relays::hop(relay, netdir.params()).ok_or(NativeError::NoRelay("point"))?;
        self.0.builder.planner.wait_for_vanguards().await;
        let relay = RelayIds::from_relay_ids(relay);
        let needs =
            StemNeeds { slot: Some(slot), ..StemNeeds::new(StemKind::Introduction, Some(&relay)) };
        // A further build must still end before the caller's timeout.
        let last_start = time::cached_now() + Duration::from_millis(limits::POINT_BUILD_MS_MAX / 4);
        // A circuit that is among the slowest through its guard is rejected, and built again.
        let mut rejections = 0;
        loop {
            let Stem { circuit, mut observer, .. } = self.0.builder.build(needs).await?;
            let extended = build::extend(&circuit, std::slice::from_ref(&hop), &mut observer).await;
            extended.map_err(|error| match error {
                NativeError::Stem(cause) => NativeError::Closed(cause),
                other => other,
            })?;
            let may_reject = rejections < limits::health::POINT_REJECTIONS_MAX
                && time::cached_now() < last_start;
            if !(observer.is_slow && may_reject && self.0.has_time_to_spare()) {
                return Ok((self.count_open(circuit), observer.relays));
            }
            tracing::debug!("a slow circuit to an introduction point is given up");
            rejections += 1;
        }
    }

    /// Counts a circuit that has its last hop towards its link's load.
    fn count_open(&self, mut circuit: NativeCircuit) -> NativeCircuit {
        let load = &self.0.builder.planner.paths.load;
        circuit.counted = Some(load.count_open_on(&circuit.link.channel));
        circuit
    }

    /// Build a circuit whose only hop is `point`. Returns `None` unless the stack is in single
    /// onion mode and the consensus lists the point. The point is dialled at the addresses in the
    /// consensus, never at addresses that the client has supplied.
    pub async fn direct_circuit_to(
        &self,
        netdir: &NetDir,
        point: &impl CircTarget,
    ) -> Option<Result<NativeCircuit, NativeError>> {
        let relay =
            netdir.by_ids(point).filter(|_| self.0.builder.planner.paths.direct.is_some())?;
        Some(self.0.builder.build_direct(netdir, &relay).await)
    }
}

impl StemPool {
    /// Request a stem that can be extended to `point`. The returned receiver gets the stem at once,
    /// or when one has been built. If too many builds are running, the receiver is closed instead.
    fn request(
        self: &Arc<Self>,
        netdir: &NetDir,
        point: RelayIds,
    ) -> oneshot::Receiver<Result<Stem, NativeError>> {
        let (answer, answered) = oneshot::channel();
        let StackPaths { chooser, guards, .. } = &*self.builder.planner.paths;
        let verdicts = guards.health.verdicts();
        let mut state = self.state.lock();
        state.demand.note_client(time::cached_now());
        // All stems on a link close with it, so if the first stem is closed, others probably are
        // too.
        if state.ready.first().is_some_and(|ready| !ready.stem.circuit.is_open()) {
            state.ready.retain(|ready| ready.stem.circuit.is_open());
        }
        let fits = |ReadyStem { stem, .. }: &ReadyStem| {
            let relays = &stem.observer.relays;
            stem.circuit.is_open()
                && !verdicts.has_harmful_relay(relays)
                && chooser.can_lead_to(netdir, relays, &point)
        };
        // Prefer a stem without a suspected relay, which may have fallen silent since the stem was
        // built.
        let is_healthy =
            |ready: &ReadyStem| !verdicts.has_suspected_relay(&ready.stem.observer.relays);
        let healthy = state.ready.iter().position(|ready| is_healthy(ready) && fits(ready));
        if let Some(index) = healthy.or_else(|| state.ready.iter().position(fits)) {
            let _ = answer.send(Ok(state.ready.remove(index).stem));
        } else if state.builds.free_capacity() > 0 {
            state.last_request_number += 1;
            let number = state.last_request_number;
            state.waiting.push(StemRequest { number, point: point.clone(), answer });
            self.spawn_build(&mut state, Some((number, point)));
        }
        state.report_ready_count();
        answered
    }

    /// Start builds for the stems that the pool lacks.
    fn refill(self: &Arc<Self>) {
        let mut state = self.state.lock();
        state.waiting.retain(|request| !request.answer.is_canceled());
        let target = state.demand.target_size(time::cached_now());
        let missing = state.builds.builds_to_start(target, state.ready.len(), state.waiting.len());
        let paths = &self.builder.planner.paths;
        if missing > 0 && paths.direct.is_none() && !paths.load.is_rate_limited() {
            let count =
                state.builds.fill_group(missing, state.demand.group_size(time::cached_now()));
            (0..count).for_each(|_| self.spawn_build(&mut state, None));
        }
    }

    /// Build a stem in a task of its own. `request` has the number and the rendezvous point of the
    /// client that needs the stem, if there is one. The build continues even if that client leaves.
    fn spawn_build(self: &Arc<Self>, state: &mut Stems, request: Option<(u64, RelayIds)>) {
        state.builds.in_time += 1;
        let late_after = self.builder.planner.paths.guards.health.late_after();
        let pool = Arc::clone(self);
        runtime::spawn(async move {
            let (number, point) = request.unzip();
            let mut build = pin!(pool.builder.build(StemNeeds::for_client(point.as_ref())));
            let in_time = runtime::timeout(late_after, &mut build).await.ok();
            let was_late = in_time.is_none();
            let built = match in_time {
                Some(built) => built,
                None => {
                    pool.state.lock().builds.note_late();
                    pool.refill();
                    build.await
                }
            };
            let is_built = built.is_ok();
            pool.state.lock().builds.note_ended(was_late, is_built);
            pool.deliver(built, number);
            // Do not refill after a failure, or failing builds would loop. The next client or the
            // next periodic check starts another build.
            if is_built {
                pool.refill();
            }
        });
    }

    /// Hand over the result of a build. `number` identifies the request that started the build, if
    /// any.
    ///
    /// A stem goes to that request if it still waits. Otherwise it goes to the newest waiting
    /// client whose rendezvous point it can lead to, or else into the pool, unless it is slow. An
    /// error goes only to the request that started the build.
    fn deliver(&self, built: Result<Stem, NativeError>, number: Option<u64>) {
        let paths = &self.builder.planner.paths;
        let mut state = self.state.lock();
        let now = time::cached_now();
        state.waiting.retain(|request| !request.answer.is_canceled());
        let requester = state.waiting.iter().position(|request| Some(request.number) == number);
        let stem = match built {
            Ok(stem) => stem,
            Err(error) => {
                tracing::debug!("no stem: {error}");
                if let Some(index) = requester {
                    let _ = state.waiting.remove(index).answer.send(Err(error));
                }
                return;
            }
        };
        state.demand.note_built(stem.build_time);
        let newest_fitting = || {
            let netdir = paths.directory.netdir(Timeliness::Timely).ok()?;
            state.waiting.iter().rposition(|request| {
                paths.chooser.can_lead_to(&netdir, &stem.observer.relays, &request.point)
            })
        };
        if let Some(index) = requester.or_else(newest_fitting) {
            let _ = state.waiting.remove(index).answer.send(Ok(stem));
        } else if stem.observer.is_slow && !state.ready.is_empty() && self.has_time_to_spare() {
            tracing::debug!("a slow stem is given up");
        } else if state.ready.len() < limits::STEMS_MAX {
            let age_max = Duration::from_secs(rand::rng().random_range(limits::STEM_AGE_SECONDS));
            state.ready.push(ReadyStem { stem, built_at: now, age_max });
            state.report_ready_count();
            tracing::debug!(ready = state.ready.len(), late = state.builds.late, "a stem is built");
        }
    }

    /// Whether this core and the guards can afford to build a circuit again.
    fn has_time_to_spare(&self) -> bool {
        !current_core().and_then(CoreId::data_index).is_some_and(is_busy)
            && !self.builder.planner.paths.load.is_rate_limited()
    }

    /// Periodically replace old or closed stems and close surplus ones, until the pool is dropped.
    /// The first checks follow each other quickly, because just after the start builds fail until
    /// arti has chosen the vanguards.
    async fn maintain(pool: Weak<StemPool>) {
        let mut wait_ms = limits::STEM_CHECK_MS.start;
        while let Some(pool) = pool.upgrade() {
            pool.drop_unneeded_stems();
            pool.refill();
            pool.builder.trim();
            let guards = Arc::clone(&pool.builder.planner.paths.guards);
            drop(pool);
            // Check early when a guard becomes reachable again: all stems were lost when the last
            // link to a guard closed.
            let _ = runtime::timeout(Duration::from_millis(wait_ms), guards.wait_for_guard()).await;
            wait_ms = (2 * wait_ms).min(limits::STEM_CHECK_MS.end);
        }
    }

    /// Starts trials, and replaces the stems that lead through a relay with a new verdict, until
    /// the pool is dropped. Also reviews the relays' classes, and applies the memory limit to an
    /// engine whose circuits have all stalled.
    async fn follow_health(pool: Weak<StemPool>) {
        let changes = pool.upgrade().map(|pool| pool.builder.planner.paths.guards.health.changes());
        let Some(mut changes) = changes else { return };
        while let Some(pool) = pool.upgrade() {
            let has_clients = pool.state.lock().demand.has_recent_client(time::cached_now());
            trials::start_due(&pool.builder, has_clients);
            pool.builder.planner.paths.review_classes();
            pool.builder.driver.with(DrivenEngine::update_memory_limit);
            if changes.borrow_and_update().has_changed() {
                pool.drop_unneeded_stems();
                pool.refill();
            }
            drop(pool);
            runtime::sleep(Duration::from_millis(limits::health::POLL_MS)).await;
        }
    }

    /// Drop the stems that have closed, are too old, or lead through a relay that harms circuits.
    /// Also drop stems beyond the target size, once they are [`limits::STEM_SURPLUS_SECONDS`] old.
    fn drop_unneeded_stems(&self) {
        let verdicts = self.builder.planner.paths.guards.health.verdicts();
        let mut state = self.state.lock();
        let now = time::cached_now();
        state.ready.retain(|ready| !verdicts.has_harmful_relay(&ready.stem.observer.relays));
        let mut surplus = state.ready.len().saturating_sub(state.demand.target_size(now));
        state.ready.retain(|ready| {
            let age = now.saturating_duration_since(ready.built_at);
            let is_surplus =
                surplus > 0 && age >= Duration::from_secs(limits::STEM_SURPLUS_SECONDS);
            surplus -= usize::from(is_surplus);
            !is_surplus && age < ready.age_max && ready.stem.circuit.is_open()
        });
        state.report_ready_count();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::{StemBuilds, StemDemand};
    use crate::limits::{STEMS_BUILDING_MAX, STEMS_MAX, STEMS_MIN};

    #[test]
    fn late_builds_are_replaced_by_one_and_by_all_once_a_stem_is_built() {
        let mut builds = StemBuilds { in_time: 10, ..StemBuilds::default() };
        assert_eq!((builds.builds_to_start(10, 0, 0), builds.builds_to_start(10, 0, 3)), (0, 3));
        (0..10).for_each(|_| builds.note_late());
        assert_eq!(builds.builds_to_start(10, 0, 0), 1);
        builds.in_time += 1;
        assert_eq!(builds.builds_to_start(10, 0, 0), 0);
        builds.note_ended(false, true);
        assert_eq!(builds.builds_to_start(9, 0, 0), 9);
        builds.note_ended(true, false);
        assert_eq!(builds.builds_to_start(9, 0, 0), 1, "after a failure");
        builds.late = STEMS_BUILDING_MAX;
        assert_eq!(builds.builds_to_start(9, 0, 0), 0);
    }

    #[test]
    fn many_stems_are_replaced_in_groups_and_few_at_once() {
        let to_start = |(target, ready)| StemBuilds::default().builds_to_start(target, ready, 0);
        let pools = [(2, 1), (20, 16), (20, 15), (128, 113), (128, 112)];
        assert_eq!(pools.map(to_start), [1, 0, 5, 0, 16]);
    }

    #[test]
    fn a_group_has_the_clients_of_the_next_seconds_unless_builds_stall() {
        let group = |gap_ms: u64| {
            let start = clock::now();
            let at = |client| start + Duration::from_millis(gap_ms * client);
            let mut demand = StemDemand::new(start);
            (0..=100).for_each(|client| demand.note_client(at(client)));
            demand.group_size(at(100))
        };
        assert_eq!([10_000, 1000, 100].map(group), [1, 4, 8]);
        let mut builds = StemBuilds::default();
        assert_eq!([1, 12].map(|missing| builds.fill_group(missing, 8)), [8, 12]);
        builds.is_stalled = true;
        assert_eq!(builds.fill_group(1, 8), 1);
    }

    #[test]
    fn stems_follow_the_rate_of_clients_and_the_time_of_a_build() {
        let start = clock::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut demand = StemDemand::new(start);
        assert_eq!(demand.target_size(start), STEMS_MIN);
        (0..2000).for_each(|client| demand.note_client(at(50 * client)));
        assert_eq!(demand.target_size(at(99_950)), STEMS_MIN + 40, "20 a second, for two builds");
        (0..100).for_each(|_| demand.note_built(Duration::from_secs(10)));
        (2000..3000).for_each(|client| demand.note_client(at(50 * client)));
        assert_eq!(demand.target_size(at(150_000)), STEMS_MAX);
        assert_eq!(demand.target_size(at(3_600_000)), STEMS_MIN);
    }

    #[test]
    fn stems_are_kept_for_the_next_burst_of_clients() {
        let start = clock::now();
        let mut demand = StemDemand::new(start);
        (0..24).for_each(|_| demand.note_client(start));
        demand.note_client(start + Duration::from_secs(10));
        assert_eq!(demand.target_size(start + Duration::from_secs(30)), STEMS_MIN + 21);
    }
}
