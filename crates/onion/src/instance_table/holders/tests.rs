//! The choice of holders, as instances and standbys come and go.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustbalance_types::role::Role;

use super::IntroInstances::{self, Exactly, OneDescriptor, UnderFrontend, WithStandbys};
use crate::descriptor::tests::point;
use crate::status::Engine;
use crate::{ExternalConfig, Instances, Service, ServiceSettings};

fn add(instances: &Instances, name: &str, holders: IntroInstances) -> Arc<Service> {
    let settings = ServiceSettings::new(name);
    instances.create_service(settings, Vec::new(), Arc::default(), Some(holders))
}

/// The numbers of the instances that shall have points.
fn published(service: &Service) -> Vec<u16> {
    let locals = service.table.local_instances();
    let published =
        locals.iter().filter(|local| local.role() == Role::Published && !local.is_draining());
    published.map(|local| local.entry.number).collect()
}

#[test]
fn services_with_one_holder_each_spread_over_all_instances() {
    let instances = Instances::new(15, 15);
    let holder = |number| match published(&add(&instances, &format!("s{number}"), Exactly(1)))[..] {
        [holder] => holder,
        ref holders => panic!("{holders:?}"),
    };
    assert_eq!((0..256).map(holder).collect::<BTreeSet<_>>().len(), 15);
}

#[test]
fn a_holder_stays_when_instances_come_and_gets_a_successor_when_it_drains() {
    let instances = Instances::new(1, 4);
    let service = add(&instances, "main", WithStandbys(2));
    assert_eq!(published(&service), [0]);
    for core in 1..4 {
        instances.add(core).expect("the core exists");
    }
    assert_eq!(published(&service), [0, 1]);
    instances.drain(0).expect("the instance exists");
    instances.replace_holders();
    let after = published(&service);
    assert!(after.len() == 2 && after[0] == 1, "{after:?}");
    assert_eq!(service.table.point_holders().len(), 3, "its points answer until it leaves");
    instances.remove(0).expect("the instance exists");
    assert_eq!(published(&service), after);
}

#[test]
fn the_default_fills_one_descriptor_and_each_holder_bears_the_load_of_the_others() {
    for (count, holders, factor) in [(1, 1, 1), (5, 5, 1), (6, 5, 2), (31, 5, 7), (255, 5, 12)] {
        let service = add(&Instances::new(count, count), "main", OneDescriptor);
        assert_eq!((published(&service).len(), service.table.load_factor()), (holders, factor));
    }
    let instances = Instances::new(31, 31);
    assert_eq!(add(&instances, "main", Exactly(1)).table.load_factor(), 1);
    let service = add(&instances, "main", OneDescriptor);
    (5..31).for_each(|number| instances.remove(number).expect("the instance exists"));
    assert_eq!((published(&service).len(), service.table.load_factor()), (5, 1));
}

#[test]
fn services_under_a_frontend_share_one_holder_that_bears_the_load_of_all_instances() {
    let instances = Instances::new(8, 8);
    for name in ["main", "shop", "blog"] {
        let service = add(&instances, name, UnderFrontend);
        assert_eq!((published(&service), service.table.load_factor()), (vec![0], 8));
    }
    instances.set_standbys(2);
    assert_eq!(add(&instances, "main", UnderFrontend).table.point_holders().len(), 1);
}

#[test]
fn the_points_of_daemons_count_and_those_of_remote_instances_do_not() {
    let holders = |engine, count, intro_points_per_instance| {
        let external = ExternalConfig { engine, label: String::new(), address: None, weight: 1 };
        let settings = ServiceSettings { intro_points_per_instance, ..ServiceSettings::new("a") };
        let externals = vec![external; count];
        let instances = Instances::new(31, 31);
        let service =
            instances.create_service(settings, externals, Arc::default(), Some(OneDescriptor));
        published(&service).len()
    };
    assert_eq!([3, 1, 9].map(|points| holders(Engine::Remote, 2, points)), [5, 16, 1]);
    assert_eq!([3, 1, 9].map(|points| holders(Engine::Ctor, 2, points)), [3, 10, 1]);
}

#[test]
fn standbys_come_on_top_of_the_published_holders_and_go_when_they_are_not_wanted() {
    let instances = Instances::new(8, 8);
    let services = [OneDescriptor, WithStandbys(1), WithStandbys(3), Exactly(1)]
        .map(|limit| add(&instances, "main", limit));
    let before = services.each_ref().map(|service| published(service));
    let holders_with = |standbys| {
        instances.set_standbys(standbys);
        instances.replace_holders();
        assert_eq!(services.each_ref().map(|service| published(service)), before);
        services.each_ref().map(|service| service.table.point_holders().len())
    };
    assert_eq!(holders_with(2), [7, 3, 3, 1]);
    assert_eq!(holders_with(0), [5, 1, 3, 1]);
}

#[test]
fn instances_with_known_points_are_published_first_and_stand_by_last() {
    let instances = Instances::new(8, 8);
    instances.set_standbys(1);
    for unknown in 0..8 {
        let service = add(&instances, "main", OneDescriptor);
        let holders =
            || Vec::from_iter(service.table.point_holders().iter().map(|one| one.entry.number));
        service.table.choose_holders_again(&Vec::from_iter((0..8).filter(|one| *one != unknown)));
        assert!(holders().len() == 6 && holders().contains(&unknown), "{:?}", holders());
        let known = Vec::from_iter((unknown..unknown + 5).map(|number| number % 8));
        service.table.choose_holders_again(&known);
        assert!(known.iter().all(|number| holders().contains(number)), "{:?}", holders());
    }
}

#[test]
fn beside_other_machines_this_one_weighs_as_much_as_all_its_instances() {
    let service = add(&Instances::new(31, 31), "main", OneDescriptor);
    service.table.local_instances().iter().for_each(|local| local.set_alive(true));
    assert_eq!(service.table.own_points().instances, 0);
    for (first, holder) in (0..).step_by(3).zip(service.table.point_holders()) {
        service.table.set_points(&holder, (first..first + 3).map(point).collect());
    }
    let own = service.table.own_points();
    assert_eq!((own.instances, own.points.len(), own.lacks_points), (31, 15, false));
    assert_eq!(service.table.instance_points().iter().map(|entry| entry.share).sum::<u32>(), 3100);
}
