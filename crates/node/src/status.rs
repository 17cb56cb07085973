//! Builds the status document, which `rustbalance status` shows, from the status of each component.

mod capacity;
mod instance_counts;
mod instances;
mod links;
mod serving;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::cores::Cores;
use crate::health::bottleneck::Observation;
use crate::health::serving::lacks_directory;
use crate::network::bootstrap::Bootstrap;
use crate::network::stacks::Stacks;
use crate::services::counts::AddressCounts;
use crate::services::registry::ServiceShared;
use crate::traffic::admission;
use rustbalance_link::group::SpawnKind;
use rustbalance_link::trusted_time::{self, ClockError};
use rustbalance_onion::service::clients::auth_lines;
use rustbalance_onion::status::{KeysStatus, LiveDescriptor, PublisherStatus};
use rustbalance_runtime::{CoreHandle, LookUpCounts, net, open_files};
use rustbalance_status::hsdirs::HeldState;
use rustbalance_status::{
    ClientsStatus, ClusterStatus, ConsensusStatus, CoreStatus, DescriptorStatus, DiskStatus,
    FullStatus, KeysState, LookUpsStatus, NetworkStatus, OpenFilesStatus, ServiceState,
    ServiceStatus, ServingStatus, ServingStep, VaultStatus, VerificationStatus,
};
use rustbalance_tor::stack::ConsensusTimes;
use rustbalance_tor::stack::native;
use rustbalance_types::clock::{self, rfc3339};
use rustbalance_types::disk_space::DiskSpace;
use rustbalance_types::lost_lines;
use rustbalance_vault::service::days_left;
use rustbalance_vault::{KeysKind, ServiceKeys};

use self::instance_counts::InstanceCounts;
use crate::wiring::Components;

/// Returns the status of the process and of all its services.
pub(crate) fn full_status(components: &Components) -> FullStatus {
    let Components { cores, stacks, registry, .. } = components;
    let now = clock::now();
    let served = services_in_order(components);
    let mut status = FullStatus::default();
    status.version = env!("CARGO_PKG_VERSION").to_owned();
    status.pid = std::process::id();
    status.config_file = components.config_file.clone();
    status.reload = components.reload_status.lock().clone();
    status.reload.unpublished = Vec::from_iter(registry.reloading_names());
    status.started_at = Some(rfc3339(cores.started_at));
    status.log_lines_lost_total = lost_lines::total();
    status.turbo_status = components.turbo.status();
    status.turbo = status.turbo_status.enabled && !components.instances.all().is_empty();
    status.io = cores.io_summary();
    status.tasks = cores.group.cores().iter().map(|core| core.tasks() as u64).sum();
    add_task_panics(&mut status, cores);
    status.cores = core_statuses(cores);
    status.memory = components.memory.status();
    status.sockets_bytes = components.memory.sockets_bytes();
    status.disk = disk_status(&registry.common().state_dir);
    status.open_files = Some(open_files_status());
    status.look_ups = dns_look_up_status();
    status.daemons = components.daemons.status();
    status.listens = components.listeners.all().iter().map(|listener| listener.status()).collect();

    status.circuits = stacks.circuits.to_string();
    status.single_onion = registry.common().is_single_onion;
    let skew = served.iter().find_map(|(shared, _)| shared.publisher.borrow().clock_skew_ms);
    status.clock_skew_ms = skew.or_else(early_clock_skew_ms);
    status.consensus = stacks.consensus_times().map(consensus_status);
    status.network = network_status(cores, &components.bootstrap, stacks);
    status.defence_total =
        components.instances.defence.totals(&status.network.circuits_closed_total);
    status.answers_abandoned_total =
        stacks.running().map(|stack| native::answers_abandoned_total(&stack)).sum();
    status.capacity = capacity::estimate(components);
    status.bottleneck = components.bottleneck.status();
    links::add_links(&mut status, &cores.group.links(), stacks, now);

    status.withheld = components.recorder.withheld();
    status.cluster = components.cluster.status();
    let missing_nodes = status.cluster.as_ref().and_then(ClusterStatus::missing_nodes);
    for (shared, counts) in &served {
        status.services.push(service_status(components, shared, counts, missing_nodes.as_ref()));
    }

    // These are computed from the fields above.
    components.recent.add_figures(&mut status, now);
    capacity::add_limit(&mut status, components);
    serving::add_answers(&mut status, components);
    status
}

