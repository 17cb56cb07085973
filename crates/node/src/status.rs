//! Builds the status document, which `rustbalance status` shows, from the status of each component.
//!
//! Each list is read once, and an entry is built together with its extension, so the two trees of
//! [`FullStatus`] always describe the same services, backends, links and nodes.

mod capacity;
mod instance_counts;
mod instances;
mod links;
mod serving;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::admission;
use crate::bootstrap::Bootstrap;
use crate::cores::Cores;
use crate::registry::ServiceShared;
use crate::stacks::Stacks;
use rustbalance_admin::status::{
    BackendStatus, ClientsStatus, ClusterStatus, ConsensusStatus, CoreStatus, DescriptorStatus,
    DiskStatus, FullStatus, LookUpsStatus, ProcessStatus, RouletteStatus, ServiceStatus,
    ServiceStatusExtension, ServingStatus, VaultStatus, VerificationStatus,
};
use rustbalance_link::group::SpawnKind;
use rustbalance_link::trusted_time::{self, ClockError};
use rustbalance_onion::service::clients::auth_lines;
use rustbalance_onion::status::{
    DescriptorStatus as PublishedDescriptor, HeldState, KeysState, KeysStatus, PublisherStatus,
    ServiceState,
};
use rustbalance_runtime::{CoreHandle, LookUpCounts, net};
use rustbalance_tor::network::unreachable;
use rustbalance_tor::stack::ConsensusTimes;
use rustbalance_tor::stack::native;
use rustbalance_tor::status::NetworkStatus;
use rustbalance_types::clock::{self, rfc3339};
use rustbalance_types::disk_space::DiskSpace;
use rustbalance_types::lost_lines;
use rustbalance_vault::service::days_left;
use rustbalance_vault::{KeysKind, ServiceKeys};

use self::instance_counts::InstanceCounts;
use self::links::LinksSnapshot;
use crate::wiring::Components;

/// Returns the status of the process and of all its services.
pub(crate) fn full_status(components: &Components) -> FullStatus {
    let now = clock::now();
    let served = components.registry.served();
    let (cluster, cluster_extension) = components.cluster.full_status().unzip();
    let missing_nodes = cluster.as_ref().and_then(ClusterStatus::missing_nodes);
    let links = LinksSnapshot::of(&components.cores.group.links(), &components.stacks, now);
    let mut status = FullStatus::from(process_status(components, &served));
    let FullStatus { process, extension, .. } = &mut status;
    let services =
        served.iter().map(|shared| full_service_status(components, shared, missing_nodes.as_ref()));
    (process.services, extension.services) = services.unzip();
    (process.cluster, extension.cluster) = (cluster, cluster_extension);
    (process.links, extension.links) = links.listed.into_iter().unzip();
    process.direct_links = links.direct;
    extension.full_links = links.full;
    extension.answers_abandoned_total =
        components.stacks.running().map(|stack| native::answers_abandoned_total(&stack)).sum();
    extension.capacity = capacity::estimate(components);
    extension.sockets_bytes = components.memory.sockets_bytes();
    extension.config_file = components.config_file.clone();
    extension.disk = disk_status(&components.registry.common().state_dir);
    extension.consensus = components.stacks.consensus_times().map(consensus_status);
    components.recent.add_figures(&mut status, now);
    capacity::add_limit(&mut status, components);
    serving::add_answers(&mut status, components);
    status
}

fn full_service_status(
    components: &Components,
    shared: &Arc<ServiceShared>,
    missing_nodes: Option<&String>,
) -> (ServiceStatus, ServiceStatusExtension) {
    let answer = serving::of_service(components, shared);
    let (backends, backend_extensions) = shared.proxy.full_status();
    let status = service_status(components, shared, backends, &answer, missing_nodes);
    let mut extension = ServiceStatusExtension::default();
    extension.serving = Some(answer);
    extension.backends = backend_extensions;
    extension.answers = Some(shared.proxy.answers());
    extension.tightened = admission::limits(shared);
    extension.key_on_disk = components.vault.key_on_disk(shared);
    extension.added = shared.is_added;
    extension.needs_unlock = components.cluster.needs_unlock(shared);
    extension.hostname_file_error = components.hostname_files.error(shared.name());
    extension.pow_queue_rate = shared.service.pow.as_ref().map(|pow| pow.queue_rate());
    (status, extension)
}

