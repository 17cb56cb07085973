//! The part of the status that says whether a new client gets through: to each service, through
//! each Tor stack, and through the whole process. Each of these results is a [`ServingStatus`],
//! here called an *answer*. The process is ready if its own answer says that it serves.

use std::cmp::Reverse;

use rustbalance_status::{
    FullStatus, KeysState, ServiceStatus, ServingLevel, ServingStatus, ServingStep,
};
use rustbalance_tor::network::unreachable;

use crate::cores::Cores;
use crate::health::serving;
use crate::network::stacks::Stacks;
use crate::services::registry::ServiceShared;

use crate::wiring::Components;

/// Checks a service now, and returns its answer.
pub(super) fn of_service(components: &Components, service: &ServiceShared) -> ServingStatus {
    let Components { stacks, memory, .. } = components;
    let command = *components.command.borrow();
    let mut answer = serving::check(service, &**stacks, &memory.overload, command).status();
    // For these steps, the bootstrap, the cluster and the links can give a more exact cause.
    let failures = components.cores.group.attempts().failures;
    let better_cause = match answer.step {
        Some(ServingStep::Directory) => components.bootstrap.waiting_for(),
        Some(ServingStep::Key) => components.cluster.key_advice(service),
        Some(ServingStep::Guards) if failures.proxy + failures.no_descriptor > 0 => {
            no_relay(&components.cores)
        }
        _ => None,
    };
    answer.cause = better_cause.or(answer.cause);
    answer
}

/// Adds the answers of the stacks and of the process to a `status` that has those of the services.
pub(super) fn add_answers(status: &mut FullStatus, components: &Components) {
    let stacks = &components.stacks;
    status.stacks = (0..stacks.count()).map(|number| of_stack(stacks, number)).collect();
    status.serving = of_process(status, components);
    status.ready = status.serving.serves();
}

/// Returns why no link is open, if connections have failed.
pub(super) fn no_relay(cores: &Cores) -> Option<String> {
    unreachable(cores.group.attempts().failures).filter(|_| cores.group.links().is_empty())
}

/// Returns a message about the first Tor stack that reaches no guard.
pub(super) fn stack_trouble(stacks: &Stacks) -> Option<String> {
    (0..stacks.count()).find_map(|number| {
        let stack = stacks.get(number).filter(|stack| !stack.is_refused_circuits())?;
        Some(format!("Tor stack {number}: {}", stack.guard_fault()?))
    })
}

/// Returns the worst answer among the configured services. Services that were added at run time do
/// not count.
fn of_process(status: &FullStatus, components: &Components) -> ServingStatus {
    if components.command.borrow().is_draining() {
        return down(ServingStep::Process, "the process is stopping".to_owned());
    }
    if let Some(service) = status.withheld.first() {
        return down(ServingStep::Key, format!("{}: it is withheld", service.name));
    }
    if let Some(cluster) = &status.cluster {
        if let Some(name) = cluster.services_without_keys.first() {
            return down(ServingStep::Key, format!("{name}: its keys have not come"));
        }
        if status.services.is_empty() {
            return down(ServingStep::Key, "this node has no service".to_owned());
        }
    }
    let configured = status.services.iter().filter(|service| !service.added);
    // A higher level is worse. `min_by_key` returns the first of several such services.
    let Some(worst) = configured.min_by_key(|service| Reverse(service.serving.level)) else {
        let waiting_for = components.bootstrap.waiting_for();
        return waiting_for.map_or_else(up, |cause| down(ServingStep::Directory, cause));
    };
    // Such a node may still serve the clients of descriptors that another node publishes.
    if status.cluster.is_some()
        && worst.serving.serves()
        && let Some(cause) = status.services.iter().find_map(awaited_keys)
    {
        return down(ServingStep::Key, cause);
    }
    let mut answer = worst.serving.clone();
    answer.ports.clear();
    answer.cause = answer.cause.map(|cause| format!("{}: {cause}", worst.name));
    answer
}

/// Returns why a node has no keys of a service that it could sign with, if so.
fn awaited_keys(service: &ServiceStatus) -> Option<String> {
    let reason = service.vault.reason.as_deref().unwrap_or("this node waits for its keys");
    (service.vault.state != KeysState::Open).then(|| format!("{}: {reason}", service.name))
}

fn of_stack(stacks: &Stacks, number: u16) -> ServingStatus {
    match stacks.get(number).map(|stack| stack.guard_fault()) {
        None => down(ServingStep::Directory, "the stack has not started".to_owned()),
        Some(Some(cause)) => down(ServingStep::Guards, cause.to_owned()),
        Some(None) => up(),
    }
}

fn up() -> ServingStatus {
    let mut answer = ServingStatus::default();
    answer.level = ServingLevel::Up;
    answer
}

fn down(step: ServingStep, cause: String) -> ServingStatus {
    let mut answer = ServingStatus::default();
    answer.level = ServingLevel::Down;
    answer.step = Some(step);
    answer.cause = Some(cause);
    answer
}
