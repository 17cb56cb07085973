//! What a node publishes without a majority, while its selected nodes fail, and at midnight.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustbalance_vault::client_keys::{ClientEntry, generate};
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::world::{DAY, HOUR, MINUTE, QUIET, SECOND, World, seed};
use crate::descriptor::tests::point;
use crate::instance_table::external_instance::ExternalConfig;
use crate::probe::take_over::VisitVerdict;
use crate::publish::fence::SideAbility;
use crate::publish::publisher::PublisherEvent;
use crate::status::Engine;

/// Returns a cluster of two whose first publisher has published, and has not been replaced yet.
fn two_nodes() -> World {
    let mut world = World::new(QUIET, seed());
    world.found_cluster(2);
    world.pass(MINUTE * 3);
    world
}

impl World {
    /// The number of the only process.
    fn survivor(&self) -> usize {
        assert_eq!(self.processes.len(), 1);
        *self.processes.keys().next().expect("one runs")
    }

    /// Checks that the survivor publishes once within a minute, and that all HSDirs get that.
    fn expect_round(&mut self, what: &str) {
        let before = self.begun.len();
        self.pass(MINUTE);
        assert_eq!(self.begun.len() - before, 2, "{what}: one round for each period");
        let process = &self.processes[&self.survivor()];
        assert!(process.publisher.periods.rounds().all(|round| round.is_done()), "{what}");
        assert!(self.holds_one() && process.service.has_own_descriptors(), "{what}");
    }

    /// Lets time pass after a change of the first process's points. Returns for each of `points`
    /// whether its descriptors list it.
    fn listed_after(&mut self, span: Duration, points: &[IntroPointDesc; 2]) -> [bool; 2] {
        self.apply_all(|| PublisherEvent::Points);
        self.pass(span);
        let periods = &self.processes[&0].publisher.periods;
        points.each_ref().map(|point| periods.rounds().any(|round| round.contains(point)))
    }
}

#[test]
fn a_lone_survivor_publishes_a_change_of_clients_points_or_settings_within_a_minute() {
    let mut world = two_nodes();
    world.lose_each_other();
    world.apart.as_mut().expect("they have").verdict = VisitVerdict::Dead;
    world.pass(MINUTE * 2);
    let survivor = world.survivor();

    let entry = ClientEntry::default().changed(Some(generate().0), false, 1);
    let service = &world.processes[&survivor].service;
    let _ = service.clients.merge(&[("alice".to_owned(), entry)].into());
    world.apply_all(|| PublisherEvent::Points);
    world.expect_round("a new client");

    world.set_points(survivor, 1, 3);
    world.expect_round("new points");

    world.reload_alone(survivor);
    world.expect_round("a reload");

    let before = (world.begun.len(), world.counts["probe_results"]);
    world.pass(MINUTE * 5);
    assert_eq!(world.begun.len(), before.0, "nothing changes");
    let fetches = world.counts["probe_results"] - before.1;
    assert!((3..=6).contains(&fetches), "{fetches}: about one a minute");
}

#[test]
fn a_publisher_that_is_left_alone_needs_no_visit() {
    let mut world = two_nodes();
    world.outlive_the_others();
    world.expect_round("the other node's points have left");
}

#[test]
fn a_publisher_that_is_left_alone_visits_the_shared_points_of_its_own_descriptor() {
    for (verdict, rounds) in [(VisitVerdict::Wait, 0), (VisitVerdict::Dead, 1)] {
        let mut world = two_nodes();
        world.share_points();
        world.outlive_the_others();
        world.apart.as_mut().expect("they are apart").verdict = verdict;
        let before = world.begun.len();
        world.pass(MINUTE * 3);
        assert_eq!((world.begun.len() - before, world.closings() > 0), (2 * rounds, rounds > 0));
    }
}

#[test]
fn a_publisher_without_a_backend_leaves_the_points_of_lost_nodes_at_the_hsdirs() {
    let mut world = two_nodes();
    world.outlive_the_others();
    let service = Arc::clone(&world.processes[&world.survivor()].service);
    world.set_ability(SideAbility::Unable);
    let before = world.begun.len();
    world.pass(MINUTE * 2);
    assert!(world.begun.len() == before && !service.has_own_descriptors());
}

