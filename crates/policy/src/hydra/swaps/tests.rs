//! Instances whose roles follow what is decided.

use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_status::{HydraMode, HydraState};
use rustbalance_types::clock;
use rustbalance_types::role::Role;

use super::{LocalSnapshot, Refused, RoleChanges, Swaps, UpdatedHsDirs};
use crate::hydra::HydraConfig;
use crate::hydra::peers::NodeStanding;
use crate::limits;

/// A service with instances, HSDirs and points that do what they are told.
struct World {
    /// What is tested.
    swaps: Swaps,
    /// The instances.
    seen: Vec<LocalSnapshot>,
    /// The configuration.
    rules: HydraConfig,
    /// The time.
    now: Instant,
    /// Whether HSDirs take descriptors.
    hsdirs: UpdatedHsDirs,
    /// Whether descriptors name the machine.
    turn: NodeStanding,
}

/// An instance that stands by and has three points.
fn standby(number: usize) -> LocalSnapshot {
    let (role, updated_hsdirs) = (Role::Standby, UpdatedHsDirs::All);
    LocalSnapshot {
        number,
        role,
        points: 3,
        keeps_points: true,
        flooded: false,
        updated_hsdirs,
        is_published_by_another: false,
    }
}

impl World {
    /// So many instances, of which so many stand by.
    fn new(instances: usize, standby_wanted: u16) -> World {
        let rules = HydraConfig {
            mode: HydraMode::Auto,
            standby: standby_wanted,
            ..HydraConfig::default()
        };
        let seen = (0..instances).map(standby).collect();
        let (swaps, now, hsdirs) = (Swaps::default(), clock::now(), UpdatedHsDirs::All);
        World { swaps, seen, rules, now, hsdirs, turn: NodeStanding::Selected }
    }

    /// Change roles as the service does.
    fn apply(&mut self, changes: RoleChanges) {
        for (number, role) in changes {
            let one = self.seen.iter_mut().find(|one| one.number == number).expect("it is there");
            one.role = role;
            one.points = if role == Role::Closed { 0 } else { one.points };
        }
    }

    /// A second passes.
    fn pass(&mut self) -> HydraState {
        self.now += Duration::from_secs(1);
        for one in &mut self.seen {
            one.updated_hsdirs =
                if one.role == Role::Published { UpdatedHsDirs::Zero } else { self.hsdirs };
            one.keeps_points = one.role != Role::Closed;
            // Fresh ones are up at once, and come back when a core has died.
            one.points = if one.role == Role::Closed { 0 } else { 3 };
        }
        let (changes, state) = self.swaps.poll(&self.seen, self.turn, &self.rules, self.now);
        self.apply(changes);
        state
    }

    /// So many do.
    fn pass_all(&mut self, seconds: u64) -> HydraState {
        (0..seconds).fold(HydraState::Calm, |_, _| self.pass())
    }

    /// The numbers of those with a role.
    fn with(&self, role: Role) -> Vec<usize> {
        self.seen.iter().filter(|one| one.role == role).map(|one| one.number).collect()
    }

    /// Order a swap.
    fn swap(&mut self, number: usize) -> Result<(), Refused> {
        let changes = self.swaps.swap(number, &self.seen, &self.rules, self.now)?;
        self.apply(changes);
        Ok(())
    }
}

#[test]
fn a_flooded_instance_goes_when_its_standby_is_published_and_stands_by_with_fresh_points() {
    let mut world = World::new(4, 1);
    world.pass();
    assert_eq!((world.with(Role::Published), world.with(Role::Standby)), (vec![0, 1, 2], vec![3]));
    assert_eq!(world.pass(), HydraState::Calm);
    world.seen[1].flooded = true;
    world.hsdirs = UpdatedHsDirs::Some;
    assert_eq!(world.pass(), HydraState::Swapping);
    assert_eq!((world.with(Role::Published), world.with(Role::Replaced)), (vec![0, 2, 3], vec![1]));
    // Too few HSDirs have the descriptor: the points stay for a while.
    assert_eq!(world.pass_all(limits::HYDRA_UPLOADS_SECONDS_MAX - 1), HydraState::Swapping);
    assert!(world.with(Role::Closed).is_empty());
    world.pass();
    assert_eq!(world.with(Role::Closed), [1]);
    assert_eq!(world.pass_all(2), HydraState::Calm);
    assert_eq!((world.with(Role::Standby), world.swaps.total), (vec![1], 1));
}

