//! Epoch after epoch, with machines that come and go.

mod failures;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_types::name32::Name32;

use super::{Kept, PointCounts, Pool, RouletteLevel, Rules, Scheduler, Selection};

/// So many machines.
fn machines(count: u8) -> BTreeSet<Name32> {
    (0..count).map(|number| Name32([number; 32])).collect()
}

/// How they are drawn.
fn rules(draw: usize) -> Rules {
    Rules {
        level: RouletteLevel::Calm,
        draw: Some(draw),
        epoch: Duration::from_secs(600),
        ..Rules::default()
    }
}

/// A leader and what was committed.
struct Table {
    /// The leader.
    scheduler: Scheduler,
    /// What holds.
    selection: Selection,
    /// The time.
    now: Duration,
    /// Chance.
    rng: StdRng,
    /// Machines that are flooded.
    flooded: BTreeSet<Name32>,
    /// Machines that are still setting up points.
    lacking: BTreeSet<Name32>,
    /// How many introduction points machines have.
    points: PointCounts,
    /// No epoch ends before.
    shortest: Duration,
    /// Between two polls.
    step: Duration,
}

impl Table {
    /// Nothing was drawn yet.
    fn new(rules: Rules, seed: u64) -> Table {
        let rng = StdRng::seed_from_u64(seed);
        let (scheduler, selection, flooded) =
            (Scheduler::new(rules), Selection::default(), BTreeSet::new());
        let (shortest, step) = (Duration::from_secs(598), Duration::from_secs(1));
        let (now, points) = (Duration::ZERO, PointCounts::new());
        let lacking = BTreeSet::new();
        Table { scheduler, selection, now, rng, flooded, lacking, points, shortest, step }
    }

    /// A second passes; whether something has changed.
    fn pass(&mut self, members: &BTreeSet<Name32>, able: &BTreeSet<Name32>) -> bool {
        self.now += self.step;
        let ready = &able.difference(&self.lacking).copied().collect();
        let pool = Pool { members, able, ready, flooded: &self.flooded, points: &self.points };
        let decided = self.scheduler.decide(self.now, &self.selection, pool, &mut self.rng);
        let Some(decided) = decided else { return false };
        assert!(decided.is_bounded() && decided != self.selection);
        self.selection = decided;
        true
    }

    /// The machines of the next epoch.
    fn turn(&mut self, all: &BTreeSet<Name32>) -> Vec<Name32> {
        if !self.pass(all, all) {
            let since = self.scheduler.epoch_timing.expect("it has looked").start;
            self.now = self.now.max(since + self.shortest);
            assert!((0..130).any(|_| self.pass(all, all)), "an epoch ends");
        }
        self.selection.published.clone()
    }
}

#[test]
fn every_machine_is_published_before_any_is_again_and_none_twice_in_a_row() {
    for pool in 3..=64 {
        for draw in 1..=16.min(usize::from(pool) / 2) {
            let all = machines(pool);
            let mut table = Table::new(rules(draw), u64::from(pool) * 100 + draw as u64);
            table.step = Duration::from_secs(60);
            let (mut before, mut cards) = (Vec::new(), Vec::new());
            for _ in 0..40 {
                let drawn = table.turn(&all);
                assert_eq!(BTreeSet::from_iter(&drawn).len(), draw);
                assert!(drawn.iter().all(|one| !before.contains(one)), "{pool} {draw}");
                cards.extend(drawn.clone());
                before = drawn;
            }
            for deck in cards.chunks_exact(usize::from(pool)) {
                assert_eq!(BTreeSet::from_iter(deck).len(), deck.len(), "{pool} {draw}");
            }
        }
    }
}

#[test]
fn epochs_are_as_long_as_configured_or_a_tenth_longer_and_shorter_in_a_panic() {
    let all = machines(10);
    let mut table = Table::new(rules(3), 1);
    assert!(table.pass(&all, &all), "the first begins at once");
    let mut length = |level: Option<RouletteLevel>| {
        if let Some(level) = level {
            table.selection = table.selection.with_level(level, RouletteLevel::Calm);
            table.shortest = Duration::from_secs(298);
            table.turn(&all);
        }
        let begun = table.now;
        table.turn(&all);
        (table.now - begun).as_secs()
    };
    let calm: BTreeSet<u64> = (0..50).map(|_| length(None)).collect();
    assert!(calm.iter().all(|length| (600..=661).contains(length)) && calm.len() > 10, "{calm:?}");
    assert!((300..=331).contains(&length(Some(RouletteLevel::Panic))));
}

