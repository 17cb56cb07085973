//! Describes a status as a list of events, and finds the events that lead from one status to the
//! next. Does no I/O.

use std::collections::BTreeMap;

use rustbalance_status::{FullStatus, RouletteLevel, ServiceStatus};

use super::event::Event;

/// One event for each state that a program can follow.
#[derive(Default)]
pub(super) struct EventStates {
    /// The states of each service, by its name.
    pub(super) services: BTreeMap<String, Vec<Event>>,
    /// The states of the process and of its cluster.
    pub(super) process: Vec<Event>,
}

impl EventStates {
    pub(super) fn of(status: &FullStatus, roulette: RouletteLevel) -> EventStates {
        let services = status.services.iter().map(|each| (each.name.clone(), of_service(each)));
        let mut process = of_cluster(status, roulette);
        process.extend(status.bottleneck.iter().map(|now| Event::Bottleneck { cause: now.cause }));
        EventStates { services: services.collect(), process }
    }

    /// Returns the events of the states that `before` lacks.
    pub(super) fn since(&self, before: &EventStates) -> Vec<Event> {
        let mut events = Vec::new();
        for (name, states) in &self.services {
            let known = before.services.get(name).map_or(&[][..], Vec::as_slice);
            events.extend(states.iter().filter(|state| !known.contains(state)).cloned());
        }
        let gone = before.nodes().filter(|name| self.nodes().all(|member| member != *name));
        events.extend(gone.map(|name| Event::NodeGone { node: name.clone() }));
        events.extend(self.process.iter().filter(|state| !before.process.contains(state)).cloned());
        events
    }

    fn nodes(&self) -> impl Iterator<Item = &String> {
        self.process.iter().filter_map(|state| match state {
            Event::Node { node, .. } => Some(node),
            _ => None,
        })
    }
}

fn of_service(status: &ServiceStatus) -> Vec<Event> {
    let name = || status.name.clone();
    let mut states = vec![
        Event::Keys { service: name(), state: status.vault.state },
        Event::Flood { service: name(), state: status.hydra.state },
        Event::Serving { service: name(), level: status.serving.level, step: status.serving.step },
    ];
    if let swaps_total @ 1.. = status.hydra.swaps_total {
        states.push(Event::InstanceSwapped { service: name(), swaps_total });
    }
    if let Some(pow) = status.pow.as_ref().filter(|pow| pow.enabled) {
        states.push(Event::Effort { service: name(), effort: pow.suggested_effort });
    }
    if status.verification.alarm {
        states.push(Event::TheftAlarm { service: name() });
    }
    states
}

fn of_cluster(status: &FullStatus, roulette: RouletteLevel) -> Vec<Event> {
    let Some(cluster) = &status.cluster else { return Vec::new() };
    let mut states = vec![Event::Quorum { reached: cluster.quorum }];
    states.extend(cluster.members.iter().map(|member| Event::Node {
        node: member.node.clone(),
        state: member.state,
        flooded: member.flooded,
    }));
    states.push(Event::Publisher { node: cluster.publisher.clone() });
    states.push(Event::Roulette { level: roulette });
    states.extend(cluster.events.iter().cloned().map(Event::Selection));
    states
}