/// Returns the services with their counts: in the order of the configuration, then the others.
fn services_in_order(components: &Components) -> Vec<(Arc<ServiceShared>, AddressCounts)> {
    let config = Arc::clone(&components.config.borrow());
    let mut served = components.registry.served_with_counts();
    served.sort_by_cached_key(|(shared, _)| {
        let name = shared.name();
        let place = config.services.iter().position(|service| service.settings.name == name);
        place.unwrap_or(usize::MAX)
    });
    served
}

/// Returns what the search for the bottleneck reads.
pub(crate) fn observe(components: &Components) -> Observation {
    let status = full_status(components);
    let advice = capacity::advice_for(components, &status.turbo_status);
    Observation { status, links: components.cores.group.links(), advice }
}

fn add_task_panics(status: &mut FullStatus, cores: &Cores) {
    let control = cores.group.cores().into_iter().find(|core| core.id().data_index().is_none());
    let panics = control.map(|core| core.task_panics()).unwrap_or_default();
    status.tasks_restarted_total = panics.restarted_total;
    status.last_restarted_task = panics.last_restarted.map(str::to_owned);
    status.tasks_lost_total = panics.ended_total;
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

fn open_files_status() -> OpenFilesStatus {
    let files = open_files::read();
    let mut status = OpenFilesStatus::default();
    status.limit = files.limit;
    status.refused_total = files.refused_total;
    status.refusing = files.is_refusing;
    status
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
        None => (serving::no_relay(cores).or_else(|| serving::stack_trouble(stacks)), None),
    };
    let mut status = NetworkStatus::default();
    let missing = bootstrap.missing_protocols();
    let required = missing.as_ref().filter(|missing| missing.required_at.is_some());
    status.trouble = required.map(ToString::to_string).or(trouble);
    status.missing_protocols = missing.map(|missing| missing.names);
    let refusals = bootstrap.refusals();
    status.directory_refusals_total = refusals.total;
    status.last_directory_refusal = refusals.last.map(|(refusal, _)| refusal.to_string());
    status.last_directory_refusal_at = refusals.last.map(|(_, at)| rfc3339(at));
    status.next_try_at = next_try.map(rfc3339);
    status.connected_total = attempts.connected_total;
    status.failed_total = attempts.failed_total;
    status.bytes_in_total = bytes_in_total;
    status.bytes_out_total = bytes_out_total;
    status.creates_refused_total =
        stacks.running().map(|stack| stack.creates_refused_total()).sum();
    status.guards_last_day = cores.group.guards_last_day() as u64;
    for stack in stacks.running() {
        native::add_counts(
            &stack,
            &mut status.circuits_closed_total,
            &mut status.begins_refused_total,
        );
    }
    status
}