#[test]
fn a_survivor_takes_over_once_and_closes_points_only_then() {
    use VisitVerdict::{Dead, Served, Unable, Wait};
    for (verdict, rounds) in [(Served, 0), (Wait, 0), (Unable, 2), (Dead, 2)] {
        let mut world = two_nodes();
        world.lose_each_other();
        let apart = world.apart.as_mut().expect("they have");
        // No HSDir answers the first probe.
        (apart.verdict, apart.unanswered) = (verdict, 4);
        let before = world.begun.len();
        world.pass(MINUTE * 2);
        assert!(world.counts["visits"] > 0);
        assert_eq!(world.begun.len() - before, rounds, "{verdict:?}: one for each period");
        world.pass(MINUTE * 30);
        assert_eq!((world.begun.len() - before, world.closings() > 0), (rounds, rounds > 0));
        assert!(world.counts["visits"] <= if rounds > 0 { 1 } else { 32 }, "{:?}", world.counts);
    }
}

#[test]
fn a_survivor_without_a_backend_visits_no_one_and_publishes_nothing() {
    let mut world = two_nodes();
    world.lose_each_other();
    world.set_ability(SideAbility::Unable);
    world.apart.as_mut().expect("they have").verdict = VisitVerdict::Dead;
    let before = world.begun.len();
    world.pass(MINUTE * 10);
    assert_eq!((world.begun.len(), world.counts.get("visits")), (before, None));
}

#[test]
fn a_side_that_doubts_its_backends_displaces_no_one_until_the_doubt_ends() {
    let mut world = two_nodes();
    world.set_ability(SideAbility::InDoubt);
    world.outlive_the_others();
    let before = world.begun.len();
    world.pass(MINUTE * 2);
    assert_eq!((world.begun.len(), world.closings()), (before, 0));
    world.set_ability(SideAbility::Able);
    world.pass(MINUTE * 2);
    assert!(world.begun.len() > before && world.closings() > 0);
}

/// Returns a cluster of three whose first node has just been cut off.
fn one_cut_off() -> World {
    let mut world = World::new(QUIET, seed());
    world.found_cluster(3);
    world.pass(MINUTE * 3);
    world.cut_off(1);
    world
}

#[test]
fn a_node_that_is_cut_off_visits_at_most_168_times_a_day_and_one_point_while_it_is_served() {
    for (verdict, points) in [(VisitVerdict::Served, 1), (VisitVerdict::Wait, 3)] {
        let mut world = one_cut_off();
        world.apart.as_mut().expect("a node is cut off").verdict = verdict;
        world.pass(DAY);
        let apart = world.apart.as_ref().expect("a node is cut off");
        assert!((130..=168).contains(&apart.visits.len()), "{}", apart.visits.len());
        let as_expected = apart.visits.iter().filter(|(_, count)| *count == points).count();
        // The first visits, and those after the node has published a new time period, go to three.
        assert!(as_expected + 4 >= apart.visits.len(), "{:?}", apart.visits);
    }
}

#[test]
fn a_node_that_rejoins_in_the_middle_of_a_take_over_needs_a_new_probe_for_the_next_one() {
    let mut world = one_cut_off();
    world.apart.as_mut().expect("a node is cut off").verdict = VisitVerdict::Dead;
    let service = Arc::clone(&world.processes.values().next().expect("three run").service);
    let deadline = world.at + MINUTE * 3;
    while !service.permit.is_unpublished() {
        assert!(world.at < deadline, "the node does not take over");
        world.pass(SECOND / 10);
    }
    world.find_each_other();
    assert!(!service.permit.is_unpublished());
}

#[test]
fn no_hsdir_decides_when_a_node_visits_by_the_time_of_its_answer_or_by_giving_none() {
    let mut world = one_cut_off();
    world.pass(MINUTE * 10);
    world.apart.as_mut().expect("a node is cut off").unanswered = usize::MAX;
    world.pass(MINUTE * 10);
    let apart = world.apart.as_ref().expect("a node is cut off");
    assert!(apart.visits.len() >= 18, "{:?}", apart.visits);
    assert!(!apart.answers.contains(&apart.visits[0].0));
    for pair in apart.visits.windows(2) {
        let gap = pair[1].0 - pair[0].0;
        assert!((SECOND * 50..=MINUTE).contains(&gap) && gap.subsec_nanos() == 0, "{gap:?}");
    }
}

/// Returns a cluster of one node, which therefore stays the publisher.
fn whole_cluster() -> World {
    let mut world = World::new(QUIET, seed());
    world.found_cluster(1);
    world.pass(MINUTE * 3);
    world
}

