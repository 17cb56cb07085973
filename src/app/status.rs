//! Makes the status document from the status of each area.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant, SystemTime};

use super::bootstrap::Bootstrap;
use super::cores::Cores;
use super::order::Order;
use super::parts::Parts;
use super::roster::ServiceShared;
use super::stacks::Stacks;
use super::wellness;
use crate::admin::status::{
    ClientsStatus, ClusterStatus, CoreStatus, DescriptorStatus, InstanceRole, InstanceState,
    InstanceStatus, LookUpsStatus, ProcessStatus, RouletteStatus, ServiceStatus, VaultStatus,
    VerificationStatus,
};
use crate::base::clock::rfc3339;
use crate::base::lost_lines;
use crate::onion::service::Seat;
use crate::onion::service::clients::auth_lines;
use crate::onion::status::{
    DescriptorStatus as Published, Engine, GuestState, HeldState, KeysState, KeysStatus,
    PublisherStatus, ServiceState,
};
use crate::onion::{Guest, Role, Service, Stage};
use crate::plane::status::ListenStatus;
use crate::runtime::core::{LinkRecord, SpawnKind};
use crate::runtime::{CoreHandle, CoreId, LookUpCounts, net};
use crate::tor::engine;
use crate::tor::network::unreachable;
use crate::tor::status::{LinkStatus, NetworkStatus};
use crate::vault::ServiceKeys;
use crate::vault::service::days_left;