#[test]
fn without_a_flood_points_stay_until_the_last_hsdir_has_the_descriptor_or_is_given_up() {
    let (all, half) = (limits::HYDRA_ALL_UPLOADS_SECONDS_MAX, limits::HYDRA_UPLOADS_SECONDS_MAX);
    let cases = [
        (None, UpdatedHsDirs::All, 1),
        (None, UpdatedHsDirs::Half, all),
        (None, UpdatedHsDirs::Some, all + half),
        (Some(0), UpdatedHsDirs::Half, 1),
        (Some(0), UpdatedHsDirs::Some, half),
        (Some(1), UpdatedHsDirs::Half, 1),
    ];
    for (flooded, hsdirs, seconds) in cases {
        let mut world = World::new(3, 1);
        world.rules.mode = HydraMode::Manual;
        world.pass();
        world.seen.iter_mut().for_each(|one| one.flooded = flooded == Some(one.number));
        world.hsdirs = hsdirs;
        world.swap(0).expect("a standby is ready");
        world.pass_all(seconds - 1);
        assert_eq!(world.with(Role::Replaced), [0], "{flooded:?} {hsdirs:?}");
        world.pass();
        assert_eq!(world.with(Role::Closed), [0], "{flooded:?} {hsdirs:?}");
    }
}

#[test]
fn the_swap_of_a_node_does_not_wait_for_the_last_hsdir_of_an_instance() {
    let mut world = World::new(3, 1);
    world.pass();
    world.hsdirs = UpdatedHsDirs::Half;
    world.swap(0).expect("a standby is ready");
    world.pass_all(5);
    assert_eq!(world.with(Role::Replaced), [0]);
    world.turn = NodeStanding::Replaced { is_auto: false };
    let is_closed = |_| {
        world.pass();
        world.with(Role::Closed).contains(&1)
    };
    assert!((0..5).any(is_closed), "{:?}", world.seen);
}

#[test]
fn its_points_stay_while_no_hsdir_takes_a_descriptor_and_while_its_heir_has_none() {
    let mut world = World::new(3, 1);
    world.pass();
    world.hsdirs = UpdatedHsDirs::Zero;
    world.swap(0).expect("a standby is ready");
    assert_eq!(world.swap(1), Err(Refused::Swapping));
    world.pass_all(3600);
    assert_eq!(world.with(Role::Replaced), [0]);
    world.seen[2].points = 0;
    let (changes, _) =
        world.swaps.poll(&world.seen, NodeStanding::Selected, &world.rules, world.now);
    world.apply(changes);
    assert_eq!(world.with(Role::Published), [0, 1, 2], "clients find it again");
    // Of the three, the one without points goes.
    let (changes, _) =
        world.swaps.poll(&world.seen, NodeStanding::Selected, &world.rules, world.now);
    assert_eq!(changes, [(2, Role::Replaced)]);
}

#[test]
fn nothing_is_replaced_without_a_standby_or_where_all_are_flooded_or_too_often() {
    let mut world = World::new(3, 0);
    world.pass();
    world.seen[0].flooded = true;
    assert_eq!(world.pass(), HydraState::NoStandby);
    assert_eq!(world.swap(0), Err(Refused::NoStandby));
    assert_eq!(world.swap(7), Err(Refused::Unknown));
    let mut world = World::new(3, 1);
    world.pass();
    (world.seen[0].flooded, world.seen[1].flooded) = (true, true);
    assert_eq!(world.pass(), HydraState::All);
    assert_eq!(world.with(Role::Published), [0, 1]);
    world.seen[2].points = 2;
    assert_eq!(world.swap(0), Err(Refused::NoStandby), "there would be fewer points");
    world.rules.mode = HydraMode::Manual;
    world.seen[1].flooded = false;
    world.seen[2].points = 3;
    assert_eq!(world.pass(), HydraState::Attack);
    assert_eq!(world.swap(2), Err(Refused::NotPublished));
}

