//! Lists the busiest circuits of clients, closes one, or sets its verdict (normal, preferred or
//! banned). The circuit may belong to an instance in this process, or to a listener: a socket on
//! which another program, such as a C tor daemon, brings clients.
//!
//! A circuit is given by its ID. For a caller that has only the circuit number from a PROXY
//! protocol header, [`circuit_number::id`] makes an ID.
//!
//! The generations of one onion address share a proxy, which stores the verdicts.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_admin::VerdictRequest;
use rustbalance_admin::limits::VERDICT_SECONDS_MAX;
use rustbalance_admin::traffic::BusyCircuit;
use rustbalance_onion::CircuitUsage;
use rustbalance_proxy::config::Verdict;
use rustbalance_proxy::listener::ClientListener;
use rustbalance_tor::engine::CircuitPreference;
use rustbalance_types::stream::CircuitId;
use rustbalance_types::{circuit_number, clock};

use crate::limits;
use crate::services::registry::{ServiceRegistry, ServiceShared};
use crate::traffic::listeners::Listeners;

/// Returns at most `count` circuits, as `keep_busiest` chooses them. A listener's circuit is
/// known only while it has a stream.
pub(crate) fn busiest(registry: &ServiceRegistry, count: usize) -> Vec<BusyCircuit> {
    let generations = registry.all();
    let with_proxies = registry.one_per_proxy(|_| true);
    let mut circuits = Vec::new();
    for shared in &generations {
        circuits
            .extend(shared.service.table.circuit_usage().into_iter().map(|usage| (usage, shared)));
    }
    for shared in &with_proxies {
        for (id, streams) in shared.proxy.listener_streams() {
            circuits.push((CircuitUsage { id, streams, bytes: None, age_s: None }, shared));
        }
    }
    keep_busiest(&mut circuits, count);
    let listed = circuits.into_iter().map(|(usage, shared)| BusyCircuit {
        circuit: usage.id.to_string(),
        service: shared.name().to_owned(),
        streams: usage.streams,
        bytes: usage.bytes,
        age_s: usage.age_s,
        verdict: shared.proxy.verdict(usage.id),
    });
    listed.collect()
}

/// Keeps `count` circuits: half for their streams, and half for their bytes, so that browsers do
/// not hide one large download. Sorts them by streams, and then by bytes.
fn keep_busiest<T>(circuits: &mut Vec<(CircuitUsage, T)>, count: usize) {
    let by_streams =
        |(usage, _): &(CircuitUsage, T)| Reverse((usage.streams, usage.bytes, usage.id));
    if circuits.len() > count {
        let half = count.div_ceil(2);
        circuits.select_nth_unstable_by_key(half, by_streams);
        circuits[half..].select_nth_unstable_by_key(count - half, |(usage, _)| {
            Reverse((usage.bytes, usage.streams))
        });
        circuits.truncate(count);
    }
    circuits.sort_unstable_by_key(by_streams);
}

/// Close a client's circuit; returns whether it was open. For a C tor daemon's circuit, waits for
/// the daemon's answer. A circuit of another listener cannot be closed, and only loses its streams.
pub(crate) fn close(
    registry: &ServiceRegistry,
    listeners: &Listeners,
    circuit: CircuitId,
) -> impl Future<Output = bool> + Send + use<> {
    let circuit = resolve_id(registry, circuit);
    let closed = registry.all().iter().any(|generation| generation.close_circuit(circuit));
    let answer = listeners.all().iter().find_map(|listener| listener.close_circuit(circuit));
    let is_out_of_reach = circuit.instance >= limits::LISTEN_INSTANCE_FIRST && answer.is_none();
    let closed = closed || (is_out_of_reach && end_streams(registry, circuit) > 0);
    async move {
        let Some(answer) = answer.filter(|_| !closed) else { return closed };
        let timeout = Duration::from_millis(limits::CTOR_CLOSE_MS_MAX);
        matches!(tokio::time::timeout(timeout, answer).await, Ok(Ok(true)))
    }
}

/// Ends the streams of a circuit in every service, and returns their number.
fn end_streams(registry: &ServiceRegistry, circuit: CircuitId) -> usize {
    registry.one_per_proxy(|_| true).iter().map(|shared| shared.proxy.end_streams(circuit)).sum()
}