/// A machine of the next epoch has its points only from this second of an epoch of 600 on. Returns
/// how many seconds the epoch lasts, for how many of them the next one is put off, and whether the
/// machine is published then.
fn with_points_from(second: u64, seed: u64) -> (u64, u64, bool) {
    let all = machines(9);
    let mut table = Table::new(rules(3), seed);
    table.turn(&all);
    let (late, mut put_off) = (table.selection.next[0], 0);
    let lasted = (0..2000).find(|now| {
        table.lacking = BTreeSet::from_iter((*now < second).then_some(late));
        let has_changed = table.pass(&all, &all);
        put_off += u64::from(table.scheduler.is_postponed());
        has_changed
    });
    assert!(table.selection.published.len() == 3 && !table.scheduler.is_postponed(), "seed {seed}");
    (lasted.expect("an epoch ends"), put_off, table.selection.publishes(late))
}

#[test]
fn an_epoch_is_put_off_where_its_points_are_not_up_at_four_fifths_of_the_one_before() {
    for seed in 0..20 {
        let (usual, put_off, is_published) = with_points_from(480, seed);
        assert!((600..=660).contains(&usual) && put_off == 0 && is_published, "seed {seed}");
        assert_eq!(with_points_from(581, seed), (700, 700 - usual, true), "seed {seed}");
        // It is not waited for without end.
        assert_eq!(with_points_from(u64::MAX, seed), (usual + 300, 300, false), "seed {seed}");
    }
}

#[test]
fn no_epoch_waits_for_a_flooded_machine_or_while_no_published_one_lives() {
    let all = machines(9);
    let mut table = Table::new(rules(2), 1);
    table.turn(&all);
    let late = table.selection.next[0];
    (table.lacking, table.flooded) = (BTreeSet::from([late]), BTreeSet::from([late]));
    let published = table.turn(&all);
    assert!(!published.contains(&late));
    let late = table.selection.next[0];
    table.lacking = BTreeSet::from([late]);
    let able = all.iter().filter(|one| !published.contains(one)).copied().collect();
    assert!(
        table.pass(&all, &able) && table.selection.epoch == 2 && !table.selection.publishes(late)
    );
    assert_eq!(table.selection.published.iter().filter(|one| able.contains(one)).count(), 2);
}

#[test]
fn flooded_machines_give_way_on_time_to_the_few_that_are_ready() {
    let all = machines(9);
    for seed in 0..20 {
        let mut table = Table::new(rules(3), seed);
        table.flooded = table.turn(&all).into_iter().collect();
        table.lacking = BTreeSet::from([table.selection.next[0]]);
        let published = BTreeSet::from_iter(table.turn(&all));
        assert_eq!(published.len(), 3);
        assert!(published.is_disjoint(&(&table.flooded | &table.lacking)), "seed {seed}");
    }
}

