//! Builds the rendezvous and introduction circuits of one core, and keeps a pool of stems for them.
//! Stems are built in advance, so that a client waits only for the last hop.
//!
//! The pool's target size is the recent peak rate of new clients, multiplied by the time of two
//! builds. Without clients, only the home cores of the guards keep stems. A client that finds
//! no stem in the pool starts a build, and takes the first stem that becomes ready. If that stem
//! comes from another build, the stem of the client's own build later goes to another client.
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
//!
//! A build on a congested link says nothing about the relays, so its time does not enlarge the
//! pool. While new clients pass a guard over, its stems stay in the pool, unused and uncounted.

pub(crate) mod sizing;

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::channel::oneshot;
use rand::RngExt as _;
use rustbalance_circuit::ServiceKey;
use rustbalance_link::group::stack_count;
use rustbalance_link::guard_homes::guard_homes;
use rustbalance_runtime::core::{is_busy, is_serving};
use rustbalance_runtime::{self as runtime, CoreId, current_core, time};
use rustbalance_types::sync::Mutex;
use tor_linkspec::{CircTarget, RelayIds};
use tor_llcrypto::pk::ed25519::Ed25519Identity;
use tor_netdir::{NetDir, Relay, Timeliness};

use self::sizing::{StemBuilds, StemDemand};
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
    /// The guards that new clients pass over, as last read from the stack's health.
    passed_over: Vec<Ed25519Identity>,
    /// The number of usable stems, for other cores to read. Written after each change.
    ready_count: Arc<AtomicUsize>,
    /// Clients without a stem, the oldest first.
    waiting: Vec<StemRequest>,
    builds: StemBuilds,
    /// The number given to the newest [`StemRequest`].
    last_request_number: u64,
    /// Estimates how many stems clients need.
    demand: StemDemand,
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

impl Stems {
    fn is_passed_over(&self, stem: &Stem) -> bool {
        self.passed_over.contains(&stem.observer.relays[0])
    }

    /// Returns the number of stems that a client could get now.
    fn usable_count(&self) -> usize {
        if self.passed_over.is_empty() {
            return self.ready.len();
        }
        self.ready.iter().filter(|ready| !self.is_passed_over(&ready.stem)).count()
    }

    fn report_ready_count(&self) {
        self.ready_count.store(self.usable_count(), Ordering::Relaxed);
    }
}

