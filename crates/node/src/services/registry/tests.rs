//! Tests of the registry, with services that have no network.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering as Atomic};

use futures::FutureExt as _;
use rustbalance_onion::service::permit::Reason;
use rustbalance_types::sync::Mutex;

use super::testing::{registry, service};
use super::{RunCommand, ServiceRegistry};

/// The names of the served services.
fn served(registry: &ServiceRegistry) -> Vec<String> {
    registry.served().iter().map(|shared| shared.name().to_owned()).collect()
}

#[test]
fn of_an_address_the_generation_that_publishes_is_served() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let registry = registry(directory.path());
    let [old, other, new] = [("a", "old"), ("b", "other"), ("a", "new")]
        .map(|(key, name)| service(&registry, key, name));
    registry.add(vec![Arc::clone(&old), other]);
    assert!(registry.reloading_names().is_empty());
    registry.add(vec![new]);
    assert_eq!(served(&registry), ["old", "other"]);
    old.service.permit.withhold(Reason::Replaced, None);
    assert_eq!(served(&registry), ["new", "other"]);
    assert_eq!(Vec::from_iter(registry.reloading_names()), ["new"]);
    old.advance_to(RunCommand::HandedOver);
    assert!(registry.reloading_names().is_empty());
    assert_eq!((served(&registry).len(), registry.all().len()), (2, 3));
    registry.remove(&old);
    assert_eq!(registry.all().len(), 2);
}

#[test]
fn a_replaced_generation_learns_that_its_address_is_removed() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let registry = registry(directory.path());
    let [old, new] = ["old", "new"].map(|name| service(&registry, "a", name));
    registry.add(vec![Arc::clone(&old), Arc::clone(&new), service(&registry, "b", "other")]);
    old.advance_to(RunCommand::Drain);
    let mut removed = Box::pin(registry.address_removed(&old.onion));
    assert!((&mut removed).now_or_never().is_none());
    new.advance_to(RunCommand::Drain);
    assert!(removed.now_or_never().is_some());
}

#[test]
fn what_a_service_was_told_is_not_taken_back() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let shared = service(&registry(directory.path()), "a", "one");
    assert!(shared.wait_until(RunCommand::Drain).now_or_never().is_none());
    shared.advance_to(RunCommand::Drain);
    shared.advance_to(RunCommand::HandedOver);
    assert_eq!(shared.command(), RunCommand::Drain);
    assert!(shared.wait_until(RunCommand::HandedOver).now_or_never().is_some());
    assert!(shared.take_control_part().is_some() && shared.take_control_part().is_none());
}

#[test]
fn each_service_is_begun_once_and_one_that_has_ended_is_not_begun_again() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let registry = registry(directory.path());
    let [first, second] = ["a", "b"].map(|key| service(&registry, key, key));
    registry.add(vec![Arc::clone(&first)]);
    let (begun, ended) = (Mutex::new(Vec::new()), AtomicUsize::new(0));
    let mut tasks = Box::pin(registry.for_each(|shared| {
        begun.lock().push(shared.name().to_owned());
        async {
            let shared = shared;
            shared.wait_until(RunCommand::Stop).await;
            ended.fetch_add(1, Atomic::Relaxed);
        }
    }));
    let mut turn = |expected: &[&str], done: usize| {
        assert!((&mut tasks).now_or_never().is_none(), "it does not end");
        assert_eq!(*begun.lock(), expected);
        assert_eq!(ended.load(Atomic::Relaxed), done);
    };
    turn(&["a"], 0);
    registry.add(vec![second]);
    turn(&["a", "b"], 0);
    first.advance_to(RunCommand::Stop);
    turn(&["a", "b"], 1);
    registry.remove(&first);
    turn(&["a", "b"], 1);
}
