//! The status of a service's instances. A *local* instance runs in this process. An *external*
//! instance is a managed C tor daemon, a remote onion service, or another node of the cluster.

use std::sync::Arc;

use crate::services::counts::AddressCounts;
use crate::services::registry::ServiceShared;
use rustbalance_link::group::SpawnKind;
use rustbalance_onion::instance_table::LocalInstance;
use rustbalance_onion::status::ExternalState;
use rustbalance_onion::{ExternalInstance, Service};
use rustbalance_runtime::CoreId;
use rustbalance_status::{Engine, InstanceRole, InstanceState, InstanceStatus, ListenStatus};
use rustbalance_types::clock::{self, rfc3339};
use rustbalance_types::role::Role;

use crate::wiring::Components;

/// Returns the status of each instance of the service, in the order of their numbers.
pub(super) fn of_service(
    components: &Components,
    shared: &Arc<ServiceShared>,
    counts: &AddressCounts,
) -> Vec<InstanceStatus> {
    let draining = components.command.borrow().is_draining();
    let locals = shared.service.table.local_instances();
    let externals = shared.service.table.external_instances();
    let local_statuses =
        locals.iter().map(|local| local_status(components, shared, local, counts, draining));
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
    components: &Components,
    shared: &Arc<ServiceShared>,
    local: &Arc<LocalInstance>,
    counts: &AddressCounts,
    draining: bool,
) -> InstanceStatus {
    let cores = &components.cores;
    let entry = &local.entry;
    // A stopping process keeps its list of points after it has closed them.
    let has_closed_points = draining && !local.keeps_points();
    let points = if has_closed_points { 0 } else { local.points().len() as u64 };
    // An instance that is not meant to keep introduction points needs none to serve.
    let has_needed_points = points > 0 || !local.is_point_holder();
    let state = if draining || local.is_draining() {
        InstanceState::Draining
    } else if local.is_alive() && has_needed_points {
        InstanceState::Serving
    } else if !local.is_alive() && local.counters.introductions_total() > 0 {
        InstanceState::Failed
    } else {
        InstanceState::Starting
    };
    let circuits_started =
        cores.group.spawn_counts().into_iter().find(|count| {
            count.kind == SpawnKind::Circuit && count.core == CoreId::data(entry.core)
        });
    let mut status = counts.instance(entry);
    status.id = entry.number;
    status.engine = Engine::Arti;
    status.core = Some(entry.core);
    status.state = state;
    status.intro_points = points;
    status.role = local.is_point_holder().then(|| role(&shared.service, local));
    status.baseline_per_second = components.hydra.baseline(shared, local);
    // Set if the instance has left its places in the descriptors to the other instances.
    status.reason = local.given_up().map(str::to_owned);
    status.circuits_started_total = Some(circuits_started.map_or(0, |count| count.total));
    status.io = cores.io_of(entry.core).map(|io| io.to_string());
    status.rendezvous_waiting = Some(local.rendezvous_waiting() as u64);
    status
}

fn role(service: &Service, local: &LocalInstance) -> InstanceRole {
    match local.role() {
        // This machine is no longer selected, but its points still answer for a while.
        Role::Published if service.table.is_in_grace(clock::now()) => InstanceRole::Grace,
        Role::Published => InstanceRole::Named,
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
    let mut status = InstanceStatus::default();
    status.id = u16::try_from(external.number).unwrap_or(u16::MAX);
    status.engine = external.config.engine;
    status.state = state;
    status.intro_points = report.points.len() as u64;
    status.name = Some(external.config.label.clone());
    status.address = external.config.address.clone();
    status.reason = report.reason;
    status.received_at = report.received_at.map(rfc3339);
    status.changed_at = report.changed_at.map(rfc3339);
    status.streams_open = from_listener(|listen| listen.streams_open);
    status.streams_total = from_listener(|listen| listen.streams_total);
    status.bytes_in_total = from_listener(|listen| listen.bytes_in_total);
    status.bytes_out_total = from_listener(|listen| listen.bytes_out_total);
    status.handed_off_total = from_listener(|listen| listen.handed_off_total);
    status.streams_refused_total = from_listener(|listen| listen.streams_refused_total);
    status
}