#[test]
fn the_descriptor_of_an_evicted_node_is_replaced_without_a_visit_also_if_it_arrives_last() {
    let mut world = whole_cluster();
    world.publish_unannounced();
    world.pass(MINUTE * 2);
    assert!(!world.holds_announced() && !world.counts.contains_key("probe_results"));
    world.set_watching(true);
    world.pass(SECOND * 31);
    assert!(world.holds_announced(), "the node had taken over before its eviction");
    world.publish_unannounced();
    world.pass(SECOND * 101);
    assert!(world.holds_announced(), "its upload has arrived after the cluster's");
    let before = world.begun.len();
    world.pass(MINUTE * 10);
    assert_eq!((world.begun.len(), world.counts.get("visits")), (before, None));
}

#[test]
fn an_evicted_node_that_stands_in_for_hours_raises_no_alarm_and_is_replaced_after_the_outage() {
    let mut world = whole_cluster();
    let service = Arc::clone(&world.processes[&world.survivor()].service);
    world.set_ability(SideAbility::Unable);
    world.set_watching(true);
    let ends = world.at + HOUR * 2;
    while world.at < ends {
        world.publish_unannounced();
        service.check_requests.add();
        world.apply_all(|| PublisherEvent::Tick);
        // This fails if there is an alarm.
        world.pass(MINUTE * 10);
    }
    assert!(world.counts["answers"] > 100 && !world.counts.contains_key("probe_results"));
    world.publish_unannounced();
    world.set_ability(SideAbility::Able);
    world.apply_all(|| PublisherEvent::Tick);
    world.pass(SECOND * 31);
    assert!(world.holds_announced());
}

#[test]
fn a_change_does_not_replace_the_descriptor_of_a_node_that_may_live() {
    let mut world = two_nodes();
    world.lose_each_other();
    let before = world.begun.len();
    world.pass(MINUTE * 2);
    let survivor = world.survivor();
    world.set_points(survivor, 1, 3);
    world.pass(MINUTE * 2);
    assert_eq!(world.begun.len(), before);
    assert!(!world.processes[&survivor].service.has_own_descriptors());
}

#[test]
fn a_new_process_is_up_after_midnight_before_the_publisher_has_the_new_consensus() {
    let mut world = two_nodes();
    let since = world.now().wall.duration_since(SystemTime::UNIX_EPOCH).expect("it is later");
    let time_of_day = Duration::from_secs(since.as_secs() % DAY.as_secs());
    world.start.wall += DAY - time_of_day + MINUTE * 5;
    // The running processes get no event, and so keep their time periods.
    world.view.netdir = Some(world.directory());
    let new = world.start_node();
    let status = |number: usize| world.processes[&number].publisher.status.borrow().clone();
    let (old, new) = (status(new - 1), status(new));
    assert!(new.live_keys.iter().any(|key| !old.live_keys.contains(key)), "a period has begun");
    assert!(new.is_up && new.by_another, "{new:?}");
}

#[test]
fn a_standby_is_published_only_after_a_wait_and_only_if_it_can_serve() {
    let mut world = World::new(QUIET, seed());
    let service = Arc::clone(&world.processes[&0].service);
    service.table.set_selected_here(false);
    let points = [point(200), point(201)];
    let [selected, standby] = points.each_ref().map(|point| {
        let label = "node".to_owned();
        let config = ExternalConfig { engine: Engine::Node, label, address: None, weight: 1 };
        let node = service.table.add_external(config);
        service.table.set_external_points(&node, vec![point.clone()], None);
        node
    });
    service.table.set_external_selected(&standby, false);
    assert_eq!(world.listed_after(MINUTE * 2, &points), [true, false]);

    // The selected node is upgraded.
    service.table.set_external_points(&selected, Vec::new(), None);
    assert_eq!(world.listed_after(SECOND * 8, &points), [true, false]);
    service.table.set_external_points(&selected, vec![points[0].clone()], None);
    assert_eq!(world.listed_after(MINUTE * 2, &points), [true, false]);

    // No node has a backend.
    let before = world.begun.len();
    service.table.set_local_percent(0);
    service.table.set_external_percent(&selected, 0);
    service.table.set_external_percent(&standby, 0);
    assert_eq!(world.listed_after(MINUTE * 2, &points), [true, false]);
    assert!(world.begun.len() > before);

    // The standby has one again, and the cluster does not select it.
    service.table.set_external_percent(&standby, 100);
    assert_eq!(world.listed_after(SECOND * 8, &points), [true, false]);
    assert_eq!(world.listed_after(SECOND * 8, &points), [false, true]);
}