/// The status of everything.
pub(super) fn status(parts: &Parts) -> ProcessStatus {
    let served = parts.roster.served();
    let skew = served.iter().find_map(|one| one.publisher.borrow().clock_skew_ms);
    let (turbo_status, cluster) = (parts.turbo.status(), parts.cluster.status());
    let missing_nodes = cluster.as_ref().and_then(ClusterStatus::missing_nodes);
    let network = network(&parts.cores, &parts.bootstrap, &parts.stacks);
    let (direct, others): (Vec<_>, _) =
        parts.cores.group.links().into_iter().partition(|link| link.is_direct());
    ProcessStatus {
        pid: std::process::id(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        started_at: Some(rfc3339(parts.cores.begun)),
        log_lines_lost_total: lost_lines::total(),
        turbo: turbo_status.enabled && !parts.instances.all().is_empty(),
        turbo_status,
        io: parts.cores.io_summary(),
        circuits: parts.stacks.circuits.to_string(),
        single_onion: parts.roster.common().is_single_onion,
        clock_skew_ms: skew,
        defence_total: parts.instances.defence.totals(&network.circuits_closed_total),
        network,
        tasks: parts.cores.group.cores().iter().map(|core| core.tasks() as u64).sum(),
        cores: cores(&parts.cores),
        memory: parts.memory.status(),
        look_ups: look_ups(),
        links: links(&others, &parts.stacks),
        direct_links: direct.len() as u64,
        daemons: parts.daemons.status(),
        services: served.iter().map(|one| service(parts, one, missing_nodes.as_ref())).collect(),
        listens: parts.fronts.all().iter().map(|front| front.status()).collect(),
        cluster,
    }
}

/// The way into the Tor network.
fn network(cores: &Cores, bootstrap: &Bootstrap, stacks: &Stacks) -> NetworkStatus {
    let attempts = cores.group.attempts();
    let (bytes_in_total, bytes_out_total) = cores.group.link_bytes();
    let up = (0..stacks.count()).filter_map(|number| stacks.get(number));
    let (trouble, next_try) = match bootstrap.trouble() {
        Some((trouble, next_try)) => (Some(trouble), Some(next_try)),
        None if cores.group.links().is_empty() => (unreachable(attempts.failures), None),
        None => (None, None),
    };
    let (mut circuits_closed_total, mut begins_refused_total) = Default::default();
    for stack in up.clone() {
        engine::add_counts(&stack, &mut circuits_closed_total, &mut begins_refused_total);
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
        creates_refused_total: up.map(|stack| stack.creates_refused_total()).sum(),
        guards_last_day: cores.group.guards_last_day() as u64,
    }
}

/// The cores.
fn cores(cores: &Cores) -> Vec<CoreStatus> {
    let counts = cores.group.spawn_counts();
    let started = |id| {
        let mut of_circuits = counts.iter().filter(|count| count.kind == SpawnKind::Circuit);
        of_circuits.find(|count| count.core == id).map_or(0, |count| count.total)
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
        circuits_started_total: started(core.id()),
    };
    cores.group.cores().iter().map(core).collect()
}

/// A duration in whole milliseconds.
fn in_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The time of day at a moment that is to come.
fn time_of_day(at: Instant) -> String {
    rfc3339(SystemTime::now() + at.saturating_duration_since(Instant::now()))
}

/// The links to relays. Relays are numbered in the order in which their links opened.
fn links(records: &[Arc<LinkRecord>], stacks: &Stacks) -> Vec<LinkStatus> {
    let guard = |record: &LinkRecord| {
        let first = records.iter().find(|other| other.has_relay_of(record));
        first.map_or(record.number, |other| other.number)
    };
    let counted = |record: &LinkRecord| stacks.get(record.stack)?.circuits_on(record.number);
    let link = |record: &Arc<LinkRecord>| LinkStatus {
        stack: record.stack,
        core: record.data_core(),
        guard: guard(record),
        circuits: counted(record).map(|(open, _)| open),
        bytes_in_total: record.bytes_in.load(Relaxed),
        bytes_out_total: record.bytes_out.load(Relaxed),
        creates_refused_total: counted(record).map(|(_, refused)| refused),
    };
    records.iter().map(link).collect()
}

/// The state of a service and its reason: what the publisher says, unless the process, its keys,
/// its backends or the other nodes say worse.
fn state(
    parts: &Parts,
    shared: &ServiceShared,
    missing_nodes: Option<&String>,
) -> (ServiceState, Option<String>) {
    if *parts.order.borrow() >= Order::Drain {
        return (ServiceState::Draining, None);
    }
    if let Some(text) = parts.bootstrap.waiting_for() {
        return (ServiceState::Starting, Some(text));
    }
    let PublisherStatus { state, reason, keys, .. } = shared.publisher.borrow().clone();
    let advice =
        parts.cluster.advice(shared).filter(|_| keys.reason.is_some() && reason == keys.reason);
    if !matches!(state, ServiceState::Ready | ServiceState::Degraded) {
        return (state, reason);
    }
    let all = [advice.or(reason), wellness::closed_ports(shared), missing_nodes.cloned()];
    let all: Vec<String> = all.into_iter().flatten().collect();
    match all.is_empty() {
        true => (state, None),
        false => (ServiceState::Degraded, Some(all.join("; "))),
    }
}

/// One service.
fn service(
    parts: &Parts,
    shared: &Arc<ServiceShared>,
    missing_nodes: Option<&String>,
) -> ServiceStatus {
    let publisher = shared.publisher.borrow().clone();
    let draining = *parts.order.borrow() >= Order::Drain;
    let (state, reason) = state(parts, shared, missing_nodes);
    let (seats, guests) = (shared.service.seats(), shared.service.guests());
    let found = publisher.verification.as_ref();
    let held = |state| found.map_or(0, |found| found.count(state));
    let verification = VerificationStatus {
        checks_total: found.map_or(0, |found| found.number),
        checked_at: found.map(|found| found.checked_at.clone()),
        newest: held(HeldState::Newest),
        older: held(HeldState::Older),
        foreign: held(HeldState::Foreign),
        unclaimed: held(HeldState::Unclaimed),
        nothing: held(HeldState::Nothing) + held(HeldState::Unreadable),
        unreachable: held(HeldState::Unreachable),
        foreign_total: publisher.foreign_total,
        alarm: publisher.alarm.is_some(),
        looks_total: publisher.looks_total,
        looked_at: publisher.looked_at.clone(),
    };
    let (published, wanted) = aggregated(&publisher, &shared.service);
    let wanted = wanted + parts.cluster.silent_instances(shared);
    let keys = Arc::clone(&shared.keys.borrow());
    let here = seats.iter().map(|seat| InstanceStatus {
        baseline_per_second: parts.hydra.baseline(shared, seat),
        ..instance(&parts.cores, &shared.service, seat, draining)
    });
    // Other nodes tell of their own.
    let elsewhere = guests.iter().filter(|one| one.config.engine != Engine::Node);
    let elsewhere = elsewhere.map(|one| guest(one, draining, daemon_listen(parts, shared, one)));
    let mut instances: Vec<InstanceStatus> = here.chain(elsewhere).collect();
    // Numbers of instances that came at run time are above those of guests.
    instances.sort_by_key(|one| one.id);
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
        next_publication_at: publisher.republish_at.map(time_of_day),
        vault: vault(&keys, &publisher.keys, parts.cluster.advice(shared)),
        hydra: parts.hydra.status(shared),
        pow: shared.service.pow.as_ref().map(|pow| pow.status()),
        roulette: RouletteStatus {
            relays_today: shared.service.relays_today() as u64,
            ..parts.cluster.roulette()
        },
        clients: shared.service.authorized_clients().map(|all| ClientsStatus {
            count: all.len() as u64,
            lines: auth_lines(all.len()) as u64,
        }),
        published_by: publisher.by_another.then(|| parts.cluster.publisher()).flatten(),
    }
}

