//! Moves a service's work away from the instances that cannot serve, as long as others can. The
//! control core runs [`watch`] for each service, which checks [`crate::health::serving`] each
//! second.
//!
//! * *Clients* go to another core or node at the first check that finds a fault.
//! * An instance's share of the introduction points in the descriptors moves when the fault has
//!   lasted, and returns after a recovery time. Otherwise each wave of clients would cause new
//!   descriptors with other points.
//!
//! | fault | instances that give up their share | recovery time |
//! |---|---|---|
//! | a port has no backend | all on this machine | 10 s |
//! | memory is short: new clients are refused | all on this machine | 60 s |
//! | no guard builds circuits, for 10 s | those on that Tor stack | 60 s |
//! | introductions are dropped for 10 s: a queue is full or slow | that instance | 60 s |
//!
//! A machine that has one dead port and one that works keeps its clients and half its share, unless
//! another machine serves every port. If all instances that have points would give up their share,
//! all keep it.
//!
//! Backends that time out or stay silent move clients, but no share: see [`standing`].

pub(crate) mod bottleneck;
pub(crate) mod recent;
pub mod serving;
pub(crate) mod standing;

use std::sync::Arc;
use std::time::{Duration, Instant};

use rustbalance_onion::ExternalInstance;
use rustbalance_onion::instance_table::LocalInstance;
use rustbalance_onion::service::permit::Reason;
use rustbalance_policy::serving::ServingState;
use rustbalance_runtime as runtime;
use rustbalance_status::{Engine, ServingLevel, ServingStep};
use rustbalance_types::clock;
use rustbalance_types::overload::Overload;
use rustbalance_types::role::Role;
use tokio::sync::watch;

use crate::health::serving::StackFaults;
use crate::limits;
use crate::run_command::RunCommand;
use crate::services::registry::ServiceShared;

/// The reason shown for an instance whose guards are unreachable, silent, or refuse circuits.
const REFUSED: &str = "no guard of its Tor stack builds circuits";
/// The reason shown for an instance that drops introductions.
const DROPPED: &str = "overloaded: introductions were dropped, since a queue was full or too slow";

/// A health flag that changes only after the new state has lasted.
#[derive(Clone, Debug)]
struct DebouncedHealth {
    /// The reported state: `true` is healthy.
    reported: bool,
    /// Since when observations have contradicted `reported`.
    opposite_since: Option<Instant>,
    /// How long health has to last before it is reported again.
    recovery: Duration,
}

impl DebouncedHealth {
    /// Start healthy. After a fault, health is reported again after `recovery_ms` without a fault.
    fn new(recovery_ms: u64) -> DebouncedHealth {
        let recovery = Duration::from_millis(recovery_ms);
        DebouncedHealth { reported: true, opposite_since: None, recovery }
    }

    /// Record an observation; returns the state to report.
    fn note(&mut self, is_healthy: bool, now: Instant) -> bool {
        if is_healthy == self.reported {
            self.opposite_since = None;
            return self.reported;
        }
        let since = *self.opposite_since.get_or_insert(now);
        let required =
            if is_healthy { self.recovery } else { Duration::from_millis(limits::HEALTH_MS) };
        if now.saturating_duration_since(since) >= required {
            self.reported = is_healthy;
            self.opposite_since = None;
        }
        self.reported
    }
}

/// The overload state of an in-process instance.
#[derive(Clone, Debug)]
struct WatchedInstance {
    /// The instance's count of dropped introductions at the last check.
    dropped_total: u64,
    /// When a check last found that the count had grown.
    dropped_at: Option<Instant>,
    health: DebouncedHealth,
    /// The cause of the current or last overload.
    reason: &'static str,
}

impl WatchedInstance {
    fn new() -> WatchedInstance {
        let health = DebouncedHealth::new(limits::OVERLOAD_RECOVERY_MS);
        WatchedInstance { dropped_total: 0, dropped_at: None, health, reason: DROPPED }
    }

