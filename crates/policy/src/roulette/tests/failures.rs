//! Published machines that die, cannot serve, or are upgraded.

use std::collections::BTreeSet;
use std::time::Duration;

use rustbalance_types::name32::Name32;

use super::{Table, machines, rules};
use crate::roulette::failures::FailureTimers;
use crate::roulette::{Pool, Rules};

/// A leader of ten machines that gives published ones time to return.
struct PoolOfTen {
    table: Table,
    timers: FailureTimers,
    /// Every machine that was published.
    seen: BTreeSet<Name32>,
}

impl PoolOfTen {
    /// The first selection is made.
    fn new(rules: Rules, seed: u64) -> PoolOfTen {
        let table = Table::new(rules, seed);
        let mut ten = PoolOfTen { table, timers: FailureTimers::default(), seen: BTreeSet::new() };
        ten.pass(1, &[], &[]);
        ten
    }

    /// Time passes, in which `absent` machines are no members, and `unable` ones cannot serve.
    fn pass(&mut self, seconds: u64, absent: &[Name32], unable: &[Name32]) {
        let mut members = machines(10);
        members.retain(|id| !absent.contains(id));
        let mut able = members.clone();
        able.retain(|id| !unable.contains(id));
        for _ in 0..seconds {
            let table = &mut self.table;
            let pool = Pool {
                members: &members,
                able: &able,
                ready: &able,
                flooded: &table.flooded,
                points: &table.points,
            };
            let now = table.now + Duration::from_secs(1);
            let counted = self.timers.poll(now, &table.selection, pool);
            table.pass(&members, &counted);
            self.seen.extend(&table.selection.published);
        }
    }

    fn published(&self) -> Vec<Name32> {
        self.table.selection.published.clone()
    }
}

/// Three of ten machines are published: by Roulette, and with seven standbys.
fn three_published() -> [Rules; 2] {
    [rules(3), Rules { standby: 7, ..Rules::default() }]
}

#[test]
fn the_pool_of_ten_keeps_three_published_through_seven_deaths() {
    for (seed, rules) in (0..10).zip(three_published().into_iter().cycle()) {
        let mut ten = PoolOfTen::new(rules, seed);
        let epoch = ten.table.selection.epoch;
        let mut dead = Vec::new();
        for deaths in [1, 2, 3, 1] {
            dead.extend(ten.published().into_iter().take(deaths));
            ten.pass(6, &[], &dead);
            let mut serving = BTreeSet::from_iter(ten.published());
            serving.retain(|id| !dead.contains(id));
            assert_eq!(serving.len(), 3, "seed {seed}: {} are dead", dead.len());
        }
        assert_eq!((ten.table.selection.epoch, ten.table.selection.swaps), (epoch, 0));
    }
}

#[test]
fn a_rolling_upgrade_changes_no_selection() {
    for (seed, rules) in (0..10).zip(three_published().into_iter().cycle()) {
        let mut ten = PoolOfTen::new(rules, seed);
        let before = ten.published();
        for id in machines(10) {
            // The new process joins, and reports its points later.
            ten.pass(10, &[id], &[]);
            ten.pass(10, &[], &[id]);
            ten.pass(1, &[], &[]);
        }
        assert_eq!((ten.published(), ten.seen.len()), (before, 3), "seed {seed}");
    }
}

#[test]
fn a_machine_that_returns_late_gets_its_place_back_and_the_standby_stays_unpublished() {
    for seed in 0..10 {
        let mut ten = PoolOfTen::new(Rules { standby: 1, ..Rules::default() }, seed);
        let before = ten.published();
        for id in machines(10) {
            ten.pass(40, &[id], &[]);
            ten.pass(10, &[], &[id]);
            ten.pass(1, &[], &[]);
        }
        assert_eq!((ten.published(), ten.seen.len()), (before, 9), "seed {seed}");
    }
}

#[test]
fn taking_machines_down_in_turn_reveals_as_many_as_are_down_at_once() {
    for (seed, rules) in (0..10).zip(three_published().into_iter().cycle()) {
        for at_once in 1..=3 {
            let mut ten = PoolOfTen::new(rules, seed);
            for _ in 0..12 {
                let down = ten.published();
                ten.pass(6, &[], &down[..at_once]);
                assert!(!ten.published().contains(&down[0]), "seed {seed}");
            }
            assert_eq!(ten.seen.len(), 3 + at_once, "seed {seed}");
        }
    }
}

#[test]
fn a_short_failure_a_flood_and_a_failure_of_all_publish_no_standby() {
    for rules in three_published() {
        let mut ten = PoolOfTen::new(rules, 1);
        let published = ten.published();
        ten.pass(4, &[], &published);
        ten.pass(1, &[], &[]);
        // A flood has used up the memory of one machine.
        ten.table.flooded = BTreeSet::from([published[0]]);
        ten.pass(60, &[], &published[..1]);
        ten.table.flooded.clear();
        // The backend of all machines fails, and the standbys are the first to see it again.
        ten.pass(60, &[], &Vec::from_iter(machines(10)));
        ten.pass(3, &[], &published);
        ten.pass(10, &[], &[]);
        assert_eq!((ten.published(), ten.seen.len()), (published, 3));
    }
}

#[test]
fn no_machine_is_awaited_for_long_while_no_published_one_serves() {
    for rules in three_published() {
        let mut ten = PoolOfTen::new(rules, 1);
        let published = ten.published();
        ten.table.flooded = BTreeSet::from([published[0]]);
        ten.pass(6, &published[1..], &published[..1]);
        assert!(ten.published().iter().all(|id| !published.contains(id)));
    }
}