impl CoreEngine {
    pub(crate) fn start(planner: Arc<PathPlanner>) -> CoreEngine {
        let paths = &planner.paths;
        let driver = EngineDriver::start(Arc::clone(&paths.counts), paths.memory.open_account());
        let demand = StemDemand::new(time::cached_now());
        let state = Mutex::new(Stems {
            ready: Vec::new(),
            passed_over: Vec::new(),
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

    /// Whether to serve a new client. While no guard has room and `service` is overloaded on a
    /// link, the handshakes of its new circuits get only a part of that link.
    pub fn admit_client(&self, service: ServiceKey) -> bool {
        let StemBuilder { planner, driver, .. } = &*self.0.builder;
        planner.paths.direct.is_some()
            || !planner.paths.guards.health.passed_over().is_empty()
            || driver.with(|state| state.engine.admit_client(service, time::cached_now()))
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

    /// Take a stem whose last relay will be our rendezvous point with another service, and return
    /// it with that relay. This is the path that arti gives a client's rendezvous circuit. The
    /// caller must first wait until the rate limit on circuits allows a build.
    pub(crate) async fn rendezvous_stem<'a>(
        &self,
        netdir: &'a NetDir,
    ) -> Result<(NativeCircuit, Relay<'a>), NativeError> {
        for _ in 0..limits::RENDEZVOUS_STEM_DRAWS_MAX {
            let stem = self.0.request(netdir, RelayIds::empty());
            self.0.refill();
            let stem = stem.await.unwrap_or(Err(NativeError::TooManyBuilds))?;
            // Unlike a middle hop, a rendezvous point must not have the flag MiddleOnly.
            let point = stem.observer.relays.last().and_then(|last| netdir.by_id(last));
            if let Some(point) = point.filter(|point| point.low_level_details().is_hs_rend_point())
            {
                return Ok((self.count_open(stem.circuit), point));
            }
        }
        Err(NativeError::NoRelay("point"))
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
        let passed_over = guards.health.passed_over();
        let mut state = self.state.lock();
        state.passed_over = passed_over;
        state.demand.note_client(time::cached_now());
        // All stems on a link close with it, so if the first stem is closed, others probably are
        // too.
        if state.ready.first().is_some_and(|ready| !ready.stem.circuit.is_open()) {
            state.ready.retain(|ready| ready.stem.circuit.is_open());
        }
        let fits = |ReadyStem { stem, .. }: &ReadyStem| {
            let relays = &stem.observer.relays;
            stem.circuit.is_open()
                && !state.is_passed_over(stem)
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
        let missing =
            state.builds.builds_to_start(target, state.usable_count(), state.waiting.len());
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
            let is_usable = {
                let mut state = pool.state.lock();
                state.builds.note_ended(was_late, is_built);
                built.as_ref().is_ok_and(|stem| !state.is_passed_over(stem))
            };
            pool.deliver(built, number);
            // Do not refill after a useless build, or such builds would loop. The next client or
            // the next periodic check starts another.
            if is_usable {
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
        if !stem.observer.was_congested() {
            state.demand.note_built(stem.build_time);
        }
        let newest_fitting = || {
            let netdir = paths.directory.netdir(Timeliness::Timely).ok();
            let netdir = netdir.filter(|_| !state.is_passed_over(&stem))?;
            state.waiting.iter().rposition(|request| {
                paths.chooser.can_lead_to(&netdir, &stem.observer.relays, &request.point)
            })
        };
        if let Some(index) = requester.or_else(newest_fitting) {
            let _ = state.waiting.remove(index).answer.send(Ok(stem));
        } else if stem.observer.is_slow && !state.ready.is_empty() && self.has_time_to_spare() {
            tracing::debug!("a slow stem is given up");
        } else if state.usable_count() < limits::STEMS_MAX {
            if state.ready.len() >= limits::STEMS_MAX
                && let Some(unused) =
                    state.ready.iter().position(|of| state.is_passed_over(&of.stem))
            {
                state.ready.remove(unused);
            }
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
            let passed_over = pool.builder.planner.paths.guards.health.passed_over();
            let has_other_guards = pool.set_passed_over(passed_over);
            let lacks_idle_stems = pool.follow_links();
            if changes.borrow_and_update().has_changed() || lacks_idle_stems {
                pool.drop_unneeded_stems();
                pool.refill();
            } else if has_other_guards && has_clients {
                pool.refill();
            }
            drop(pool);
            runtime::sleep(Duration::from_millis(limits::health::POLL_MS)).await;
        }
    }

    /// Sets the number of idle stems by the guards' home cores; returns whether it has grown.
    fn follow_links(&self) -> bool {
        let Some(core) = current_core().and_then(CoreId::data_index) else { return false };
        let mut homes = guard_homes();
        homes.retain(|core| is_serving(*core) && !is_busy(*core));
        let idle_stems = sizing::idle_stems(core, &homes, stack_count());
        std::mem::replace(&mut self.state.lock().demand.idle_stems, idle_stems) < idle_stems
    }

    /// Stores the guards that new clients pass over; returns whether they have changed.
    fn set_passed_over(&self, guards: Vec<Ed25519Identity>) -> bool {
        let mut state = self.state.lock();
        let has_changed = std::mem::replace(&mut state.passed_over, guards) != state.passed_over;
        state.report_ready_count();
        has_changed
    }

    /// Drop the stems that have closed, are too old, or lead through a relay that harms circuits.
    /// Also drop stems beyond the target size, once they are [`limits::STEM_SURPLUS_SECONDS`] old.
    fn drop_unneeded_stems(&self) {
        let verdicts = self.builder.planner.paths.guards.health.verdicts();
        let mut state = self.state.lock();
        let now = time::cached_now();
        state.ready.retain(|ready| !verdicts.has_harmful_relay(&ready.stem.observer.relays));
        let mut surplus = state.usable_count().saturating_sub(state.demand.target_size(now));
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
