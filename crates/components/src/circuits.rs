//! Closes a client's circuit, or sets a verdict on it, by its id. Covers every service, and both
//! circuits over Tor and those of listeners. [`circuit_number::id`] makes the id for a number from
//! tor's PROXY line.

use std::sync::Arc;
use std::time::Duration;

use rustbalance_proxy::config::Verdict;
use rustbalance_proxy::listener::ClientListener;
use rustbalance_types::circuit_number;
use rustbalance_types::stream::CircuitId;

use crate::limits;
use crate::listeners::Listeners;
use crate::registry::{ServiceRegistry, ServiceShared};

/// Close a client's circuit; returns whether it was open. Waits for the answer of a daemon.
pub fn close(
    registry: &ServiceRegistry,
    listeners: &Listeners,
    circuit: CircuitId,
) -> impl Future<Output = bool> + Send + use<> {
    let circuit = resolve(registry, circuit);
    let closed = registry.all().iter().any(|one| one.service.close_circuit(circuit));
    let told = listeners.all().iter().find_map(|listener| listener.close_circuit(circuit));
    async move {
        let Some(told) = told.filter(|_| !closed) else { return closed };
        let patience = Duration::from_millis(limits::CTOR_CLOSE_MS_MAX);
        matches!(tokio::time::timeout(patience, told).await, Ok(Ok(true)))
    }
}

/// Set a verdict on a client's circuit for `lifetime`; returns at how many services it was set. A
/// listener's circuit may belong to any service, and its end is not reported. A ban also closes the
/// circuit where the service is configured so.
pub fn set_verdict(
    registry: &ServiceRegistry,
    listeners: &Listeners,
    circuit: CircuitId,
    verdict: Verdict,
    lifetime: Duration,
) -> usize {
    let circuit = resolve(registry, circuit);
    let ours = circuit.instance < limits::LISTEN_INSTANCE_FIRST;
    let is_there = |one: &ServiceShared| !ours || one.service.has_circuit(circuit);
    let told = |one: &&Arc<ServiceShared>| {
        let told = one.plane.set_verdict(circuit, verdict, lifetime);
        // The circuit may have closed before the verdict was stored.
        if !is_there(one) {
            one.plane.circuit_closed(circuit);
        }
        told
    };
    let told = registry.with_planes(is_there).iter().filter(told).count();
    if verdict != Verdict::Banned {
        return told;
    }
    let (all, served) = (registry.all(), registry.served());
    for one in all.iter().filter(|one| one.plane.closes_circuits()) {
        one.service.close_circuit(circuit);
    }
    let closes = |listener: &&Arc<ClientListener>| {
        let theirs = |one: &&Arc<ServiceShared>| one.name() == listener.config().service;
        // A service that drains decides only where no other service has its name.
        match served.iter().find(theirs) {
            Some(one) => one.plane.closes_circuits(),
            None => all.iter().filter(theirs).any(|one| one.plane.closes_circuits()),
        }
    };
    // The daemon's answer is not waited for.
    let listeners = listeners.all();
    listeners.iter().filter(closes).for_each(|listener| drop(listener.close_circuit(circuit)));
    told
}

/// The circuit's own id, where `circuit` names it by its number.
fn resolve(registry: &ServiceRegistry, circuit: CircuitId) -> CircuitId {
    let number = circuit.serial;
    if circuit != circuit_number::id(number) {
        return circuit;
    }
    let own = registry.all().iter().find_map(|form| form.service.circuit_numbered(number));
    own.or_else(|| circuit_number::listener_circuit(number)).unwrap_or(circuit)
}