    /// Record the instance's count of dropped introductions, and whether its circuits are `refused`
    /// or unanswered. Returns the cause if the instance now gives up its share.
    fn note(&mut self, dropped_total: u64, refused: bool, now: Instant) -> Option<&'static str> {
        if dropped_total > self.dropped_total {
            self.dropped_total = dropped_total;
            self.dropped_at = Some(now);
        }
        // Even an overflowing queue may drop nothing between two checks, so count recent drops.
        let recent = Duration::from_millis(limits::OVERLOAD_DROPPED_MS);
        let dropping = self.dropped_at.is_some_and(|at| now.saturating_duration_since(at) < recent);
        if refused {
            self.reason = REFUSED;
        } else if dropping {
            self.reason = DROPPED;
        }
        (!self.health.note(!refused && !dropping, now)).then_some(self.reason)
    }
}

/// Returns for each instance why it gives up its share, or `None` if it keeps the share.
/// If no instance would be left to serve, all keep their share.
///
/// `overloaded` and `serves` have an entry for each in-process instance: the cause of its overload,
/// and whether it has points to publish. `external_serves` says whether some instance outside this
/// process has points and a share.
fn reasons_to_give_up(
    overloaded: &[Option<&'static str>],
    serves: &[bool],
    external_serves: bool,
) -> Vec<Option<&'static str>> {
    let any_healthy = overloaded.iter().zip(serves).any(|(why, serves)| why.is_none() && *serves);
    overloaded.iter().map(|why| why.filter(|_| any_healthy || external_serves)).collect()
}

/// Check whether a service can serve, and move its clients and shares, for as long as the future is
/// polled. `command` is that of the whole process.
pub async fn watch(
    service: &ServiceShared,
    stacks: &dyn StackFaults,
    overload: &Overload,
    command: &watch::Receiver<RunCommand>,
) {
    let mut share = MachineShare::default();
    let mut watched = Vec::new();
    let mut logged = None;
    let mut passed_on = false;
    loop {
        let command = *command.borrow();
        let state = serving::check(service, stacks, overload, command);
        let now = clock::now();
        log_change(service, &state, &mut logged);
        let standing = standing::check(service, now);
        standing::log_change(service, &standing, &mut passed_on);
        let others_percent = standing::percent_elsewhere(&service.service, &standing);
        let passes_on = standing.passes_clients_on() || prefers_others(&state, others_percent);
        service.service.referrals.prefer(passes_on);
        let percent = share.percent(&state, others_percent, now);
        // Without another instance that could take the share, a new descriptor would help no
        // client.
        let externals = service.service.table.external_instances();
        let has_others = externals.iter().any(|external| external.config.engine != Engine::Ctor);
        service.service.table.set_local_percent(if has_others { percent } else { 100 });
        sync_instances(
            &mut watched,
            &service.service.table.local_instances(),
            WatchedInstance::new,
        );
        check_instances(&mut watched, service, stacks, now);
        runtime::sleep_aligned(Duration::from_millis(limits::HEALTH_POLL_MS)).await;
    }
}

/// Logs when the service's level (up, degraded or down) or its failing step changes. Logs nothing
/// while the service starts or ends. `logged` has the level and the step of the previous call.
fn log_change(
    service: &ServiceShared,
    state: &ServingState,
    logged: &mut Option<(ServingLevel, Option<ServingStep>)>,
) {
    let status = state.status();
    let is_ending = service.is_replaced()
        || service.command() != RunCommand::Serve
        || service.service.permit.is_withheld(Reason::HandedOver)
        || status.step == Some(ServingStep::Process);
    let has_started = logged.is_some()
        || status.serves()
        || status.step.is_none_or(|step| step >= ServingStep::Backend);
    if is_ending || !has_started {
        return;
    }
    let before = logged.replace((status.level, status.step)).unwrap_or((ServingLevel::Up, None));
    if before == (status.level, status.step) {
        return;
    }
    let name = service.name();
    let cause = status.cause.unwrap_or_default();
    match status.level {
        ServingLevel::Up => tracing::info!(service = name, "new clients get through again"),
        ServingLevel::Degraded => tracing::warn!(service = name, "degraded: {cause}"),
        _ => tracing::warn!(service = name, "down: {cause}"),
    }
}