#[test]
fn machines_that_come_and_go_break_no_epoch() {
    for seed in 0..252 {
        let pool = 2 + (seed % 63) as u8;
        let draw = 1 + (seed as usize * 7) % 16.min(usize::from(pool) / 2);
        let mut table = Table::new(rules(draw), seed);
        table.step = Duration::from_secs(60);
        let members = machines(pool);
        let (mut able, mut last) = (members.clone(), Vec::new());
        for _ in 0..200 {
            let one = Name32([table.rng.random_range(0..pool); 32]);
            match table.rng.random_range(0..10) {
                0 => drop(able.remove(&one)),
                1..4 => drop(able.insert(one)),
                _ => {}
            }
            let before = table.selection.clone();
            if table.pass(&members, &able) {
                let Selection { epoch, published, next, .. } = &table.selection;
                assert!(published.iter().all(|one| !next.contains(one)), "seed {seed}");
                let is_same_epoch = *epoch == before.epoch;
                if is_same_epoch && published.len() == before.published.len() {
                    for (old, new) in
                        before.published.iter().zip(published).filter(|(old, new)| old != new)
                    {
                        assert!(!able.contains(old) && able.contains(new), "seed {seed}");
                        last.push(*old);
                    }
                    let is_replaced = able.iter().all(|one| published.contains(one))
                        || published.iter().all(|one| able.contains(one));
                    assert!(is_replaced && !next.is_empty(), "seed {seed}");
                    continue;
                }
                if is_same_epoch {
                    assert!(published.starts_with(&before.published), "seed {seed}")
                } else {
                    last.clone_from(&before.published)
                }
                let may_be = |one: &Name32| able.contains(one) && !last.contains(one);
                let stays = |one: &Name32| is_same_epoch && before.published.contains(one);
                assert!(published.iter().all(|one| may_be(one) || stays(one)), "seed {seed}");
                let waits = |one: &Name32| may_be(one) && !published.contains(one);
                let is_left = able.iter().any(|one| waits(one) && !next.contains(one));
                let most = draw.min(able.len() / 2);
                assert!(
                    published.len() == most || published.len() < most && !is_left,
                    "seed {seed}"
                );
            }
            let found = able.iter().any(|one| table.selection.publishes(*one));
            assert!(found || able.len() < 2, "seed {seed}: {able:?} {:?}", table.selection);
        }
    }
}

#[test]
fn a_draw_is_short_rather_than_flooded_and_is_filled_when_a_machine_has_healed() {
    let all = machines(7);
    let mut table = Table::new(rules(3), 1);
    let first = table.turn(&all);
    table.flooded = table.selection.next[..2].iter().copied().collect();
    let second = table.turn(&all);
    assert_eq!(second.len(), 2);
    assert!(second.iter().all(|one| !table.flooded.contains(one) && !first.contains(one)));
    table.selection.next.clone_from(&first);
    assert!(!table.pass(&all, &all));
    let healed = table.flooded.pop_first().expect("two are flooded");
    assert!(
        table.pass(&all, &all) && table.selection.publishes(healed) && table.selection.epoch == 2
    );
}

#[test]
fn a_command_for_the_configured_level_causes_no_draw() {
    let all = machines(7);
    let mut table = Table::new(rules(3), 1);
    table.turn(&all);
    table.selection = table.selection.with_level(RouletteLevel::Calm, RouletteLevel::Calm);
    assert!(!table.pass(&all, &all));
}

#[test]
fn where_there_are_too_few_machines_all_are_published() {
    let mut table = Table::new(rules(3), 1);
    assert!(!table.pass(&machines(5), &machines(5)));
    assert!(table.selection.publishes(Name32([4; 32])));
    table.turn(&machines(6));
    // One is away: the draws go on, with as many as there can be.
    table.pass(&machines(6), &machines(5));
    let Selection { epoch, published, .. } = &table.selection;
    assert!(*epoch == 1 && published.len() == 3 && !published.contains(&Name32([5; 32])));
    table.now += Duration::from_secs(1000);
    table.pass(&machines(6), &machines(1));
    assert!(table.selection.epoch == 1 && table.selection.publishes(Name32([0; 32])));
    assert!(!table.pass(&machines(6), &machines(1)) && table.scheduler.is_postponed());
    assert!(table.pass(&machines(6), &machines(5)) && table.selection.published.len() == 2);
    assert!(!table.scheduler.is_postponed());
    // An upgrade takes one out of the cluster for a second.
    assert!(!table.pass(&machines(5), &machines(5)));
    table.pass(&machines(6), &machines(6));
    assert_eq!((table.selection.epoch, table.turn(&machines(6)).len()), (2, 3));
    // One that has just left counts as able.
    assert!((0..29).all(|_| !table.pass(&machines(5), &machines(6))));
    assert!(table.pass(&machines(5), &machines(5)) && table.selection.published.is_empty());
}

