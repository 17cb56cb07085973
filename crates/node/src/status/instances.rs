//! The status of a service's instances. A *local* instance runs in this process. An *external*
//! instance is a managed C tor daemon, a remote onion service, or another node of the cluster.

use std::sync::Arc;

use crate::cores::Cores;
use crate::registry::ServiceShared;
use rustbalance_admin::status::{InstanceRole, InstanceState, InstanceStatus};
use rustbalance_link::group::SpawnKind;
use rustbalance_onion::instance_table::LocalInstance;
use rustbalance_onion::status::{Engine, ExternalState};
use rustbalance_onion::{ExternalInstance, Service};
use rustbalance_proxy::status::ListenStatus;
use rustbalance_runtime::CoreId;
use rustbalance_types::clock::{self, rfc3339};
use rustbalance_types::role::Role;

use crate::wiring::Components;

/// Returns the status of each instance of the service, in the order of their numbers.
pub(super) fn of_service(
    components: &Components,
    shared: &Arc<ServiceShared>,
) -> Vec<InstanceStatus> {
    let draining = components.command.borrow().is_draining();
    let locals = shared.service.local_instances();
    let externals = shared.service.external_instances();
    let local_statuses = locals.iter().map(|local| InstanceStatus {
        // The instance's usual rate of introductions, against which floods are detected.
        baseline_per_second: components.hydra.baseline(shared, local),
        ..local_status(&components.cores, &shared.service, local, draining)
    });
    // Other nodes report their own instances.
    let external_statuses = externals
        .iter()
        .filter(|instance| instance.config.engine != Engine::Node)
        .map(|other| external_status(other, draining, daemon_listener(components, shared, other)));
    let mut instances: Vec<InstanceStatus> = local_statuses.chain(external_statuses).collect();
    // Instances that were added at run time have higher numbers than the external ones.
    instances.sort_by_key(|instance| instance.id);
    instances
}

/// Returns the status of a local instance. `draining` says whether the whole process drains.
fn local_status(
    cores: &Cores,
    service: &Service,
    local: &LocalInstance,
    draining: bool,
) -> InstanceStatus {
    let entry = &local.entry;
    let counters = &local.counters;
    // A stopping process keeps its list of points after it has closed them.
    let has_closed_points = draining && !local.keeps_points();
    let points = if has_closed_points { 0 } else { local.points().len() as u64 };
    // An instance that is not meant to keep introduction points needs none to serve.
    let has_needed_points = points > 0 || !local.is_point_holder();
    let state = if draining || local.is_draining() {
        InstanceState::Draining
    } else if local.is_alive() && has_needed_points {
        InstanceState::Serving
    } else if !local.is_alive() && counters.introductions_total() > 0 {
        InstanceState::Failed
    } else {
        InstanceState::Starting
    };
    let circuits_started =
        cores.group.spawn_counts().into_iter().find(|count| {
            count.kind == SpawnKind::Circuit && count.core == CoreId::data(entry.core)
        });
    InstanceStatus {
        id: entry.number,
        engine: Engine::Arti,
        core: Some(entry.core),
        state,
        intro_points: points,
        role: local.is_point_holder().then(|| role(service, local)),
        baseline_per_second: None,
        name: None,
        address: None,
        // Set if the instance has left its places in the descriptors to the other instances.
        reason: local.given_up().map(str::to_owned),
        received_at: None,
        changed_at: None,
        introductions_total: Some(counters.introductions_total()),
        unnamed_introductions_total: Some(counters.introductions_unnamed_total()),
        rendezvous_open: Some(counters.rendezvous_open()),
        rendezvous_total: Some(counters.rendezvous_total()),
        streams_open: Some(counters.streams_open()),
        streams_total: Some(counters.streams_total()),
        bytes_in_total: Some(counters.bytes_in_total()),
        bytes_out_total: Some(counters.bytes_out_total()),
        handed_off_total: Some(counters.handed_off_total()),
        handed_to_nodes_total: Some(counters.handed_to_nodes_total()),
        introductions_invalid_total: Some(counters.introductions_invalid_total()),
        replays_refused_total: Some(counters.replays_refused_total()),
        queue_full_total: Some(counters.queue_full_total()),
        rendezvous_failed_total: Some(counters.rendezvous_failed_total()),
        // The rendezvous that were never begun, because circuit creation was throttled.
        rendezvous_braked_total: Some(counters.rendezvous_braked_total()),
        rendezvous_given_up_total: Some(counters.rendezvous_given_up_total()),
        rendezvous_building: Some(counters.rendezvous_building()),
        introductions_no_directory_total: Some(counters.introductions_no_directory_total()),
        introductions_panicked_total: Some(counters.introductions_panicked_total()),
        streams_refused_total: Some(counters.streams_refused_total()),
        circuits_started_total: Some(circuits_started.map_or(0, |count| count.total)),
        io: cores.io_of(entry.core).map(|io| io.to_string()),
        introductions_waiting: Some(counters.introductions_waiting()),
        rendezvous_waiting: Some(local.rendezvous_waiting() as u64),
        rendezvous_times: Some(counters.rendezvous_times.read()),
    }
}

