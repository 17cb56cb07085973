//! The rules that hold at every moment of every run.

use std::time::Duration;

use rustbalance_cluster::command::FencingToken;
use rustbalance_cluster::link::ClusterId;

use crate::tor::Descriptor;
use crate::world::{self, Fault, World};

/// A take-over that is decided now rests on visits of at most this age.
const VISITS_AGE_MAX: Duration = Duration::from_secs(100);
/// Two sides that take over within this time have both fetched before the other's upload arrived.
const ROUND_TIME_MAX: Duration = Duration::from_secs(15);

/// The publish permit under which an upload began.
#[derive(Clone, Copy)]
pub(crate) struct Permit {
    cluster: ClusterId,
    token: FencingToken,
    lease: Duration,
}

/// Returns the permit that `machine` believes to hold.
fn permit(world: &World, machine: usize) -> Option<Permit> {
    let node = world.machines[machine].cluster.as_ref()?.node()?;
    let token = node.watch_lease().borrow().token((world::CLOCKS.boot_time)())?;
    Some(Permit { cluster: node.member().cluster_id(), token, lease: node.member().pace().lease() })
}

/// Records the truth that the other checks need, and checks that no cluster has two publishers.
pub(crate) fn poll(world: &mut World) {
    let now = world::now();
    let size = world.machines.len();
    for me in 0..size {
        let contacts = Vec::from_iter((0..size).filter(|other| world.are_in_contact(me, *other)));
        let hears = |other: &usize| {
            let are_linked = world.carries(me, *other) || world.carries(*other, me);
            are_linked && world.machines[*other].is_running()
        };
        let heard = (0..size).filter(hears).count();
        check_permit(world, me);
        let machine = &mut world.machines[me];
        machine.contact_at.extend(contacts.iter().map(|other| (*other, now)));
        if 2 * heard > size {
            machine.in_majority_at = now;
        }
        if !machine.is_running() || machine.faults.keys().any(|fault| *fault != Fault::Flood) {
            machine.well_since = now;
        }
    }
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
    let is_minority = uploader.in_majority_at + Duration::from_secs(30) < world::now();
    let displaces = is_minority
        && published[known..].iter().all(|(_, old)| {
            old.owners.is_disjoint(&new.owners) && old.points.iter().all(is_well_and_apart)
        });
    world.demand(!displaces, "a minority displaces nodes that serve");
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
    let started_at = machine.started_at.max(world.machines[owner].started_at);
    let since = started_at.max(world.machines[owner].left_at).max(unlocked_at).max(*published_at);
    let contact_at = machine.contact_at.get(&owner);
    // A new process needs this long to be a member.
    let has_met = contact_at.is_some_and(|at| *at > since + Duration::from_secs(30));
    has_met && !machine.has(Fault::Lock)
}
