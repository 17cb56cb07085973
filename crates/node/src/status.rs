//! Builds the status document, which `rustbalance status` shows, from the status of each component.
//!
//! An *instance* is a set of introduction points and circuits that carries part of a service. A
//! *local* instance runs in this process. An *external* instance is a managed C tor daemon, a
//! remote onion service, or another node of the cluster. The *publisher* builds and uploads a
//! service's descriptors. In names, *named* means selected for the descriptors.

mod activity;
mod serving;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use rustbalance_admin::status::{
    ClientsStatus, ClusterStatus, CoreStatus, DescriptorStatus, DiskStatus, FullStatus,
    InstanceRole, InstanceState, InstanceStatus, LookUpsStatus, ProcessStatus, RouletteStatus,
    ServiceStatus, ServingStatus, VaultStatus, VerificationStatus,
};
use rustbalance_components::bootstrap::Bootstrap;
use rustbalance_components::cores::Cores;
use rustbalance_components::registry::ServiceShared;
use rustbalance_components::stacks::Stacks;
use rustbalance_link::LinkRecord;
use rustbalance_link::group::SpawnKind;
use rustbalance_onion::service::LocalInstance;
use rustbalance_onion::service::clients::auth_lines;
use rustbalance_onion::status::{
    DescriptorStatus as PublishedDescriptor, Engine, ExternalState, HeldState, KeysState,
    KeysStatus, PublisherStatus, ServiceState,
};
use rustbalance_onion::{ExternalInstance, Service};
use rustbalance_proxy::status::ListenStatus;
use rustbalance_runtime::{CoreHandle, CoreId, LookUpCounts, net};
use rustbalance_tor::network::unreachable;
use rustbalance_tor::stack::native;
use rustbalance_tor::status::{LinkStatus, NetworkStatus};
use rustbalance_types::clock::{self, rfc3339};
use rustbalance_types::disk_space::DiskSpace;
use rustbalance_types::lost_lines;
use rustbalance_types::role::Role;
use rustbalance_types::stage::Stage;
use rustbalance_vault::service::days_left;
use rustbalance_vault::{KeysKind, ServiceKeys};

use crate::wiring::Components;

/// Returns the status of the process and of all its services.
pub(crate) fn full_status(components: &Components) -> FullStatus {
    let served = components.registry.served();
    let answers =
        Vec::from_iter(served.iter().map(|shared| serving::of_service(components, shared)));
    let mut status = FullStatus::from(process_status(components, &served, &answers));
    activity::add_activity(&mut status, components, &served);
    status.extension.config_file = components.config_file.get().cloned();
    status.extension.disk = disk_status(&components.registry.common().state_dir);
    for (service, shared) in status.extension.services.iter_mut().zip(&served) {
        service.added = shared.is_added;
        service.needs_unlock = components.cluster.needs_unlock(shared);
        service.hostname_file_error = components.hostname_files.error(shared.name());
        service.pow_queue_rate = shared.service.pow.as_ref().map(|pow| pow.queue_rate());
    }
    serving::add_answers(&mut status, components, answers);
    status
}

fn disk_status(state_dir: &Path) -> Option<DiskStatus> {
    let space = DiskSpace::of(state_dir).ok()?;
    let mut disk = DiskStatus::default();
    disk.path = std::path::absolute(state_dir).ok()?.display().to_string();
    disk.free_bytes = space.free_bytes;
    disk.free_files = space.free_files;
    disk.full = space.is_full();
    Some(disk)
}

