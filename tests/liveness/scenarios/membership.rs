//! Evictions, majorities and elections. The machines are a, b, c and d.

use std::collections::BTreeSet;

use super::{await_served, scenario, without_visitors};
use crate::run::Run;
use crate::service::Bound;
use crate::setup::Setup;
use crate::world::{self, Fault, Machine};

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;
const D: usize = 3;

fn evict(run: &mut Run, machine: usize) {
    if !run.evict(machine, A) {
        run.fail("the eviction has failed");
    }
}

fn await_cluster<const N: usize>(run: &mut Run, machines: [usize; N], seconds: u64) {
    let machines = BTreeSet::from(machines);
    let what = format!("a cluster of {machines:?}");
    run.await_that(&what, seconds, |run| run.are_one_cluster(&machines));
}

fn await_outside(run: &mut Run, machine: usize) {
    run.await_that("the evicted node is outside", 30, |run| run.is(machine, Machine::is_outside));
}

/// Cuts c off until it has founded a cluster of its own, and evicts it.
fn evict_a_cluster_of_one(run: &mut Run) {
    run.part(&BTreeSet::from([C]));
    run.pass(20);
    await_cluster(run, [C], 70);
    evict(run, C);
}

#[test]
fn a_node_that_has_missed_an_eviction_and_boots_first_does_not_undo_it() {
    without_visitors(Setup { spares: 1, ..Setup::lan(3, "") }, |run| {
        for machine in [C, B] {
            run.stop(machine);
            run.pass(3);
        }
        evict(run, B);
        if !run.join(D, A) {
            run.fail("the replacement cannot join");
        }
        run.pass(10);
        [A, D].into_iter().for_each(|machine| run.inject(machine, Fault::Power));
        run.repair_all(C);
        await_cluster(run, [C], 70);
        [A, B, D].into_iter().for_each(|machine| run.repair_all(machine));
        await_outside(run, B);
        await_cluster(run, [A, C, D], 60);
        run.pass(15);
    });
}

#[test]
fn a_node_that_was_evicted_while_it_was_cut_off_gives_up_its_own_cluster() {
    without_visitors(Setup::lan(3, ""), |run| {
        evict_a_cluster_of_one(run);
        run.set_cuts(BTreeSet::clear);
        await_outside(run, C);
        run.inject(C, Fault::Kill);
        run.repair(C, Fault::Kill);
        run.pass(10);
        if !run.join(C, B) {
            run.fail("a new ticket does not readmit the node");
        }
        run.pass(15);
        await_cluster(run, [A, B, C], 15);
    });
}

#[test]
fn a_cluster_replaces_the_descriptor_of_an_evicted_node_that_has_taken_over_and_died() {
    scenario(Setup { has_checks: false, ..Setup::lan(3, "") }, |run| {
        evict_a_cluster_of_one(run);
        [A, B].into_iter().for_each(|machine| run.inject(machine, Fault::BackendDrops));
        run.await_that("the evicted node takes over", 160, |run| run.listed().contains(&C));
        run.pass(10);
        [A, B].into_iter().for_each(|machine| run.repair_all(machine));
        run.inject(C, Fault::Power);
        await_served(run, &BTreeSet::from([A, B]), Bound::NO_MAJORITY);
    });
}

#[test]
fn an_evicted_node_without_a_backend_gives_up_its_visitors() {
    scenario(Setup { has_checks: false, ..Setup::lan(3, "") }, |run| {
        evict(run, C);
        run.inject(C, Fault::Backend);
        await_served(run, &BTreeSet::from([A, B]), Bound::MAJORITY);
    });
}

/// The last running machine is the only voter. The stopped ones cannot tell whether it lives.
#[test]
fn machines_that_restart_without_the_last_voter_are_the_only_majority_and_raise_no_alarm() {
    scenario(Setup { looks_for_theft: true, ..Setup::lan(3, "") }, |run| {
        for machine in [A, B] {
            run.inject(machine, Fault::Stop);
            run.pass(35);
        }
        run.part(&BTreeSet::from([A, B]));
        let began_at = world::now();
        [A, B].into_iter().for_each(|machine| run.repair(machine, Fault::Stop));
        await_cluster(run, [A, B], 25);
        // Long enough for a look at an HSDir.
        run.pass(100);
        if run.is(C, |machine| machine.node().is_some_and(|node| !node.may_be_minority())) {
            run.fail("one of three machines counts as a majority");
        }
        run.set_cuts(BTreeSet::clear);
        await_cluster(run, [A, B, C], 120);
        run.pass(25);
        run.demand_no_loss(began_at);
    });
}

#[test]
fn nodes_that_change_their_profile_one_after_the_other_keep_their_publisher() {
    without_visitors(Setup::lan(3, ""), |run| {
        let leader = run.leader();
        let mut machines = Vec::from_iter(run.all());
        machines.sort_by_key(|machine| Some(*machine) == leader);
        for machine in machines {
            run.change_to_wan(machine);
            run.pass(15);
            await_cluster(run, [A, B, C], 30);
            let permits = world::with(|world| world.permits.len());
            run.pass(20);
            if world::with(|world| world.permits.len()) != permits {
                run.fail("the publisher has changed without a cause");
            }
        }
    });
}

#[test]
fn a_leader_that_loses_its_paths_to_two_of_four_nodes_is_soon_replaced() {
    without_visitors(Setup::lan(4, ""), |run| {
        let leader = run.leader().expect("the cluster has a leader");
        let followers = Vec::from_iter(run.all().filter(|machine| *machine != leader));
        followers[1..].iter().for_each(|machine| run.cut_path(leader, *machine));
        let leads = |machine: &Machine| machine.node().is_some_and(|node| node.leads());
        // Sooner than `island_after_s`.
        run.await_that("another leader", 8, |run| {
            followers.iter().any(|machine| run.is(*machine, leads))
        });
    });
}