fn role(service: &Service, local: &LocalInstance) -> InstanceRole {
    match local.role() {
        // This machine is no longer selected, but its points still answer for a while.
        Role::Named if service.is_in_grace(clock::now()) => InstanceRole::Grace,
        Role::Named => InstanceRole::Named,
        Role::Standby => InstanceRole::Standby,
        Role::Replaced | Role::Closed => InstanceRole::Out,
    }
}

/// If `external` is a managed C tor daemon, returns the status of the listener to which the daemon
/// forwards its clients' streams.
fn daemon_listener(
    components: &Components,
    service: &ServiceShared,
    external: &ExternalInstance,
) -> Option<ListenStatus> {
    let address = components.daemons.listener_of(service, external)?;
    let listeners = components.listeners.all();
    listeners
        .iter()
        .find(|listener| listener.config().address == address)
        .map(|listener| listener.status())
}

/// Returns the status of an external instance. Its counters are unknown here, except for the
/// streams of a managed daemon, which arrive at its listener.
fn external_status(
    external: &ExternalInstance,
    draining: bool,
    listen: Option<ListenStatus>,
) -> InstanceStatus {
    let report = external.last_report();
    let from_listener = |field: fn(&ListenStatus) -> u64| listen.as_ref().map(field);
    let state = match report.state {
        _ if draining || external.leaves() => InstanceState::Draining,
        ExternalState::Starting => InstanceState::Starting,
        ExternalState::Serving => InstanceState::Serving,
        ExternalState::Draining => InstanceState::Draining,
        ExternalState::Failed => InstanceState::Failed,
    };
    InstanceStatus {
        id: u16::try_from(external.number).unwrap_or(u16::MAX),
        engine: external.config.engine,
        core: None,
        state,
        intro_points: report.points.len() as u64,
        role: None,
        baseline_per_second: None,
        name: Some(external.config.label.clone()),
        address: external.config.address.clone(),
        reason: report.reason,
        received_at: report.received_at.map(rfc3339),
        changed_at: report.changed_at.map(rfc3339),
        introductions_total: None,
        unnamed_introductions_total: None,
        rendezvous_open: None,
        rendezvous_total: None,
        streams_open: from_listener(|listen| listen.streams_open),
        streams_total: from_listener(|listen| listen.streams_total),
        bytes_in_total: from_listener(|listen| listen.bytes_in_total),
        bytes_out_total: from_listener(|listen| listen.bytes_out_total),
        handed_off_total: from_listener(|listen| listen.handed_off_total),
        handed_to_nodes_total: None,
        introductions_invalid_total: None,
        replays_refused_total: None,
        queue_full_total: None,
        rendezvous_failed_total: None,
        rendezvous_braked_total: None,
        rendezvous_given_up_total: None,
        rendezvous_building: None,
        introductions_no_directory_total: None,
        introductions_panicked_total: None,
        streams_refused_total: from_listener(|listen| listen.streams_refused_total),
        circuits_started_total: None,
        io: None,
        introductions_waiting: None,
        rendezvous_waiting: None,
        rendezvous_times: None,
    }
}
