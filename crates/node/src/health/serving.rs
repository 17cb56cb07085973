//! Checks each step that a new client of a service needs, and keeps the service's
//! [`ServingState`] current. [`crate::health`] calls [`check`] each second, and the status calls it
//! too. No other code decides whether a service can serve.
//!
//! | step | fails while |
//! |---|---|
//! | process | the process is stopping |
//! | key | nothing is published because the keys cannot sign |
//! | directory | there is no timely Tor directory, or the consensus has expired |
//! | guards | no guard of any of the service's Tor stacks builds circuits |
//! | points | no instance on this machine, and no remote one, has an introduction point |
//! | descriptor | the HSDirs list none of the current points |
//! | backend | every backend of a port refuses, fails its checks, is slow, or is drained |
//! | memory | new clients are refused |
//!
//! Another node of a cluster does not count: the question is whether *this* process serves.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use rustbalance_link::trusted_time::{ClockError, clock_error};
use rustbalance_onion::service::permit::Reason;
use rustbalance_onion::status::PublisherStatus;
use rustbalance_policy::serving::{FaultScope, ServingFault, ServingState};
use rustbalance_proxy::BackendAvailability;
use rustbalance_status::{Engine, ServiceState, ServingStep};
use rustbalance_tor::stack::ConsensusTimes;
use rustbalance_types::clock;
use rustbalance_types::overload::Overload;
use rustbalance_types::role::Role;

use crate::limits::CONSENSUS_GRACE_SECONDS;
use crate::network::stacks::Stacks;
use crate::run_command::RunCommand;
use crate::services::registry::ServiceShared;

/// The state of the Tor stacks, as the checks read it. The cluster's simulation has a model of it.
pub trait StackFaults: Sync {
    /// Returns the number of the stack that a data core uses.
    fn number_for_core(&self, core: u16) -> u16;
    /// Returns why no guard of a stack builds circuits.
    fn guard_fault(&self, number: u16) -> Option<&'static str>;
    /// Whether a guard of a stack refuses all circuits, and no other takes them.
    fn is_refused_circuits(&self, number: u16) -> bool;
    /// Returns the times of the consensus, if there is one.
    fn consensus_times(&self) -> Option<ConsensusTimes>;
}

impl StackFaults for Stacks {
    fn number_for_core(&self, core: u16) -> u16 {
        Stacks::number_for_core(self, core)
    }

    fn guard_fault(&self, number: u16) -> Option<&'static str> {
        Stacks::guard_fault(self, number)
    }

    fn is_refused_circuits(&self, number: u16) -> bool {
        self.get(number).is_some_and(|stack| stack.is_refused_circuits())
    }

    fn consensus_times(&self) -> Option<ConsensusTimes> {
        Stacks::consensus_times(self)
    }
}

/// Checks every step now, and returns the service's new state. `command` is that of the whole
/// process.
pub fn check(
    service: &ServiceShared,
    stacks: &dyn StackFaults,
    overload: &Overload,
    command: RunCommand,
) -> ServingState {
    let ports = service.proxy.port_states();
    let mut faults = Vec::new();
    if command.is_draining() {
        faults.push(fault(ServingStep::Process, FaultScope::All, "the process is stopping"));
    }
    faults.extend(guard_fault(service, stacks));
    faults.extend(publishing_fault(service));
    let consensus = stacks.consensus_times();
    faults.extend(consensus.and_then(|times| consensus_fault(times, clock::wall(), clock_error())));
    faults.extend(ports.iter().filter_map(|(port, state)| port_fault(service, *port, *state)));
    faults.extend(overload.is_refusing().then(memory_fault));
    let ports = ports.into_iter().map(|(port, _)| port).collect();
    let mut state = service.serving.lock();
    state.note(faults, ports, clock::now(), clock::wall());
    state.clone()
}