/// Whether new clients should go to other nodes. `others_percent` is the best share of another
/// machine.
fn prefers_others(state: &ServingState, others_percent: u8) -> bool {
    state.has_fault(ServingStep::Guards)
        || state.stops_all(ServingStep::Backend)
        || state.has_fault(ServingStep::Backend) && others_percent == 100
}

/// The share of all instances on this machine.
#[derive(Default)]
struct MachineShare {
    /// The percentage at the last fault, and until when it holds.
    lowered: Option<(u8, Instant)>,
}

impl MachineShare {
    /// Returns the percentage of their share that the instances get. `others_percent` is the best
    /// percentage of another machine.
    fn percent(&mut self, state: &ServingState, others_percent: u8, now: Instant) -> u8 {
        let until = |ms| now + Duration::from_millis(ms);
        if state.has_lasted(ServingStep::Memory) {
            self.lowered = Some((0, until(limits::OVERLOAD_RECOVERY_MS)));
        } else if state.has_lasted(ServingStep::Backend) {
            let is_worse = others_percent == 100 || state.stops_all(ServingStep::Backend);
            let percent = if is_worse { 0 } else { limits::HEALTH_PARTIAL_PERCENT };
            self.lowered = Some((percent, until(limits::HEALTH_MS)));
        }
        self.lowered.take_if(|(_, until)| *until <= now);
        self.lowered.map_or(100, |(percent, _)| percent)
    }
}

/// Update `watched` so that it has one entry for each instance of `locals`, and no other entry. An
/// instance that had an entry keeps its state; any other instance gets the state `new()`.
pub(crate) fn sync_instances<T>(
    watched: &mut Vec<(Arc<LocalInstance>, T)>,
    locals: &[Arc<LocalInstance>],
    new: impl Fn() -> T,
) {
    let mut before = std::mem::take(watched);
    for local in locals {
        let known = before.iter().position(|(instance, _)| Arc::ptr_eq(instance, local));
        let entry = known.map(|at| before.swap_remove(at));
        watched.push(entry.unwrap_or_else(|| (Arc::clone(local), new())));
    }
}