/// What there is of a service's keys, and what the publisher and the cluster say of them.
fn vault(keys: &ServiceKeys, told: &KeysStatus, advice: Option<String>) -> VaultStatus {
    VaultStatus {
        kind: keys.kind(),
        // The publisher begins when there is a directory.
        state: match keys {
            ServiceKeys::Locked(_) => KeysState::Locked,
            _ => told.state,
        },
        memory: keys.protection(),
        until: keys.until().map(rfc3339),
        days_left: keys.until().map(|until| days_left(until, SystemTime::now())),
        reason: advice.or_else(|| told.reason.clone()),
    }
}

/// The instances with points in every published descriptor, and all that there shall be. One that
/// drains counts until clients get descriptors without it, and not after; one that stands by, or
/// was replaced, does not count.
fn aggregated(publisher: &PublisherStatus, service: &Service) -> (usize, usize) {
    let (seats, named_here) = (service.seats(), service.is_named_here());
    let guests = service.guests();
    let is_named = |guest: &Arc<Guest>| service.names_guest(guest);
    let guests = || guests.iter().filter(|guest| is_named(guest));
    let counts = |seat: &&Arc<Seat>| seat.role() == Role::Named && named_here;
    let at =
        |stage: Stage| seats.iter().filter(counts).filter(move |seat| seat.entry.stage() == stage);
    let is_leaving = |instance: usize| {
        let leaves = |seat: &Arc<Seat>| seat.entry.stage() != Stage::Serves || !counts(&seat);
        seats.iter().any(|seat| seat.number() == instance && leaves(seat))
            || service
                .guests()
                .iter()
                .any(|guest| guest.number == instance && (guest.leaves() || !is_named(guest)))
    };
    // Another node counts as many as it has.
    let weight = |guest: &Arc<Guest>| match guest.config.engine {
        Engine::Node => usize::from(guest.config.weight),
        _ => 1,
    };
    let count = |instance: usize| guests().find(|guest| guest.number == instance).map_or(1, weight);
    let named = |one: &Published| {
        let all: BTreeSet<usize> = one.named().collect();
        all.into_iter().filter(|instance| !is_leaving(*instance)).map(count).sum::<usize>()
    };
    let draining = at(Stage::Drains).count();
    let published = match publisher.by_another {
        // It publishes the points that this node tells it.
        true => {
            let here = at(Stage::Serves).filter(|seat| !seat.points().is_empty()).count();
            let there = guests().filter(|guest| !guest.points().is_empty());
            Some(here + there.map(weight).sum::<usize>())
        }
        false => publisher.descriptors.iter().map(named).min(),
    };
    let published = published.map_or(0, |published| published + draining);
    let guests = guests().filter(|guest| !guest.leaves()).map(weight).sum::<usize>();
    (published, at(Stage::Serves).count() + draining + guests)
}

