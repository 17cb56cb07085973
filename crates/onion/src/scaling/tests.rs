//! Instances that are added and removed while services run on them.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt as _;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_types::stream::CircuitId;
use tokio::sync::Semaphore;

use super::{Instances, InstancesError, Stage};
use crate::descriptor::tests::point;
use crate::instance_table::LocalInstance;
use crate::status::Engine;
use crate::{ExternalConfig, Service, ServiceSettings, limits};

/// A service without external instances.
fn service(instances: &Instances) -> Arc<Service> {
    instances.create_service(ServiceSettings::for_tests("main"), Vec::new(), Arc::default(), None)
}

/// For each instance its number, its core and whether it drains, as a service sees it.
fn seen(service: &Service) -> BTreeMap<u16, (u16, bool)> {
    let local =
        |local: &Arc<LocalInstance>| (local.entry.number, (local.entry.core, local.is_draining()));
    service.table.local_instances().iter().map(local).collect()
}

/// Whether the publisher has been woken since the last call.
fn is_told(service: &Service) -> bool {
    service.table.points_changed().now_or_never().is_some()
}

/// Shares of the instances, by number.
fn shares(service: &Service) -> Vec<(usize, u32)> {
    service.table.instance_points().iter().map(|one| (one.instance, one.share)).collect()
}

/// The streams that a circuit may have.
const STREAMS: usize = 8;

/// The permits of a circuit without a stream.
fn streams() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(STREAMS))
}

#[test]
fn in_whatever_order_instances_come_and_go_every_service_has_each_and_no_other() {
    const CORES: u16 = 3;
    for seed in 0..50 {
        let mut random = SmallRng::seed_from_u64(seed);
        let at_start = random.random_range(0..=CORES);
        let instances = Instances::new(at_start, CORES);
        let mut services = vec![service(&instances)];
        let mut expected: BTreeMap<u16, (u16, bool)> =
            (0..at_start).map(|number| (number, (number, false))).collect();
        for _ in 0..200 {
            let known = expected.keys().nth(random.random_range(0..8)).copied();
            let number = known.unwrap_or(1000);
            match random.random_range(0..10) {
                0..=3 => {
                    let core = random.random_range(0..=CORES);
                    match instances.add(core) {
                        Ok(number) => {
                            assert!(core < CORES, "there is no such core");
                            assert_eq!(expected.insert(number, (core, false)), None, "{number}");
                        }
                        Err(error) => assert_eq!(error, InstancesError::NoCore(CORES)),
                    }
                }
                4..=5 => {
                    assert_eq!(instances.drain(number).is_ok(), known.is_some());
                    if let Some((_, drains)) = expected.get_mut(&number) {
                        *drains = true;
                    }
                }
                6..=7 => {
                    assert_eq!(instances.remove(number).is_ok(), known.is_some());
                    expected.remove(&number);
                }
                8 => services.push(service(&instances)),
                _ => services.truncate(1),
            }
            let numbers: Vec<u16> = instances.all().iter().map(|one| one.number).collect();
            assert_eq!(numbers, expected.keys().copied().collect::<Vec<_>>(), "seed {seed}");
            for service in &services {
                assert_eq!(seen(service), expected, "seed {seed}");
            }
        }
    }
}

#[test]
fn there_may_be_more_instances_than_cores_and_none_has_an_external_or_a_listener_number() {
    let (instances, externals) = (Instances::new(2, 2), limits::EXTERNAL_INSTANCES_MAX);
    let service = service(&instances);
    let mut numbers = vec![0, 1];
    for turn in 0..limits::INSTANCES_MAX - 2 {
        numbers.push(instances.add(turn % 2).expect("there may be more"));
    }
    assert_eq!(instances.add(0), Err(InstancesError::Full));
    assert_eq!(service.table.local_instances().len(), usize::from(limits::INSTANCES_MAX));
    let (engine, label) = (Engine::Ctor, "ctor-1".to_owned());
    service.table.add_external(ExternalConfig { engine, label, address: None, weight: 1 });
    let first = service.table.external_instances()[0].number;
    for number in numbers {
        assert!(!(first..first + externals).contains(&usize::from(number)), "{number}");
        assert!(number < limits::LISTEN_INSTANCE_FIRST, "{number}");
    }
    instances.remove(1).expect("it is there");
    assert_eq!(instances.add(0), Ok(1), "one that is gone makes room");
}

