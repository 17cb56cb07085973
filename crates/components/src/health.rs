//! Checks whether a service's instances on this machine can serve clients. Each instance supplies a
//! *share* of the introduction points in the descriptors. An instance without a backend, or one
//! that is overloaded, gives up its share, and other instances supply those points instead.
//!
//! | fault that lasts 10 s | instances that give up their share | recovery time |
//! |---|---|---|
//! | no backend is up | all on this machine | 10 s |
//! | memory is short: new clients are refused | all on this machine | 60 s |
//! | a guard refuses circuits, so they are built one at a time | those on that Tor stack | 60 s |
//! | introductions are dropped: a queue is full or slow, or cores are full | that instance | 60 s |
//!
//! An instance gets its share back when the fault has been absent for the recovery time.
//!
//! An instance with one of the last three faults is *overloaded*. If all instances that have points
//! are overloaded, all keep their share: no other instance could take it.
//!
//! The control core checks each second. Both a fault and the recovery from it have to last for a
//! while. Otherwise each wave of clients would cause new descriptors with other points.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustbalance_onion::ExternalInstance;
use rustbalance_onion::service::LocalInstance;
use rustbalance_onion::status::Engine;
use rustbalance_proxy::status::{BackendState, BackendStatus};
use rustbalance_runtime as runtime;
use rustbalance_types::overload::Overload;
use rustbalance_types::role::Role;

use crate::limits;
use crate::registry::ServiceShared;
use crate::stacks::Stacks;