/// Whether the step `directory` fails now. `publisher` is the status of the service's publisher.
pub(crate) fn lacks_directory(service: &ServiceShared, publisher: &PublisherStatus) -> bool {
    // `live` has the time periods to publish for. They are unknown without a Tor directory.
    publisher.live.is_none() || service.service.permit.is_withheld(Reason::Offline)
}

fn fault(step: ServingStep, scope: FaultScope, cause: impl Into<String>) -> ServingFault {
    ServingFault { step, scope, cause: cause.into() }
}

/// Clients can fill the memory, so this fault moves clients to other nodes, but leaves the process
/// ready.
fn memory_fault() -> ServingFault {
    let cause = "memory is short, so new clients are refused: raise memory_max";
    fault(ServingStep::Memory, FaultScope::Local, cause)
}

/// Returns the fault of an expired consensus. It only changes the report: publishing goes on, since
/// clients may have no newer consensus either. `skew` is the error of our clock that relays report.
fn consensus_fault(
    times: ConsensusTimes,
    now: SystemTime,
    skew: Option<ClockError>,
) -> Option<ServingFault> {
    if now < times.valid_until + Duration::from_secs(CONSENSUS_GRACE_SECONDS) {
        return None;
    }
    let (scope, effect) = if now < times.periods_end {
        (FaultScope::Partial, "no newer one has arrived")
    } else {
        (FaultScope::All, "clients look for the descriptor of a later time period")
    };
    let expiry = clock::rfc3339(times.valid_until);
    let advice = match (skew, times.refusal) {
        (Some(ClockError::Fast(by)), _) if now < times.valid_until + by => {
            format!("relays report that this machine's clock is {} s fast; set it", by.as_secs())
        }
        (_, Some(refusal)) => format!("a directory cache has sent {refusal}; others are asked"),
        _ => "the cause is unknown; check the network, and that RustBalance is up to date".into(),
    };
    let cause = format!("the consensus expired at {expiry}, and {effect}: {advice}");
    Some(fault(ServingStep::Directory, scope, cause))
}

/// Whether an instance of one of these `engines` has an introduction point.
pub(super) fn has_points_of(service: &ServiceShared, engines: &[Engine]) -> bool {
    let externals = service.service.table.external_instances();
    let mut of_engines =
        externals.iter().filter(|external| engines.contains(&external.config.engine));
    of_engines.any(|external| !external.points().is_empty())
}

fn guard_fault(service: &ServiceShared, stacks: &dyn StackFaults) -> Option<ServingFault> {
    let locals = service.service.table.local_instances();
    let of_locals = locals.iter().map(|local| stacks.number_for_core(local.entry.core));
    let mut numbers: BTreeSet<u16> = of_locals.collect();
    if numbers.is_empty() {
        // The first stack still fetches and uploads descriptors.
        numbers.insert(0);
    }
    let faulty = |number: &u16| Some((*number, stacks.guard_fault(*number)?));
    let faults: Vec<(u16, &str)> = numbers.iter().filter_map(faulty).collect();
    let (number, cause) = *faults.first()?;
    if faults.len() < numbers.len() {
        let cause = format!("Tor stack {number} gets no clients: {cause}");
        return Some(fault(ServingStep::Guards, FaultScope::Partial, cause));
    }
    // In single onion mode only uploads use guards. So guards that refuse circuits stop no client.
    // Guards that do not answer at all show that the network is down.
    let stops_no_client =
        service.service.settings.single_onion.is_some() && stacks.is_refused_circuits(number);
    let others_serve = has_points_of(service, &[Engine::Ctor, Engine::Remote]);
    let scope = if stops_no_client || others_serve { FaultScope::Partial } else { FaultScope::All };
    Some(fault(ServingStep::Guards, scope, cause))
}