fn core_statuses(cores: &Cores) -> Vec<CoreStatus> {
    let counts = cores.group.spawn_counts();
    let circuits_started = |id| {
        let mut circuit_counts = counts.iter().filter(|count| count.kind == SpawnKind::Circuit);
        circuit_counts.find(|count| count.core == id).map_or(0, |count| count.total)
    };
    let core = |core: &CoreHandle| {
        let mut status = CoreStatus::default();
        status.core = core.id().data_index();
        status.io = match core.id().data_index() {
            Some(number) => cores.io_of(number).map(|io| io.to_string()),
            None => Some("tokio".to_owned()),
        };
        status.tasks = core.tasks() as u64;
        // libfaketime shifts this clock too, and a negative reading wraps around. Such a time is
        // unknown: as the largest number it would overflow every sum.
        status.cpu_ms = core.cpu_time().and_then(|time| time.as_millis().try_into().ok());
        status.busy_ms = status.core.map(|_| in_ms(core.work_time()));
        status.waiting_ms = in_ms(core.waiting());
        status.lag = core.waits();
        status.circuits_started_total = circuits_started(core.id());
        status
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
    let publisher = shared.publisher.borrow().clone();
    // The cause of these steps is the publisher's reason, if it has one.
    let is_publishers_step = match answer.step {
        Some(ServingStep::Directory) => lacks_directory(shared, &publisher),
        step => matches!(step, Some(ServingStep::Key | ServingStep::Descriptor)),
    };
    let PublisherStatus { state, reason, keys, is_degraded_by_keys, .. } = publisher;
    if !matches!(state, ServiceState::Ready | ServiceState::Degraded) {
        return (state, reason);
    }
    let cause = answer.cause.clone().filter(|_| !is_publishers_step || reason.is_none());
    let reason = reason.filter(|_| !is_degraded_by_keys);
    let reasons = [reason, cause, missing_nodes.cloned(), components.cluster.difference(shared)];
    let mut reasons: Vec<String> = reasons.into_iter().flatten().collect();
    if reasons.is_empty() && !is_degraded_by_keys {
        return (state, None);
    }
    // A problem with the keys comes first if it has degraded the service, and otherwise last.
    let of_keys = components.cluster.key_advice(shared).or(keys.reason);
    let at = if is_degraded_by_keys { 0 } else { reasons.len() };
    reasons.splice(at..at, of_keys);
    (ServiceState::Degraded, Some(reasons.join("; ")))
}

/// Returns the status of one service, with its instances, descriptors and backends.
fn service_status(
    components: &Components,
    shared: &Arc<ServiceShared>,
    counts: &AddressCounts,
    missing_nodes: Option<&String>,
) -> ServiceStatus {
    let publisher = shared.publisher.borrow().clone();
    let answer = serving::of_service(components, shared);
    let (state, reason) = service_state(components, shared, &answer, missing_nodes);
    let warnings = shared.warning.into_iter().chain(components.recorder.warning(shared));
    let reasons = reason.into_iter().chain(warnings.map(str::to_owned));
    let reason = reasons.reduce(|reason, warning| format!("{reason}; {warning}"));
    let InstanceCounts { published, wanted } = InstanceCounts::of(&shared.service, &publisher);
    // Also count the instances of nodes that are selected, but do not answer.
    let wanted = wanted + components.cluster.silent_instances(shared);
    let keys = Arc::clone(&shared.keys.borrow());
    let mut status = ServiceStatus::default();
    status.name = shared.name().to_owned();
    status.onion = shared.onion.clone();
    status.state = state;
    status.reason = reason;
    status.summary =
        format!("Aggregating {published}/{wanted} Instances. Master Onion: {}", shared.onion);
    status.instances = instances::of_service(components, shared, counts);
    status.descriptors = publisher.descriptors.iter().map(descriptor).collect();
    status.backends = shared.proxy.status();
    status.dashboard = shared.is_dashboard();
    status.circuits = shared.proxy.circuits();
    status.verification = verification_status(&publisher, counts);
    status.uploads = counts.uploads();
    status.next_publication_at = publisher.republish_at.map(wall_clock_time);
    status.vault = vault_status(&keys, &publisher.keys, components.cluster.key_advice(shared));
    if status.vault.reason.is_none() {
        status.vault.reason = components.vault.mixed_keys_warning(shared);
    }
    status.hydra = components.hydra.status(shared);
    status.pow = shared.service.pow.as_ref().map(|pow| counts.pow(pow.status()));
    status.roulette = components.cluster.roulette();
    status.roulette.relays_today = shared.service.table.relays_today() as u64;
    status.clients = shared.service.clients.list().map(|clients| clients_status(clients.len()));
    status.published_by = publisher.by_another.then(|| components.cluster.publisher()).flatten();
    status.serving = answer;
    status.answers = shared.proxy.answers();
    status.tightened = admission::limits(shared);
    status.key_on_disk = components.vault.key_on_disk(shared);
    status.added = shared.is_added;
    status.needs_unlock = components.cluster.needs_unlock(shared);
    status.hostname_file_error = components.hostname_files.error(shared.name());
    status.pow_queue_rate = shared.service.pow.as_ref().map(|pow| pow.queue_rate());
    status
}

fn clients_status(count: usize) -> ClientsStatus {
    let mut status = ClientsStatus::default();
    status.count = count as u64;
    status.lines = auth_lines(count) as u64;
    status
}

fn verification_status(publisher: &PublisherStatus, counts: &AddressCounts) -> VerificationStatus {
    // The latest check, which has asked all HSDirs which descriptor they hold.
    let check = publisher.verification.as_ref();
    let hsdirs_with = |state| check.map_or(0, |check| check.count(state));
    let mut status = counts.verification();
    status.checked_at = check.map(|check| check.checked_at.clone());
    status.newest = hsdirs_with(HeldState::Newest);
    status.older = hsdirs_with(HeldState::Older);
    status.foreign = hsdirs_with(HeldState::Foreign);
    status.unclaimed = hsdirs_with(HeldState::Unclaimed);
    status.nothing = hsdirs_with(HeldState::Nothing) + hsdirs_with(HeldState::Unreadable);
    status.unreachable = hsdirs_with(HeldState::Unreachable);
    status.alarm = publisher.alarm.is_some();
    // A partial check asks only some of the HSDirs.
    status.looked_at = publisher.partial_check_at.clone();
    status
}

/// Returns the status of a service's keys. `reported` is the publisher's view of them. `advice` is
/// the cluster's message about missing keys, which replaces the publisher's reason.
fn vault_status(keys: &ServiceKeys, reported: &KeysStatus, advice: Option<String>) -> VaultStatus {
    // A node whose master key is locked can borrow credentials from another node. It can then
    // publish, so the status shows open credentials.
    let has_borrowed = keys.has_borrowed_credentials(clock::wall());
    let mut status = VaultStatus::default();
    status.kind = if has_borrowed { KeysKind::Credentials } else { keys.kind() };
    // Check the keys themselves, since the publisher reports nothing until there is a Tor
    // directory.
    status.state = match keys {
        ServiceKeys::Locked(_) if has_borrowed => KeysState::Open,
        ServiceKeys::Locked(_) => KeysState::Locked,
        // The keys have just been opened, and the publisher has not noticed yet.
        _ if reported.state == KeysState::Locked => KeysState::Open,
        _ => reported.state,
    };
    status.memory = keys.protection();
    status.until = keys.until().map(rfc3339);
    status.days_left = keys.until().map(|until| days_left(until, clock::wall()));
    status.reason = advice.or_else(|| reported.reason.clone());
    status
}

fn dns_look_up_status() -> LookUpsStatus {
    let LookUpCounts { hanging, silent_total, refused_total } = net::look_ups();
    let mut status = LookUpsStatus::default();
    status.hanging = hanging;
    status.silent_total = silent_total;
    status.refused_total = refused_total;
    status
}

/// Returns the status of a published descriptor.
pub(crate) fn descriptor(published: &LiveDescriptor) -> DescriptorStatus {
    let mut status = DescriptorStatus::default();
    status.period = published.period;
    status.revision = published.revision;
    status.variants = published.variants.len() as u64;
    status.intro_points = published.intro_points as u64;
    status.size_bytes = published.size_bytes as u64;
    status.hsdirs_ok = published.hsdirs_ok as u64;
    status.hsdirs_total = published.hsdirs_total as u64;
    status.published_at = rfc3339(published.published_at);
    status.replaced_at = published.replaced_at.map(rfc3339);
    status
}