fn process_status(
    components: &Components,
    served: &[Arc<ServiceShared>],
    answers: &[ServingStatus],
) -> ProcessStatus {
    let skew = served.iter().find_map(|shared| shared.publisher.borrow().clock_skew_ms);
    let turbo_status = components.turbo.status();
    let cluster = components.cluster.status();
    let missing_nodes = cluster.as_ref().and_then(ClusterStatus::missing_nodes);
    let network = network_status(&components.cores, &components.bootstrap, &components.stacks);
    // A direct link carries the one-hop circuits of single onion mode.
    let (direct, indirect): (Vec<_>, _) =
        components.cores.group.links().into_iter().partition(|link| link.is_direct());
    ProcessStatus {
        pid: std::process::id(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        started_at: Some(rfc3339(components.cores.started_at)),
        log_lines_lost_total: lost_lines::total(),
        turbo: turbo_status.enabled && !components.instances.all().is_empty(),
        turbo_status,
        io: components.cores.io_summary(),
        circuits: components.stacks.circuits.to_string(),
        single_onion: components.registry.common().is_single_onion,
        clock_skew_ms: skew,
        defence_total: components.instances.defence.totals(&network.circuits_closed_total),
        network,
        tasks: components.cores.group.cores().iter().map(|core| core.tasks() as u64).sum(),
        cores: core_statuses(&components.cores),
        memory: components.memory.status(),
        look_ups: dns_look_up_status(),
        links: link_statuses(&indirect, &components.stacks),
        direct_links: direct.len() as u64,
        daemons: components.daemons.status(),
        services: served
            .iter()
            .zip(answers)
            .map(|(shared, answer)| {
                service_status(components, shared, answer, missing_nodes.as_ref())
            })
            .collect(),
        listens: components.listeners.all().iter().map(|listener| listener.status()).collect(),
        cluster,
    }
}

/// The state of the connection to the Tor network.
fn network_status(cores: &Cores, bootstrap: &Bootstrap, stacks: &Stacks) -> NetworkStatus {
    let attempts = cores.group.attempts();
    let (bytes_in_total, bytes_out_total) = cores.group.link_bytes();
    let running_stacks = (0..stacks.count()).filter_map(|number| stacks.get(number));
    let (trouble, next_try) = match bootstrap.trouble() {
        Some((trouble, next_try)) => (Some(trouble), Some(next_try)),
        None => {
            let no_relay =
                unreachable(attempts.failures).filter(|_| cores.group.links().is_empty());
            (no_relay.or_else(|| serving::stack_trouble(stacks)), None)
        }
    };
    let (mut circuits_closed_total, mut begins_refused_total) = Default::default();
    for stack in running_stacks.clone() {
        native::add_counts(&stack, &mut circuits_closed_total, &mut begins_refused_total);
    }
    NetworkStatus {
        circuits_closed_total,
        begins_refused_total,
        trouble,
        next_try_at: next_try.map(rfc3339),
        connected_total: attempts.connected_total,
        failed_total: attempts.failed_total,
        bytes_in_total,
        bytes_out_total,
        creates_refused_total: running_stacks.map(|stack| stack.creates_refused_total()).sum(),
        guards_last_day: cores.group.guards_last_day() as u64,
    }
}

fn core_statuses(cores: &Cores) -> Vec<CoreStatus> {
    let counts = cores.group.spawn_counts();
    let circuits_started = |id| {
        let mut circuit_counts = counts.iter().filter(|count| count.kind == SpawnKind::Circuit);
        circuit_counts.find(|count| count.core == id).map_or(0, |count| count.total)
    };
    let core = |core: &CoreHandle| CoreStatus {
        core: core.id().data_index(),
        io: match core.id().data_index() {
            Some(number) => cores.io_of(number).map(|io| io.to_string()),
            None => Some("tokio".to_owned()),
        },
        tasks: core.tasks() as u64,
        cpu_ms: core.cpu_time().map(in_ms),
        waiting_ms: in_ms(core.waiting()),
        lag: core.waits(),
        circuits_started_total: circuits_started(core.id()),
    };
    cores.group.cores().iter().map(core).collect()
}

fn in_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the wall-clock time of a future instant, in RFC 3339 format.
fn wall_clock_time(at: Instant) -> String {
    rfc3339(clock::wall() + at.saturating_duration_since(clock::now()))
}

/// Returns the status of each link to a relay. The field `guard` does not reveal the relay: it is
/// the number of the first link in `records` that leads to the same relay.
fn link_statuses(records: &[Arc<LinkRecord>], stacks: &Stacks) -> Vec<LinkStatus> {
    let relay_number = |record: &LinkRecord| {
        let first = records.iter().find(|other| other.has_relay_of(record));
        first.map_or(record.number, |other| other.number)
    };
    let circuit_counts = |record: &LinkRecord| stacks.get(record.stack)?.circuits_on(record.number);
    let link = |record: &Arc<LinkRecord>| LinkStatus {
        stack: record.stack,
        core: record.data_core(),
        guard: relay_number(record),
        circuits: circuit_counts(record).map(|(open, _)| open),
        bytes_in_total: record.bytes_in.load(Relaxed),
        bytes_out_total: record.bytes_out.load(Relaxed),
        creates_refused_total: circuit_counts(record).map(|(_, refused)| refused),
    };
    records.iter().map(link).collect()
}

/// Returns a service's state, and the reason for that state. This is the state that the publisher
/// reports, unless `answer` has a failing step, or the other nodes have a problem.
/// `missing_nodes` is the cluster's message about absent nodes, if any.
fn service_state(
    components: &Components,
    shared: &ServiceShared,
    answer: &ServingStatus,
    missing_nodes: Option<&String>,
) -> (ServiceState, Option<String>) {
    if components.command.borrow().is_draining() {
        return (ServiceState::Draining, None);
    }
    if let Some(text) = components.bootstrap.waiting_for() {
        return (ServiceState::Starting, Some(text));
    }
    let PublisherStatus { state, reason, keys, .. } = shared.publisher.borrow().clone();
    // `advice` is the cluster's message about missing keys. It replaces the publisher's `reason`
    // only if that reason is about the keys too.
    let advice = components
        .cluster
        .key_advice(shared)
        .filter(|_| keys.reason.is_some() && reason == keys.reason);
    if !matches!(state, ServiceState::Ready | ServiceState::Degraded) {
        return (state, reason);
    }
    // A message if the cluster's nodes differ in anonymity, client authorization or proof of work.
    let mismatch = components.cluster.protection_difference(shared);
    let cause = answer.cause.clone().filter(|cause| reason.as_ref() != Some(cause));
    let reasons = [advice.or(reason), cause, missing_nodes.cloned(), mismatch];
    let reasons: Vec<String> = reasons.into_iter().flatten().collect();
    match reasons.is_empty() {
        true => (state, None),
        false => (ServiceState::Degraded, Some(reasons.join("; "))),
    }
}

/// Returns the status of one service, with its instances, descriptors and backends.
fn service_status(
    components: &Components,
    shared: &Arc<ServiceShared>,
    answer: &ServingStatus,
    missing_nodes: Option<&String>,
) -> ServiceStatus {
    let publisher = shared.publisher.borrow().clone();
    let draining = components.command.borrow().is_draining();
    let (state, reason) = service_state(components, shared, answer, missing_nodes);
    let reasons = reason.into_iter().chain(shared.warning.map(str::to_owned));
    let reason = reasons.reduce(|reason, warning| format!("{reason}; {warning}"));
    let locals = shared.service.local_instances();
    let externals = shared.service.external_instances();
    // The latest check, which has asked all HSDirs which descriptor they hold.
    let check = publisher.verification.as_ref();
    let hsdirs_with = |state| check.map_or(0, |check| check.count(state));
    let verification = VerificationStatus {
        checks_total: check.map_or(0, |check| check.number),
        checked_at: check.map(|check| check.checked_at.clone()),
        newest: hsdirs_with(HeldState::Newest),
        older: hsdirs_with(HeldState::Older),
        foreign: hsdirs_with(HeldState::Foreign),
        unclaimed: hsdirs_with(HeldState::Unclaimed),
        nothing: hsdirs_with(HeldState::Nothing) + hsdirs_with(HeldState::Unreadable),
        unreachable: hsdirs_with(HeldState::Unreachable),
        foreign_total: publisher.foreign_total,
        alarm: publisher.alarm.is_some(),
        // A "look" is like a check, but asks only some of the HSDirs.
        looks_total: publisher.looks_total,
        looked_at: publisher.looked_at.clone(),
    };
    let (published, wanted) = instance_counts(&publisher, &shared.service);
    // Also count the instances of nodes that are selected, but do not answer.
    let wanted = wanted + components.cluster.silent_instances(shared);
    let keys = Arc::clone(&shared.keys.borrow());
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
    ServiceStatus {
        name: shared.service.settings.name.clone(),
        onion: shared.onion.clone(),
        state,
        reason,
        summary: format!(
            "Aggregating {published}/{wanted} Instances. Master Onion: {}",
            shared.onion
        ),
        instances,
        descriptors: publisher.descriptors.iter().map(descriptor).collect(),
        backends: shared.plane.status(),
        circuits: shared.plane.circuits(),
        verification,
        uploads: publisher.uploads,
        next_publication_at: publisher.republish_at.map(wall_clock_time),
        vault: vault_status(&keys, &publisher.keys, components.cluster.key_advice(shared)),
        hydra: components.hydra.status(shared),
        pow: shared.service.pow.as_ref().map(|pow| pow.status()),
        // Roulette rotates which nodes of a cluster are selected for the descriptors.
        roulette: RouletteStatus {
            relays_today: shared.service.relays_today() as u64,
            ..components.cluster.roulette()
        },
        clients: shared.service.authorized_clients().map(|clients| ClientsStatus {
            count: clients.len() as u64,
            lines: auth_lines(clients.len()) as u64,
        }),
        published_by: publisher.by_another.then(|| components.cluster.publisher()).flatten(),
    }
}

/// Returns the status of a service's keys. `reported` is the publisher's view of them. `advice` is
/// the cluster's message about missing keys, which replaces the publisher's reason.
fn vault_status(keys: &ServiceKeys, reported: &KeysStatus, advice: Option<String>) -> VaultStatus {
    // With borrowed credentials, this node is in the same state as the node that has sent them.
    let has_borrowed = keys.has_borrowed_credentials(clock::wall());
    VaultStatus {
        kind: if has_borrowed { KeysKind::Credentials } else { keys.kind() },
        // Check the keys themselves, since the publisher reports nothing until there is a Tor
        // directory.
        state: match keys {
            ServiceKeys::Locked(_) if has_borrowed => KeysState::Open,
            ServiceKeys::Locked(_) => KeysState::Locked,
            // The keys have just been opened, and the publisher has not noticed yet.
            _ if reported.state == KeysState::Locked => KeysState::Open,
            _ => reported.state,
        },
        memory: keys.protection(),
        until: keys.until().map(rfc3339),
        days_left: keys.until().map(|until| days_left(until, clock::wall())),
        reason: advice.or_else(|| reported.reason.clone()),
    }
}

/// Returns two counts of instances: `(published, wanted)`. A published instance has introduction
/// points in every published descriptor. A wanted instance is meant to have such points. A draining
/// instance is in both counts until clients get descriptors without it. Instances that are kept in
/// reserve (standby) or have been replaced are in neither count.
fn instance_counts(publisher: &PublisherStatus, service: &Service) -> (usize, usize) {
    let locals = service.local_instances();
    // Whether this machine's own instances are selected for the descriptors. A node of a cluster is
    // left out if it lacks a protection that the cluster requires.
    let is_selected_here = service.is_selected_here() && !service.cluster_terms().is_left_out;
    let externals = service.external_instances();
    let is_selected = |external: &Arc<ExternalInstance>| service.is_external_selected(external);
    let selected_externals = || externals.iter().filter(|external| is_selected(external));
    let is_published =
        |local: &&Arc<LocalInstance>| local.role() == Role::Named && is_selected_here;
    let at_stage = |stage: Stage| {
        locals.iter().filter(is_published).filter(move |local| local.entry.stage() == stage)
    };
    let is_leaving = |instance: usize| {
        let leaves = |local: &Arc<LocalInstance>| {
            local.entry.stage() != Stage::Serves || !is_published(&local)
        };
        locals.iter().any(|local| local.number() == instance && leaves(local))
            || service.external_instances().iter().any(|external| {
                external.number == instance && (external.leaves() || !is_selected(external))
            })
    };
    // An external instance counts once, but another node counts as all of its instances.
    let weight = |external: &Arc<ExternalInstance>| match external.config.engine {
        Engine::Node => usize::from(external.config.weight),
        _ => 1,
    };
    let weight_of = |instance: usize| {
        selected_externals().find(|external| external.number == instance).map_or(1, weight)
    };
    let instances_in = |descriptor: &PublishedDescriptor| {
        let instances: BTreeSet<usize> = descriptor.named().collect();
        let staying = instances.into_iter().filter(|instance| !is_leaving(*instance));
        staying.map(weight_of).sum::<usize>()
    };
    let draining = at_stage(Stage::Drains).count();
    let published = match publisher.by_another {
        // Another node publishes. It uses the points that this node reports, so count the instances
        // that have points, and that the publisher does not leave out.
        true => {
            let local_count =
                at_stage(Stage::Serves).filter(|local| !local.points().is_empty()).count();
            let with_points = selected_externals().filter(|external| !external.points().is_empty());
            let mut offers = vec![(local_count, service.local_percent())];
            offers.extend(with_points.map(|external| match external.config.engine {
                Engine::Ctor => (1, external.percent().min(service.local_percent())),
                _ => (weight(external), external.percent()),
            }));
            Some(listed_instances(&offers))
        }
        false => publisher.descriptors.iter().map(instances_in).min(),
    };
    let published = published.map_or(0, |published| published + draining);
    let external_count =
        selected_externals().filter(|external| !external.leaves()).map(weight).sum::<usize>();
    (published, at_stage(Stage::Serves).count() + draining + external_count)
}

/// Returns how many instances a publisher lists. Each offer is a number of instances with points,
/// and their share in percent. Instances without a share are listed only if no instance has one.
fn listed_instances(offers: &[(usize, u8)]) -> usize {
    let with_share = offers.iter().filter(|(_, percent)| *percent > 0);
    match with_share.map(|(instances, _)| instances).sum::<usize>() {
        0 => offers.iter().map(|(instances, _)| instances).sum(),
        listed => listed,
    }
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
    let points = local.points().len() as u64;
    let state = match (draining || local.is_draining(), local.is_alive(), points) {
        (true, _, _) => InstanceState::Draining,
        (false, true, 1..) => InstanceState::Serving,
        // This instance is not meant to keep introduction points, so it needs none to serve.
        (false, true, 0) if !local.is_point_holder() => InstanceState::Serving,
        (false, false, _) if counters.introductions_total() > 0 => InstanceState::Failed,
        (false, _, _) => InstanceState::Starting,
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
        role: local.is_point_holder().then(|| match local.role() {
            // This machine is no longer selected, but its points still answer for a while.
            Role::Named if service.is_in_grace(clock::now()) => InstanceRole::Grace,
            Role::Named => InstanceRole::Named,
            Role::Standby => InstanceRole::Standby,
            Role::Replaced | Role::Closed => InstanceRole::Out,
        }),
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
        // "Braked": never begun, because circuit creation was throttled.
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

fn dns_look_up_status() -> LookUpsStatus {
    let LookUpCounts { hanging, silent_total, refused_total } = net::look_ups();
    LookUpsStatus { hanging, silent_total, refused_total }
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

pub(crate) fn descriptor(published: &PublishedDescriptor) -> DescriptorStatus {
    DescriptorStatus {
        period: published.period,
        revision: published.revision,
        variants: published.variants.len() as u64,
        intro_points: published.intro_points as u64,
        size_bytes: published.size_bytes as u64,
        hsdirs_ok: published.hsdirs_ok as u64,
        hsdirs_total: published.hsdirs_total as u64,
        published_at: rfc3339(published.published_at),
        replaced_at: published.replaced_at.map(rfc3339),
    }
}
