//! The cases in which the manual allows the loss of a visitor after its bound, and for how long.
//! The faults have not changed since [`Claim::since`].

use std::collections::BTreeSet;
use std::time::Duration;

use rustbalance_onion::simulation::{PointKey, VisitOutcome};

use crate::rules;
use crate::service::{Bound, Claim};
use crate::tor::Rendezvous;
use crate::visitors::Visit;
use crate::world::{Fault, Machine, Standing, World};

/// Linux gives a silent connection up after this time (tcp(7), `tcp_retries2`).
const RELAYS_NOTICE: Duration = Duration::from_secs(925);
/// A point is closed at most once in ten minutes, and the closing takes some seconds.
const CLOSED_AGAIN: Duration = Duration::from_secs(600 + 30);
/// A flooded node has left its share of the descriptor to another listed node within this time.
const SHARE_GIVEN_UP: Duration = Duration::from_secs(90);
/// Survivors that are no majority form a cluster after `island_after_s` and `refound_after_s`.
const REFOUNDED: Duration = Duration::from_secs(10 + 60);
/// A node tries a backend that hangs for this long, and rests for longer than `TRIAL_GAP`.
const TRIAL: Duration = Duration::from_secs(5);
const TRIAL_GAP: Duration = Duration::from_secs(45);

/// Returns the exception that covers a lost visit.
pub(crate) fn find(world: &World, claim: &Claim, visit: &Visit) -> Option<&'static str> {
    if let Some(rendezvous) = visit.rendezvous {
        return of_backend(world, claim, visit, rendezvous);
    }
    let point = visit.point.filter(|_| visit.outcome == VisitOutcome::Silent)?;
    let owner = world.relays.owners[&point];
    let machine = &world.machines[owner];
    if machine.has(Fault::Flood) && machine.is_running() && machine.reaches_tor() {
        let is_overdue = should_have_given_up(world, claim, visit, owner);
        return (!is_overdue).then_some("a flooded owner defends its points");
    }
    of_dead_point(world, claim, visit, &point)
}

/// A machine has come to the visitor, and its web server has not answered.
fn of_backend(
    world: &World,
    claim: &Claim,
    visit: &Visit,
    rendezvous: Rendezvous,
) -> Option<&'static str> {
    let machine = &world.machines[rendezvous.machine];
    let hangs = machine.backend_fault()? == Fault::BackendHangs;
    if hangs && !claim.is_majority && is_apart(world, claim, rendezvous.machine) {
        return Some("a visit cannot tell that another side's backends hang");
    }
    if world.has_checks {
        return None;
    }
    let failures = &machine.failed_streams;
    if failures.get(1).is_none_or(|second| visit.began_at < *second + claim.bound.of(visit)) {
        return Some("without checks, the times count from a node's first visitors");
    }
    let is_trial = failures.windows(2).any(|pair| {
        pair[0] + TRIAL_GAP < pair[1] && (pair[1]..pair[1] + TRIAL).contains(&rendezvous.at)
    });
    (hangs && is_trial).then_some("without checks, visitors try a backend that hangs")
}

/// Whether a flooded `owner` has been listed for too long beside a majority that it reaches.
fn should_have_given_up(world: &World, claim: &Claim, visit: &Visit, owner: usize) -> bool {
    let machine = &world.machines[owner];
    let is_in_cluster = machine.standing == Standing::Admitted
        && machine.faults.len() == 1
        && (0..world.machines.len())
            .all(|other| !world.machines[other].is_running() || world.are_in_contact(owner, other));
    let earlier = world.relays.published.iter().rev().skip_while(|(at, _)| *at > visit.began_at);
    let beside_core = earlier.take_while(|(_, descriptor)| {
        descriptor.owners.contains(&owner) && !descriptor.owners.is_disjoint(&claim.core)
    });
    let listed_since = beside_core.last().map(|(at, _)| claim.since.max(*at));
    claim.is_majority
        && is_in_cluster
        && listed_since.is_some_and(|since| since + SHARE_GIVEN_UP < visit.began_at)
}

/// The point's owner has failed, and its relay does not know that.
fn of_dead_point(
    world: &World,
    claim: &Claim,
    visit: &Visit,
    point: &PointKey,
) -> Option<&'static str> {
    let owner = &world.machines[world.relays.owners[point]];
    let failed_at = owner.faults.values().copied().max().unwrap_or(claim.since);
    if visit.began_at > failed_at + RELAYS_NOTICE {
        return None;
    }
    if stays_beside_served_points(world, claim, visit) {
        return Some("without a majority, dead points stay beside points that serve");
    }
    if waits_for_refounding(world, claim, visit) {
        return Some("survivors without a majority first form a cluster");
    }
    if !visit.is_returning {
        return None;
    }
    let was_closed = |(at, taken): &(Duration, PointKey)| {
        taken == point && (*at..*at + CLOSED_AGAIN).contains(&visit.began_at)
    };
    if world.relays.taken.iter().any(was_closed) {
        return Some("an owner has taken a point back, and failed again within ten minutes");
    }
    let has_keys = |machine: &usize| {
        world.machines[*machine].serves() && rules::may_have_keys(world, *machine, point)
    };
    let can_close = world.relays.listed().iter().any(has_keys);
    (!can_close).then_some("no published survivor has the keys that close a point")
}

/// Whether the core's visits have got through to another survivor, which it took for absent.
fn waits_for_refounding(world: &World, claim: &Claim, visit: &Visit) -> bool {
    let is_due = visit.began_at >= claim.since + REFOUNDED + Bound::CUT_OFF_BEFORE.of(visit);
    let is_listed_beside = |member: &usize| {
        let mut listed = visit.descriptor.iter().flat_map(|descriptor| &descriptor.owners);
        listed.any(|other| {
            other != member
                && world.are_in_contact(*member, *other)
                && opens_streams(&world.machines[*other])
        })
    };
    let is_minority = |member: &usize| world.machines[*member].in_majority_at <= claim.since;
    !is_due && claim.core.iter().all(is_minority) && claim.core.iter().any(is_listed_beside)
}

/// Whether the core's visits get through to a listed machine that the core cannot reach. If that is
/// the only such machine, it is a survivor itself, and has to close the dead points in time.
fn stays_beside_served_points(world: &World, claim: &Claim, visit: &Visit) -> bool {
    let mut listed = world.relays.listed();
    listed.extend(visit.descriptor.iter().flat_map(|descriptor| &descriptor.owners));
    let served = BTreeSet::from_iter(
        listed.into_iter().filter(|machine| opens_streams(&world.machines[*machine])),
    );
    let is_sole_survivor = served.len() == 1
        && served.iter().map(|machine| &world.machines[*machine]).all(|machine| {
            machine.faults.is_empty() && machine.is_open() && machine.standing == Standing::Admitted
        });
    let is_overdue =
        is_sole_survivor && visit.began_at >= claim.since + Bound::CUT_OFF_BEFORE.of(visit);
    !claim.is_majority
        && !is_overdue
        && served.iter().any(|machine| is_apart(world, claim, *machine))
}

fn opens_streams(machine: &Machine) -> bool {
    let accepts = machine.backend_fault().is_none_or(|fault| fault == Fault::BackendHangs);
    machine.is_running() && machine.reaches_tor() && accepts
}

/// Whether `machine` cannot be in one cluster with the core.
fn is_apart(world: &World, claim: &Claim, machine: usize) -> bool {
    world.machines[machine].standing != Standing::Admitted
        || (!claim.fits_profile && claim.core.iter().any(|member| *member != machine))
        || claim.core.iter().any(|member| !world.are_in_contact(*member, machine))
}
