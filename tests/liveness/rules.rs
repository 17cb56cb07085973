//! The rules that hold at every moment of every run.

use std::time::Duration;

use rustbalance_cluster::command::FencingToken;
use rustbalance_cluster::link::ClusterId;
use rustbalance_onion::simulation::VisitOutcome;

use crate::orders;
use crate::tor::Descriptor;
use crate::world::{self, Fault, Machine, Standing, World};

/// A take-over that is decided now rests on visits of at most this age.
const VISITS_AGE_MAX: Duration = Duration::from_secs(100);
/// Two sides that take over within this time have both fetched before the other's upload arrived.
const ROUND_TIME_MAX: Duration = Duration::from_secs(15);
/// A member takes a silent one for alive this long at most, with `profile = "wan"`.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// Three checks have met each fault within this time, and the other nodes have been told.
const CHECKS_FAIL_AFTER: [(Fault, Duration); 3] = [
    (Fault::Backend, Duration::from_millis(9600)),
    (Fault::BackendDrops, Duration::from_secs(20)),
    (Fault::BackendHangs, Duration::from_secs(20)),
];

/// The publish permit under which an upload began.
#[derive(Clone, Copy)]
pub(crate) struct Permit {
    cluster: ClusterId,
    token: FencingToken,
    lease: Duration,
}

/// Returns the permit that `machine` believes to hold.
fn permit(world: &World, machine: usize) -> Option<Permit> {
    let node = world.machines[machine].node()?;
    let token = node.watch_lease().borrow().token((world::CLOCKS.boot_time)())?;
    Some(Permit { cluster: node.member().cluster_id(), token, lease: node.member().pace().lease() })
}

/// Records the truth that the other checks need, and checks each machine.
pub(crate) fn poll(world: &mut World) {
    for machine in 0..world.machines.len() {
        follow_contacts(world, machine);
        follow_process(&mut world.machines[machine]);
        check_permit(world, machine);
        check_membership(world, machine);
        check_alarm(world, machine);
    }
    orders::poll(world);
}

fn follow_contacts(world: &mut World, me: usize) {
    let now = world::now();
    let mut heard = 0;
    let mut known = 1;
    for other in 0..world.machines.len() {
        let standing = world.machines[other].standing;
        let are_linked = world.carries(me, other) || world.carries(other, me);
        let is_heard = are_linked && world.machines[other].is_running();
        heard += usize::from(is_heard && standing != Standing::Spare);
        let is_admitted = standing == Standing::Admitted;
        known += usize::from(is_admitted && world.machines[me].acquaintances.contains(&other));
        let are_admitted = is_admitted && world.machines[me].standing == Standing::Admitted;
        if are_admitted && world.are_in_contact(me, other) {
            world.machines[me].contact_at.insert(other, now);
        }
    }
    if world.is_majority(heard) {
        world.machines[me].in_majority_at = now;
    }
    if 2 * heard > known {
        world.machines[me].in_known_majority_at = now;
    }
}

fn follow_process(machine: &mut Machine) {
    let now = world::now();
    let has_fault = machine.faults.keys().any(|fault| *fault != Fault::Flood);
    if !machine.is_running() || has_fault || machine.standing != Standing::Admitted {
        machine.well_since = now;
    }
    if !machine.is_open() {
        machine.locked_at = now;
    }
    let process = machine.process.as_ref().filter(|_| machine.is_running());
    let is_outside = process.is_some_and(|process| process.cluster.is_outside());
    machine.outside_since = is_outside.then(|| machine.outside_since.unwrap_or(now));
}

fn check_membership(world: &mut World, me: usize) {
    let machine = &world.machines[me];
    let has_left = machine.standing == Standing::Admitted && machine.is_outside();
    world.demand(!has_left, format_args!("node-{me} was not evicted, and is outside"));
}

/// No run has a thief.
fn check_alarm(world: &mut World, me: usize) {
    let service = world.machines[me].process.as_ref().and_then(|process| process.service());
    let rings = service.is_some_and(|shared| shared.publisher.borrow().alarm.is_some());
    world.demand(!rings, format_args!("node-{me} says that the key was stolen"));
}

/// A member may learn late that the permit has moved, but not later than its lease ends.
fn check_permit(world: &mut World, machine: usize) {
    let Some(Permit { cluster, token, lease }) = permit(world, machine) else { return };
    world.permits.entry((cluster, token)).or_insert(world::now());
    let mut later = world.permits.range((cluster, token + 1)..=(cluster, FencingToken::MAX));
    let is_in_time = later.all(|(_, since)| world::now() < *since + lease);
    world.demand(is_in_time, "two members may publish");
}

/// `machine` begins an upload. Returns its permit.
pub(crate) fn check_upload(world: &mut World, machine: usize) -> Option<Permit> {
    world.machines[machine].uploads += 1;
    world.demand(!world.machines[machine].is_stopping, "a stopping node uploads");
    orders::check_upload(world, machine);
    permit(world, machine)
}