/// Proves that who has seen all draws so far cannot tell the next better than by chance: of those
/// that can come, each comes as often.
#[test]
fn the_next_draw_is_random() {
    let all = machines(12);
    let mut table = Table::new(rules(3), 7);
    let (mut came, mut could) = (BTreeMap::<Name32, f64>::new(), BTreeMap::<Name32, f64>::new());
    for _ in 0..100_000 {
        let before = table.selection.clone();
        // What is drawn now is the epoch after the next.
        table.selection.epoch += 1;
        table.scheduler.epoch_timing = Some(super::EpochTiming {
            epoch: table.selection.epoch,
            start: Duration::ZERO,
            factor: 0.0,
        });
        assert!(table.pass(&all, &all));
        let next = &table.selection.next;
        let left = |one: &&Name32| !before.drawn.contains(one) && !before.next.contains(one);
        let left: Vec<Name32> = all.iter().filter(left).copied().collect();
        if before.next.is_empty() || left.len() < 4 {
            continue;
        }
        for one in &left {
            *could.entry(*one).or_default() += 3.0 / left.len() as f64;
        }
        for one in next {
            *came.entry(*one).or_default() += 1.0;
        }
    }
    let chi_square: f64 =
        could.iter().map(|(one, expected)| (came[one] - expected).powi(2) / expected).sum();
    // With 11 degrees of freedom, one in a thousand is above 31.3.
    assert!(chi_square < 31.3, "{chi_square}: {came:?} {could:?}");
}

#[test]
fn those_that_stand_by_take_the_place_of_one_that_dies_or_is_replaced() {
    let standby = |standby| Rules { standby, ..Rules::default() };
    let all = machines(4);
    let mut table = Table::new(standby(0), 1);
    assert!(!table.pass(&all, &all) && table.selection.published.is_empty());
    let mut table = Table::new(standby(1), 1);
    assert!(
        table.pass(&all, &all)
            && table.selection.published.len() == 3
            && table.selection.swaps == 0
    );
    assert!(!table.pass(&all, &all));
    let gone = table.selection.published[0];
    let replaced = table
        .selection
        .replacing(gone, &all, &table.points, &mut table.rng)
        .expect("one stands by");
    assert!(replaced.published.len() == 3 && !replaced.publishes(gone) && replaced.swaps == 1);
    table.selection = replaced;
    assert!(!table.pass(&all, &all), "it stands by from now on");
    assert!(
        table.selection.replacing(gone, &all, &table.points, &mut table.rng).is_none(),
        "it is not named"
    );
    let dead = table.selection.published[0];
    let mut able = all.clone();
    able.remove(&dead);
    assert!(table.pass(&all, &able));
    assert!(
        table.selection.published.len() == 3
            && !table.selection.publishes(dead)
            && table.selection.publishes(gone)
    );
    // Two are dead, and one place stays free for whichever comes back.
    able.remove(&gone);
    table.pass(&all, &able);
    assert!(able.iter().all(|one| table.selection.publishes(*one)), "{:?}", table.selection);
    assert!(!table.pass(&all, &able));
    for _ in 0..30 {
        table.pass(&machines(2), &machines(2));
    }
    assert!(table.selection.published.is_empty(), "of two, both are published");
}

#[test]
fn a_flooded_machine_is_replaced_while_another_one_stands_by_and_not_too_often() {
    let all = machines(4);
    let mut table =
        Table::new(Rules { standby: 1, replaces: true, swaps_per_hour: 12, ..Rules::default() }, 1);
    table.pass(&all, &all);
    let flooded = table.selection.published[0];
    table.flooded = BTreeSet::from([flooded]);
    assert!(table.pass(&all, &all) && !table.selection.publishes(flooded));
    assert!(!table.pass(&all, &all));
    // The flood reaches a second machine of the old descriptor; the first has not recovered.
    table.flooded.insert(table.selection.published[1]);
    assert!((0..3600).all(|_| !table.pass(&all, &all)), "none that is well stands by");
    assert_eq!(table.scheduler.kept(), Some(Kept::NoStandby));
    // A new flood comes every two minutes, and each machine recovers at once.
    let mut swaps = 0;
    for second in 1..=3600 {
        table.flooded =
            BTreeSet::from_iter((second % 120 == 0).then(|| table.selection.published[2]));
        swaps += u32::from(table.pass(&all, &all));
    }
    assert_eq!((swaps, table.scheduler.kept()), (12, Some(Kept::Exhausted)));
    table.flooded = all.clone();
    assert!(!table.pass(&all, &all), "there is no place to go to");
    assert_eq!(table.scheduler.kept(), Some(Kept::All));
    table.flooded.clear();
    assert!(!table.pass(&all, &all) && table.scheduler.kept().is_none());
    assert_eq!(table.selection.swaps, 1 + u64::from(swaps));
}

