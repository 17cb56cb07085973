//! Closes a client's circuit, or sets a verdict on it, by its id. Covers the circuits of every
//! service and of every listener. [`circuit_number::id`] makes the id for a number from tor's PROXY
//! line.

use std::sync::Arc;
use std::time::Duration;

use rustbalance_proxy::config::Verdict;
use rustbalance_proxy::listener::ClientListener;
use rustbalance_types::circuit_number;
use rustbalance_types::stream::CircuitId;

use crate::limits;
use crate::listeners::Listeners;
use crate::registry::{ServiceRegistry, ServiceShared};

/// Close a client's circuit; returns whether it was open. For a C tor daemon's circuit, waits for
/// the daemon's answer.
pub fn close(
    registry: &ServiceRegistry,
    listeners: &Listeners,
    circuit: CircuitId,
) -> impl Future<Output = bool> + Send + use<> {
    let circuit = resolve(registry, circuit);
    let closed = registry.all().iter().any(|form| form.service.close_circuit(circuit));
    let answer = listeners.all().iter().find_map(|listener| listener.close_circuit(circuit));
    async move {
        let Some(answer) = answer.filter(|_| !closed) else { return closed };
        let timeout = Duration::from_millis(limits::CTOR_CLOSE_MS_MAX);
        matches!(tokio::time::timeout(timeout, answer).await, Ok(Ok(true)))
    }
}

/// Set a verdict on a client's circuit for `lifetime`; returns the number of services that now have
/// it. The verdict on a listener's circuit is set in every service, because such a circuit may
/// belong to any of them, and its end is not reported. A ban also closes the circuit, if the
/// service is configured to do so.
pub fn set_verdict(
    registry: &ServiceRegistry,
    listeners: &Listeners,
    circuit: CircuitId,
    verdict: Verdict,
    lifetime: Duration,
) -> usize {
    let circuit = resolve(registry, circuit);
    let is_in_process = circuit.instance < limits::LISTEN_INSTANCE_FIRST;
    let may_have_circuit =
        |form: &ServiceShared| !is_in_process || form.service.has_circuit(circuit);
    let set = |form: &&Arc<ServiceShared>| {
        let is_set = form.plane.set_verdict(circuit, verdict, lifetime);
        // The circuit may have closed before the verdict was stored.
        if !may_have_circuit(form) {
            form.plane.circuit_closed(circuit);
        }
        is_set
    };
    let count = registry.one_per_plane(may_have_circuit).iter().filter(set).count();
    if verdict != Verdict::Banned {
        return count;
    }
    let forms = registry.all();
    let served = registry.served();
    for form in forms.iter().filter(|form| form.plane.closes_circuits()) {
        form.service.close_circuit(circuit);
    }
    let closes = |listener: &&Arc<ClientListener>| {
        let has_same_name = |form: &&Arc<ServiceShared>| form.name() == listener.config().service;
        // Use the running service of that name; if there is none, use the draining ones.
        match served.iter().find(has_same_name) {
            Some(form) => form.plane.closes_circuits(),
            None => forms.iter().filter(has_same_name).any(|form| form.plane.closes_circuits()),
        }
    };
    // The daemon's answer is not waited for.
    let listeners = listeners.all();
    listeners.iter().filter(closes).for_each(|listener| drop(listener.close_circuit(circuit)));
    count
}

/// If `circuit` was made from the number in a PROXY line, returns the circuit's real id. Otherwise
/// returns `circuit`.
fn resolve(registry: &ServiceRegistry, circuit: CircuitId) -> CircuitId {
    let number = circuit.serial;
    if circuit != circuit_number::id(number) {
        return circuit;
    }
    let own = registry.all().iter().find_map(|form| form.service.circuit_numbered(number));
    own.or_else(|| circuit_number::listener_circuit(number)).unwrap_or(circuit)
}