/// An HSDir accepts `new` in place of `old`.
pub(crate) fn check_replacement(world: &mut World, old: Option<&Descriptor>, new: &Descriptor) {
    let Some(old) = old else { return };
    if let Some((old, new)) = old.permit.zip(new.permit) {
        let is_in_order = old.cluster != new.cluster || old.token <= new.token;
        world.demand(is_in_order, "an old publisher replaces the descriptor of a newer one");
    }
    world.demand(new.has_puzzle || !old.has_puzzle, "proof of work is dropped");
}

/// `new` becomes the newest descriptor. A minority must not displace machines that it cannot reach,
/// while those serve or are only flooded.
pub(crate) fn check_newest(world: &mut World, new: &Descriptor) {
    let published = &world.relays.published;
    let round_began_at = world::now().saturating_sub(ROUND_TIME_MAX);
    let Some(known) = published.iter().rposition(|(at, _)| *at <= round_began_at) else { return };
    let long_ago = world::now().saturating_sub(VISITS_AGE_MAX);
    let uploader = &world.machines[new.uploader];
    let is_well_and_apart = |point| {
        let owner = world.relays.owners[point];
        let machine = &world.machines[owner];
        // Only a node that has the keys of the points can tell a flood from a death.
        let is_in_doubt = machine.has(Fault::Flood) && !may_have_keys(world, new.uploader, point);
        machine.well_since < long_ago
            && world.relays.circuits.contains_key(point)
            && !world.carries(new.uploader, owner)
            && !world.carries(owner, new.uploader)
            && !is_in_doubt
    };
    let is_minority = uploader.in_known_majority_at + Duration::from_secs(30) < world::now();
    let displaces = is_minority
        && published[known..].iter().all(|(_, old)| {
            old.owners.is_disjoint(&new.owners) && old.points.iter().all(is_well_and_apart)
        });
    world.demand(!displaces, "a minority displaces nodes that serve");
}

/// `machine` has made a round of visits to other machines' points. The threat model allows 168 a
/// day in one absence: 24 at first, and then one in ten minutes.
pub(crate) fn check_visit(world: &mut World, machine: usize, outcome: VisitOutcome) {
    let since = world.changed_at;
    let visitor = &mut world.machines[machine];
    visitor.visits += 1;
    visitor.served_visits.extend((outcome == VisitOutcome::Served).then(world::now));
    let count = visitor.served_visits.iter().filter(|at| **at >= since).count() as u64;
    let is_bounded = count <= 24 + world::now().saturating_sub(since).as_secs().div_ceil(600);
    world.demand(is_bounded, format_args!("node-{machine} has made {count} visits in one absence"));
}

/// `closer` takes a point of `owner`. It must not if the owner serves, while the health checks have
/// failed on each machine that the closer hears.
pub(crate) fn check_closing(world: &mut World, closer: usize, owner: usize) {
    let is_on_side = |other: &usize| {
        let are_linked = world.carries(closer, *other) || world.carries(*other, closer);
        let contact_at = world.machines[closer].contact_at.get(other);
        (are_linked && world.machines[*other].is_running())
            || contact_at.is_some_and(|at| world::now() < *at + SILENCE_MAX)
    };
    let mut side = world.standing(|standing| standing != Standing::Spare);
    side.retain(|other| *other != owner && is_on_side(other));
    let is_unable = side.iter().all(|machine| have_checks_failed(&world.machines[*machine]));
    let is_serving = world.machines[owner].serves() && !world.machines[owner].has(Fault::Flood);
    world.demand(
        !(world.has_checks && is_unable && is_serving),
        format_args!("the side {side:?} cannot serve, and closes a point of node-{owner}"),
    );
}

fn have_checks_failed(machine: &Machine) -> bool {
    CHECKS_FAIL_AFTER.iter().any(|(fault, delay)| {
        let since = machine.faults.get(fault).map(|since| machine.started_at.max(*since));
        since.is_some_and(|since| world::now() >= since + *delay)
    })
}

/// Whether the owner of a point has had the chance to share it with the process of `machine`.
pub(crate) fn may_have_keys(world: &World, machine: usize, point: &[u8; 32]) -> bool {
    let mut published = world.relays.published.iter();
    let Some((published_at, _)) = published.find(|(_, text)| text.points.contains(point)) else {
        return false;
    };
    let machine = &world.machines[machine];
    let unlocked_at = machine.repaired_at.get(&Fault::Lock).copied().unwrap_or_default();
    let owner = world.relays.owners[point];
    let Machine { started_at, left_at, admitted_at, .. } = world.machines[owner];
    let own_times = [machine.started_at, machine.admitted_at, machine.locked_at, unlocked_at];
    let times = own_times.into_iter().chain([started_at, left_at, admitted_at]);
    let since = times.fold(*published_at, Duration::max);
    let contact_at = machine.contact_at.get(&owner);
    // A new process needs this long to be a member.
    let has_met = contact_at.is_some_and(|at| *at > since + Duration::from_secs(30));
    has_met && !machine.has(Fault::Lock)
}