#[test]
fn one_that_drains_leaves_its_share_and_keeps_its_circuits_until_it_is_removed() {
    let instances = Instances::new(2, 2);
    let service = service(&instances);
    let locals = service.table.local_instances();
    for (local, key) in locals.iter().zip(0..) {
        service.table.set_points(local, vec![point(key)]);
    }
    assert!(is_told(&service) && service.table.has_points_everywhere());
    let circuit = CircuitId { instance: 1, serial: 7 };
    let place = locals[1].circuits.enter(circuit.serial, streams(), STREAMS, 0);

    instances.drain(1).expect("it is there");
    assert!(is_told(&service), "its points leave the descriptor");
    assert_eq!(shares(&service), [(0, 100), (1, 0)]);
    assert!(place.circuit.next_request().now_or_never().is_none());
    assert!(service.table.has_circuit(circuit) && service.table.open_circuits() == 1);
    assert_eq!(seen(&service)[&1], (1, true), "status still has it");
    service.table.set_points(&locals[1], Vec::new());
    assert!(service.table.has_points_everywhere(), "its points are not waited for");
    assert!(is_told(&service));

    instances.remove(1).expect("it is there");
    assert!(!is_told(&service), "nothing has changed for descriptors");
    assert!(place.circuit.next_request().now_or_never().is_some());
    assert_eq!((service.table.has_circuit(circuit), service.table.open_circuits()), (false, 0));
    assert_eq!(shares(&service), [(0, 100)]);
    assert_eq!(instances.drain(1), Err(InstancesError::Unknown(1)));
}

#[test]
fn one_that_leaves_has_no_points_for_any_descriptor() {
    let instances = Instances::new(2, 2);
    let service = service(&instances);
    let locals = service.table.local_instances();
    service.table.set_points(&locals[1], vec![point(1)]);
    instances.drain(1).expect("it is there");
    assert!(is_told(&service) && service.table.has_points(), "its points are better than none");
    instances.leave(1).expect("it is there");
    assert!(!service.table.has_points(), "they are about to close");
    service.table.set_points(&locals[1], vec![point(1)]);
    assert!(!service.table.has_points() && !is_told(&service));
}

#[test]
fn what_was_known_by_a_number_is_not_mistaken_once_another_instance_has_it() {
    let instances = Instances::new(2, 2);
    let service = service(&instances);
    let old = Arc::clone(&service.table.local_instances()[1]);
    let circuit = CircuitId { instance: 1, serial: 7 };
    let place = old.circuits.enter(circuit.serial, streams(), STREAMS, 0);
    assert!(service.table.has_circuit(circuit));
    instances.remove(1).expect("it is there");
    assert_eq!(instances.add(0), Ok(1), "the number is free");

    assert!(!service.table.has_circuit(circuit) && !service.table.close_circuit(circuit));
    drop(place);
    // A circuit that was being built when its instance was removed closes as soon as it opens.
    let late = old.circuits.enter(8, streams(), STREAMS, 0);
    assert!(late.circuit.next_request().now_or_never().is_some());
    // Points that come up late are in no descriptor.
    is_told(&service);
    service.table.set_points(&old, vec![point(1)]);
    assert!(!service.table.has_points());
    let new = service.table.local_instance(1).expect("it is in the table");
    assert_eq!((old.entry.stage(), new.entry.stage()), (Stage::Gone, Stage::Serves));
    assert!(service.table.local_instance_of(&old.entry).is_none());
    assert!(
        service.table.local_instance_of(&new.entry).is_some_and(|local| Arc::ptr_eq(&local, &new))
    );
    // Draining the new instance does not bring the old one back.
    instances.drain(1).expect("it is there");
    assert_eq!((old.entry.stage(), new.entry.stage()), (Stage::Gone, Stage::Drains));
}

#[test]
fn a_core_that_ends_takes_all_its_instances_along_and_no_other() {
    let instances = Instances::new(2, 2);
    let more = instances.add(0).expect("there may be more");
    let service = service(&instances);
    for (local, key) in service.table.local_instances().iter().zip(0..) {
        local.set_alive(true);
        service.table.set_points(local, vec![point(key)]);
    }
    service.table.note_core_down(0);
    let locals = service.table.local_instances();
    let up: Vec<u16> =
        locals.iter().filter(|local| local.is_alive()).map(|local| local.entry.number).collect();
    assert_eq!(up, [1]);
    assert!(more != 1 && service.table.has_points() && !service.table.has_points_everywhere());
}