#[test]
fn a_flooded_instance_of_a_node_that_is_not_published_gets_fresh_points() {
    let mut world = World::new(1, 0);
    world.pass();
    world.seen[0].flooded = true;
    assert_eq!(world.pass(), HydraState::NoStandby);
    assert_eq!(world.with(Role::Published), [0], "no other is left");
    // The cluster has another node published.
    world.turn = NodeStanding::Replaced { is_auto: false };
    world.pass_all(2);
    assert_eq!(world.with(Role::Closed), [0]);
    world.pass_all(2);
    assert_eq!(world.with(Role::Published), [0], "it has fresh points when its turn comes");
}

#[test]
fn a_flood_that_stays_on_an_earlier_draw_is_reported_and_ends_at_a_swap() {
    let mut world = World::new(1, 0);
    world.rules.mode = HydraMode::Manual;
    world.turn = NodeStanding::Standby { is_auto: false };
    world.seen[0].flooded = true;
    assert_eq!(world.pass_all(5), HydraState::Attack);
    world.turn = NodeStanding::Replaced { is_auto: false };
    world.pass_all(2);
    assert_eq!(world.with(Role::Closed), [0]);
}

#[test]
fn a_node_that_is_replaced_without_a_flood_gets_fresh_points_once_hsdirs_have_left_it() {
    let mut world = World::new(2, 0);
    world.rules.mode = HydraMode::Manual;
    for _ in ["first swap", "second swap"] {
        world.turn = NodeStanding::Selected;
        world.pass();
        (world.turn, world.hsdirs) =
            (NodeStanding::Replaced { is_auto: false }, UpdatedHsDirs::Zero);
        world.pass_all(600);
        assert_eq!(world.with(Role::Replaced), [0, 1], "clients may know no other points");
        world.hsdirs = UpdatedHsDirs::Half;
        world.pass();
        assert_eq!(world.with(Role::Closed), [0, 1]);
        world.pass();
        for second in 0..60 {
            world.seen[0].flooded = (20..40).contains(&second);
            world.pass();
            assert_eq!(world.with(Role::Published), [0, 1], "the fresh points stay");
        }
    }
}

#[test]
fn a_replaced_node_keeps_its_points_where_the_published_nodes_die_in_the_swap() {
    let mut world = World::new(2, 0);
    world.pass();
    (world.turn, world.hsdirs) = (NodeStanding::Replaced { is_auto: false }, UpdatedHsDirs::Zero);
    world.pass_all(100);
    world.turn = NodeStanding::Independent;
    world.pass();
    assert_eq!(world.with(Role::Published), [0, 1]);
    // The published nodes are heard again.
    (world.turn, world.hsdirs) = (NodeStanding::Replaced { is_auto: false }, UpdatedHsDirs::Half);
    world.pass_all(2);
    assert_eq!(world.with(Role::Closed), [0, 1], "the published points close after all");
}

/// A node counts as replaced until it is published again, which may take days: also after a
/// restart, and after each time that it has heard no published node.
#[test]
fn points_that_no_cluster_has_published_stay_on_a_node_that_was_replaced_earlier() {
    let mut world = World::new(2, 0);
    for turn in [NodeStanding::Independent, NodeStanding::Replaced { is_auto: false }].repeat(3) {
        world.turn = turn;
        for _ in 0..20 {
            world.pass();
            assert_eq!(world.with(Role::Published), [0, 1], "{turn:?}");
        }
    }
}

