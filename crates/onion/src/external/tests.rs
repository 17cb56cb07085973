//! What an external instance reports to the service, and the service to the publisher.

use std::num::NonZeroU8;
use std::sync::Arc;

use futures::FutureExt as _;
use tor_netdir::params::NetParameters;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use crate::descriptor::spread::{SetLayout, spread};
use crate::descriptor::tests::point;
use crate::instance_table::external_instance::ExternalConfig;
use crate::status::{Engine, ExternalState};
use crate::{ExternalInstance, Service, ServiceSettings};

/// A service with so many local and two external instances, of weights 1 and 3.
fn service(locals: usize) -> Arc<Service> {
    let settings = ServiceSettings::for_tests("main");
    let external = |(engine, weight)| ExternalConfig {
        engine,
        label: "external".to_owned(),
        address: None,
        weight,
    };
    let externals = [(Engine::Remote, 1), (Engine::Ctor, 3)].map(external).to_vec();
    Service::for_tests(settings, locals, externals, Arc::default())
}

/// So many points.
fn points(count: u8) -> Vec<IntroPointDesc> {
    (0..count).map(point).collect()
}

/// Whether the publisher has been woken since the last call.
fn is_told(service: &Service) -> bool {
    service.table.points_changed().now_or_never().is_some()
}

/// Whether the descriptor offers congestion control where the consensus has this `cc_sendme_inc`.
fn offers(service: &Service, increment: u8) -> bool {
    let params = [("cc_sendme_inc".to_owned(), i32::from(increment))].into_iter().collect();
    let offer = service.table.offer(&NetParameters::from_map(&params));
    assert!(offer.congestion_control.is_none_or(|offered| offered == increment));
    offer.congestion_control.is_some()
}

/// The two external instances of [`service`].
fn externals(service: &Service) -> [Arc<ExternalInstance>; 2] {
    let externals = service.table.external_instances();
    [Arc::clone(&externals[0]), Arc::clone(&externals[1])]
}

#[test]
fn the_publisher_hears_of_new_points_and_of_no_others() {
    let service = service(0);
    let [external, _] = &externals(&service);
    let mut some = points(3);
    service.table.set_external_points(external, some.clone(), None);
    assert!(is_told(&service));
    assert_eq!(external.last_report().state, ExternalState::Serving);
    some.rotate_left(1);
    service.table.set_external_points(external, some.clone(), None);
    assert!(!is_told(&service), "the same in another order");
    some[0] = point(7);
    service.table.set_external_points(external, some, None);
    assert!(is_told(&service));
    service.table.set_external_percent(external, 50);
    assert!(is_told(&service));
    service.table.set_external_percent(external, 50);
    assert!(!is_told(&service));
}

#[test]
fn of_two_points_at_one_relay_one_goes() {
    let (service, other) = (service(1), service(1));
    let node = |service: &Service| {
        let config =
            ExternalConfig { engine: Engine::Node, ..externals(service)[0].config.clone() };
        service.table.add_external(config)
    };
    let (there, here) = (node(&service), node(&other));
    let goes = |service: &Service, point: &IntroPointDesc| {
        service.table.wait_for_relay_conflict(point).now_or_never().is_some()
    };
    let (ours, theirs) = (point(1), point(1));
    assert!(!goes(&service, &ours));
    let waits = service.table.wait_for_relay_conflict(&ours);
    service.table.set_external_points(&there, vec![point(2), theirs.clone()], None);
    other.table.set_external_points(&here, vec![ours.clone()], None);
    // Both nodes decide alike, whichever hears of the other first.
    assert_ne!(goes(&service, &ours), goes(&other, &theirs));
    assert_eq!(waits.now_or_never().is_some(), goes(&service, &ours));
    // A daemon knows nothing of our points.
    service.table.set_external_points(&externals(&service)[1], vec![theirs], None);
    assert!(goes(&service, &ours));
}

#[test]
fn one_that_has_failed_has_no_points_and_nobody_waits_for_it() {
    let service = service(0);
    let [first, second] = &externals(&service);
    assert!(!service.table.has_points() && !service.table.has_points_everywhere());
    service.table.set_external_points(first, points(2), None);
    assert!(service.table.has_points() && !service.table.has_points_everywhere());
    service.table.set_external_state(second, ExternalState::Failed, Some("it is gone".to_owned()));
    assert!(service.table.has_points_everywhere());
    assert!(is_told(&service));
    service.table.set_external_state(first, ExternalState::Failed, None);
    assert!(is_told(&service), "its points leave");
    assert!(!service.table.has_points() && !service.table.has_points_everywhere());
    service.table.set_external_points(first, points(2), None);
    assert_eq!(
        (first.last_report().state, first.last_report().points.len()),
        (ExternalState::Serving, 2)
    );
}

#[test]
fn external_instances_are_merged_under_numbers_that_no_local_one_can_have() {
    let service = service(2);
    let [first, second] = &externals(&service);
    service.table.set_points(&service.table.local_instances()[1], points(3));
    service.table.set_external_points(first, points(3), None);
    service.table.set_external_points(second, points(3), None);
    service.table.set_external_percent(second, 50);
    let instance_points = service.table.instance_points();
    let shares: Vec<u32> = instance_points.iter().map(|one| one.share).collect();
    assert_eq!(shares, [100, 100, 100, 150]);
    let owners = |service: &Service| {
        let layout = SetLayout { replicas: 2, asked: 3, points_max: 20, may_differ: true };
        let dealt = spread(&service.table.instance_points(), layout, |_, _| false);
        let mut owners: Vec<usize> = dealt.sets[0].iter().map(|(owner, _)| *owner).collect();
        owners.sort_unstable();
        owners
    };
    let [first, second] = [first.number, second.number];
    let expected = [1, 1, first, first, second, second, second];
    assert_eq!(owners(&service), expected, "two thirds of the points for two thirds of the share");
    // An overload of this machine affects its daemons as well, but no remote instances.
    service.table.set_local_percent(0);
    assert!(is_told(&service));
    assert!(owners(&service).iter().all(|owner| *owner == first), "{:?}", owners(&service));
}

#[test]
fn congestion_control_is_offered_if_every_instance_with_points_does_it() {
    let service = service(1);
    let [first, second] = &externals(&service);
    assert!(offers(&service, 31), "ours do");
    service.table.set_external_points(first, points(1), NonZeroU8::new(31));
    assert!(is_told(&service) && offers(&service, 31));
    assert!(!offers(&service, 32), "with another increment");
    service.table.set_external_points(second, points(1), None);
    assert!(!offers(&service, 31));
    service.table.set_external_state(second, ExternalState::Failed, None);
    assert!(offers(&service, 31));
    let same = first.points().to_vec();
    assert!(is_told(&service));
    service.table.set_external_points(first, same, None);
    assert!(is_told(&service) && !offers(&service, 31));
}