/// One instance.
fn instance(cores: &Cores, service: &Service, seat: &Seat, draining: bool) -> InstanceStatus {
    let (entry, counters) = (&seat.entry, &seat.counters);
    let points = seat.points().len() as u64;
    let state = match (draining || seat.is_draining(), seat.is_alive(), points) {
        (true, _, _) => InstanceState::Draining,
        (false, true, 1..) => InstanceState::Serving,
        (false, false, _) if counters.introductions_total() > 0 => InstanceState::Failed,
        (false, _, _) => InstanceState::Starting,
    };
    let started =
        cores.group.spawn_counts().into_iter().find(|count| {
            count.kind == SpawnKind::Circuit && count.core == CoreId::data(entry.core)
        });
    InstanceStatus {
        id: entry.number,
        engine: Engine::Arti,
        core: Some(entry.core),
        state,
        intro_points: points,
        role: Some(match seat.role() {
            Role::Named if service.is_in_grace(Instant::now()) => InstanceRole::Grace,
            Role::Named => InstanceRole::Named,
            Role::Standby => InstanceRole::Standby,
            Role::Replaced | Role::Closed => InstanceRole::Out,
        }),
        baseline_per_second: None,
        name: None,
        address: None,
        reason: seat.given_up().map(str::to_owned),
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
        rendezvous_braked_total: Some(counters.rendezvous_braked_total()),
        rendezvous_given_up_total: Some(counters.rendezvous_given_up_total()),
        rendezvous_building: Some(counters.rendezvous_building()),
        introductions_no_directory_total: Some(counters.introductions_no_directory_total()),
        introductions_panicked_total: Some(counters.introductions_panicked_total()),
        streams_refused_total: Some(counters.streams_refused_total()),
        circuits_started_total: Some(started.map_or(0, |count| count.total)),
        io: cores.io_of(entry.core).map(|io| io.to_string()),
        introductions_waiting: Some(counters.introductions_waiting()),
        rendezvous_waiting: Some(seat.rendezvous_waiting() as u64),
        rendezvous_times: Some(counters.rendezvous_times.read()),
    }
}

/// Look-ups of backends' names.
fn look_ups() -> LookUpsStatus {
    let LookUpCounts { hanging, silent_total, refused_total } = net::look_ups();
    LookUpsStatus { hanging, silent_total, refused_total }
}

/// What is counted at the listener of the daemon that is this guest of a service.
fn daemon_listen(parts: &Parts, service: &ServiceShared, guest: &Guest) -> Option<ListenStatus> {
    let address = parts.daemons.listener_of(service, guest)?;
    let fronts = parts.fronts.all();
    fronts.iter().find(|front| front.config().address == address).map(|front| front.status())
}

/// One instance that is not in this process. What it counts is not known here, but for
/// the streams of a daemon of ours, which come to its listener.
fn guest(guest: &Guest, draining: bool, listen: Option<ListenStatus>) -> InstanceStatus {
    let now = guest.now();
    let counted = |of: fn(&ListenStatus) -> u64| listen.as_ref().map(of);
    let state = match now.state {
        _ if draining || guest.leaves() => InstanceState::Draining,
        GuestState::Starting => InstanceState::Starting,
        GuestState::Serving => InstanceState::Serving,
        GuestState::Draining => InstanceState::Draining,
        GuestState::Failed => InstanceState::Failed,
    };
    InstanceStatus {
        id: u16::try_from(guest.number).unwrap_or(u16::MAX),
        engine: guest.config.engine,
        core: None,
        state,
        intro_points: now.points.len() as u64,
        role: None,
        baseline_per_second: None,
        name: Some(guest.config.label.clone()),
        address: guest.config.address.clone(),
        reason: now.reason,
        received_at: now.received_at.map(rfc3339),
        changed_at: now.changed_at.map(rfc3339),
        introductions_total: None,
        unnamed_introductions_total: None,
        rendezvous_open: None,
        rendezvous_total: None,
        streams_open: counted(|listen| listen.streams_open),
        streams_total: counted(|listen| listen.streams_total),
        bytes_in_total: counted(|listen| listen.bytes_in_total),
        bytes_out_total: counted(|listen| listen.bytes_out_total),
        handed_off_total: counted(|listen| listen.handed_off_total),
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
        streams_refused_total: counted(|listen| listen.streams_refused_total),
        circuits_started_total: None,
        io: None,
        introductions_waiting: None,
        rendezvous_waiting: None,
        rendezvous_times: None,
    }
}

/// A published descriptor.
pub(super) fn descriptor(one: &Published) -> DescriptorStatus {
    DescriptorStatus {
        period: one.period,
        revision: one.revision,
        variants: one.variants.len() as u64,
        intro_points: one.intro_points as u64,
        size_bytes: one.size_bytes as u64,
        hsdirs_ok: one.hsdirs_ok as u64,
        hsdirs_total: one.hsdirs_total as u64,
        published_at: rfc3339(one.published_at),
        replaced_at: one.replaced_at.map(rfc3339),
    }
}