#[test]
fn a_flood_closes_no_point_of_a_waiting_node_in_manual_mode() {
    use HydraMode::{Auto, Manual};
    for (mode, is_auto, closed) in [(Manual, false, 0), (Manual, true, 1), (Auto, false, 1)] {
        let mut world = World::new(2, 0);
        world.pass();
        (world.rules.mode, world.turn) = (mode, NodeStanding::Standby { is_auto });
        world.seen[0].flooded = true;
        // Closed points get successors in the third second.
        world.pass_all(if closed == 0 { 100 } else { 2 });
        assert_eq!(world.with(Role::Closed).len(), closed, "{mode:?} {is_auto}");
        assert_eq!(world.with(Role::Published).len(), 2 - closed);
    }
}

/// The seconds of an hour and a half in which an attacker who follows at once gets a swap.
fn swaps_of_a_follower(per_hour: u32) -> Vec<u64> {
    let mut world = World::new(3, 1);
    world.rules.swaps_per_hour = per_hour;
    world.pass();
    let (mut begun, mut exhausted) = (Vec::new(), 0);
    for second in 0..5400 {
        let before = world.swaps.total;
        exhausted += u32::from(world.pass() == HydraState::Exhausted);
        if world.swaps.total > before {
            begun.push(second);
        }
        // It follows to the next instance; the last one has recovered.
        let next = world.with(Role::Published).last().copied();
        world.seen.iter_mut().for_each(|one| one.flooded = Some(one.number) == next);
        assert_eq!(world.with(Role::Published).len(), 2, "clients find as many as before");
    }
    assert!(exhausted > 1000, "the operator is told: {exhausted}");
    begun
}

#[test]
fn an_attacker_who_follows_gets_no_more_swaps_than_there_may_be() {
    let begun = swaps_of_a_follower(12);
    assert!(begun[1] - begun[0] < 10, "two may follow each other: {begun:?}");
    assert!(begun.iter().filter(|at| **at < 3600).count() == 12, "{begun:?}");
    for pair in begun[1..12].windows(2) {
        assert!(pair[1] - pair[0] >= limits::HYDRA_SWAP_SECONDS - 5, "{begun:?}");
    }
    assert_eq!(swaps_of_a_follower(1).len(), 2);
}

#[test]
fn instances_and_standbys_may_come_and_go_at_any_time_and_clients_find_some() {
    for seed in 0..300 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut world = World::new(rng.random_range(1..6), rng.random_range(0..4));
        world.pass();
        let mut lost = 0;
        for second in 0..2000 {
            let at = rng.random_range(0..world.seen.len());
            match rng.random_range(0..200) {
                0 if world.seen.len() > 1 => drop(world.seen.remove(at)),
                1 if world.seen.len() < 8 => {
                    let free = (0..).find(|one| world.seen.iter().all(|two| two.number != *one));
                    world.seen.push(standby(free.expect("numbers do not end")));
                    world.seen.sort_by_key(|one| one.number);
                }
                2 => world.rules.standby = rng.random_range(0..4),
                3..8 => world.seen[at].flooded ^= true,
                8 => {
                    world.hsdirs = [
                        UpdatedHsDirs::Zero,
                        UpdatedHsDirs::Some,
                        UpdatedHsDirs::Half,
                        UpdatedHsDirs::All,
                    ][rng.random_range(0..4)]
                }
                9 => drop(world.swap(world.seen[at].number)),
                10 => world.seen[at].points = 0,
                _ => {}
            }
            world.pass();
            let found = world.seen.iter().any(|one| one.role == Role::Published && one.points > 0);
            // Where nothing that is published has a point, clients find whatever has one.
            let any = world.seen.iter().any(|one| one.points > 0);
            lost = if found || any { 0 } else { lost + 1 };
            assert!(lost < 3, "seed {seed}, second {second}: {:?}", world.seen);
        }
        // In quiet times there are as many as shall be.
        world.seen.iter_mut().for_each(|one| one.flooded = false);
        world.hsdirs = UpdatedHsDirs::All;
        world.pass_all(60);
        let wanted = usize::from(world.rules.standby).min(world.seen.len() - 1);
        assert_eq!(world.with(Role::Standby).len(), wanted, "seed {seed}: {:?}", world.seen);
        assert_eq!(world.with(Role::Published).len(), world.seen.len() - wanted, "seed {seed}");
    }
}