/// Check every local instance, and set which instances give up their share.
fn check_instances(
    watched: &mut [(Arc<LocalInstance>, WatchedInstance)],
    service: &ServiceShared,
    stacks: &dyn StackFaults,
    now: Instant,
) {
    let check = |(local, watched): &mut (Arc<LocalInstance>, WatchedInstance)| {
        let refused = stacks.guard_fault(stacks.number_for_core(local.entry.core)).is_some();
        // In single onion mode a client's circuit uses no guard.
        let refused = refused && service.service.settings.single_onion.is_none();
        local.set_lacks_guards(refused);
        // Also count the introductions that went to another node because all cores here were full.
        let dropped = local.counters.queue_full_total() + local.counters.handed_for_room_total();
        // An instance that has left the descriptors has no share to give up, and is to stand by as
        // soon as its flood has ended.
        let has_left = matches!(local.role(), Role::Replaced | Role::Closed)
            || !service.service.table.is_selected_here();
        if has_left && !refused {
            *watched = WatchedInstance { dropped_total: dropped, ..WatchedInstance::new() };
        }
        watched.note(dropped, refused, now)
    };
    let overloaded: Vec<_> = watched.iter_mut().map(check).collect();
    // An instance takes a share only if it is published (`Role::Published`) and not draining.
    let serves = |(local, _): &(Arc<LocalInstance>, WatchedInstance)| {
        !local.is_draining() && local.role() == Role::Published && !local.points().is_empty()
    };
    let serves: Vec<bool> = watched.iter().map(serves).collect();
    // A C tor daemon has its own guards and queues, so only faults of the whole machine affect it.
    // Those faults set `local_percent` to 0. An external instance takes a share only if it is
    // published, and is not about to end (`leaves`).
    let has_share = |external: &Arc<ExternalInstance>| {
        let is_local = external.config.engine == Engine::Ctor;
        let can_serve = !is_local || service.service.table.local_percent() > 0;
        can_serve
            && !external.leaves()
            && external.is_selected()
            && external.percent() > 0
            && !external.points().is_empty()
    };
    let external_serves = service.service.table.external_instances().iter().any(has_share);
    let reasons = reasons_to_give_up(&overloaded, &serves, external_serves);
    for ((local, _), why) in watched.iter().zip(reasons) {
        if !service.service.table.set_given_up(local, why) {
            continue;
        }
        let name = service.name();
        let number = local.number();
        match why {
            Some(why) => tracing::warn!(
                service = name,
                instance = number,
                "{why}: its share of the introduction points is left to other instances"
            ),
            None => tracing::info!(service = name, instance = number, "the instance has recovered"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use rustbalance_policy::serving::{FaultScope, ServingFault, ServingState};
    use rustbalance_status::ServingStep;
    use rustbalance_types::clock;

    use super::{
        DROPPED, DebouncedHealth, MachineShare, REFUSED, WatchedInstance, prefers_others,
        reasons_to_give_up, sync_instances,
    };
    use crate::limits;
    use crate::services::registry::testing::{registry, service};

    #[test]
    fn what_is_wrong_for_a_moment_is_not_reported() {
        let mut health = DebouncedHealth::new(limits::HEALTH_MS);
        let start = clock::now();
        let long = Duration::from_millis(limits::HEALTH_MS);
        let short = long / 2;
        assert!(health.note(false, start));
        assert!(health.note(true, start + short), "it was short");
        assert!(health.note(false, start + short));
        assert!(health.note(false, start + long), "not long yet");
        assert!(!health.note(false, start + short + long));
        assert!(!health.note(true, start + 2 * long), "nor is the recovery told at once");
        assert!(health.note(true, start + 3 * long));
    }

    /// Returns whether clients go elsewhere, and the share, when the `dead` ones of two ports have
    /// had no backend for `seconds`.
    fn with_dead_ports(dead: &[u16], seconds: u64, elsewhere: u8) -> (bool, u8) {
        let mut state = ServingState::default();
        let start = clock::now();
        let end = start + Duration::from_secs(seconds);
        let fault = |port: &u16| ServingFault {
            step: ServingStep::Backend,
            scope: FaultScope::Port(*port),
            cause: String::new(),
        };
        for now in [start, end] {
            let faults = dead.iter().map(fault).collect();
            state.note(faults, vec![80, 443], now, std::time::SystemTime::UNIX_EPOCH);
        }
        (prefers_others(&state, elsewhere), MachineShare::default().percent(&state, elsewhere, end))
    }

    #[test]
    fn a_machine_with_a_dead_port_leaves_its_clients_to_a_better_one_and_to_no_worse() {
        let partial = limits::HEALTH_PARTIAL_PERCENT;
        assert_eq!(with_dead_ports(&[], 60, 100), (false, 100));
        assert_eq!(with_dead_ports(&[80], 1, 100), (true, 100), "a restart costs no descriptor");
        assert_eq!(with_dead_ports(&[80], 10, 100), (true, 0));
        assert_eq!(with_dead_ports(&[80], 10, partial), (false, partial));
        assert_eq!(with_dead_ports(&[80], 10, 0), (false, partial));
        assert_eq!(with_dead_ports(&[80, 443], 10, partial), (true, 0));
    }

    /// Check once a second during `seconds`; returns each report.
    fn checks(
        watched: &mut WatchedInstance,
        start: Instant,
        seconds: std::ops::Range<u64>,
        seen: impl Fn(u64) -> (u64, bool),
    ) -> Vec<Option<&'static str>> {
        let check = |second: u64| {
            let (dropped_total, refused) = seen(second);
            watched.note(dropped_total, refused, start + Duration::from_secs(second))
        };
        seconds.map(check).collect()
    }

    #[test]
    fn a_queue_that_runs_over_for_long_is_overload_and_one_burst_is_not() {
        let start = clock::now();
        let mut watched = WatchedInstance::new();
        // A single burst, of any size.
        let burst = checks(&mut watched, start, 0..30, |second| (second.min(1) * 1000, false));
        assert!(burst.iter().all(Option::is_none), "{burst:?}");
        // A few drops every other second.
        let dropped = |second: u64| (1000 + second.saturating_sub(30) / 2 * 3, false);
        let reported = checks(&mut watched, start, 30..60, dropped);
        let first = reported.iter().position(Option::is_some).expect("overload is reported");
        assert!((10..=15).contains(&first), "{reported:?}");
        assert!(reported[first..].iter().all(|why| *why == Some(DROPPED)), "{reported:?}");
        // The drops end. Recovery is reported a minute later, and a single drop restarts that
        // minute.
        let last = dropped(59).0;
        let dropped = |second: u64| (last + u64::from(second >= 90), false);
        let reported = checks(&mut watched, start, 60..180, dropped);
        let again = reported.iter().position(Option::is_none).expect("recovery is reported");
        assert!((90 - 60 + 60..=90 - 60 + 75).contains(&again), "{again}: {reported:?}");
        assert!(reported[again..].iter().all(Option::is_none), "{reported:?}");
    }

    #[test]
    fn a_guard_that_refuses_circuits_is_overload_until_a_minute_after() {
        let start = clock::now();
        let mut watched = WatchedInstance::new();
        let reported = checks(&mut watched, start, 0..20, |_| (0, true));
        assert_eq!(reported.iter().position(Option::is_some), Some(10), "{reported:?}");
        assert_eq!(reported[10], Some(REFUSED));
        let reported = checks(&mut watched, start, 20..100, |_| (0, false));
        assert_eq!(reported.iter().position(Option::is_none), Some(60), "{reported:?}");
    }

    #[test]
    fn what_is_known_of_an_instance_stays_while_others_come_and_go() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let registry = registry(directory.path());
        let (instances, service) = (&registry.common().instances, service(&registry, "a", "a"));
        let mut watched = Vec::new();
        let follows = |watched: &mut Vec<_>| {
            sync_instances(watched, &service.service.table.local_instances(), WatchedInstance::new);
            watched.iter().map(|(local, known)| (local.number(), known.dropped_total)).collect()
        };
        let more = usize::from(instances.add(0).expect("there may be more"));
        let known: Vec<(usize, u64)> = follows(&mut watched);
        assert_eq!(known, [(0, 0), (more, 0)]);
        watched[1].1.note(7, false, clock::now());
        instances.remove(0).expect("instance 0 exists");
        assert_eq!(follows(&mut watched), [(more, 7)]);
        // A new instance with the number of the first one starts without state.
        assert_eq!(instances.add(0), Ok(0));
        assert_eq!(follows(&mut watched), [(0, 0), (more, 7)]);
    }

    #[test]
    fn an_overloaded_instance_gives_up_its_share_where_another_can_have_it() {
        let why = Some(DROPPED);
        let both = [true, true];
        assert_eq!(reasons_to_give_up(&[why, None], &both, false), [why, None]);
        assert_eq!(
            reasons_to_give_up(&[why, None], &[true, false], false),
            [None, None],
            "it has no points"
        );
        assert_eq!(reasons_to_give_up(&[why, why], &both, false), [None, None], "nobody is left");
        assert_eq!(
            reasons_to_give_up(&[why, why], &both, true),
            [why, why],
            "somebody elsewhere is"
        );
        assert_eq!(reasons_to_give_up(&[None, None], &both, true), [None, None]);
        assert_eq!(reasons_to_give_up(&[], &[], true), []);
    }
}