#[test]
fn a_flood_that_follows_gets_one_swap_and_one_that_stays_lets_the_old_points_close() {
    let all = machines(3);
    for follows in [false, true] {
        let rules = Rules { standby: 2, replaces: true, swaps_per_hour: 12, ..Rules::default() };
        let mut table = Table::new(rules, 1);
        table.pass(&all, &all);
        for second in 0..600 {
            if follows || second == 0 {
                table.flooded = BTreeSet::from([table.selection.published[0]]);
            }
            table.pass(&all, &all);
            let keeps_points = follows || second <= crate::limits::HYDRA_FOLLOW_SECONDS;
            assert_eq!(table.scheduler.may_flood_follow(table.now), keeps_points, "{second}");
        }
        assert_eq!((table.selection.swaps, table.selection.replaced.len()), (1, 0));
        assert_eq!(table.scheduler.kept(), follows.then_some(Kept::All));
    }
}

#[test]
fn why_a_flooded_machine_stays_is_known_where_all_are_published() {
    let all = machines(3);
    let mut table = Table::new(Rules { replaces: true, swaps_per_hour: 12, ..Rules::default() }, 1);
    for (flooded, why) in [(0, None), (1, Some(Kept::NoStandby)), (3, Some(Kept::All))] {
        table.flooded = machines(flooded);
        assert!(!table.pass(&all, &all) && table.selection.published.is_empty());
        assert_eq!(table.scheduler.kept(), why, "{flooded}");
    }
}

#[test]
fn a_flooded_machine_leaves_its_epoch_and_is_not_drawn() {
    let all = machines(8);
    let mut table = Table::new(Rules { replaces: true, swaps_per_hour: 12, ..rules(2) }, 1);
    table.turn(&all);
    let flooded = table.selection.published[0];
    table.flooded = BTreeSet::from([flooded]);
    assert!(table.pass(&all, &all) && !table.selection.publishes(flooded));
    assert_eq!(table.selection.epoch, 1, "the epoch goes on");
    (0..20).for_each(|_| assert!(!table.turn(&all).contains(&flooded)));
}

#[test]
fn a_flooded_machine_is_replaced_where_all_others_are_of_the_next_epoch() {
    let all = machines(6);
    let mut table = Table::new(Rules { replaces: true, swaps_per_hour: 12, ..rules(3) }, 1);
    let flooded = table.turn(&all)[0];
    table.flooded = BTreeSet::from([flooded]);
    assert!(table.pass(&all, &all) && !table.selection.publishes(flooded));
    let Selection { epoch, published, next, .. } = &table.selection;
    assert!(*epoch == 1 && next.contains(&flooded));
    assert_eq!(BTreeSet::from_iter(published.iter().chain(next)).len(), 6);
    table.flooded.clear();
    assert!(table.turn(&all).contains(&flooded));
}

#[test]
fn an_epoch_goes_on_under_another_leader() {
    let all = machines(10);
    let mut table = Table::new(rules(3), 1);
    table.turn(&all);
    let mut other = Scheduler::new(rules(3));
    other.observe(table.now, &table.selection, &all, &mut table.rng);
    table.now += Duration::from_secs(700);
    table.scheduler = other;
    assert!(table.pass(&all, &all));
}

