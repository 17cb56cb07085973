//! A sealed master key, which each restart locks.

use std::collections::BTreeSet;

use super::{scenario, without_visitors};
use crate::run::Run;
use crate::setup::{ROULETTE, Setup};
use crate::world::{self, DAY_SECONDS, Fault, Machine};

fn sealed() -> Setup {
    Setup { is_sealed: true, ..Setup::lan(3, ROULETTE) }
}

fn await_all_open(run: &mut Run) {
    let are_open = |run: &Run| run.all().all(|machine| run.is(machine, Machine::is_open));
    run.await_that("all keys are open", 45, are_open);
}

fn await_all_locked(run: &mut Run) {
    let are_locked = |run: &Run| run.all().all(|machine| !run.is(machine, Machine::is_open));
    run.await_that("all keys are locked", 10, are_locked);
}

fn restart_all(run: &mut Run) {
    run.all().for_each(|machine| run.inject(machine, Fault::Kill));
    run.all().for_each(|machine| run.repair(machine, Fault::Kill));
    run.pass(5);
}

#[test]
fn a_lock_reaches_all_nodes_after_a_clock_was_a_month_fast_for_seconds() {
    without_visitors(sealed(), |run| {
        // Only node 0 can hand the key to node 1.
        run.cut_path(1, 2);
        run.inject(1, Fault::Kill);
        run.clock_error_seconds = 30 * DAY_SECONDS;
        run.inject(0, Fault::FastClock);
        run.repair(1, Fault::Kill);
        run.pass(1);
        await_all_open(run);
        run.repair(0, Fault::FastClock);
        run.set_cuts(BTreeSet::clear);
        run.pass(15);
        restart_all(run);
        run.unlock(0);
        await_all_open(run);
        run.lock_cluster(0);
        await_all_locked(run);
        restart_all(run);
        run.unlock(2);
        await_all_open(run);
    });
}

#[test]
fn a_rolling_restart_beside_a_dead_node_and_one_that_has_stood_still_keeps_a_key_open() {
    without_visitors(sealed(), |run| {
        run.inject(2, Fault::Power);
        run.inject(1, Fault::Freeze);
        run.pass(35);
        run.repair(1, Fault::Freeze);
        let survivors = BTreeSet::from([0, 1]);
        run.await_that("a cluster of two", 60, |run| run.are_one_cluster(&survivors));
        run.rolling_restart([0, 1]);
        if !survivors.iter().all(|machine| run.is(*machine, Machine::is_open)) {
            run.fail("a node was allowed to stop, and has not got its keys back");
        }
    });
}

#[test]
fn a_rolling_restart_gets_through_a_healthy_cluster_and_loses_no_visitor() {
    scenario(sealed(), |run| {
        let began_at = world::now();
        if !run.rolling_restart(run.all()) {
            run.fail("a node may not stop");
        }
        await_all_open(run);
        run.pass(25);
        run.demand_no_loss(began_at);
    });
}

/// `orders` checks each node from the moment at which it has heard.
#[test]
fn a_lock_and_a_removal_reach_a_node_whose_clock_was_fast_and_outlive_restarts() {
    without_visitors(Setup { is_private: true, ..sealed() }, |run| {
        run.part(&BTreeSet::from([2]));
        run.clock_error_seconds = 30 * DAY_SECONDS;
        run.inject(2, Fault::FastClock);
        run.unlock(2);
        run.pass(3);
        run.repair(2, Fault::FastClock);
        run.remove_client(1, 1);
        run.lock_cluster(0);
        run.set_cuts(BTreeSet::clear);
        let have_heard = |_: &Run| {
            world::with(|world| {
                world.orders.len() == 2
                    && world.orders.iter().all(|given| given.heard_at.len() == 3)
            })
        };
        run.await_that("all nodes have heard of both orders", 45, have_heard);
        restart_all(run);
        run.pass(15);
    });
}
