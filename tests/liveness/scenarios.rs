//! Cases that random faults meet too seldom, or that demand more than served visitors.

mod backends;
mod membership;
mod sealed_keys;

use std::collections::BTreeSet;

use crate::random::with_seed;
use crate::run::Run;
use crate::service::{Bound, Claim, await_service, demand_service};
use crate::setup::{ROULETTE, STANDBY, Setup};
use crate::world::{self, Fault};

fn scenario(setup: Setup, play: impl FnOnce(&mut Run) + Send) {
    with_seed(0, || play(&mut Run::new(setup)));
}

fn without_visitors(setup: Setup, play: impl FnOnce(&mut Run) + Send) {
    with_seed(0, || play(&mut Run::found(setup)));
}

/// Demands that `core` serves all visitors within `bound` from now on.
fn await_served(run: &mut Run, core: &BTreeSet<usize>, bound: Bound) {
    let claim = Claim::new(run, core, bound);
    await_service(run, &claim);
}

fn others(run: &Run, machines: &BTreeSet<usize>) -> BTreeSet<usize> {
    run.all().filter(|machine| !machines.contains(machine)).collect()
}

/// Returns how many descriptors have been the newest.
fn descriptors() -> usize {
    world::with(|world| world.relays.published.len())
}

/// Fails if a descriptor after the first `count` lists a machine that is not among `machines`.
fn demand_only(run: &Run, count: usize, machines: &BTreeSet<usize>) {
    let is_kept = world::with(|world| {
        world.relays.published[count..].iter().all(|(_, text)| text.owners.is_subset(machines))
    });
    if !is_kept {
        run.fail("a standby is published");
    }
}

#[test]
fn a_flooded_majority_is_not_displaced_until_it_dies() {
    scenario(Setup::lan(3, ROULETTE), |run| {
        let (listed, before) = (run.listed(), descriptors());
        let survivor = BTreeSet::from_iter(others(run, &listed).pop_first());
        let majority = others(run, &survivor);
        run.part(&survivor);
        majority.iter().for_each(|machine| run.inject(*machine, Fault::Flood));
        run.pass(150);
        demand_only(run, before, &majority);
        assert!(run.story().contains("takes a point"), "{}", run.story());
        majority.iter().for_each(|machine| run.inject(*machine, Fault::Power));
        // A contested point rests, so a death during a flood is seen up to 200 s later.
        demand_service(run, &survivor, Bound { new: 360, returning: 380 });
    });
}

#[test]
fn neither_upgrades_nor_the_loss_of_all_backends_publish_a_standby() {
    scenario(Setup::lan(4, STANDBY), |run| {
        let (listed, before, began_at) = (run.listed(), descriptors(), world::now());
        assert_eq!(listed.len(), 3);
        for machine in run.all() {
            run.upgrade(machine);
            run.pass(15);
        }
        run.demand_no_loss(began_at);
        run.all().for_each(|machine| run.inject(machine, Fault::Backend));
        run.pass(45);
        if !run.all().all(|machine| run.reports_unserved(machine)) {
            run.fail("`cluster status` succeeds although no node can serve");
        }
        run.all().for_each(|machine| run.repair(machine, Fault::Backend));
        run.pass(30);
        if run.all().any(|machine| run.reports_unserved(machine)) {
            run.fail("`cluster status` fails although all nodes serve");
        }
        demand_only(run, before, &listed);
    });
}

#[test]
fn as_many_nodes_as_before_are_listed_when_one_loses_tor_its_backend_or_its_life() {
    scenario(Setup::lan(4, STANDBY), |run| {
        for fault in [Fault::Tor, Fault::Backend, Fault::Kill] {
            let machine = run.listed().pop_first().expect("some are listed");
            run.inject(machine, fault);
            let rest = others(run, &BTreeSet::from([machine]));
            run.await_that("the standby is listed", 45, |run| run.listed() == rest);
            run.repair(machine, fault);
            run.pass(75);
        }
    });
}

#[test]
fn a_change_is_published_although_the_publishers_disk_fails() {
    scenario(Setup::lan(3, ""), |run| {
        let publisher =
            world::with(|world| world.relays.published.last().map(|last| last.1.uploader));
        let publisher = publisher.expect("the cluster has published");
        run.inject(publisher, Fault::Disk);
        let dead = (publisher + 1) % 3;
        run.inject(dead, Fault::Power);
        demand_service(run, &others(run, &BTreeSet::from([dead])), Bound::MAJORITY);
    });
}

/// The next process of a private service gives up the points that were down.
#[test]
fn the_points_of_a_node_that_is_upgraded_as_it_loses_tor_are_closed() {
    scenario(Setup { is_private: true, ..Setup::lan(3, "") }, |run| {
        run.inject(0, Fault::Tor);
        run.upgrade(0);
        await_served(run, &BTreeSet::from([1, 2]), Bound::MAJORITY_ON_WAN_OR_WITHOUT_TOR);
    });
}

#[test]
fn two_survivors_of_four_drop_the_dead_points_once_they_are_a_cluster() {
    scenario(Setup { has_checks: false, ..Setup::lan(4, "") }, |run| {
        [2, 3].into_iter().for_each(|machine| run.inject(machine, Fault::Power));
        let survivors = BTreeSet::from([0, 1]);
        run.await_that("only survivors are listed", 70 + 160, |run| run.listed() == survivors);
    });
}

/// `rules::check_visit` counts.
#[test]
fn a_node_that_is_cut_off_for_half_an_hour_visits_the_other_one_seldom() {
    without_visitors(Setup { has_checks: false, ..Setup::lan(2, "") }, |run| {
        run.cut_path(0, 1);
        run.pass(30 * 60);
        if run.all().all(|machine| run.is(machine, |machine| machine.served_visits.is_empty())) {
            run.fail("no node has made a visit");
        }
    });
}