#[test]
fn swaps_on_command_and_under_another_leader_count_as_well() {
    let all = machines(4);
    let rules = Rules { standby: 1, swaps_per_hour: 12, ..Rules::default() };
    let mut table = Table::new(rules, 1);
    table.pass(&all, &all);
    let mut other = Scheduler::new(rules);
    let mut swaps = 0;
    for second in 0..3600 {
        let now = Duration::from_secs(second);
        other.observe(now, &table.selection, &all, &mut table.rng);
        table.scheduler.observe(now, &table.selection, &all, &mut table.rng);
        assert_eq!(other.may_replace(now), table.scheduler.may_replace(now), "{second}");
        if other.may_replace(now) {
            let replaced = table.selection.published[0];
            let pool = (&all, &table.points);
            table.selection = table
                .selection
                .replacing(replaced, pool.0, pool.1, &mut table.rng)
                .expect("one is");
            swaps += 1;
        }
    }
    assert_eq!(swaps, 12);
}

#[test]
fn a_machine_with_as_many_points_takes_the_place_where_one_stands_by() {
    let all = machines(6);
    for seed in 0..20 {
        let rules = Rules { standby: 3, replaces: true, swaps_per_hour: 12, ..Rules::default() };
        let mut table = Table::new(rules, seed);
        table.pass(&all, &all);
        let flooded = table.selection.published[0];
        let standby: Vec<Name32> =
            all.iter().filter(|one| !table.selection.publishes(**one)).copied().collect();
        table.points = all.iter().map(|one| (*one, 3)).collect();
        table.points.extend([(flooded, 6), (standby[0], 5), (standby[1], 5)]);
        table.flooded = BTreeSet::from([flooded]);
        assert!(!table.pass(&all, &all), "there would be fewer points than before");
        assert_eq!(table.scheduler.kept(), Some(Kept::NoStandby));
        table.points.extend([(standby[1], 7), (standby[2], 8)]);
        assert!(table.pass(&all, &all) && table.selection.publishes(standby[1]), "it has as many");
        assert!((0..=crate::limits::HYDRA_FLOOD_PAUSE_SECONDS).all(|_| !table.pass(&all, &all)));
        // In the next flood, one for which there is no other keeps no smaller one from being
        // replaced.
        let small = table.selection.published.iter().find(|one| table.points[*one] == 3).copied();
        let small = small.expect("two are");
        table.points.insert(standby[2], 5);
        table.flooded = BTreeSet::from([standby[1], small, flooded]);
        assert!(table.pass(&all, &all) && !table.selection.publishes(small));
        assert!(table.selection.publishes(standby[1]), "there would be fewer points than before");
    }
    // One of the next epoch keeps its turn, however many it has, while another one has as many.
    let all = machines(7);
    let mut table = Table::new(Rules { replaces: true, swaps_per_hour: 12, ..rules(2) }, 1);
    let flooded = table.turn(&all)[0];
    let next = table.selection.next.clone();
    table.points = all.iter().map(|one| (*one, if next.contains(one) { 9 } else { 1 })).collect();
    table.flooded = BTreeSet::from([flooded]);
    assert!(table.pass(&all, &all) && table.selection.next == next);
    assert!(next.iter().all(|one| !table.selection.publishes(*one)), "{:?}", table.selection);
}

#[test]
fn a_machine_counts_as_replaced_until_it_is_published_again_or_has_left() {
    let all = machines(3);
    let mut table = Table::new(Rules { standby: 1, ..Rules::default() }, 1);
    assert!(table.pass(&all, &all) && table.selection.replaced.is_empty());
    let mut swap = |selection: &Selection| {
        let now = selection.replacing(selection.published[0], &all, &table.points, &mut table.rng);
        now.expect("one stands by").among(&all)
    };
    let first = swap(&table.selection);
    assert_eq!(first.replaced, table.selection.published[..1]);
    assert_eq!(swap(&first).replaced, first.published[..1]);
    let others = first.published.iter().copied().collect();
    assert!(first.among(&others).replaced.is_empty());
}

#[test]
fn an_automatic_draw_publishes_half_of_the_machines_and_three_at_most() {
    let mut table = Table::new(Rules { draw: None, ..rules(1) }, 1);
    for (members, published) in [(2, 0), (3, 1), (4, 2), (5, 2), (6, 3), (20, 3), (3, 1)] {
        let all = machines(members);
        for _ in 0..1200 {
            table.pass(&all, &all);
        }
        assert_eq!(table.selection.published.len(), published, "of {members}");
    }
}