/// Returns the first fault among directory, points, key and descriptor. A fault in one of these
/// steps makes the later steps fail too.
fn publishing_fault(service: &ServiceShared) -> Option<ServingFault> {
    let publisher = service.publisher.borrow().clone();
    let permit = &service.service.permit;
    let stops_all = |step, default: &str| {
        Some(fault(step, FaultScope::All, publisher.reason.as_deref().unwrap_or(default)))
    };
    if lacks_directory(service, &publisher) {
        return stops_all(ServingStep::Directory, "waiting for the Tor directory");
    }
    let locals = service.service.table.local_instances();
    // A node that Hydra has replaced closes its points for a while, and still serves the clients
    // that other nodes pass to it.
    let needs_points = locals.is_empty() || locals.iter().any(|local| local.role() != Role::Closed);
    let has_points = locals.iter().any(|local| !local.points().is_empty())
        || has_points_of(service, &[Engine::Ctor, Engine::Remote]);
    let is_found = publisher.is_up
        && (publisher.state == ServiceState::Ready
            || service.service.table.do_hsdirs_list_a_point(clock::now()));
    if !is_found && permit.is_withheld(Reason::NoKeys) {
        stops_all(ServingStep::Key, "the keys cannot sign a descriptor")
    } else if needs_points && !has_points {
        Some(fault(ServingStep::Points, FaultScope::All, "no introduction point is up"))
    } else if !is_found {
        stops_all(ServingStep::Descriptor, "its descriptor is not on the HSDirs")
    } else {
        None
    }
}

fn port_fault(
    service: &ServiceShared,
    port: u16,
    state: BackendAvailability,
) -> Option<ServingFault> {
    let (scope, cause) = match state {
        BackendAvailability::Open => return None,
        BackendAvailability::Unanswered => (FaultScope::Partial, "no backend answers in time"),
        // Other nodes take the clients if they can. Otherwise this one serves them.
        BackendAvailability::Slow => (FaultScope::Local, "only a slow backend is left"),
        // A remote instance has its own backends.
        BackendAvailability::Closed if has_points_of(service, &[Engine::Remote]) => {
            (FaultScope::Local, "no backend is up")
        }
        BackendAvailability::Closed => (FaultScope::Port(port), "no backend is up"),
    };
    Some(fault(ServingStep::Backend, scope, format!("{cause} for port {port}")))
}

#[cfg(test)]
mod tests {
    use rustbalance_status::ServingLevel;
    use rustbalance_tor::stack::FalseAnswer;

    use super::{ClockError, ConsensusTimes, Duration, FaultScope, SystemTime, consensus_fault};
    use super::{ServingState, ServingStep, clock, memory_fault};

    #[test]
    fn clients_that_fill_the_memory_move_to_other_nodes_and_change_no_readiness() {
        let mut state = ServingState::default();
        for minutes in 0..2 {
            let now = clock::now() + Duration::from_secs(60 * minutes);
            state.note(vec![memory_fault()], vec![80], now, clock::wall());
            assert_eq!(state.level(), ServingLevel::Degraded);
        }
        assert!(state.has_lasted(ServingStep::Memory));
    }

    #[test]
    fn an_expired_consensus_degrades_until_the_period_turns_and_then_stops_all() {
        let hour = |hours: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(3600 * hours);
        let times = ConsensusTimes {
            valid_after: hour(20),
            valid_until: hour(23),
            periods_end: hour(36),
            refusal: None,
        };
        let scopes = [22, 24, 35, 36]
            .map(|now| consensus_fault(times, hour(now), None).map(|fault| fault.scope));
        let partial = Some(FaultScope::Partial);
        assert_eq!(scopes, [None, partial, partial, Some(FaultScope::All)]);
        let blames_clock = |fast_seconds: Option<u64>| {
            let skew = fast_seconds.map(|by| ClockError::Fast(Duration::from_secs(by)));
            consensus_fault(times, hour(24), skew).expect("it has expired").cause.contains("clock")
        };
        assert_eq!([None, Some(2), Some(7200)].map(blames_clock), [false, false, true]);
        let lied_to = ConsensusTimes { refusal: Some(FalseAnswer::Unsigned), ..times };
        let cause = consensus_fault(lied_to, hour(24), None).expect("it has expired").cause;
        assert!(cause.contains("has sent a consensus that the authorities have not"), "{cause}");
    }
}