/// The reason shown for an instance whose guard refuses circuits.
const REFUSED: &str = "overloaded: a guard refuses circuits";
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

    /// Record the instance's count of dropped introductions, and whether a guard has `refused` its
    /// circuits. Returns the cause if the instance now counts as overloaded.
    fn note(&mut self, dropped_total: u64, refused: bool, now: Instant) -> Option<&'static str> {
        if dropped_total > self.dropped_total {
            self.dropped_total = dropped_total;
            self.dropped_at = Some(now);
        }
        // Even an overflowing queue may drop nothing between two checks, so count recent drops.
        let recent = Duration::from_millis(limits::OVERLOAD_DROPPED_MS);
        let dropping = self.dropped_at.is_some_and(|at| now.saturating_duration_since(at) < recent);
        match (refused, dropping) {
            (true, _) => self.reason = REFUSED,
            (false, true) => self.reason = DROPPED,
            (false, false) => {}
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

/// Whether some backend is up, or the service has no backends at all.
fn has_backend(backends: &[BackendStatus]) -> bool {
    backends.is_empty() || backends.iter().any(|backend| backend.state == BackendState::Up)
}

/// Returns a message that lists the ports whose backends are all down, or `None` if there is no
/// such port. The backends' states come from the service's proxy (`plane`).
pub fn closed_ports(service: &ServiceShared) -> Option<String> {
    let mut ports = BTreeMap::<u16, bool>::new();
    for backend in service.plane.status() {
        *ports.entry(backend.virtual_port).or_default() |= backend.state == BackendState::Up;
    }
    let closed = ports.iter().filter(|(_, is_up)| !**is_up).map(|(port, _)| port.to_string());
    let closed: Vec<String> = closed.collect();
    (!closed.is_empty()).then(|| format!("no backend is up for port {}", closed.join(", ")))
}

/// Check this machine's health and set the shares of a service's instances, for as long as the
/// future is polled. A service's only instance always keeps its share.
pub async fn watch(service: &ServiceShared, stacks: &Stacks, overload: &Overload) {
    let mut machine = MachineHealth::new();
    let mut watched = Vec::new();
    let mut closed = None;
    loop {
        match (std::mem::replace(&mut closed, closed_ports(service)), &closed) {
            (before, now) if before == *now => {}
            (_, Some(now)) => tracing::warn!(service = service.name(), "degraded: {now}"),
            (_, None) => tracing::info!(service = service.name(), "each port has a backend again"),
        }
        let locals = service.service.local_instances();
        let now = Instant::now();
        let externals = service.service.external_instances().len();
        if externals > 0 && locals.len() + externals > 1 {
            machine.check(service, overload, now);
        } else {
            // There is no other instance that could take a share.
            machine = MachineHealth::new();
            service.service.set_local_percent(100);
            // Stop referring clients to other nodes for lack of a backend.
            service.service.referrals.prefer(false);
        }
        sync_instances(&mut watched, &locals, WatchedInstance::new);
        check_instances(&mut watched, service, stacks, now);
        runtime::sleep(Duration::from_millis(limits::HEALTH_POLL_MS)).await;
    }
}

/// The health flags that affect every instance on this machine.
struct MachineHealth {
    /// Whether a backend is up.
    backends: DebouncedHealth,
    /// Whether there is memory for new clients.
    memory: DebouncedHealth,
}

impl MachineHealth {
    fn new() -> MachineHealth {
        let backends = DebouncedHealth::new(limits::HEALTH_MS);
        MachineHealth { backends, memory: DebouncedHealth::new(limits::OVERLOAD_RECOVERY_MS) }
    }

    /// Check the backends and memory. If either is unhealthy, all of the service's instances on
    /// this machine give up their share.
    fn check(&mut self, service: &ServiceShared, overload: &Overload, now: Instant) {
        let was_healthy = self.backends.reported && self.memory.reported;
        let has_backend = has_backend(&service.plane.status());
        // Without a backend, pass new clients to other nodes of the cluster at once (*referrals*).
        // Unlike giving up a share, that needs no new descriptor.
        service.service.referrals.prefer(!has_backend);
        let backends = self.backends.note(has_backend, now);
        let memory = self.memory.note(!overload.is_short(), now);
        let is_healthy = backends && memory;
        let name = service.name();
        if is_healthy == was_healthy {
            return;
        }
        match (is_healthy, backends) {
            (true, _) => tracing::info!(service = name, "served from this machine again"),
            (false, false) => tracing::warn!(
                service = name,
                "no backend is up: instances on other machines take the clients"
            ),
            (false, true) => tracing::warn!(
                service = name,
                "memory is short: instances on other machines take the clients"
            ),
        }
        service.service.set_local_percent(if is_healthy { 100 } else { 0 });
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
    stacks: &Stacks,
    now: Instant,
) {
    let check = |(local, watched): &mut (Arc<LocalInstance>, WatchedInstance)| {
        let refused = stacks.guard_refuses_circuits(local.entry.core);
        // Also count the introductions that went to another node because all cores here were full.
        let dropped = local.counters.queue_full_total() + local.counters.handed_for_room_total();
        watched.note(dropped, refused, now)
    };
    let overloaded: Vec<_> = watched.iter_mut().map(check).collect();
    // An instance takes a share only if it is published (`Role::Named`) and not draining.
    let serves = |(local, _): &(Arc<LocalInstance>, WatchedInstance)| {
        !local.is_draining() && local.role() == Role::Named && !local.points().is_empty()
    };
    let serves: Vec<bool> = watched.iter().map(serves).collect();
    // A C tor daemon has its own guards and queues, so only faults of the whole machine affect it.
    // Those faults set `local_percent` to 0. An external instance takes a share only if it is
    // published (`is_named`), and is not about to end (`leaves`).
    let has_share = |external: &Arc<ExternalInstance>| {
        let is_local = external.config.engine == Engine::Ctor;
        let can_serve = !is_local || service.service.local_percent() > 0;
        can_serve
            && !external.leaves()
            && external.is_named()
            && external.percent() > 0
            && !external.points().is_empty()
    };
    let external_serves = service.service.external_instances().iter().any(has_share);
    let reasons = reasons_to_give_up(&overloaded, &serves, external_serves);
    for ((local, _), why) in watched.iter().zip(reasons) {
        if !service.service.set_given_up(local, why) {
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

    use super::{
        DROPPED, DebouncedHealth, REFUSED, WatchedInstance, reasons_to_give_up, sync_instances,
    };
    use crate::limits;
    use crate::registry::testing::{registry, service};

    #[test]
    fn what_is_wrong_for_a_moment_is_not_reported() {
        let mut health = DebouncedHealth::new(limits::HEALTH_MS);
        let start = Instant::now();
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
        let start = Instant::now();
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
        let start = Instant::now();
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
            sync_instances(watched, &service.service.local_instances(), WatchedInstance::new);
            watched.iter().map(|(local, known)| (local.number(), known.dropped_total)).collect()
        };
        let more = usize::from(instances.add(0).expect("there may be more"));
        let known: Vec<(usize, u64)> = follows(&mut watched);
        assert_eq!(known, [(0, 0), (more, 0)]);
        watched[1].1.note(7, false, Instant::now());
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