fn consensus_status(times: ConsensusTimes) -> ConsensusStatus {
    let mut consensus = ConsensusStatus::default();
    consensus.age_s = clock::wall().duration_since(times.valid_after).unwrap_or_default().as_secs();
    consensus.valid_until = rfc3339(times.valid_until);
    consensus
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

/// Returns the status without its services, links and cluster.
fn process_status(components: &Components, served: &[Arc<ServiceShared>]) -> ProcessStatus {
    let skew = served.iter().find_map(|shared| shared.publisher.borrow().clock_skew_ms);
    let turbo_status = components.turbo.status();
    let network = network_status(&components.cores, &components.bootstrap, &components.stacks);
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
        clock_skew_ms: skew.or_else(early_clock_skew_ms),
        defence_total: components.instances.defence.totals(&network.circuits_closed_total),
        network,
        tasks: components.cores.group.cores().iter().map(|core| core.tasks() as u64).sum(),
        cores: core_statuses(&components.cores),
        memory: components.memory.status(),
        look_ups: dns_look_up_status(),
        daemons: components.daemons.status(),
        listens: components.listeners.all().iter().map(|listener| listener.status()).collect(),
        links: Vec::new(),
        direct_links: 0,
        services: Vec::new(),
        cluster: None,
    }
}

/// Returns the skew by the relays' handshakes, which is known before any publisher has a directory.
fn early_clock_skew_ms() -> Option<i64> {
    match trusted_time::clock_error()? {
        ClockError::Slow(by) => i64::try_from(by.as_millis()).ok(),
        ClockError::Fast(by) => i64::try_from(by.as_millis()).ok().map(|ms| -ms),
    }
}

/// The state of the connection to the Tor network.
fn network_status(cores: &Cores, bootstrap: &Bootstrap, stacks: &Stacks) -> NetworkStatus {
    let attempts = cores.group.attempts();
    let (bytes_in_total, bytes_out_total) = cores.group.link_bytes();
    let (trouble, next_try) = match bootstrap.trouble() {
        Some((trouble, next_try)) => (Some(trouble), Some(next_try)),
        None => {
            let no_relay =
                unreachable(attempts.failures).filter(|_| cores.group.links().is_empty());
            (no_relay.or_else(|| serving::stack_trouble(stacks)), None)
        }
    };
    let mut circuits_closed_total = Default::default();
    let mut begins_refused_total = Default::default();
    for stack in stacks.running() {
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
        creates_refused_total: stacks.running().map(|stack| stack.creates_refused_total()).sum(),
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
        // libfaketime shifts this clock too, and a negative reading wraps around. Such a time is
        // unknown: as the largest number it would overflow every sum.
        cpu_ms: core.cpu_time().and_then(|time| time.as_millis().try_into().ok()),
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

/// Returns a service's state, and the reason for that state. This is the state that the publisher
/// reports, unless the other nodes have a problem, or `answer` says that new clients do not get
/// through. `missing_nodes` is the cluster's message about absent nodes, if any.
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
    let mismatch = components.cluster.difference(shared);
    let cause = answer.cause.clone().filter(|cause| reason.as_ref() != Some(cause));
    let reasons = [advice.or(reason), cause, missing_nodes.cloned(), mismatch];
    let reasons: Vec<String> = reasons.into_iter().flatten().collect();
    if reasons.is_empty() {
        return (state, None);
    }
    (ServiceState::Degraded, Some(reasons.join("; ")))
}

/// Returns the status of one service, with its instances, descriptors and backends.
fn service_status(
    components: &Components,
    shared: &Arc<ServiceShared>,
    backends: Vec<BackendStatus>,
    answer: &ServingStatus,
    missing_nodes: Option<&String>,
) -> ServiceStatus {
    let publisher = shared.publisher.borrow().clone();
    let (state, reason) = service_state(components, shared, answer, missing_nodes);
    let reasons = reason.into_iter().chain(shared.warning.map(str::to_owned));
    let reason = reasons.reduce(|reason, warning| format!("{reason}; {warning}"));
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
        // These two fields are about partial checks, which ask only some of the HSDirs.
        looks_total: publisher.looks_total,
        looked_at: publisher.looked_at.clone(),
    };
    let InstanceCounts { published, wanted } = InstanceCounts::of(&shared.service, &publisher);
    // Also count the instances of nodes that are selected, but do not answer.
    let wanted = wanted + components.cluster.silent_instances(shared);
    let keys = Arc::clone(&shared.keys.borrow());
    ServiceStatus {
        name: shared.service.settings.name.clone(),
        onion: shared.onion.clone(),
        state,
        reason,
        summary: format!(
            "Aggregating {published}/{wanted} Instances. Master Onion: {}",
            shared.onion
        ),
        instances: instances::of_service(components, shared),
        descriptors: publisher.descriptors.iter().map(descriptor).collect(),
        backends,
        circuits: shared.proxy.circuits(),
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
    // A node whose master key is locked can borrow credentials from another node. It can then
    // publish, so the status shows open credentials.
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

fn dns_look_up_status() -> LookUpsStatus {
    let LookUpCounts { hanging, silent_total, refused_total } = net::look_ups();
    LookUpsStatus { hanging, silent_total, refused_total }
}

/// Returns the status of a published descriptor.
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