/// Set a verdict on a client's circuit, for at most [`VERDICT_SECONDS_MAX`]. Returns whether a
/// service has stored the verdict. A ban ends the open streams unless it `spares_streams`, and
/// closes the circuit if the service is configured to do so.
///
/// The verdict on a listener's circuit is stored in every service, because such a circuit may
/// belong to any of them, and its end is not reported.
pub(crate) fn set_verdict(
    registry: &ServiceRegistry,
    listeners: &Listeners,
    VerdictRequest { circuit, verdict, lifetime }: VerdictRequest,
    spares_streams: bool,
) -> bool {
    let circuit = resolve_id(registry, circuit);
    let lifetime = lifetime.min(Duration::from_secs(VERDICT_SECONDS_MAX));
    // In the ID of a listener's circuit, `instance` is above the numbers of all real instances.
    let is_in_process = circuit.instance < limits::LISTEN_INSTANCE_FIRST;
    let may_have_circuit =
        |generation: &ServiceShared| !is_in_process || generation.has_circuit(circuit);
    let store_verdict = |generation: &&Arc<ServiceShared>| {
        let is_set = generation.proxy.set_verdict(circuit, verdict, lifetime);
        // If the circuit closed before the verdict was stored, remove the verdict again.
        if !may_have_circuit(generation) {
            generation.proxy.circuit_closed(circuit);
        }
        is_set
    };
    let is_set = registry.one_per_proxy(may_have_circuit).iter().filter(store_verdict).count() > 0;
    let generations = registry.all();
    let preference = match verdict {
        Verdict::Preferred => CircuitPreference::Preferred,
        Verdict::Normal => CircuitPreference::Normal,
        Verdict::Banned => CircuitPreference::Banned,
    };
    let until = clock::now() + lifetime;
    generations.iter().for_each(|of| of.service.table.set_preference(circuit, preference, until));
    if verdict != Verdict::Banned {
        return is_set;
    }
    let served = registry.served();
    for generation in generations.iter().filter(|generation| generation.proxy.closes_circuits()) {
        generation.close_circuit(circuit);
    }
    let closes_on_ban = |listener: &&Arc<ClientListener>| {
        let has_same_name = |generation: &&Arc<ServiceShared>| {
            [generation.name(), generation.first_name()].contains(&&*listener.config().service)
        };
        // Use the setting of the listener's service. Take it from the running generation, or from
        // the draining generations if no generation is running.
        match served.iter().find(has_same_name) {
            Some(generation) => generation.proxy.closes_circuits(),
            None => generations
                .iter()
                .filter(has_same_name)
                .any(|generation| generation.proxy.closes_circuits()),
        }
    };
    // Do not wait for a C tor daemon to confirm that it has closed the circuit.
    let listeners = listeners.all();
    listeners
        .iter()
        .filter(closes_on_ban)
        .for_each(|listener| drop(listener.close_circuit(circuit)));
    if is_set && !spares_streams {
        end_streams(registry, circuit);
    }
    is_set
}

/// If [`circuit_number::id`] made `circuit` from a bare number, returns the real ID of the circuit
/// with that number. Otherwise returns `circuit`.
pub(crate) fn resolve_id(registry: &ServiceRegistry, circuit: CircuitId) -> CircuitId {
    let number = circuit.serial;
    if circuit != circuit_number::id(number) {
        return circuit;
    }
    let in_process = registry
        .all()
        .iter()
        .find_map(|generation| generation.service.table.circuit_numbered(number));
    in_process.or_else(|| circuit_number::listener_circuit(number)).unwrap_or(circuit)
}

#[cfg(test)]
mod tests {
    use super::{CircuitUsage, circuit_number, keep_busiest};

    #[test]
    fn neither_browsers_nor_downloads_hide_the_other_kind() {
        let circuit = |number, streams, bytes| {
            let id = circuit_number::id(number);
            (CircuitUsage { id, streams, bytes: Some(bytes), age_s: None }, number)
        };
        let mut circuits = Vec::from_iter((10..500).map(|number| circuit(number, 6, 1000)));
        circuits.extend([circuit(1, 1, 1 << 30), circuit(2, 1000, 0)]);
        for (count, expected) in [(2, &[2, 1][..]), (5, &[2, 1]), (1, &[2])] {
            keep_busiest(&mut circuits, count);
            assert_eq!(Vec::from_iter(circuits.iter().map(|(_, number)| *number)), expected);
        }
    }
}
